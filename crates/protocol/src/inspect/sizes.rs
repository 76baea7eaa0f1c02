//! Aggregates the record sizes of one batch into histogram buckets, so that metrics are updated
//! once per batch.

use crate::batch::RecordSizes;
use crate::vocabulary::{SIZE_BOUNDS_BYTES, size_bucket};

const BOUNDS: usize = SIZE_BOUNDS_BYTES.len();

/// The record sizes of one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sizes {
    /// The encoded sizes.
    pub record_bytes: SizeBuckets,
    /// The Java producer's estimates.
    pub estimate_bytes: SizeBuckets,
    /// The largest key, value and headers, which may come from different records.
    pub largest: LargestParts,
}

/// The maximum size of each part of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LargestParts {
    /// The size of the largest key.
    pub key_bytes: u64,
    /// The size of the largest value.
    pub value_bytes: u64,
    /// The largest total size of one record's header names and values.
    pub headers_bytes: u64,
}

impl Sizes {
    #[inline]
    pub(super) fn record(&mut self, sizes: &RecordSizes) {
        self.record_bytes.add(sizes.record_bytes);
        self.estimate_bytes.add(sizes.estimate_bytes);
        let largest = &mut self.largest;
        largest.key_bytes = largest.key_bytes.max(sizes.key_bytes);
        largest.value_bytes = largest.value_bytes.max(sizes.value_bytes);
        largest.headers_bytes = largest.headers_bytes.max(sizes.headers_bytes);
    }

    pub(super) fn clear(&mut self) {
        if self.record_bytes.count > 0 {
            *self = Self::default();
        }
    }
}

/// A histogram of sizes with the bounds of [`SIZE_BOUNDS_BYTES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SizeBuckets {
    /// The count per bucket. The last bucket holds sizes above all bounds.
    counts: [u32; BOUNDS + 1],
    count: u32,
    sum: u64,
    last: u64,
    largest: u64,
}

impl SizeBuckets {
    /// Returns the number of sizes.
    #[inline]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Returns the sum of the sizes.
    #[inline]
    pub const fn sum_bytes(&self) -> u64 {
        self.sum
    }

    /// Returns the most recent size, or 0 if there is none.
    #[inline]
    pub const fn last_bytes(&self) -> u64 {
        self.last
    }

    /// Returns the largest size, or 0 if there is none.
    #[inline]
    pub const fn largest_bytes(&self) -> u64 {
        self.largest
    }

    /// Returns the count per bucket, up to the bucket of the largest size.
    #[inline]
    pub fn by_bucket(&self) -> &[u32] {
        self.counts
            .get(..=size_bucket(self.largest))
            .unwrap_or_default()
    }

    /// Adds a size.
    #[inline]
    pub fn add(&mut self, bytes: u64) {
        self.add_times(bytes, 1);
    }

    /// Adds a size with a weight of `times`.
    #[inline]
    pub fn add_times(&mut self, bytes: u64, times: u32) {
        if let Some(count) = self.counts.get_mut(size_bucket(bytes)) {
            *count = count.saturating_add(times);
        }
        self.count = self.count.saturating_add(times);
        self.sum = self.sum.saturating_add(bytes.saturating_mul(times.into()));
        self.last = bytes;
        self.largest = self.largest.max(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_bound(tally: &SizeBuckets) -> impl Iterator<Item = (Option<u64>, u32)> {
        let buckets = tally.by_bucket().iter().enumerate();
        buckets.map(|(at, count)| (SIZE_BOUNDS_BYTES.get(at).copied(), *count))
    }

    #[test]
    fn a_size_is_counted_in_the_smallest_bucket_that_fits_it() {
        for (bytes, bound) in [
            (0, Some(256)),
            (256, Some(256)),
            (257, Some(512)),
            (1_048_576, Some(1_048_576)),
            (1_048_577, Some(1_048_588)),
            (1_048_588, Some(1_048_588)),
            (1_048_589, Some(2_097_152)),
            (1 << 30, Some(1 << 30)),
            ((1 << 30) + 1, None),
            (u64::MAX, None),
        ] {
            let mut tally = SizeBuckets::default();
            tally.add(bytes);
            let counts: Vec<_> = by_bound(&tally).filter(|(_, count)| *count > 0).collect();
            assert_eq!(counts, [(bound, 1)], "{bytes}");
        }
    }

    #[test]
    fn bounds_of_size_classes_ascend() {
        let mut tally = SizeBuckets::default();
        tally.add(u64::MAX);
        let bounds: Vec<_> = by_bound(&tally).map_while(|(bound, _)| bound).collect();
        assert_eq!(bounds.len(), BOUNDS);
        assert!(bounds.is_sorted_by(|a, b| a < b));
    }
}
