//! Builds the batch that a consumer receives: tickets are replaced with their original values,
//! records that went to the fallback topic are omitted, and the batch may be truncated after any
//! record.
//!
//! The batch is spliced, and then compressed if the caller asks for that. Its producer id, epoch,
//! base sequence and transactional flag are unchanged.
//!
//! A complete batch keeps its last offset even if its last record is omitted, as on a compacted
//! topic. A truncated batch ends at the offset of the last record that was processed.

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, put_varint};
use sizegate_protocol::codec::{Encoder, Encoding};
use sizegate_protocol::vocabulary::CODEC_BITS;
use sizegate_protocol::wire::splice::chain_bytes;

use crate::chain::Chain;
use crate::open::{OpenBatch, offset_delta};
use crate::rewrite::{Edit, HeaderEdit, RewriteError, part, seal_with, splice_record};

/// The value of these bits for none, gzip, snappy, lz4 and zstd.
const CODEC_IDS: [i16; 5] = [0, 1, 2, 3, 4];

/// The way in which a record with a ticket is delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// The original value replaces the ticket, and the ticket header is removed.
    Redeemed(Bytes),
    /// The record is omitted, for example because it has been written to the fallback topic.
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

/// Builds an uncompressed batch from the first `records` records. `deliveries` must be sorted by
/// record index. Records without an entry are unchanged.
///
/// # Errors
/// See [`RewriteError`].
pub fn deliver(
    batch: &OpenBatch,
    records: u32,
    deliveries: &[(u32, Delivery)],
) -> Result<Vec<Bytes>, RewriteError> {
    batch.deliver_as(Encoding::None, records, deliveries)
}

impl OpenBatch {
    /// Like [`deliver`], but compresses the records. A batch without records is not compressed, as
    /// on a compacted topic.
    ///
    /// # Errors
    /// See [`RewriteError`].
    pub fn deliver_as(
        &self,
        encoding: Encoding,
        records: u32,
        deliveries: &[(u32, Delivery)],
    ) -> Result<Vec<Bytes>, RewriteError> {
        let (mut header, payload) = splice(self, records, deliveries)?;
        header.attributes &= !CODEC_BITS;
        if encoding == Encoding::None || header.records_count == 0 {
            return seal_with(header, payload);
        }
        header.attributes |= *encoding.codec().select(&CODEC_IDS);
        let mut encoder = Encoder::sized(encoding, chain_bytes(&payload))?;
        for piece in &payload {
            encoder.write(piece)?;
        }
        let mut compressed = encoder.finish()?;
        compressed.shrink_to_fit();
        seal_with(header, vec![compressed.into()])
    }
}

/// Returns the header and the uncompressed records of the delivered batch.
fn splice(
    batch: &OpenBatch,
    records: u32,
    deliveries: &[(u32, Delivery)],
) -> Result<(BatchHeader, Vec<Bytes>), RewriteError> {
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
    header.records_count = count;
    Ok((header, chain.finish()))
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
