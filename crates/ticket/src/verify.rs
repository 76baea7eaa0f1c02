//! Finds the records of a batch that have a ticket header, and verifies their tickets.
//!
//! These functions know one store and accept a ticket only in its own cluster and topic. [`Verifier`](crate::Verifier)
//! applies a whole configuration.

use std::ops::Range;

use sizegate_protocol::batch::{Headers, RecordParts};

use crate::keys::{Keys, TICKET_HEADER, TicketVerifyError};
use crate::object_key::{Namespace, ObjectKey};
use crate::open::OpenBatch;
use crate::ticket::Ticket;

/// A record that has a ticket header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TicketRecord {
    /// The record's index in the batch.
    pub record: u32,
    /// The verified ticket and its object key, or the check that failed.
    pub ticket: Result<(Ticket, ObjectKey), TicketVerifyError>,
}

/// Verifies each record that has a ticket header.
pub fn tickets<'a>(
    batch: &'a OpenBatch,
    topic: &'a str,
    namespace: &'a Namespace,
    keys: &'a Keys,
) -> impl Iterator<Item = TicketRecord> + 'a {
    tickets_from(0, batch, topic, namespace, keys)
}

/// Like [`tickets`], but starts at record `first`.
pub fn tickets_from<'a>(
    first: u32,
    batch: &'a OpenBatch,
    topic: &'a str,
    namespace: &'a Namespace,
    keys: &'a Keys,
) -> impl Iterator<Item = TicketRecord> + 'a {
    checked_tickets(first, batch, topic, namespace, keys).map(|(record, checked)| TicketRecord {
        record,
        ticket: checked.map_err(|invalid| invalid.why),
    })
}

/// A record that has the ticket header and fails verification.
pub struct InvalidTicket {
    /// The check that failed.
    pub why: TicketVerifyError,
    /// The record's value, if it has the form of a ticket. Nothing in it can be trusted.
    pub ticket: Option<Box<Ticket>>,
}

/// Verifies each record that has the ticket header, starting at record `first`.
pub fn checked_tickets<'a>(
    first: u32,
    batch: &'a OpenBatch,
    topic: &'a str,
    namespace: &'a Namespace,
    keys: &'a Keys,
) -> impl Iterator<Item = (u32, Result<(Ticket, ObjectKey), InvalidTicket>)> + 'a {
    let parts = batch.parts().filter(move |(record, _)| *record >= first);
    parts.filter_map(move |(record, parts)| {
        let checked = verify_record(batch.records(), &parts, topic, namespace, keys).transpose()?;
        let invalid = |why| {
            let value = parts.value.and_then(|value| batch.records().get(value));
            let ticket = value.and_then(|value| Ticket::from_json(value).ok());
            InvalidTicket {
                why,
                ticket: ticket.map(Box::new),
            }
        };
        Some((record, checked.map_err(invalid)))
    })
}

/// Verifies one record's ticket. Returns `None` if the record has no ticket header.
fn verify_record(
    records: &[u8],
    parts: &RecordParts,
    topic: &str,
    namespace: &Namespace,
    keys: &Keys,
) -> Result<Option<(Ticket, ObjectKey)>, TicketVerifyError> {
    let Some((ticket, signature)) = signed_ticket(records, parts)? else {
        return Ok(None);
    };
    keys.verify(namespace.cluster(), topic, &ticket, signature)?;
    let key = namespace
        .find(topic, &ticket.uri, ticket.form, &ticket.sha256)
        .map_err(|_| TicketVerifyError::ForeignUri)?;
    Ok(Some((ticket, key)))
}

/// Parses a record's ticket and returns it with its unverified signature. Returns `None` if the record has no ticket
/// header.
pub(crate) fn signed_ticket<'a>(
    records: &'a [u8],
    parts: &RecordParts,
) -> Result<Option<(Ticket, &'a [u8])>, TicketVerifyError> {
    let Some(ticket_header) = TicketHeader::find(records, parts)? else {
        return Ok(None);
    };
    let bytes = |range: Range<usize>| records.get(range);
    let value = parts
        .value
        .clone()
        .and_then(bytes)
        .ok_or(TicketVerifyError::NotATicket)?;
    let ticket = Ticket::from_json(value).map_err(|_| TicketVerifyError::NotATicket)?;
    let signature = ticket_header
        .signature
        .and_then(bytes)
        .ok_or(TicketVerifyError::Malformed)?;
    Ok(Some((ticket, signature)))
}

/// The byte ranges of a record's ticket header and of its value.
pub(crate) struct TicketHeader {
    pub(crate) header: Range<usize>,
    signature: Option<Range<usize>>,
}

impl TicketHeader {
    /// Finds a record's ticket header. Fails if there is more than one.
    pub(crate) fn find(
        records: &[u8],
        parts: &RecordParts,
    ) -> Result<Option<Self>, TicketVerifyError> {
        let headers = Headers::of(parts, records);
        let mut matches = headers
            .clone()
            .filter(|header| headers.bytes(&header.name) == TICKET_HEADER.as_bytes());
        match (matches.next(), matches.next()) {
            (None, _) => Ok(None),
            (Some(header), None) => Ok(Some(Self {
                header: header.header,
                signature: header.value,
            })),
            _ => Err(TicketVerifyError::Malformed),
        }
    }
}
