//! Reads the subject of the JSON Web Token in an OAUTHBEARER message (RFC 7628, RFC 7519).
//!
//! The token is not validated here, so its subject means nothing until the broker has accepted it. The message's
//! `authzid` is ignored: it is not signed, and a broker need not check it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sizegate_protocol::wire::sasl;

/// The claims that are read. A repeated `sub` is an error, because parsers disagree about which one counts.
#[derive(serde::Deserialize)]
struct Claims {
    sub: String,
}

/// Returns the `sub` claim, or `None` if the token is opaque or encrypted, or has no usable subject.
pub(super) fn subject(message: &[u8]) -> Option<String> {
    let mut parts = token(message)?.split('.');
    let (Some(_header), Some(claims), Some(_signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return None;
    };
    let claims = URL_SAFE_NO_PAD.decode(claims.trim_end_matches('=')).ok()?;
    let claims: Claims = serde_json::from_slice(&claims).ok()?;
    Some(claims.sub).filter(|name| sasl::is_usable_name(name))
}

/// Parses `n,[a=authzid],^Aauth=Bearer TOKEN^A[key=value^A…]^A`. A message with several tokens gives `None`, because the
/// broker validates only one of them.
fn token(message: &[u8]) -> Option<&str> {
    let pairs = std::str::from_utf8(message).ok()?.split('\x01').skip(1);
    let mut credentials = pairs
        .filter_map(|pair| pair.split_once('='))
        .filter(|(key, _)| key.trim().eq_ignore_ascii_case("auth"));
    let (Some((_, value)), None) = (credentials.next(), credentials.next()) else {
        return None;
    };
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwt(claims: &str) -> String {
        format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims))
    }

    #[test]
    fn only_the_single_token_of_a_message_names_the_client() {
        let (ann, bob) = (jwt(r#"{"exp":1,"sub":"ann"}"#), jwt(r#"{"sub":"bob"}"#));
        for (message, expected) in [
            (format!("n,,|auth=Bearer {ann}||"), Some("ann")),
            (format!("n,a=bob,|x=y|auth=bearer  {ann}||"), Some("ann")),
            (
                format!("n,,|auth=Bearer {ann}|x=auth=Bearer {bob}||"),
                Some("ann"),
            ),
            (format!("n,,|auth=Bearer {ann}|auth=Bearer {bob}||"), None),
            (format!("n,,|auth=Bearer {ann}|AUTH=Bearer {bob}||"), None),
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
    fn a_subject_is_one_printable_string() {
        let of = |claims: &str| {
            subject(format!("n,,\x01auth=Bearer {}\x01\x01", jwt(claims)).as_bytes())
        };
        let of_length = |bytes| of(&format!(r#"{{"sub":"{}"}}"#, "x".repeat(bytes)));
        assert_eq!(of_length(256), Some("x".repeat(256)));
        assert_eq!((of_length(0), of_length(257)), (None, None));
        for claims in [
            r#"{"sub":7}"#,
            r#"{"sub":"a\nb"}"#,
            r#"{"sub":"a","sub":"b"}"#,
            r#"{"act":{"sub":"a"}}"#,
            "not JSON",
        ] {
            assert_eq!(of(claims), None, "{claims}");
        }
    }
}
