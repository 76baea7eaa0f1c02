//! The Java producer's estimate of a record's size, which it compares with `max.request.size`
//! (`AbstractRecords.estimateSizeInBytesUpperBound`): the record's content plus the maximum
//! overhead.

use super::varint::varint_bytes;
use crate::wire::record_batch::BATCH_HEADER_BYTES;

/// The fixed part of the estimate: the batch header plus `DefaultRecord.MAX_RECORD_OVERHEAD`.
pub const ESTIMATE_OVERHEAD_BYTES: u64 = BATCH_HEADER_BYTES as u64 + 21;

/// The maximum by which `estimate_bytes` exceeds `record_bytes`: [`ESTIMATE_OVERHEAD_BYTES`] minus
/// one byte each for the length, attributes, timestamp delta and offset delta.
pub const ESTIMATE_SURPLUS_BYTES: u64 = ESTIMATE_OVERHEAD_BYTES - 4;

/// Returns the estimate for a record whose key, value and headers take `fields_bytes`, including
/// their lengths.
#[inline]
pub const fn estimate(fields_bytes: u64) -> u64 {
    ESTIMATE_OVERHEAD_BYTES.saturating_add(fields_bytes)
}

/// Returns the estimated size of a nullable field of this length, including its length prefix.
#[inline]
pub(super) const fn nullable_bytes(length: i32) -> u64 {
    if length < 0 {
        return 1;
    }
    let n = length.unsigned_abs();
    varint_bytes(n).saturating_add(n as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_matches_kafkas_for_known_examples() {
        // Each case is a record without headers. The keys are `k-65536` (7 bytes) and `k-1048576`
        // (9 bytes).
        for (key, value, estimate) in [(7, 65_536, 65_630), (9, 1_048_576, 1_048_673)] {
            let fields = nullable_bytes(key) + nullable_bytes(value) + varint_bytes(0);
            assert_eq!(super::estimate(fields), estimate);
        }
    }
}
