//! Estimates how much of a topic's data a claim check would offload. Performs no I/O.
//!
//! A histogram has only bucket bounds, so large records count at their bucket's lower bound and
//! small ones at its upper bound. The resulting share is a lower bound.

use sizegate_config::OFFLOAD_ABOVE_BYTES;

use super::exposition::Histogram;

/// The minimum share worth reporting. Below it, the topic consists mostly of small records, which
/// are not offloaded.
const MIN_SHARE: f64 = 0.25;

/// The part of a topic that would be offloaded.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Gain {
    /// The number of records larger than [`OFFLOAD_ABOVE_BYTES`].
    pub records: f64,
    /// The number of measured records.
    pub measured: f64,
    /// A lower bound on the bytes of the large records.
    pub bytes: f64,
    /// A lower bound on their share of the topic's uncompressed bytes.
    pub share: f64,
}

/// Estimates the gain. Returns `None` if it is small or too few records were measured.
pub(super) fn gain(records: &Histogram, min_measured: f64) -> Option<Gain> {
    let mut small = 0.0;
    let mut large = 0.0;
    let mut below = 0;
    let mut counted = 0.0;
    for (&bound, &at_most) in &records.at_most {
        let count = (at_most - counted).max(0.0);
        if bound <= OFFLOAD_ABOVE_BYTES {
            small += count * bound as f64;
        } else {
            large += count * below.max(OFFLOAD_ABOVE_BYTES) as f64;
        }
        below = bound;
        counted = at_most;
    }
    large += (records.count - counted).max(0.0) * below as f64;
    let within = records.at_most.range(..=OFFLOAD_ABOVE_BYTES).next_back();
    let gain = Gain {
        records: (records.count - within.map_or(0.0, |(_, at_most)| *at_most)).max(0.0),
        measured: records.count,
        bytes: large,
        share: large / (small + large).max(1.0),
    };
    let is_enough = records.count >= min_measured.max(1.0) && gain.records > 0.0;
    (is_enough && gain.share >= MIN_SHARE).then_some(gain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(at_most: &[(u64, f64)], count: f64) -> Histogram {
        Histogram {
            at_most: at_most.iter().copied().collect(),
            count,
            ..Histogram::default()
        }
    }

    #[test]
    fn offloading_is_suggested_when_a_few_large_records_make_up_most_of_the_bytes() {
        // 900 records have at most 1 KiB, and 100 have between 256 KiB and 512 KiB.
        let found = gain(
            &records(
                &[(1 << 10, 900.0), (256 << 10, 900.0), (512 << 10, 1_000.0)],
                1_000.0,
            ),
            100.0,
        )
        .unwrap();
        let large = 100.0 * f64::from(256 << 10);
        assert_eq!((found.records, found.bytes), (100.0, large));
        assert_eq!(found.share, large / (large + 900.0 * 1024.0));
    }

    #[test]
    fn offloading_is_not_suggested_for_small_records_or_too_few_samples() {
        let small = [(1 << 10, 500.0), (64 << 10, 1_000.0)];
        assert_eq!(gain(&records(&small, 1_000.0), 100.0), None);
        let one = [(64 << 10, 1_000_000.0), (128 << 10, 1_000_001.0)];
        assert_eq!(
            gain(&records(&one, 1_000_001.0), 100.0),
            None,
            "one large record is too small a share of the bytes"
        );
        let large = [(64 << 10, 0.0), (1 << 20, 50.0)];
        assert_eq!(
            gain(&records(&large, 50.0), 100.0),
            None,
            "too few records were measured"
        );
        assert_eq!(gain(&records(&[], 0.0), 0.0), None);
        // A record above the highest bucket bound is assumed to have the size of that bound.
        assert_eq!(
            gain(&records(&[(64 << 10, 0.0), (1 << 20, 0.0)], 200.0), 100.0)
                .unwrap()
                .bytes,
            200.0 * f64::from(1 << 20)
        );
    }
}
