//! Reads the subject of the JSON Web Token in an OAUTHBEARER message (RFC 7628, RFC 7519).
//!
//! The token is not validated here, so its subject means nothing until the broker has accepted it.
//! The message's `authzid` is ignored: it is not signed, and a broker need not check it.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use sizegate_protocol::wire::sasl;

/// Decodes what Java's URL decoder does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The start of the pair that holds the token, in `n,[a=authzid],^Aauth=Bearer
/// TOKEN^A[key=value^A…]^A`.
const AUTH: &[u8] = b"\x01auth=";

/// Returns the `sub` claim, or `None` if the token is opaque or encrypted, or has no usable
/// subject. Like Kafka, it takes the last token of a message and the last `sub` of a token.
pub(super) fn subject(message: &[u8]) -> Option<String> {
    let value = message
        .get(token_position(message)?..)?
        .strip_prefix(AUTH)?
        .split(|byte| *byte == 1)
        .next()?;
    let (scheme, token) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    let mut parts = token.trim().trim_end_matches('.').split('.');
    let claims = parts.nth(1)?;
    if !scheme.eq_ignore_ascii_case("bearer") || parts.count() > 1 {
        return None;
    }
    let claims: serde_json::Value = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
    Some(
        claims
            .get("sub")?
            .as_str()
            .filter(|name| sasl::is_usable_name(name))?
            .to_owned(),
    )
}

fn token_position(message: &[u8]) -> Option<usize> {
    message.windows(AUTH.len()).rposition(|start| start == AUTH)
}

/// Returns the positions of the other keys that a broker could take for `auth`. The caller renames
/// them, because a broker that validated one of their tokens would let the client claim any name in
/// the last one.
pub(super) fn rival_keys(message: &[u8]) -> impl Iterator<Item = usize> {
    let used = token_position(message);
    let starts = message.windows(AUTH.len()).enumerate();
    let rivals = starts.filter(move |(at, start)| {
        start.eq_ignore_ascii_case(AUTH) && used.is_some_and(|used| used != *at)
    });
    rivals.map(|(at, _)| at.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwt(claims: &str) -> String {
        format!(
            "e30.{}.c2ln",
            base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(claims)
        )
    }

    #[test]
    fn the_subject_is_read_from_the_last_bearer_token_in_a_message() {
        let ann = jwt(r#"{"exp":1,"sub":"ann"}"#);
        let bob = jwt(r#"{"sub":"bob"}"#);
        for (message, expected) in [
            (format!("n,,|auth=Bearer {ann}||"), Some("ann")),
            (format!("n,a=bob,|x=y|auth=bearer  {ann}||"), Some("ann")),
            (
                format!("n,,|auth=Bearer {ann}|x=auth=Bearer {bob}||"),
                Some("ann"),
            ),
            (
                format!("n,,|auth=Bearer {ann}|auth=Bearer {bob}||"),
                Some("bob"),
            ),
            (
                format!("n,,|auth=Bearer {ann}|AUTH=Bearer {bob}||"),
                Some("ann"),
            ),
            (format!("n,,|auth=Basic {ann}||"), None),
            (format!("n,,|auth=Bearer {ann}.iv.tag||"), None),
            ("n,a=bob,|auth=Bearer opaque||".to_owned(), None),
            ("|".to_owned(), None),
        ] {
            let found = subject(message.replace('|', "\x01").as_bytes());
            assert_eq!(found.as_deref(), expected, "{message}");
        }
    }

    #[test]
    fn rival_keys_finds_every_auth_key_except_the_one_in_use() {
        let rivals =
            |message: &str| rival_keys(message.replace('|', "\x01").as_bytes()).collect::<Vec<_>>();
        assert!(rivals("n,,|auth=a|x=auth=b||").is_empty());
        assert_eq!(rivals("n,,|auth=a|auth=b|Auth=c||"), [4, 18]);
    }

    #[test]
    fn a_subject_must_be_a_printable_string_of_1_to_256_bytes() {
        let of = |claims: &str| {
            subject(format!("n,,\x01auth=Bearer {}\x01\x01", jwt(claims)).as_bytes())
        };
        let of_length = |bytes| of(&format!(r#"{{"sub":"{}"}}"#, "x".repeat(bytes)));
        assert_eq!(of_length(256), Some("x".repeat(256)));
        assert_eq!((of_length(0), of_length(257)), (None, None));
        assert_eq!(of(r#"{"sub":"a","sub":"b"}"#).as_deref(), Some("b"));
        for claims in [
            r#"{"sub":7}"#,
            r#"{"sub":"a\nb"}"#,
            r#"{"act":{"sub":"a"}}"#,
            "not JSON",
        ] {
            assert_eq!(of(claims), None, "{claims}");
        }
    }
}
