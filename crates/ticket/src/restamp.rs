//! Turns one stored record into a batch that can be produced again.

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, RecordParts, put_varint};
use sizegate_protocol::vocabulary::CODEC_BITS;

use crate::open::OpenBatch;
use crate::rewrite::{RewriteError, compress, int32, part, seal_with};

/// Builds a batch with one record of `batch`, in the same codec, with a new timestamp and with
/// `headers` after its own.
///
/// # Errors
/// See [`RewriteError`].
pub fn restamp(
    batch: &OpenBatch,
    parts: &RecordParts,
    headers: &[(&str, &str)],
    timestamp_ms: i64,
) -> Result<Bytes, RewriteError> {
    // The attributes, the timestamp delta and the offset delta.
    let mut body = vec![0; 3];
    body.extend_from_slice(&part(
        batch.records(),
        parts.key_field.start..parts.value_field.end,
    )?);
    put_varint(
        &mut body,
        int32(headers.len().saturating_add(parts.headers_count as usize))?,
    );
    body.extend_from_slice(&part(batch.records(), parts.headers.clone())?);
    for text in headers.iter().flat_map(|(name, value)| [name, value]) {
        put_varint(&mut body, int32(text.len())?);
        body.extend_from_slice(text.as_bytes());
    }
    let mut length = Vec::new();
    put_varint(&mut length, int32(body.len())?);
    let header = BatchHeader {
        base_offset: 0,
        partition_leader_epoch: -1,
        // The other attributes describe how the original was stored.
        attributes: batch.header().attributes & CODEC_BITS,
        last_offset_delta: 0,
        base_timestamp_ms: timestamp_ms,
        max_timestamp_ms: timestamp_ms,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: 1,
        ..*batch.header()
    };
    let payload = compress(batch.encoding(), vec![length.into(), body.into()])?;
    Ok(seal_with(header, payload)?.concat().into())
}
