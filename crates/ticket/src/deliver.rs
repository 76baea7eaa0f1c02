//! Builds the batch that a consumer receives: tickets are replaced with their original values, records that went to the
//! fallback topic are omitted, and the batch may be truncated after any record.
//!
//! The batch is spliced. It is always sent uncompressed, because offloaded values are large and the consumer is
//! waiting.
//!
//! A complete batch keeps its last offset even if its last record is omitted, as on a compacted topic. A truncated
//! batch ends at the offset of the last record that was processed.

use bytes::Bytes;
use sizegate_protocol::batch::{RecordParts, put_varint};
use sizegate_protocol::wire::Reader;

use crate::chain::Chain;
use crate::open::OpenBatch;
use crate::rewrite::{Edit, Mark, RewriteError, part, seal_with, splice_record};

/// The codec bits of a batch's attributes.
const CODEC_BITS: i16 = 0x07;

/// The way in which a record with a ticket is delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// The original value replaces the ticket, and the ticket header is removed.
    Redeemed(Bytes),
    /// The record is omitted, because it has been written to the fallback topic.
    LeftOut,
    /// The ticket is delivered, with this [encoded header](encoded_header) appended.
    Explained(Bytes),
}

/// Encodes a record header, including the lengths of its name and value.
pub fn encoded_header(name: &str, value: &str) -> Bytes {
    let mut out = Vec::new();
    for field in [name, value] {
        put_varint(&mut out, i32::try_from(field.len()).unwrap_or(i32::MAX));
        out.extend_from_slice(field.as_bytes());
    }
    out.into()
}

/// Builds a batch from the first `records` records. `deliveries` must be sorted by record index. Records without an
/// entry are unchanged.
///
/// # Errors
/// See [`RewriteError`].
pub fn deliver(
    batch: &OpenBatch,
    records: u32,
    fates: &[(u32, Delivery)],
) -> Result<Vec<Bytes>, RewriteError> {
    let all = batch.records();
    let mut fates = fates.iter().peekable();
    let mut chain = Chain::default();
    let mut copied_to = 0;
    let mut header = *batch.header();
    let mut count = 0i32;
    for (record, parts) in batch.parts() {
        if record >= records {
            header.last_offset_delta = last_delta(batch, records)?;
            chain.share(part(all, copied_to..parts.record.start)?);
            copied_to = all.len();
            break;
        }
        let Some((_, fate)) = fates.next_if(|(of, _)| *of == record) else {
            count = count.saturating_add(1);
            continue;
        };
        chain.share(part(all, copied_to..parts.record.start)?);
        copied_to = parts.record.end;
        let edit = match fate {
            Delivery::LeftOut => continue,
            Delivery::Redeemed(value) => Edit {
                record,
                value: value.clone(),
                mark: Mark::Removed,
            },
            Delivery::Explained(header) => Edit {
                record,
                value: part(all, parts.value.clone().ok_or(RewriteError::Mismatch)?)?,
                mark: Mark::Added(header.clone()),
            },
        };
        count = count.saturating_add(1);
        splice_record(&mut chain, all, &parts, edit)?;
    }
    if fates.peek().is_some() {
        return Err(RewriteError::Mismatch);
    }
    chain.share(part(all, copied_to..all.len())?);
    header.attributes &= !CODEC_BITS;
    header.records_count = count;
    seal_with(header, chain.finish())
}

/// Returns the offset delta of the record at index `records - 1`.
fn last_delta(batch: &OpenBatch, records: u32) -> Result<i32, RewriteError> {
    let last = records.checked_sub(1).ok_or(RewriteError::Mismatch)?;
    let (_, parts) = batch
        .parts()
        .find(|(record, _)| *record == last)
        .ok_or(RewriteError::Mismatch)?;
    offset_delta(batch.records(), &parts).ok_or(RewriteError::Mismatch)
}

/// Returns a record's offset relative to its batch's base offset.
pub fn offset_delta(records: &[u8], parts: &RecordParts) -> Option<i32> {
    let head = records.get(parts.head.clone())?;
    // Skip the attributes and the timestamp delta, which is a VARLONG.
    let behind = head.get(1..)?;
    let timestamp_bytes = behind.iter().position(|byte| byte & 0x80 == 0)?;
    let delta = behind.get(timestamp_bytes.checked_add(1)?..)?;
    Reader::new(delta).varint("offset_delta").ok()
}
