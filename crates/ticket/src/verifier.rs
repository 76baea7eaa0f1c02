//! Decides whether a ticket is valid in the topic in which it was found, and locates its object.
//! The proxy and the commands share this decision.
//!
//! A ticket's URI names a store and an origin. The ticket is valid if the origin is the local topic
//! or is trusted there, the signature confirms that origin, and the store is configured under a
//! current or an earlier address.
//!
//! Invariant: trust is checked once, from the origin to the local topic, so it is neither symmetric
//! nor transitive.

use std::fmt;
use std::sync::Arc;

use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::vocabulary::StoreKind;

use crate::keys::{Keys, TicketVerifyError};
use crate::location::Location;
use crate::object_key::split_uri;
use crate::open::OpenBatch;
use crate::origin::Origin;
use crate::ticket::Ticket;
use crate::verify::signed_ticket;

/// The configured trust in tickets that were issued for another cluster or topic.
pub trait OriginTrust: fmt::Debug + Send + Sync {
    /// Returns whether the tickets of `origin` are valid in `topic` of `cluster`.
    fn allows(&self, cluster: &str, topic: &str, origin: &Origin) -> bool;
}

/// A valid ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedTicket {
    /// The ticket.
    pub ticket: Ticket,
    /// The location of its object.
    pub location: Location,
}

/// A record that has the ticket header and is not a valid ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// The check that failed.
    pub why: TicketVerifyError,
    /// The record's value, if it has the form of a ticket.
    pub ticket: Option<Ticket>,
    /// The part of the configuration that could make the ticket valid.
    pub cause: RejectionCause,
}

/// The cause of a [`Rejection`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RejectionCause {
    /// The record is malformed, or more than one check fails.
    Invalid,
    /// The store and the origin are acceptable, but no configured key confirms the signature.
    Signature(Location),
    /// The ticket is genuine, but no store is configured with this address.
    UnknownStore(String),
    /// The URI names an origin that is not trusted in the topic. The signature has not confirmed
    /// it.
    UntrustedOrigin(Origin),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NOT_SIGNED: &str =
            "the ticket was not signed for this cluster and topic with a configured key";
        match (&self.cause, self.why) {
            (RejectionCause::UnknownStore(address), _) => write!(
                f,
                "the ticket refers to a store other than claim_check.store and claim_check.reference_store. If its \
                 objects were copied, set claim_check.earlier_stores or claim_check.earlier_reference_stores to \
                 include {address}"
            ),
            (RejectionCause::UntrustedOrigin(origin), _) => write!(
                f,
                "{NOT_SIGNED}. If it is a legitimate copy, set claim_check.trusted_origins or \
                 families.members[].trust_tickets to accept {origin}"
            ),
            (RejectionCause::Signature(_), TicketVerifyError::WrongMac) => write!(
                f,
                "{NOT_SIGNED} (claim_check.keys). If its key's secret has changed, configure both secrets, one with a new id"
            ),
            (_, TicketVerifyError::UnknownKey | TicketVerifyError::WrongMac) => {
                write!(f, "{NOT_SIGNED} (claim_check.keys)")
            }
            (_, TicketVerifyError::ForeignUri) => f.write_str(
                "the ticket's claimUri is not the address of one of this topic's objects",
            ),
            (_, TicketVerifyError::Malformed) => {
                f.write_str("the header x-claim-check is malformed or repeated")
            }
            (_, TicketVerifyError::NotATicket) => f.write_str("the record's value is not a ticket"),
        }
    }
}

impl std::error::Error for Rejection {}

/// The keys, store addresses and trusted origins of one configuration.
#[derive(Debug, Clone)]
pub struct Verifier {
    keys: Arc<Keys>,
    /// The addresses without trailing slashes. The first of each kind is the current one.
    addresses: Vec<(StoreKind, String)>,
    trust: Option<Arc<dyn OriginTrust>>,
}

impl Verifier {
    /// Creates a verifier that accepts tickets only in their own cluster and topic.
    ///
    /// `addresses` lists the current address of each store, followed by any earlier ones.
    pub fn new(keys: Arc<Keys>, addresses: impl IntoIterator<Item = (StoreKind, String)>) -> Self {
        let trimmed =
            |(store, address): (_, String)| (store, address.trim_end_matches('/').to_owned());
        Self {
            keys,
            addresses: addresses.into_iter().map(trimmed).collect(),
            trust: None,
        }
    }

    /// Returns a verifier that also accepts the origins that `trust` allows.
    #[must_use]
    pub fn with_trust(self, trust: Arc<dyn OriginTrust>) -> Self {
        Self {
            trust: Some(trust),
            ..self
        }
    }

    /// Returns the current address of a store, if it is configured.
    pub fn address(&self, store: StoreKind) -> Option<&str> {
        let found = self.addresses.iter().find(|(kind, _)| *kind == store);
        found.map(|(_, address)| address.as_str())
    }

    /// Returns the store that has or had this address.
    pub fn store_at(&self, address: &str) -> Option<StoreKind> {
        let found = self.addresses.iter().find(|(_, known)| known == address);
        found.map(|(store, _)| *store)
    }

    /// Returns whether the tickets of `origin` are valid in `topic` of `cluster`.
    pub fn trusts(&self, cluster: &str, topic: &str, origin: &Origin) -> bool {
        (origin.cluster == cluster && origin.topic == topic)
            || self
                .trust
                .as_ref()
                .is_some_and(|trust| trust.allows(cluster, topic, origin))
    }

    /// Verifies a record of `topic` in `cluster`. Returns `None` if the record has no ticket
    /// header.
    pub fn verify(
        &self,
        cluster: &str,
        topic: &str,
        batch: &OpenBatch,
        parts: &RecordParts,
    ) -> Option<Result<VerifiedTicket, Box<Rejection>>> {
        let records = batch.records();
        Some(match signed_ticket(records, parts).transpose()? {
            Ok((ticket, signature)) => self.verify_signed(cluster, topic, ticket, signature),
            Err(why) => {
                let value = parts.value.clone().and_then(|value| records.get(value));
                Err(Box::new(Rejection {
                    why,
                    ticket: value.and_then(|value| Ticket::from_json(value).ok()),
                    cause: RejectionCause::Invalid,
                }))
            }
        })
    }

    /// Verifies each record of a batch that has the ticket header, starting at record `first`.
    pub fn tickets<'a>(
        &'a self,
        cluster: &'a str,
        topic: &'a str,
        batch: &'a OpenBatch,
        first: u32,
    ) -> impl Iterator<Item = (u32, Result<VerifiedTicket, Box<Rejection>>)> + 'a {
        let parts = batch.parts().filter(move |(record, _)| *record >= first);
        parts.filter_map(move |(record, parts)| {
            Some((record, self.verify(cluster, topic, batch, &parts)?))
        })
    }

    /// Verifies a parsed ticket and the value of its header.
    ///
    /// # Errors
    /// The ticket is not valid in `topic` of `cluster`.
    pub fn verify_signed(
        &self,
        cluster: &str,
        topic: &str,
        ticket: Ticket,
        signature: &[u8],
    ) -> Result<VerifiedTicket, Box<Rejection>> {
        match self.locate(cluster, topic, &ticket, signature) {
            Ok(location) => Ok(VerifiedTicket { ticket, location }),
            Err((why, cause)) => Err(Box::new(Rejection {
                why,
                ticket: Some(ticket),
                cause,
            })),
        }
    }

    fn locate(
        &self,
        cluster: &str,
        topic: &str,
        ticket: &Ticket,
        signature: &[u8],
    ) -> Result<Location, (TicketVerifyError, RejectionCause)> {
        let reject = |cause| {
            let signed = self.keys.verify(cluster, topic, ticket, signature);
            Err((signed.err().unwrap_or(TicketVerifyError::ForeignUri), cause))
        };
        let Some((address, origin, key)) = split_uri(ticket, cluster, topic) else {
            return reject(RejectionCause::Invalid);
        };
        if !self.trusts(cluster, topic, &origin) {
            return reject(RejectionCause::UntrustedOrigin(origin));
        }
        let signed = if origin.cluster == cluster {
            self.keys.verify(cluster, &origin.topic, ticket, signature)
        } else {
            self.keys.verify_under_any_id(&origin, ticket, signature)
        };
        let location = self
            .store_at(address)
            .map(|store| Location { store, key, origin });
        match (signed, location) {
            (Ok(()), Some(location)) => Ok(location),
            (Ok(()), None) => Err((
                TicketVerifyError::ForeignUri,
                RejectionCause::UnknownStore(address.to_owned()),
            )),
            (Err(why), Some(location)) => Err((why, RejectionCause::Signature(location))),
            (Err(why), None) => Err((why, RejectionCause::Invalid)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::SystemTime;

    use super::*;
    use crate::{ContentType, Digest, Issuer, KeyLayout, Namespace, ObjectForm, SigningKey};

    const STORE: &str = "s3://claims";
    const REFERENCE_STORE: &str = "s3://claims/kept";

    fn keys(keys: &[(&str, u8)]) -> Arc<Keys> {
        let keys = keys
            .iter()
            .map(|(id, byte)| SigningKey::new(id, &[*byte; 32]).unwrap());
        Arc::new(Keys::new(keys).unwrap())
    }

    fn issue(store: &str, cluster: &str, topic: &str, layout: KeyLayout) -> (Ticket, String) {
        let issuer = Issuer {
            topic: topic.into(),
            namespace: Arc::new(Namespace::new(store, cluster)),
            keys: keys(&[("k1", 1)]),
            layout,
        };
        let digest = Digest::of(b"hello");
        let form = ObjectForm::Zstd;
        let now = SystemTime::now();
        let key = issuer.object_key(&digest, form, now);
        let ticket = issuer.ticket(&key, digest, 5, &ContentType::default(), (form, 4), now);
        let signature = issuer.keys.sign(cluster, topic, &ticket);
        (ticket, signature)
    }

    /// A trust policy that lets the topic `copy` hold tickets that were issued for topic `a` of
    /// cluster `east`.
    #[derive(Debug)]
    struct EastInCopy;

    impl OriginTrust for EastInCopy {
        fn allows(&self, _: &str, topic: &str, origin: &Origin) -> bool {
            (topic, &*origin.cluster, &*origin.topic) == ("copy", "east", "a")
        }
    }

    fn verify(
        keys: Arc<Keys>,
        topic: &str,
        signed: (Ticket, String),
    ) -> Result<Location, Box<Rejection>> {
        let (ticket, signature) = signed;
        let addresses = [
            (StoreKind::Age, STORE),
            (StoreKind::Reference, REFERENCE_STORE),
            (StoreKind::Age, "file:///old/"),
            (StoreKind::Reference, "gs://old"),
        ];
        let verifier = Verifier::new(keys, addresses.map(|(kind, at)| (kind, at.to_owned())));
        let verifier = verifier.with_trust(Arc::new(EastInCopy));
        let verified = verifier.verify_signed("west", topic, ticket, signature.as_bytes());
        verified.map(|verified| verified.location)
    }

    #[test]
    fn current_and_earlier_addresses_lead_to_the_same_key_in_their_store() {
        for (address, store) in [
            (STORE, StoreKind::Age),
            ("file:///old", StoreKind::Age),
            (REFERENCE_STORE, StoreKind::Reference),
            ("gs://old", StoreKind::Reference),
        ] {
            // The last topic name becomes too long for a segment of an object key when its leading
            // dot is escaped.
            for topic in ["a", ".hidden", &format!(".{}", "a".repeat(248))] {
                for layout in KeyLayout::ALL {
                    let issued = issue(address, "west", topic, *layout);
                    let uri = issued.0.uri.clone();
                    let location = verify(keys(&[("k1", 1)]), topic, issued).unwrap();
                    assert_eq!((location.store, &*location.origin.topic), (store, topic));
                    assert_eq!(format!("{address}/{}", location.key.key()), uri);
                }
            }
        }
    }

    #[test]
    fn an_unknown_store_is_reported_only_for_a_genuine_ticket() {
        let issued = || issue("s3://claims/other", "west", "a", KeyLayout::Day);
        let genuine = verify(keys(&[("k1", 1)]), "a", issued()).unwrap_err();
        assert_eq!(
            genuine.cause,
            RejectionCause::UnknownStore("s3://claims/other".into())
        );
        assert!(genuine.to_string().contains("claim_check.earlier_stores"));
        let forged = verify(keys(&[("k1", 2)]), "a", issued()).unwrap_err();
        assert_eq!(forged.cause, RejectionCause::Invalid);
    }

    #[test]
    fn an_origin_is_valid_only_where_it_is_trusted() {
        let check = |(cluster, origin), topic| {
            verify(
                keys(&[("k1", 1)]),
                topic,
                issue(STORE, cluster, origin, KeyLayout::Day),
            )
        };
        assert!(
            check(("east", "a"), "copy")
                .unwrap()
                .key
                .key()
                .starts_with("east/a/")
        );
        for (origin, topic) in [
            (("east", "a"), "a"),
            (("east", "b"), "copy"),
            (("west", "a"), "copy"),
            (("east", "copy"), "copy"),
            (("west", "copy"), "a"),
        ] {
            let rejection = check(origin, topic).unwrap_err();
            assert_eq!(rejection.why, TicketVerifyError::WrongMac);
            assert!(
                rejection
                    .to_string()
                    .contains("claim_check.trusted_origins")
            );
        }
    }

    #[test]
    fn the_signature_must_confirm_the_origin_in_the_uri() {
        let keys = keys(&[("k1", 1)]);
        let (mut ticket, signature) = issue(STORE, "east", "secret", KeyLayout::Content);
        ticket.uri = ticket.uri.replace("/secret/", "/a/");
        let for_local_topic = keys.sign("west", "copy", &ticket);
        for signature in [signature, for_local_topic] {
            let rejection = verify(keys.clone(), "copy", (ticket.clone(), signature));
            let cause = rejection.unwrap_err().cause;
            assert_matches!(cause, RejectionCause::Signature(_));
        }
    }

    #[test]
    fn only_a_ticket_of_another_cluster_may_name_an_id_that_is_not_configured() {
        let renamed = || keys(&[("k2", 2), ("east-k1", 1)]);
        let issued = |cluster, topic| issue(STORE, cluster, topic, KeyLayout::Event);
        assert!(verify(renamed(), "copy", issued("east", "a")).is_ok());
        assert!(verify(renamed(), "a", issued("west", "a")).is_err());
        let missing = verify(keys(&[("k2", 2)]), "copy", issued("east", "a")).unwrap_err();
        assert_eq!(missing.why, TicketVerifyError::UnknownKey);
        assert_matches!(missing.cause, RejectionCause::Signature(_));
    }
}
