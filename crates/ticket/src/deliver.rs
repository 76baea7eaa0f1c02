//! Builds the batch that a consumer receives: tickets are replaced with their original values, records that went to the
//! fallback topic are omitted, and the batch may be truncated after any record.
//!
//! The batch is spliced. It is always sent uncompressed, because offloaded values are large and the consumer is
//! waiting.
//!
//! A complete batch keeps its last offset even if its last record is omitted, as on a compacted topic. A truncated
//! batch ends at the offset of the last record that was processed.

use bytes::Bytes;
use sizegate_protocol::batch::put_varint;

use crate::chain::Chain;
use crate::open::{OpenBatch, offset_delta};
use crate::rewrite::{Edit, HeaderEdit, RewriteError, part, seal_with, splice_record};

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
    deliveries: &[(u32, Delivery)],
) -> Result<Vec<Bytes>, RewriteError> {
    let all = batch.records();
    let mut deliveries = deliveries.iter().peekable();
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
        let Some((_, delivery)) = deliveries.next_if(|(index, _)| *index == record) else {
            count = count.saturating_add(1);
            continue;
        };
        chain.share(part(all, copied_to..parts.record.start)?);
        copied_to = parts.record.end;
        let edit = match delivery {
            Delivery::LeftOut => continue,
            Delivery::Redeemed(value) => Edit {
                record,
                value: value.clone(),
                header_edit: HeaderEdit::Removed,
            },
            Delivery::Explained(header) => Edit {
                record,
                value: part(all, parts.value.clone().ok_or(RewriteError::Mismatch)?)?,
                header_edit: HeaderEdit::Added(header.clone()),
            },
        };
        count = count.saturating_add(1);
        splice_record(&mut chain, all, &parts, edit)?;
    }
    if deliveries.peek().is_some() {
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
