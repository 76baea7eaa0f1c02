//! Atomic counters and histograms for the data path. They use plain integers, with no floats and no
//! compare-and-swap loop.
//!
//! The `prometheus` crate's types are not used here for two reasons. A topic's series must appear
//! on first use and disappear with the topic. An integer histogram also costs about half as much as
//! a float histogram (`benches/telemetry.rs`: 15 ns of CPU time compared with 28 ns; with two
//! threads on one histogram the difference is within the noise).

use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde::Serialize;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::inspect::SizeBuckets;
use sizegate_protocol::vocabulary::{SIZE_BOUNDS_BYTES, TIME_BOUNDS_NANOS};

/// The bounds as `le` labels, in base units.
static SIZE_LABELS: LazyLock<Vec<Box<str>>> = LazyLock::new(|| labels(&SIZE_BOUNDS_BYTES, 1.0));
static TIME_LABELS: LazyLock<Vec<Box<str>>> =
    LazyLock::new(|| labels(TIME_BOUNDS_NANOS, NANOS_PER_SECOND));

const NANOS_PER_SECOND: f64 = 1e9;

fn labels(bounds: &[u64], units_per_base: f64) -> Vec<Box<str>> {
    let label = |&bound: &u64| (bound as f64 / units_per_base).to_string().into();
    bounds.iter().map(label).collect()
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    #[inline]
    pub fn inc(&self) {
        self.inc_by(1);
    }

    /// Adds `n`.
    #[inline]
    pub fn inc_by(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    /// Returns the current value.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A histogram of sizes in bytes. Each bucket includes its upper bound.
#[derive(Debug)]
pub struct SizeHistogram {
    buckets: Buckets,
    last: AtomicU64,
    largest: AtomicU64,
}

impl Default for SizeHistogram {
    fn default() -> Self {
        Self {
            buckets: Buckets::new(&SIZE_BOUNDS_BYTES),
            last: AtomicU64::new(0),
            largest: AtomicU64::new(0),
        }
    }
}

impl SizeHistogram {
    /// Counts one size.
    #[inline]
    pub fn observe(&self, bytes: u64) {
        self.buckets.add(bytes);
        self.last.store(bytes, Relaxed);
        self.update_largest(bytes);
    }

    /// Counts the sizes of one batch's records at once.
    #[inline]
    pub fn observe_tally(&self, tally: &SizeBuckets) {
        if tally.count() > 0 {
            let buckets = self.buckets.counts.iter().zip(tally.by_bucket());
            for (counter, count) in buckets.filter(|(_, count)| **count > 0) {
                counter.fetch_add((*count).into(), Relaxed);
            }
            self.buckets.sum.fetch_add(tally.sum_bytes(), Relaxed);
            self.last.store(tally.last_bytes(), Relaxed);
            self.update_largest(tally.largest_bytes());
        }
    }

    /// Updates the largest size. A new maximum is rare, so most calls only read.
    #[inline]
    fn update_largest(&self, bytes: u64) {
        if bytes > self.largest.load(Relaxed) {
            self.largest.fetch_max(bytes, Relaxed);
        }
    }

    /// Returns the most recent size, or `None` before the first.
    pub(crate) fn last(&self) -> Option<u64> {
        above_zero(&self.last)
    }

    /// Returns the largest size since the start, or `None` before the first.
    pub fn largest(&self) -> Option<u64> {
        above_zero(&self.largest)
    }

    /// Returns the count of each bucket, not cumulative.
    pub fn distribution(&self) -> SizeDistribution {
        let snapshot = self.snapshot();
        let mut below = 0;
        let mut buckets = Vec::new();
        let bounds = SIZE_BOUNDS_BYTES.iter().copied().map(Some).chain([None]);
        let totals = snapshot.cumulative.iter().map(|(_, count)| *count);
        for (le_bytes, cumulative) in bounds.zip(totals.chain([snapshot.count])) {
            let count = cumulative.saturating_sub(below);
            buckets.push(SizeBucket { le_bytes, count });
            below = cumulative;
        }
        SizeDistribution {
            count: snapshot.count,
            sum_bytes: self.buckets.sum.load(Relaxed),
            last_bytes: self.last(),
            largest_bytes: self.largest(),
            buckets,
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.buckets.snapshot(1.0, &SIZE_LABELS)
    }
}

fn above_zero(bytes: &AtomicU64) -> Option<u64> {
    Some(bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
}

/// A snapshot of a [`SizeHistogram`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SizeDistribution {
    /// The number of sizes.
    pub count: u64,
    /// The sum of the sizes.
    pub sum_bytes: u64,
    /// The most recent size.
    pub last_bytes: Option<u64>,
    /// The largest size.
    pub largest_bytes: Option<u64>,
    /// The buckets in ascending order. Each size is counted in exactly one.
    pub buckets: Vec<SizeBucket>,
}

/// The sizes above the previous bucket's bound, up to and including this one's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SizeBucket {
    /// The upper bound; `None` for the last bucket.
    pub le_bytes: Option<u64>,
    /// The number of sizes.
    pub count: u64,
}

/// A histogram of durations.
#[derive(Debug)]
pub struct TimeHistogram(Buckets);

impl Default for TimeHistogram {
    fn default() -> Self {
        Self(Buckets::new(TIME_BOUNDS_NANOS))
    }
}

impl TimeHistogram {
    /// Counts one duration.
    #[inline]
    pub fn observe(&self, duration: Duration) {
        self.observe_times(duration, 1);
    }

    /// Counts the same duration several times.
    #[inline]
    pub fn observe_times(&self, duration: Duration, times: u32) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.0.count_at(nanos, times);
        self.0
            .sum
            .fetch_add(nanos.saturating_mul(times.into()), Relaxed);
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.0.snapshot(NANOS_PER_SECOND, &TIME_LABELS)
    }
}

/// A histogram at one moment, in base units (bytes or seconds).
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Snapshot {
    /// Each upper bound with the number of values up to it, without `+Inf`.
    pub cumulative: Vec<(f64, u64)>,
    /// The bounds as `le` labels.
    pub labels: &'static [Box<str>],
    /// The number of values.
    pub count: u64,
    /// The sum of the values.
    pub sum: f64,
}

#[derive(Debug)]
struct Buckets {
    bounds: &'static [u64],
    /// One count per bound, and one for values above the last bound.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Buckets {
    fn new(bounds: &'static [u64]) -> Self {
        Self {
            bounds,
            counts: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(),
            sum: AtomicU64::new(0),
        }
    }

    #[inline]
    fn count_at(&self, value: u64, count: u32) {
        let bucket = self.bounds.partition_point(|&bound| bound < value);
        if let Some(counter) = self.counts.get(bucket) {
            counter.fetch_add(count.into(), Relaxed);
        }
    }

    #[inline]
    fn add(&self, value: u64) {
        self.count_at(value, 1);
        self.sum.fetch_add(value, Relaxed);
    }

    /// Takes a snapshot. The total is summed from the buckets, so that `_count` and `le="+Inf"`
    /// agree despite concurrent updates.
    fn snapshot(&self, units_per_base: f64, labels: &'static [Box<str>]) -> Snapshot {
        let mut count = 0u64;
        let mut cumulative = Vec::with_capacity(self.bounds.len());
        for (&bound, bucket) in self.bounds.iter().zip(&self.counts) {
            count.increase_by(bucket.load(Relaxed));
            cumulative.push((bound as f64 / units_per_base, count));
        }
        let above = self.counts.last();
        count.increase_by(above.map_or(0, |above| above.load(Relaxed)));
        Snapshot {
            cumulative,
            labels,
            count,
            sum: self.sum.load(Relaxed) as f64 / units_per_base,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket_of(bytes: u64) -> f64 {
        let histogram = SizeHistogram::default();
        histogram.observe(bytes);
        let snapshot = histogram.snapshot();
        assert_eq!(snapshot.count, 1);
        snapshot
            .cumulative
            .iter()
            .find(|(_, count)| *count == 1)
            .map_or(f64::INFINITY, |(bound, _)| *bound)
    }

    #[test]
    fn one_mebibyte_and_the_brokers_default_limit_have_separate_buckets() {
        assert_eq!(bucket_of(1_048_575), 1_048_576.0);
        assert_eq!(bucket_of(1_048_576), 1_048_576.0);
        assert_eq!(bucket_of(1_048_577), 1_048_588.0);
        assert_eq!(bucket_of(1_048_588), 1_048_588.0);
        assert_eq!(bucket_of(1_048_589), 2_097_152.0);
    }

    #[test]
    fn sizes_above_the_largest_bound_are_counted_in_the_infinity_bucket() {
        assert_eq!(bucket_of(0), 256.0);
        assert_eq!(bucket_of(256), 256.0);
        assert_eq!(bucket_of(257), 512.0);
        assert_eq!(bucket_of(1 << 30), 1_073_741_824.0);
        assert_eq!(bucket_of((1 << 30) + 1), f64::INFINITY);
        assert_eq!(bucket_of(u64::MAX), f64::INFINITY);
    }

    #[test]
    fn durations_are_reported_in_seconds() {
        let histogram = TimeHistogram::default();
        histogram.observe(Duration::from_micros(10));
        histogram.observe(Duration::from_millis(1500));
        let snapshot = histogram.snapshot();
        assert_eq!(snapshot.cumulative[0], (0.00001, 1));
        assert_eq!(snapshot.cumulative[16], (2.5, 2));
        assert_eq!((snapshot.count, snapshot.sum), (2, 1.50001));
    }

    #[test]
    fn the_last_and_largest_sizes_are_none_until_the_first_observation() {
        let histogram = SizeHistogram::default();
        assert_eq!(histogram.last(), None);
        assert_eq!(histogram.largest(), None);
        histogram.observe(7);
        histogram.observe(5);
        assert_eq!((histogram.last(), histogram.largest()), (Some(5), Some(7)));
    }

    #[test]
    fn a_distribution_counts_each_size_in_exactly_one_bucket() {
        let histogram = SizeHistogram::default();
        for bytes in [1, 256, 257, 1_048_577, u64::MAX >> 1] {
            histogram.observe(bytes);
        }
        let distribution = histogram.distribution();
        let used: Vec<_> = distribution
            .buckets
            .iter()
            .filter(|bucket| bucket.count > 0)
            .map(|bucket| (bucket.le_bytes, bucket.count))
            .collect();
        assert_eq!(
            used,
            [
                (Some(256), 2),
                (Some(512), 1),
                (Some(1_048_588), 1),
                (None, 1)
            ]
        );
        assert_eq!(distribution.count, 5);
    }
}
