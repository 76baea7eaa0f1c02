//! Signs and verifies tickets. The signature is stored in the *ticket header*,
//! `x-claim-check: 1;KEY-ID;MAC`.
//!
//! The header distinguishes a ticket from JSON that only looks like one. Without the MAC, any
//! producer could use the proxy's credentials to read another tenant's object.
//!
//! The first key signs, and all keys verify. To rotate keys, put the new key first and remove the
//! old one after the last ticket that it signed has expired.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::origin::Origin;
use crate::ticket::Ticket;

/// The name of the ticket header.
pub const TICKET_HEADER: &str = "x-claim-check";

/// The format version of the header and of the signed message.
const VERSION: &str = "1";
/// The MAC is HMAC-SHA-256, truncated to 128 bits.
const MAC_BYTES: usize = 16;
/// The maximum length of a key id, which is stored in every record and shown to users.
const MAX_ID_BYTES: usize = 32;
/// RFC 2104 advises against keys shorter than the digest.
const MIN_SECRET_BYTES: usize = 32;
/// The length of a fingerprint, which only needs to distinguish keys.
const FINGERPRINT_BYTES: usize = 8;
/// Some editors on Windows start a file with this character.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A signing key and its id.
#[derive(Clone)]
pub struct SigningKey {
    id: String,
    mac: Hmac<Sha256>,
    /// Other spellings of the secret, which verify tickets but never sign them.
    variants: Vec<Hmac<Sha256>>,
    fingerprint: String,
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// The reason why a key or a list of keys is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyError {
    /// The id does not consist of 1 to 32 letters, digits, `-` and `_`.
    Id,
    /// The secret is shorter than 32 bytes.
    ShortSecret,
    /// Two keys have the same id.
    SameId,
    /// There is no key to sign with.
    None,
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Id => "a key's id must be 1 to 32 letters, digits, `-` and `_`",
            Self::ShortSecret => "a key's secret must be at least 32 bytes long",
            Self::SameId => "two keys have the same id",
            Self::None => "there is no key",
        })
    }
}

impl std::error::Error for KeyError {}

impl SigningKey {
    /// Creates a key from its id and its exact secret.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn new(id: &str, secret: &[u8]) -> Result<Self, KeyError> {
        let is_id_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if !(1..=MAX_ID_BYTES).contains(&id.len()) || !id.bytes().all(is_id_byte) {
            return Err(KeyError::Id);
        }
        if secret.len() < MIN_SECRET_BYTES {
            return Err(KeyError::ShortSecret);
        }
        let mac = Hmac::new_from_slice(secret).map_err(|_| KeyError::ShortSecret)?;
        Ok(Self {
            id: id.to_owned(),
            fingerprint: fingerprint_of(&mac),
            mac,
            variants: Vec::new(),
        })
    }

    /// Creates a key from a configured secret, ignoring a byte order mark and trailing line breaks.
    ///
    /// Earlier releases signed with these characters included, depending on where the secret came
    /// from. The key therefore also verifies tickets that were signed with any such spelling of the
    /// secret.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn from_text(id: &str, secret: &str) -> Result<Self, KeyError> {
        let trimmed = secret.trim_prefix(BYTE_ORDER_MARK);
        let trimmed = trimmed.trim_end_matches(['\r', '\n']);
        let mac = |secret: &str| {
            Hmac::new_from_slice(secret.as_bytes()).map_err(|_| KeyError::ShortSecret)
        };
        let mut spellings = BTreeSet::from([secret.to_owned()]);
        for start in ["", BYTE_ORDER_MARK] {
            spellings.extend(["", "\n", "\r\n"].map(|end| format!("{start}{trimmed}{end}")));
        }
        spellings.remove(trimmed);
        let variants = spellings.iter().map(|spelling| mac(spelling));
        Ok(Self {
            fingerprint: fingerprint_of(&mac(trimmed)?),
            mac: mac(trimmed)?,
            variants: variants.collect::<Result<_, _>>()?,
            // The minimum length applies to the secret as configured.
            ..Self::new(id, secret.as_bytes())?
        })
    }

    /// Returns 16 hexadecimal digits that identify the secret without revealing it.
    pub fn fingerprint(&self) -> String {
        self.fingerprint.clone()
    }

    /// Like [`SigningKey::fingerprint`], without allocating.
    pub fn fingerprint_text(&self) -> &str {
        &self.fingerprint
    }

    /// Returns the key's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns whether any spelling of the secret produces `mac`. Each comparison takes constant
    /// time.
    fn has_signed(&self, cluster: &str, topic: &str, ticket: &Ticket, mac: &[u8]) -> bool {
        let mut spellings = std::iter::once(&self.mac).chain(&self.variants);
        spellings.any(|spelling| {
            let expected = Self::ticket_mac(spelling, cluster, topic, ticket);
            expected.verify_truncated_left(mac).is_ok()
        })
    }

    /// Computes the MAC of a ticket's URI, digest and size, bound to its cluster and topic. Each
    /// field is length-prefixed, so that the encoding is unambiguous.
    fn ticket_mac(key: &Hmac<Sha256>, cluster: &str, topic: &str, ticket: &Ticket) -> Hmac<Sha256> {
        let mut mac = key.clone();
        let size = ticket.size.to_be_bytes();
        let fields: [&[u8]; 6] = [
            VERSION.as_bytes(),
            cluster.as_bytes(),
            topic.as_bytes(),
            ticket.uri.as_bytes(),
            &ticket.sha256.0,
            &size,
        ];
        for field in fields {
            mac.update(&(field.len() as u64).to_be_bytes());
            mac.update(field);
        }
        mac
    }
}

fn fingerprint_of(key: &Hmac<Sha256>) -> String {
    // Every signed message starts with a zero byte, so this is never the signature of a ticket.
    let mac = key.clone().chain_update(b"sizegate key fingerprint");
    let bytes = mac.finalize().into_bytes();
    HEXLOWER.encode(bytes.get(..FINGERPRINT_BYTES).unwrap_or_default())
}

/// The reason why a record with a ticket header fails verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TicketVerifyError {
    /// The header's value is malformed, or the header is repeated.
    Malformed,
    /// The record's value is not a ticket.
    NotATicket,
    /// The signing key is not configured.
    UnknownKey,
    /// The signature does not match this ticket, topic and cluster.
    WrongMac,
    /// The signature is valid, but the URI is outside the topic's own prefix.
    ForeignUri,
}

impl TicketVerifyError {
    /// Returns the name used in metric labels and log fields.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Malformed => "malformed_mark",
            Self::NotATicket => "not_a_ticket",
            Self::UnknownKey => "unknown_key",
            Self::WrongMac => "wrong_mac",
            Self::ForeignUri => "foreign_uri",
        }
    }
}

impl fmt::Display for TicketVerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

impl std::error::Error for TicketVerifyError {}

/// The configured keys. The first key signs, and all keys verify.
#[derive(Debug, Clone)]
pub struct Keys {
    first: SigningKey,
    others: Vec<SigningKey>,
}

impl Keys {
    /// Creates the set from keys in configuration order.
    ///
    /// # Errors
    /// Fails if there is no key or an id is repeated.
    pub fn new(keys: impl IntoIterator<Item = SigningKey>) -> Result<Self, KeyError> {
        let mut keys = keys.into_iter();
        let first = keys.next().ok_or(KeyError::None)?;
        let mut all = Self {
            first,
            others: Vec::new(),
        };
        for key in keys {
            if all.by_id(&key.id).is_some() {
                return Err(KeyError::SameId);
            }
            all.others.push(key);
        }
        Ok(all)
    }

    /// Iterates over the keys, starting with the one that signs.
    pub fn iter(&self) -> impl Iterator<Item = &SigningKey> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Returns the key that signs.
    pub const fn signer(&self) -> &SigningKey {
        &self.first
    }

    fn by_id(&self, id: &str) -> Option<&SigningKey> {
        self.iter().find(|key| key.id == id)
    }

    /// Signs a ticket for a topic and returns the value of the ticket header.
    pub fn sign(&self, cluster: &str, topic: &str, ticket: &Ticket) -> String {
        let mac = SigningKey::ticket_mac(&self.first.mac, cluster, topic, ticket)
            .finalize()
            .into_bytes();
        let mac = mac.get(..MAC_BYTES).unwrap_or_default();
        format!(
            "{VERSION};{};{}",
            self.first.id,
            URL_SAFE_NO_PAD.encode(mac)
        )
    }

    /// Verifies that `signature`, the value of a ticket header, was issued by one of the keys for
    /// this ticket and topic. The id that it names must be configured, but its secret may now have
    /// another id: if a secret is replaced by mistake, two secrets have signed under one id.
    ///
    /// # Errors
    /// Returns the check that failed.
    pub fn verify(
        &self,
        cluster: &str,
        topic: &str,
        ticket: &Ticket,
        signature: &[u8],
    ) -> Result<(), TicketVerifyError> {
        let (id, mac) = parse_signature(signature)?;
        self.by_id(id).ok_or(TicketVerifyError::UnknownKey)?;
        let key = self.find_signer(id, |key| key.has_signed(cluster, topic, ticket, &mac));
        key.map(drop).ok_or(TicketVerifyError::WrongMac)
    }

    /// Returns the key whose secret has issued `signature` for a ticket of `origin`, whichever id
    /// the signature names.
    pub fn signer_of(
        &self,
        origin: &Origin,
        ticket: &Ticket,
        signature: &[u8],
    ) -> Option<&SigningKey> {
        let (id, mac) = parse_signature(signature).ok()?;
        self.find_signer(id, |key| {
            key.has_signed(&origin.cluster, &origin.topic, ticket, &mac)
        })
    }

    /// Returns the first key that has signed, starting with the one that the signature names.
    fn find_signer(
        &self,
        id: &str,
        has_signed: impl Fn(&SigningKey) -> bool,
    ) -> Option<&SigningKey> {
        let others = self.iter().filter(|key| key.id != id);
        self.by_id(id)
            .into_iter()
            .chain(others)
            .find(|key| has_signed(key))
    }

    /// Returns whether [`Keys::verify`] accepts the tickets that a key has signed.
    pub fn accepts(&self, used: &UsedKey) -> bool {
        self.by_id(&used.id).is_some() && self.iter().any(|key| key.fingerprint == used.fingerprint)
    }

    /// Like [`Keys::verify`], but accepts an id that is not configured. Clusters choose their key
    /// ids independently, so another cluster's secret may have to be configured under a different
    /// id.
    pub(crate) fn verify_under_any_id(
        &self,
        origin: &Origin,
        ticket: &Ticket,
        signature: &[u8],
    ) -> Result<(), TicketVerifyError> {
        parse_signature(signature)?;
        let key = self.signer_of(origin, ticket, signature);
        key.map(drop).ok_or(TicketVerifyError::UnknownKey)
    }
}

/// Splits the value of a ticket header into the key id and the MAC.
fn parse_signature(signature: &[u8]) -> Result<(&str, Vec<u8>), TicketVerifyError> {
    let signature = std::str::from_utf8(signature).map_err(|_| TicketVerifyError::Malformed)?;
    let mut parts = signature.split(';');
    let (Some(VERSION), Some(id), Some(mac), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(TicketVerifyError::Malformed);
    };
    let mac = URL_SAFE_NO_PAD
        .decode(mac)
        .ok()
        .filter(|mac| mac.len() == MAC_BYTES)
        .ok_or(TicketVerifyError::Malformed)?;
    Ok((id, mac))
}

/// A key that has signed tickets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedKey {
    /// The key's id.
    pub id: String,
    /// The key's [fingerprint](SigningKey::fingerprint).
    pub fingerprint: String,
    /// The time at which the key last signed a ticket. It may be up to two hours too early.
    pub signed_at: std::time::SystemTime,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ticket::{Digest, ObjectForm};

    fn key(id: &str) -> SigningKey {
        SigningKey::new(id, &[id.len() as u8; 32]).unwrap()
    }

    fn keys(ids: &[&str]) -> Keys {
        Keys::new(ids.iter().map(|id| key(id))).unwrap()
    }

    fn ticket() -> Ticket {
        Ticket {
            uri: "s3://b/c/t/aa".to_owned(),
            sha256: Digest::of(b"value"),
            size: 5,
            content_type: "text/plain".to_owned(),
            at_ms: Some(1),
            form: ObjectForm::Plain,
            object_bytes: None,
        }
    }

    #[test]
    fn the_signature_is_a_truncated_hmac_of_the_length_prefixed_fields() {
        let signature = keys(&["k1"]).sign("cl", "t", &ticket());
        // Compute the same MAC by hand, with each field length-prefixed.
        let mut message = Vec::new();
        let sha256 = Digest::of(b"value").0;
        for field in [
            &b"1"[..],
            b"cl",
            b"t",
            b"s3://b/c/t/aa",
            &sha256,
            &5u64.to_be_bytes(),
        ] {
            message.extend((field.len() as u64).to_be_bytes());
            message.extend(field);
        }
        let mut mac = Hmac::<Sha256>::new_from_slice(&[2; 32]).unwrap();
        mac.update(&message);
        let full = mac.finalize().into_bytes();
        assert_eq!(
            signature,
            format!("1;k1;{}", URL_SAFE_NO_PAD.encode(&full[..16]))
        );
        assert_eq!(signature.len(), 27);
    }

    #[test]
    fn changing_any_signed_field_fails_verification() {
        let keys = keys(&["k1"]);
        let signature = keys.sign("cl", "t", &ticket());
        let verify = |cluster: &str, topic: &str, ticket: &Ticket| {
            keys.verify(cluster, topic, ticket, signature.as_bytes())
        };
        assert_eq!(verify("cl", "t", &ticket()), Ok(()));
        let changed = |change: fn(&mut Ticket)| {
            let mut ticket = ticket();
            change(&mut ticket);
            ticket
        };
        for (cluster, topic, ticket) in [
            ("cl", "u", ticket()),
            ("cm", "t", ticket()),
            // The concatenated bytes are the same, but the boundary between the cluster and the
            // topic differs.
            ("clt", "", ticket()),
            ("cl", "t", changed(|t| t.uri.push('b'))),
            ("cl", "t", changed(|t| t.size = 6)),
            ("cl", "t", changed(|t| t.sha256 = Digest::of(b"other"))),
        ] {
            assert_eq!(
                verify(cluster, topic, &ticket),
                Err(TicketVerifyError::WrongMac)
            );
        }
    }

    #[test]
    fn the_first_key_signs_and_older_keys_still_verify_after_rotation() {
        let old = keys(&["k1"]).sign("cl", "t", &ticket());
        let both = keys(&["key2", "k1"]);
        let new = both.sign("cl", "t", &ticket());
        assert!(new.starts_with("1;key2;"), "{new}");
        for signature in [&old, &new] {
            assert_eq!(
                both.verify("cl", "t", &ticket(), signature.as_bytes()),
                Ok(())
            );
        }
        let only_new = keys(&["key2"]);
        assert_eq!(
            only_new.verify("cl", "t", &ticket(), old.as_bytes()),
            Err(TicketVerifyError::UnknownKey)
        );
    }

    #[test]
    fn a_secret_verifies_under_any_configured_id_and_under_no_other() {
        let signature = keys(&["k1"]).sign("cl", "t", &ticket());
        let origin = Origin {
            cluster: "cl".into(),
            topic: "t".into(),
        };
        let both = keys(&["key2", "k1"]);
        for (keys, id, expected) in [
            (&both, "key2", Ok(())),
            (&both, "k9", Err(TicketVerifyError::UnknownKey)),
            (
                &keys(&["key2", "key-3"]),
                "key2",
                Err(TicketVerifyError::WrongMac),
            ),
        ] {
            let renamed = signature.replacen("k1", id, 1);
            assert_eq!(
                keys.verify("cl", "t", &ticket(), renamed.as_bytes()),
                expected,
                "{id}"
            );
            let used = UsedKey {
                id: id.to_owned(),
                fingerprint: key("k1").fingerprint(),
                signed_at: std::time::UNIX_EPOCH,
            };
            assert_eq!(keys.accepts(&used), expected.is_ok(), "{id}");
        }
        let renamed = signature.replacen("k1", "key2", 1);
        let signer = both.signer_of(&origin, &ticket(), renamed.as_bytes());
        assert_eq!(signer.map(SigningKey::id), Some("k1"));
        assert_eq!(
            both.verify("cl", "u", &ticket(), renamed.as_bytes()),
            Err(TicketVerifyError::WrongMac)
        );
    }

    #[test]
    fn a_bom_or_trailing_newline_in_a_secret_does_not_change_the_key() {
        let secret = "s".repeat(32);
        let spellings = ["{}", "{}\n", "{}\r\n", "\u{feff}{}", "\u{feff}{}\r\n"];
        let spellings = spellings.map(|spelling| spelling.replace("{}", &secret));
        let verbatim = |secret: &str| SigningKey::new("k1", secret.as_bytes()).unwrap();
        let sign = |key: SigningKey| Keys::new([key]).unwrap().sign("cl", "t", &ticket());
        for configured in &spellings {
            let key = SigningKey::from_text("k1", configured).unwrap();
            assert_eq!(key.fingerprint(), verbatim(&secret).fingerprint());
            assert_eq!(sign(key.clone()), sign(verbatim(&secret)));
            let keys = Keys::new([key]).unwrap();
            let verify =
                |signature: String| keys.verify("cl", "t", &ticket(), signature.as_bytes());
            for earlier in &spellings {
                assert_eq!(verify(sign(verbatim(earlier))), Ok(()), "{earlier:?}");
            }
            let other = verbatim(&format!("{secret} "));
            assert_ne!(other.fingerprint(), keys.signer().fingerprint());
            assert_eq!(verify(sign(other)), Err(TicketVerifyError::WrongMac));
        }
        assert!(SigningKey::from_text("k1", &format!("{}\n", "s".repeat(31))).is_ok());
    }

    #[test]
    fn a_signature_in_an_invalid_format_is_malformed() {
        let keys = keys(&["k1"]);
        let signature = keys.sign("cl", "t", &ticket());
        let mac = &signature[5..];
        for signature in [
            String::new(),
            mac.to_owned(),
            format!("2;k1;{mac}"),
            format!("1;k1;{mac};"),
            format!("1;k1;{mac}="),
            format!("1;k1;{}", &mac[1..]),
            format!("1;k1;{mac}AAAA"),
            "1;k1;".to_owned(),
        ] {
            let verified = keys.verify("cl", "t", &ticket(), signature.as_bytes());
            assert_eq!(verified, Err(TicketVerifyError::Malformed), "{signature}");
        }
        assert_eq!(
            keys.verify("cl", "t", &ticket(), &[0xff]),
            Err(TicketVerifyError::Malformed)
        );
    }

    #[test]
    fn invalid_ids_short_secrets_and_empty_or_duplicate_key_lists_are_refused() {
        for id in ["", "a;b", "a b", "ä", &"a".repeat(33)] {
            assert_eq!(
                SigningKey::new(id, &[1; 32]).unwrap_err(),
                KeyError::Id,
                "{id}"
            );
        }
        assert_eq!(
            SigningKey::new("a", &[1; 31]).unwrap_err(),
            KeyError::ShortSecret
        );
        assert_eq!(Keys::new([]).unwrap_err(), KeyError::None);
        assert_eq!(
            Keys::new([key("a"), key("a")]).unwrap_err(),
            KeyError::SameId
        );
        assert!(!format!("{:?}", key("a")).contains('1'));
    }
}
