//! The bucket bounds of all size and time histograms.

/// The upper bounds of the size buckets: the powers of two from 256 B to 1 GiB, plus 1,048,588. The
/// latter is the broker's default `message.max.bytes` and separates the batches that a default
/// broker accepts from those that it rejects.
pub const SIZE_BOUNDS_BYTES: [u64; 24] = [
    1 << 8,
    1 << 9,
    1 << 10,
    1 << 11,
    1 << 12,
    1 << 13,
    1 << 14,
    1 << 15,
    1 << 16,
    1 << 17,
    1 << 18,
    1 << 19,
    1 << 20,
    1_048_588,
    1 << 21,
    1 << 22,
    1 << 23,
    1 << 24,
    1 << 25,
    1 << 26,
    1 << 27,
    1 << 28,
    1 << 29,
    1 << 30,
];

/// The upper bounds of the time buckets, from 10 µs (the proxy's own latency) to 30 s (a stuck
/// broker).
pub const TIME_BOUNDS_NANOS: &[u64] = &[
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
];

/// The size bounds that `histograms: few` exports. The maximum and near-limit metrics make up for
/// the lower resolution.
pub const FEW_BYTES: [f64; 9] = [
    1_024.0,
    4_096.0,
    16_384.0,
    65_536.0,
    262_144.0,
    1_048_576.0,
    1_048_588.0,
    4_194_304.0,
    16_777_216.0,
];
/// The time bounds that `histograms: few` exports.
pub const FEW_SECONDS: [f64; 5] = [0.1, 0.5, 1.0, 5.0, 30.0];

const SMALLEST_BITS: u32 = 8;
const MEBIBYTE: u64 = 1024 * 1024;
/// The default `message.max.bytes`: 1 MiB plus the 12 bytes of a batch's offset and length.
const BROKER_DEFAULT: u64 = MEBIBYTE + 12;
/// The index of `BROKER_DEFAULT` in [`SIZE_BOUNDS_BYTES`].
const BROKER_DEFAULT_AT: usize = 13;

/// Returns the index of the smallest bound in [`SIZE_BOUNDS_BYTES`] that `bytes` does not exceed,
/// or the number of bounds if it exceeds all of them.
#[inline]
pub fn size_bucket(bytes: u64) -> usize {
    let bits = 64u32.saturating_sub(bytes.saturating_sub(1).leading_zeros());
    let power = bits.saturating_sub(SMALLEST_BITS) as usize;
    let is_broker_default = bytes > MEBIBYTE && bytes <= BROKER_DEFAULT;
    let is_above = bytes > BROKER_DEFAULT;
    if is_broker_default {
        BROKER_DEFAULT_AT
    } else {
        power
            .saturating_add(usize::from(is_above))
            .min(SIZE_BOUNDS_BYTES.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_strictly_increasing() {
        for bounds in [SIZE_BOUNDS_BYTES.as_slice(), TIME_BOUNDS_NANOS] {
            assert!(bounds.is_sorted_by(|a, b| a < b));
        }
    }

    #[test]
    fn the_reduced_bucket_bounds_are_a_subset_of_the_full_bounds() {
        let is_bound = |few: &f64| SIZE_BOUNDS_BYTES.iter().any(|bound| *bound as f64 == *few);
        assert!(FEW_BYTES.iter().all(is_bound));
        let is_bound = |few: &f64| {
            TIME_BOUNDS_NANOS
                .iter()
                .any(|bound| *bound as f64 / 1e9 == *few)
        };
        assert!(FEW_SECONDS.iter().all(is_bound));
    }
}
