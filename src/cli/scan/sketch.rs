//! Estimates size quantiles in bounded memory, with a relative error of at most 1/64. The maximum
//! is exact.
//!
//! `hdrhistogram` would report different quantiles: it offers 16 or 128 buckets per doubling, but
//! not 64.

use sizegate_protocol::vocabulary::{SIZE_BOUNDS_BYTES, size_bucket};

/// The base-2 logarithm of the number of buckets per doubling. A bucket's bound is at most 1/64
/// above any size in it.
const STEPS_BITS: u32 = 6;
const STEPS: u64 = 1 << STEPS_BITS;

/// A log-linear histogram of sizes.
#[derive(Debug, Clone, Default)]
pub(super) struct Sketch {
    /// The counts by [`bucket_index`]. The vector grows as far as the largest size requires.
    counts: Vec<u64>,
    count: u64,
    largest: u64,
    /// The exact, non-cumulative counts for [`SIZE_BOUNDS_BYTES`], which `suggest` needs.
    bounded: [u64; SIZE_BOUNDS_BYTES.len()],
}

/// Returns the bucket of a size. Each size below 128 has its own bucket; above that, each doubling
/// has 64.
fn bucket_index(bytes: u64) -> usize {
    let bits = u64::BITS.saturating_sub(bytes.leading_zeros());
    let shift = bits.saturating_sub(STEPS_BITS.saturating_add(1));
    let step = bytes.wrapping_shr(shift);
    let bucket_index = u64::from(shift).saturating_mul(STEPS).saturating_add(step);
    usize::try_from(bucket_index).unwrap_or(usize::MAX)
}

/// Returns the largest size in a bucket.
fn bound(bucket_index: u64) -> u64 {
    if bucket_index < STEPS.saturating_mul(2) {
        return bucket_index;
    }
    let shift = (bucket_index / STEPS).saturating_sub(1);
    let step = bucket_index.saturating_sub(shift.saturating_mul(STEPS));
    let next = step.saturating_add(1);
    let shift = u32::try_from(shift).unwrap_or(u32::MAX);
    next.checked_shl(shift)
        .map_or(u64::MAX, |next| next.saturating_sub(1))
}

impl Sketch {
    pub(super) fn add(&mut self, bytes: u64) {
        // Cap the number of buckets: length fields bound batches and records, but not decoded
        // sizes.
        let at = bucket_index(bytes.min(1 << 40));
        if at >= self.counts.len() {
            self.counts.resize(at.saturating_add(1), 0);
        }
        if let Some(count) = self.counts.get_mut(at) {
            *count = count.saturating_add(1);
        }
        if let Some(count) = self.bounded.get_mut(size_bucket(bytes)) {
            *count = count.saturating_add(1);
        }
        self.count = self.count.saturating_add(1);
        self.largest = self.largest.max(bytes);
    }

    /// Adds the sizes of another sketch.
    pub(super) fn merge(&mut self, other: &Self) {
        if self.counts.len() < other.counts.len() {
            self.counts.resize(other.counts.len(), 0);
        }
        let counts = self.counts.iter_mut().zip(&other.counts);
        let bounded = self.bounded.iter_mut().zip(&other.bounded);
        for (ours, theirs) in counts.chain(bounded) {
            *ours = ours.saturating_add(*theirs);
        }
        self.count = self.count.saturating_add(other.count);
        self.largest = self.largest.max(other.largest);
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) const fn largest(&self) -> u64 {
        self.largest
    }

    /// Returns the quantile for `per_mille` thousandths, overestimated by at most 1/64.
    pub(super) fn per_mille(&self, per_mille: u64) -> u64 {
        let wanted = self.count.saturating_mul(per_mille).div_ceil(1000).max(1);
        let mut seen = 0u64;
        for (bucket_index, count) in (0..).zip(&self.counts) {
            seen = seen.saturating_add(*count);
            if seen >= wanted {
                return bound(bucket_index).min(self.largest);
            }
        }
        self.largest
    }

    /// Returns each of [`SIZE_BOUNDS_BYTES`] with its cumulative count.
    pub(super) fn at_most(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let running = self.bounded.iter().scan(0u64, |sum, count| {
            *sum = sum.saturating_add(*count);
            Some(*sum)
        });
        SIZE_BOUNDS_BYTES.into_iter().zip(running)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_bound_exceeds_its_sizes_by_at_most_one_sixty_fourth() {
        let mut last = 0;
        for bytes in (0..5_000).chain((13..40).flat_map(|bits| {
            let power = 1u64 << bits;
            [power - 1, power, power + 1, power + power / 3]
        })) {
            let bound = bound(bucket_index(bytes) as u64);
            assert!(
                bound >= bytes && bound - bytes <= bytes / 64,
                "{bytes} {bound}"
            );
            assert!(bucket_index(bytes) < 2_500);
            assert!(bucket_index(bytes) >= bucket_index(last));
            last = bytes;
        }
    }

    #[test]
    fn merging_two_sketches_equals_one_sketch_of_all_sizes() {
        let (mut all, mut odd, mut even) = <(Sketch, Sketch, Sketch)>::default();
        for n in 0..3_000u64 {
            let bytes = n * n * 7;
            all.add(bytes);
            if n % 2 == 0 { &mut even } else { &mut odd }.add(bytes);
        }
        even.merge(&odd);
        assert_eq!((even.count(), even.largest()), (3_000, 2_999 * 2_999 * 7));
        for per_mille in [1, 500, 990, 1000] {
            assert_eq!(even.per_mille(per_mille), all.per_mille(per_mille));
        }
        assert!(even.at_most().eq(all.at_most()));
    }

    #[test]
    fn quantiles_are_within_one_sixty_fourth_of_the_exact_values() {
        let mut sketch = Sketch::default();
        let sizes: Vec<u64> = (1..=10_000).map(|n| n * 37 % 10_007).collect();
        sizes.iter().for_each(|bytes| sketch.add(*bytes));
        let mut sorted = sizes;
        sorted.sort_unstable();
        for per_mille in [1, 500, 900, 990, 999, 1000] {
            let exact = sorted[(sorted.len() as u64 * per_mille).div_ceil(1000) as usize - 1];
            let found = sketch.per_mille(per_mille);
            assert!(
                found >= exact && found - exact <= exact / 64,
                "{per_mille}: {exact} {found}"
            );
        }
        assert_eq!(
            (sketch.count(), sketch.per_mille(1000)),
            (10_000, sketch.largest())
        );
        assert_eq!(Sketch::default().per_mille(500), 0);
        for (bound, at_most) in sketch.at_most() {
            let within = sorted.iter().filter(|bytes| **bytes <= bound).count() as u64;
            assert_eq!(at_most, within, "{bound}");
        }
    }
}
