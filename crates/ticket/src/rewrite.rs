//! Replaces the values of some records in a batch by splicing it.
//!
//! Only the batch's length and checksum change, and in each edited record its length, its value and the ticket header.
//! Everything else is copied: the base offset, leader epoch, magic, attributes, last offset delta, timestamps, producer
//! id and epoch, base sequence and record count, and each record's attributes, deltas, key and other headers.
//!
//! Rebuilding a batch from its records would lose information that only the header has. For example, without the last
//! offset of a compacted batch, a consumer would fetch that batch forever.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, Checksum, Headers, RecordParts, put_varint};
use sizegate_protocol::codec::{EncodeError, Encoder, Encoding};
use sizegate_protocol::wire::record_batch::{
    ATTRIBUTES_AT, BATCH_HEADER_BYTES, LOG_OVERHEAD_BYTES,
};

use crate::chain::Chain;
use crate::issue::SignedTicket;
use crate::keys::{Keys, MARK_HEADER, Refuted};
use crate::object_key::{Namespace, ObjectKey};
use crate::open::OpenBatch;
use crate::plan::Plan;
use crate::ticket::Ticket;

/// The reason why a batch cannot be rewritten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RewriteError {
    /// A record or the batch would be too large for its length field.
    TooLarge,
    /// The edits do not match the batch: the number of tickets differs from the plan, or a record has no ticket.
    Mismatch,
    /// The encoder failed.
    Encode,
}

impl fmt::Display for RewriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooLarge => "too large for a batch",
            Self::Mismatch => "not what was planned",
            Self::Encode => "cannot be compressed",
        })
    }
}

impl std::error::Error for RewriteError {}

impl From<EncodeError> for RewriteError {
    fn from(_: EncodeError) -> Self {
        Self::Encode
    }
}

/// A record that has a ticket header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkedRecord {
    /// The record's index in the batch.
    pub record: u32,
    /// The verified ticket and its object key, or the check that failed.
    pub ticket: Result<(Ticket, ObjectKey), Refuted>,
}

/// Verifies each record that has a ticket header.
pub fn tickets<'a>(
    batch: &'a OpenBatch,
    topic: &'a str,
    namespace: &'a Namespace,
    keys: &'a Keys,
) -> impl Iterator<Item = MarkedRecord> + 'a {
    tickets_from(0, batch, topic, namespace, keys)
}

/// Like [`tickets`], but starts at record `first`.
pub fn tickets_from<'a>(
    first: u32,
    batch: &'a OpenBatch,
    topic: &'a str,
    namespace: &'a Namespace,
    keys: &'a Keys,
) -> impl Iterator<Item = MarkedRecord> + 'a {
    checked_tickets(first, batch, topic, namespace, keys).map(|(record, checked)| MarkedRecord {
        record,
        ticket: checked.map_err(|invalid| invalid.why),
    })
}

/// A record that has the ticket header and fails verification.
pub struct InvalidTicket {
    /// The check that failed.
    pub why: Refuted,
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
        let checked = judge(batch.records(), &parts, topic, namespace, keys).transpose()?;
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
pub(crate) fn judge(
    records: &[u8],
    parts: &RecordParts,
    topic: &str,
    namespace: &Namespace,
    keys: &Keys,
) -> Result<Option<(Ticket, ObjectKey)>, Refuted> {
    let Some(marked) = Marked::find(records, parts)? else {
        return Ok(None);
    };
    let bytes = |range: Range<usize>| records.get(range);
    let value = parts
        .value
        .clone()
        .and_then(bytes)
        .ok_or(Refuted::NotATicket)?;
    let ticket = Ticket::from_json(value).map_err(|_| Refuted::NotATicket)?;
    let mark = marked.mark.and_then(bytes).ok_or(Refuted::Malformed)?;
    keys.verify(namespace.cluster(), topic, &ticket, mark)?;
    let place = namespace
        .find(topic, &ticket.uri, ticket.form, &ticket.sha256)
        .map_err(|_| Refuted::ForeignUri)?;
    Ok(Some((ticket, place)))
}

/// The byte ranges of a record's ticket header and of its value.
struct Marked {
    header: Range<usize>,
    mark: Option<Range<usize>>,
}

impl Marked {
    /// Finds a record's ticket header. Fails if there is more than one.
    fn find(records: &[u8], parts: &RecordParts) -> Result<Option<Self>, Refuted> {
        let headers = Headers::of(parts, records);
        let mut marked = headers
            .clone()
            .filter(|header| headers.bytes(&header.name) == MARK_HEADER.as_bytes());
        match (marked.next(), marked.next()) {
            (None, _) => Ok(None),
            (Some(header), None) => Ok(Some(Self {
                header: header.header,
                mark: header.value,
            })),
            _ => Err(Refuted::Malformed),
        }
    }
}

/// Returns the batch with the planned values replaced by `tickets`, which has one ticket per claim, in the same order.
///
/// # Errors
/// See [`RewriteError`].
pub fn offload(
    batch: &OpenBatch,
    plan: &Plan,
    tickets: &[SignedTicket],
) -> Result<Vec<Bytes>, RewriteError> {
    if plan.claims.len() != tickets.len() {
        return Err(RewriteError::Mismatch);
    }
    let edits = plan.claims.iter().zip(tickets).map(|(claim, ticket)| Edit {
        record: claim.record,
        value: ticket.value.clone(),
        mark: Mark::Added(ticket.header.clone()),
    });
    rewrite(batch, edits)
}

/// Returns the batch with tickets replaced by their original values and the ticket headers removed. `originals` must be
/// sorted by record index.
///
/// # Errors
/// See [`RewriteError`].
pub fn redeem(batch: &OpenBatch, originals: &[(u32, Bytes)]) -> Result<Vec<Bytes>, RewriteError> {
    let edits = originals.iter().map(|(record, value)| Edit {
        record: *record,
        value: value.clone(),
        mark: Mark::Removed,
    });
    rewrite(batch, edits)
}

/// A change to one record.
pub(crate) struct Edit {
    pub(crate) record: u32,
    pub(crate) value: Bytes,
    pub(crate) mark: Mark,
}

/// A change to a record's headers.
pub(crate) enum Mark {
    /// This encoded header is appended.
    Added(Bytes),
    /// The ticket header is removed.
    Removed,
}

/// Applies `edits`, which must be sorted by record index, and restores the batch's compression.
fn rewrite(
    batch: &OpenBatch,
    edits: impl Iterator<Item = Edit>,
) -> Result<Vec<Bytes>, RewriteError> {
    let records = splice(batch, edits)?;
    let payload = match batch.encoding() {
        Encoding::None => records,
        encoding => {
            let mut encoder = Encoder::new(encoding)?;
            for piece in &records {
                encoder.write(piece)?;
            }
            vec![encoder.finish()?.into()]
        }
    };
    seal(batch, payload)
}

/// Prepends the batch's original header, with a new length and checksum.
fn seal(batch: &OpenBatch, payload: Vec<Bytes>) -> Result<Vec<Bytes>, RewriteError> {
    seal_with(*batch.header(), payload)
}

/// Prepends `header`, with the length and checksum for `payload`.
pub(crate) fn seal_with(
    mut header: BatchHeader,
    mut payload: Vec<Bytes>,
) -> Result<Vec<Bytes>, RewriteError> {
    let payload_bytes = payload
        .iter()
        .fold(0usize, |sum, piece| sum.saturating_add(piece.len()));
    let behind_length = BATCH_HEADER_BYTES
        .saturating_sub(LOG_OVERHEAD_BYTES)
        .saturating_add(payload_bytes);
    header.batch_length = i32::try_from(behind_length).map_err(|_| RewriteError::TooLarge)?;
    let mut checksum = Checksum::new();
    checksum.add(header.write().get(ATTRIBUTES_AT..).unwrap_or_default());
    for piece in &payload {
        checksum.add(piece);
    }
    header.crc = checksum.value();
    payload.insert(0, Bytes::copy_from_slice(&header.write()));
    Ok(payload)
}

/// Returns the uncompressed records with the edits applied.
fn splice(
    batch: &OpenBatch,
    edits: impl Iterator<Item = Edit>,
) -> Result<Vec<Bytes>, RewriteError> {
    let records = batch.records();
    let mut edits = edits.peekable();
    let mut chain = Chain::default();
    // The unchanged records between two edits are shared as one buffer.
    let mut copied_to = 0;
    for (record, parts) in batch.parts() {
        if edits.peek().is_none() {
            break;
        }
        let Some(edit) = edits.next_if(|edit| edit.record == record) else {
            continue;
        };
        chain.share(part(records, copied_to..parts.record.start)?);
        splice_record(&mut chain, records, &parts, edit)?;
        copied_to = parts.record.end;
    }
    if edits.peek().is_some() {
        return Err(RewriteError::Mismatch);
    }
    chain.share(part(records, copied_to..records.len())?);
    Ok(chain.finish())
}

pub(crate) fn splice_record(
    chain: &mut Chain,
    records: &Bytes,
    parts: &RecordParts,
    edit: Edit,
) -> Result<(), RewriteError> {
    let Edit { value, mark, .. } = edit;
    let (kept, added) = match mark {
        Mark::Added(header) => ([parts.headers.clone(), 0..0], Some(header)),
        Mark::Removed => {
            let marked = Marked::find(records, parts).ok().flatten();
            let gone = marked.ok_or(RewriteError::Mismatch)?.header;
            (
                [parts.headers.start..gone.start, gone.end..parts.headers.end],
                None,
            )
        }
    };
    let headers_count = match &added {
        Some(_) => parts.headers_count.saturating_add(1),
        None => parts.headers_count.saturating_sub(1),
    };
    let mut value_length = Vec::with_capacity(5);
    put_varint(&mut value_length, int32(value.len())?);
    let mut count = Vec::with_capacity(5);
    put_varint(&mut count, int32(headers_count as usize)?);
    // The attributes, timestamp delta, offset delta and key are contiguous.
    let front = parts.head.start..parts.value_field.start;
    let body_bytes = [
        front.len(),
        value_length.len(),
        value.len(),
        count.len(),
        kept.iter()
            .fold(0, |sum, range| sum.saturating_add(range.len())),
        added.as_ref().map_or(0, Bytes::len),
    ]
    .into_iter()
    .fold(0usize, usize::saturating_add);
    let length = int32(body_bytes)?;
    chain.write(|out| put_varint(out, length));
    chain.share(part(records, front)?);
    chain.copy(&value_length);
    chain.share(value);
    chain.copy(&count);
    for range in kept {
        chain.share(part(records, range)?);
    }
    if let Some(header) = added {
        chain.share(header);
    }
    Ok(())
}

/// Returns a range of the records without copying it.
pub(crate) fn part(records: &Bytes, range: Range<usize>) -> Result<Bytes, RewriteError> {
    let part = records.get(range).ok_or(RewriteError::Mismatch)?;
    Ok(records.slice_ref(part))
}

fn int32(n: usize) -> Result<i32, RewriteError> {
    i32::try_from(n).map_err(|_| RewriteError::TooLarge)
}
