//! Predicts the checks that the broker makes before it checks sizes. A batch that fails one of them
//! is forwarded, so that the client gets the broker's own error.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, BatchPrefix, prefix};
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::produce::ProduceLayout;
use sizegate_protocol::wire::record_batch::{ATTRIBUTES_LOW_AT, TRANSACTIONAL_FLAG};

use crate::produce::state::Outcome;

/// Before this version, the broker checks the codec before it checks sizes.
const FIRST_ZSTD_VERSION: i16 = 7;

/// From this version on, Produce carries exactly one magic-2 batch per partition.
pub(crate) const FIRST_BATCH_VERSION: i16 = 3;

/// Returns the header of a partition's batch if it passes these checks.
#[inline]
pub(super) fn header_if_checked_for_size(
    layout: &ProduceLayout,
    bytes: &[u8],
) -> Option<BatchHeader> {
    let header = BatchHeader::read(bytes).ok()?;
    let trailing = bytes.get(usize::try_from(header.wire_bytes()).ok()?..)?;
    // The broker ignores the bytes after a batch if they look like a truncated batch.
    (matches!(prefix(trailing), BatchPrefix::Cut) && is_checked_for_size(layout, &header))
        .then_some(header)
}

/// Returns whether the broker would check this batch's size, provided that no further batch follows
/// it. That requires one complete magic-2 batch with base offset 0 that passes the earlier checks
/// (`RequestUtils.hasTransactionalRecords`, `ProduceRequest.validateRecords`, `LogValidator`).
pub(crate) fn is_checked_for_size(layout: &ProduceLayout, header: &BatchHeader) -> bool {
    header.magic == 2
        && header.base_offset == 0
        && header.wire_bytes() >= BATCH_HEADER_BYTES as u64
        // Before version 7, the broker first refuses zstd and unknown codecs.
        && (layout.version >= FIRST_ZSTD_VERSION || header.codec().is_some_and(|codec| codec != Codec::Zstd))
        && (!header.is_transactional() || layout.is_transactional)
}

/// Predicts how the broker treats records that sizegate does not evaluate. The broker first
/// examines the first batch of every partition (`RequestUtils.hasTransactionalRecords`), and then
/// the records of the partitions that exist (`ProduceRequest.validateRecords`).
pub(super) fn leave_to_broker(layout: &ProduceLayout, bytes: &[u8]) -> Outcome {
    let version = layout.version;
    if version < FIRST_BATCH_VERSION {
        return Outcome::Pass;
    }
    let (magic, whole) = match prefix(bytes) {
        BatchPrefix::Cut => return Outcome::InvalidPartition,
        BatchPrefix::Broken(_) | BatchPrefix::Overflowing => return Outcome::InvalidRequest,
        BatchPrefix::Whole { magic, bytes } => (magic, bytes),
    };
    if magic != 2 {
        return Outcome::InvalidPartition;
    }
    let low = bytes.get(ATTRIBUTES_LOW_AT).copied().unwrap_or_default();
    if i16::from(low) & TRANSACTIONAL_FLAG != 0 && !layout.is_transactional {
        return Outcome::InvalidRequest;
    }
    match (version, Codec::from_attributes(low.into())) {
        (..FIRST_ZSTD_VERSION, None) => return Outcome::InvalidRequest,
        (..FIRST_ZSTD_VERSION, Some(Codec::Zstd)) => return Outcome::InvalidPartition,
        _ => {}
    }
    match prefix(bytes.get(whole..).unwrap_or_default()) {
        BatchPrefix::Cut => Outcome::Pass,
        BatchPrefix::Broken(_) | BatchPrefix::Whole { .. } => Outcome::InvalidPartition,
        BatchPrefix::Overflowing => Outcome::InvalidRequest,
    }
}
