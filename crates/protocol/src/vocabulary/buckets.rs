//! Names the buckets of all histograms: their upper bounds, for sizes and for times.

/// Bytes: powers of two from 256 B to 1 GiB, and 1,048,588 (the broker's default `message.max.bytes`) beside
/// 1,048,576, so that what fits a default broker is told from what does not.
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

/// Nanoseconds: 10 µs (a hop's own share) to 30 s (a broker that is stuck).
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

/// The bounds of sizes that `histograms: few` shows: what lies between can be told by the largest and by what is near a
/// limit.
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
/// The same for times.
pub const FEW_SECONDS: [f64; 5] = [0.1, 0.5, 1.0, 5.0, 30.0];

const SMALLEST_BITS: u32 = 8;
const MEBIBYTE: u64 = 1024 * 1024;
/// `message.max.bytes` by default: 1 MiB and the 12 bytes before a batch's length.
const BROKER_DEFAULT: u64 = MEBIBYTE + 12;
/// The place of `BROKER_DEFAULT` among the bounds.
const BROKER_DEFAULT_AT: usize = 13;

/// The bucket of a size: where in [`SIZE_BOUNDS_BYTES`] the smallest bound stands that it does not exceed; behind its
/// end, where there is none.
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
    fn every_bound_is_above_the_one_before() {
        for bounds in [SIZE_BOUNDS_BYTES.as_slice(), TIME_BOUNDS_NANOS] {
            assert!(bounds.is_sorted_by(|a, b| a < b));
        }
    }

    #[test]
    fn the_few_that_are_shown_are_buckets() {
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
