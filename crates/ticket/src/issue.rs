//! Issues the tickets of one topic: chooses object keys, signs tickets, and predicts their size
//! before a value is hashed.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::deliver::encoded_header;
use crate::keys::{Keys, TICKET_HEADER};
use crate::object_key::{KeyLayout, Namespace, ObjectKey};
use crate::ticket::{ContentType, Digest, ObjectForm, Ticket};

/// A signed ticket, ready to be inserted as a record's value and last header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedTicket {
    pub(crate) value: Bytes,
    /// The encoded ticket header, including its lengths.
    pub(crate) header: Bytes,
}

/// The base timestamp of placeholder tickets. At least 2^24 ms (about four and a half hours) of its
/// day remain.
const PLACEHOLDER_BASE_MS: u64 = 1_000_000_000_000;

/// The issuer of one topic's tickets.
#[derive(Debug, Clone)]
pub struct Issuer {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The namespace of the objects.
    pub namespace: Arc<Namespace>,
    /// The signing keys.
    pub keys: Arc<Keys>,
    /// The naming scheme of the objects.
    pub layout: KeyLayout,
}

impl Issuer {
    /// Returns the object key for a value that is written at `now`.
    pub fn object_key(&self, digest: &Digest, form: ObjectForm, now: SystemTime) -> ObjectKey {
        self.namespace
            .key_for_value(&self.topic, self.layout, form, digest, now)
    }

    /// Builds the ticket for a value stored at `key`. `object_bytes` is recorded only for a
    /// compressed object.
    pub fn ticket(
        &self,
        key: &ObjectKey,
        digest: Digest,
        size: u64,
        content_type: &ContentType,
        (form, object_bytes): (ObjectForm, u64),
        now: SystemTime,
    ) -> Ticket {
        let since_1970 = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ticket {
            uri: self.namespace.uri(key),
            sha256: digest,
            size,
            content_type: content_type.as_str().to_owned(),
            at_ms: Some(u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)),
            form,
            object_bytes: (form != ObjectForm::Plain).then_some(object_bytes),
        }
    }

    /// Signs a ticket.
    pub fn sign(&self, ticket: &Ticket) -> SignedTicket {
        let signature = self
            .keys
            .sign(self.namespace.cluster(), &self.topic, ticket);
        SignedTicket {
            value: ticket.to_json().into(),
            header: encoded_header(TICKET_HEADER, &signature),
        }
    }

    /// Builds a placeholder that is as long and as incompressible as a real ticket for a value of
    /// this size can be.
    pub(crate) fn placeholder(
        &self,
        record: u32,
        size: u64,
        content_type: &ContentType,
        form: ObjectForm,
    ) -> SignedTicket {
        let digest = Digest::of(&record.to_be_bytes());
        // Real timestamps have 13 digits (until the year 2286) and differ in the last ones. Use
        // distinct ones within one day.
        let [first, second, third, ..] = digest.0;
        let spread_ms = u64::from(u32::from_be_bytes([0, first, second, third]));
        let now = UNIX_EPOCH
            .checked_add(std::time::Duration::from_millis(
                PLACEHOLDER_BASE_MS.saturating_add(spread_ms),
            ))
            .unwrap_or(UNIX_EPOCH);
        let key = self.object_key(&digest, form, now);
        // An object is never larger than its value, because a value that does not shrink is stored
        // uncompressed.
        self.sign(&self.ticket(&key, digest, size, content_type, (form, size), now))
    }
}

/// Returns the size of the ticket for a value of `value_bytes` and unknown content type, and the
/// size of the ticket header's value.
pub fn ticket_bytes(issuer: &Issuer, form: ObjectForm, value_bytes: u64) -> (u64, u64) {
    let length = TicketSizer::of(issuer, form);
    let ticket = length.value_bytes(value_bytes, &ContentType::default());
    // Subtract the header's name and the two one-byte lengths.
    let overhead_bytes = (TICKET_HEADER.len() as u64).saturating_add(2);
    (ticket, length.header_bytes.saturating_sub(overhead_bytes))
}

/// A size calculator for an issuer's tickets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TicketSizer {
    /// The size of a ticket without its content type and without the digits of its sizes.
    bare_bytes: u64,
    /// The number of size fields in a ticket.
    sizes: u64,
    /// The encoded size of the ticket header.
    pub(crate) header_bytes: u64,
}

impl TicketSizer {
    pub(crate) fn of(issuer: &Issuer, form: ObjectForm) -> Self {
        let empty = ContentType::default();
        let signed = issuer.placeholder(0, 0, &empty, form);
        let sizes = if form == ObjectForm::Plain { 1 } else { 2 };
        Self {
            bare_bytes: (signed.value.len() as u64)
                .saturating_sub(empty.as_str().len() as u64)
                .saturating_sub(sizes),
            sizes,
            header_bytes: signed.header.len() as u64,
        }
    }

    /// Returns the size of the ticket for a value of `size` bytes.
    pub(crate) fn value_bytes(&self, size: u64, content_type: &ContentType) -> u64 {
        let digits = u64::from(size.checked_ilog10().unwrap_or(0)).saturating_add(1);
        self.bare_bytes
            .saturating_add(digits.saturating_mul(self.sizes))
            .saturating_add(content_type.as_str().len() as u64)
    }
}
