//! Derives limits from size histograms. Performs no I/O.
//!
//! A histogram has exact counts only at its bucket bounds, so only bounds are suggested: for them,
//! the number of refusals is known exactly. The bounds are powers of two, which are also easy to
//! read.
//!
//! The histograms may hold only a sample. Invariant: no limit is below the upper bound on the sizes
//! that they miss.

use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::vocabulary::{BATCHING_BYTES, DEFAULT_MAX_MESSAGE_BYTES};

use super::exposition::{Histogram, MeasuredTopic};

/// The lowest record limit to suggest: Java's default `batch.size`. Smaller records are batched
/// with others, so a lower limit protects nothing.
const MIN_RECORD_BYTES: u64 = 16_384;
/// The highest limit to suggest. No request is larger (`listener.frame_bytes`).
const MAX_LIMIT_BYTES: u64 = 64 << 20;
/// The share of the sizes that a tight limit allows.
const TIGHT_SHARE: f64 = 0.999;

/// The proposals for one topic.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TopicLimits {
    /// `record_bytes`
    pub record: Proposal,
    /// `uncompressed_bytes`
    pub uncompressed: Proposal,
    /// `batch_bytes`
    pub batch: Proposal,
}

/// The proposal for one limit.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Proposal {
    /// Too few sizes were measured.
    TooFew {
        /// The number of measured sizes.
        measured: f64,
    },
    /// No limit should be set: the topic's own batch limit is better, or no bound lies above the
    /// measured sizes.
    Leave {
        /// The number of measured sizes.
        measured: f64,
        /// The lowest bound that covers all sizes, or `None` if some exceed every bound.
        all_within: Option<u64>,
    },
    /// Any limit might refuse traffic that passed.
    Withheld {
        /// The number of measured sizes.
        measured: f64,
        /// The reason why the sizes that passed are unknown.
        reason: WithheldReason,
    },
    /// A limit to set.
    Limit(Suggestion),
}

/// The reason why nothing bounds the sizes that passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WithheldReason {
    /// Some compressed batches were not decompressed.
    Compressed,
    /// Tickets were measured instead of the original values.
    Offloaded,
    /// The topic receives the failed records of a main topic, which it must never refuse.
    FamilyMember,
}

impl Proposal {
    /// Raises a proposed limit to the current limit of `bytes`.
    fn raise(&mut self, bytes: u64, histogram: &Histogram) {
        let Self::Limit(found) = self else {
            return;
        };
        found.tighter = found.tighter.filter(|(tighter, _)| *tighter >= bytes);
        if found.bytes < bytes {
            found.bytes = bytes;
            found.refuses = refused(histogram, bytes);
            found.is_current = true;
        }
    }
}

/// A suggested limit, with its effect and a tighter alternative.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Suggestion {
    /// The limit.
    pub bytes: u64,
    /// The number of measured sizes.
    pub measured: f64,
    /// The number of measured sizes above the limit.
    pub refuses: f64,
    /// The limit at p99.9 plus the margin and the number of sizes above it, if that limit is lower.
    pub tighter: Option<(u64, f64)>,
    /// The upper bound on unmeasured sizes, if it raised the limit.
    pub raised_for: Option<u64>,
    /// Whether the limit was raised to the current one, because producers already exceed that.
    pub is_current: bool,
}

/// The options that determine how much traffic a limit must accept.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Target {
    /// Whether to suggest the limit at p99.9 plus the margin instead of one that refuses nothing.
    pub tight: bool,
    /// The fraction added to the largest size and to p99.9, such as 0.25.
    pub margin: f64,
    /// The minimum number of measured sizes for a suggestion.
    pub min_measured: f64,
}

/// Proposes the limits for one topic.
pub(super) fn suggest(measured: &MeasuredTopic, target: &Target) -> TopicLimits {
    let mut limits = for_each_gate(measured, target);
    if let Proposal::Limit(record) = &limits.record
        && let Proposal::Limit(uncompressed) = &mut limits.uncompressed
    {
        uncompressed.bytes = above_record_limit(uncompressed.bytes, record.bytes);
        uncompressed.refuses = refused(&measured.uncompressed, uncompressed.bytes);
    }
    limits
}

/// Returns whether `uncompressed_bytes` makes `record_bytes` redundant, by refusing every record
/// that `record_bytes` would refuse.
pub(super) const fn hides_record_limit(uncompressed_bytes: u64, record_bytes: u64) -> bool {
    uncompressed_bytes <= record_bytes.saturating_add(BATCH_HEADER_BYTES as u64)
}

/// Returns `uncompressed_bytes`, or the next power of two that does not hide `record_bytes`.
pub(super) fn above_record_limit(uncompressed_bytes: u64, record_bytes: u64) -> u64 {
    if !hides_record_limit(uncompressed_bytes, record_bytes) {
        return uncompressed_bytes;
    }
    let batch_bytes = record_bytes.saturating_add(BATCH_HEADER_BYTES as u64);
    let above = batch_bytes.saturating_add(1).checked_next_power_of_two();
    above.unwrap_or(u64::MAX)
}

/// Proposes each limit without regard to the others.
fn for_each_gate(measured: &MeasuredTopic, target: &Target) -> TopicLimits {
    let unmeasured = &measured.unmeasured;
    let propose =
        |histogram: &Histogram, bound: f64, floor: u64, inherits: bool| match propose_limit(
            histogram, target, floor, inherits,
        ) {
            Proposal::Limit(found) if unmeasured.is_offloaded => Proposal::Withheld {
                measured: found.measured,
                reason: WithheldReason::Offloaded,
            },
            Proposal::Limit(found) => covering(found, histogram, bound, target),
            other => other,
        };
    let mut limits = TopicLimits {
        record: propose(&measured.record, unmeasured.record, MIN_RECORD_BYTES, false),
        uncompressed: propose(
            &measured.uncompressed,
            unmeasured.uncompressed,
            BATCHING_BYTES,
            false,
        ),
        batch: propose(&measured.batch, unmeasured.batch, BATCHING_BYTES, true),
    };
    let excluded = &measured.excluded;
    if !excluded.is_empty() {
        for (proposal, histogram, bytes) in [
            (
                &mut limits.record,
                &measured.record,
                excluded.record_limit_bytes,
            ),
            (
                &mut limits.uncompressed,
                &measured.uncompressed,
                excluded.uncompressed_limit_bytes,
            ),
            (
                &mut limits.batch,
                &measured.batch,
                excluded.batch_limit_bytes,
            ),
        ] {
            proposal.raise(bytes, histogram);
        }
    }
    limits
}

/// The lowest limits that a topic's traffic needs, in bytes. Zero means that nothing is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Needs {
    pub record: u64,
    pub uncompressed: u64,
    /// The largest sizes to allow plus the margin, before they are rounded up to `record` and
    /// `uncompressed`.
    pub unrounded_record: u64,
    pub unrounded_uncompressed: u64,
}

impl Needs {
    /// Returns a topic's needs, however few its sizes, or `None` if no useful limit is known to
    /// allow all of them.
    pub(super) fn of(measured: &MeasuredTopic, target: &Target) -> Option<Self> {
        let target = Target {
            min_measured: 1.0,
            ..*target
        };
        let limits = for_each_gate(measured, &target);
        let unmeasured = &measured.unmeasured;
        let excluded = &measured.excluded;
        let unrounded = |histogram: &Histogram, bound: f64, current_bytes: u64| {
            let mut bytes = histogram.largest_bytes().unwrap_or(0);
            if target.tight {
                let tight_bytes = histogram.bound_for(histogram.count * TIGHT_SHARE);
                bytes = tight_bytes.unwrap_or(bytes);
            }
            let bytes = with_share(bound.max(bytes as f64), target.margin);
            if excluded.is_empty() {
                bytes
            } else {
                bytes.max(current_bytes)
            }
        };
        let need = |proposal: Proposal, bound: f64, floor: u64| match proposal {
            Proposal::Limit(found) => Some(found.bytes),
            Proposal::TooFew { .. } if bound == 0.0 => Some(0),
            Proposal::TooFew { .. } => {
                let needed = Some(with_share(bound, target.margin))
                    .filter(|bytes| *bytes <= MAX_LIMIT_BYTES);
                Some(needed?.next_power_of_two().max(floor))
            }
            Proposal::Leave { .. } | Proposal::Withheld { .. } => None,
        };
        (!unmeasured.is_offloaded).then_some(Self {
            record: need(limits.record, unmeasured.record, MIN_RECORD_BYTES)?,
            uncompressed: need(limits.uncompressed, unmeasured.uncompressed, BATCHING_BYTES)?,
            unrounded_record: unrounded(
                &measured.record,
                unmeasured.record,
                excluded.record_limit_bytes,
            ),
            unrounded_uncompressed: unrounded(
                &measured.uncompressed,
                unmeasured.uncompressed,
                excluded.uncompressed_limit_bytes,
            ),
        })
    }
}

fn with_share(bytes: f64, share: f64) -> u64 {
    (bytes * (1.0 + share)).ceil() as u64
}

/// Raises a limit until it accepts unmeasured sizes of up to `bound` bytes, plus the margin.
fn covering(mut found: Suggestion, histogram: &Histogram, bound: f64, target: &Target) -> Proposal {
    let measured = found.measured;
    if bound.is_infinite() {
        return Proposal::Withheld {
            measured,
            reason: WithheldReason::Compressed,
        };
    }
    // The number of unmeasured sizes that a tighter limit would refuse is unknown.
    found.tighter = found.tighter.filter(|(bytes, _)| *bytes as f64 >= bound);
    let needed = with_share(bound, target.margin);
    if needed <= found.bytes {
        return Proposal::Limit(found);
    }
    if needed > MAX_LIMIT_BYTES {
        return Proposal::Leave {
            measured,
            all_within: None,
        };
    }
    let bytes = needed.next_power_of_two();
    Proposal::Limit(Suggestion {
        bytes,
        refuses: refused(histogram, bytes),
        raised_for: Some(bound as u64),
        ..found
    })
}

/// Proposes a limit of at least `floor` from one histogram. If `inherits`, the topic's own limit is
/// preferred to one at the floor.
fn propose_limit(histogram: &Histogram, target: &Target, floor: u64, inherits: bool) -> Proposal {
    let measured = histogram.count;
    if measured < target.min_measured.max(1.0) {
        return Proposal::TooFew { measured };
    }
    let all_within = histogram.bound_for(measured);
    // Every topic already has the broker's default limit.
    let is_ordinary =
        inherits && all_within.is_some_and(|bytes| bytes <= DEFAULT_MAX_MESSAGE_BYTES);
    let generous = all_within.map(|bytes| with_margin(histogram, bytes, target.margin).max(floor));
    let tight = histogram
        .bound_for(measured * TIGHT_SHARE)
        .map(|bytes| with_margin(histogram, bytes, target.margin).max(floor));
    let chosen = if target.tight { tight } else { generous };
    let Some(bytes) = chosen.filter(|bytes| {
        *bytes <= MAX_LIMIT_BYTES && !is_ordinary && !(inherits && *bytes <= floor)
    }) else {
        return Proposal::Leave {
            measured,
            all_within,
        };
    };
    let bytes = if inherits {
        bytes
    } else {
        skip_broker_default(bytes)
    };
    let tighter = tight
        .map(skip_broker_default)
        .filter(|tight| !target.tight && *tight < bytes)
        .map(|tight| (tight, refused(histogram, tight)));
    Proposal::Limit(Suggestion {
        bytes,
        measured,
        refuses: refused(histogram, bytes),
        tighter,
        raised_for: None,
        is_current: false,
    })
}

/// Replaces the broker's default, which is a histogram bound but meaningful only for batches, with
/// the next power of two.
fn skip_broker_default(bytes: u64) -> u64 {
    if bytes == DEFAULT_MAX_MESSAGE_BYTES {
        2 << 20
    } else {
        bytes
    }
}

/// Returns the lowest bound at or above `bytes` plus the margin. Only the bucket of a size is
/// known, so the caller passes that bucket's bound.
fn with_margin(histogram: &Histogram, bytes: u64, margin: f64) -> u64 {
    let wanted = with_share(bytes as f64, margin);
    bound_above(histogram, wanted).unwrap_or_else(|| wanted.next_power_of_two())
}

fn bound_above(histogram: &Histogram, bytes: u64) -> Option<u64> {
    histogram
        .at_most
        .range(bytes..)
        .next()
        .map(|(bytes, _)| *bytes)
}

/// Returns the number of sizes above a bound.
fn refused(histogram: &Histogram, bytes: u64) -> f64 {
    let at_most = histogram.at_most.range(..=bytes).next_back();
    (histogram.count - at_most.map_or(0.0, |(_, at_most)| *at_most)).max(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: [u64; 14] = [
        256, 512, 1_024, 2_048, 4_096, 8_192, 16_384, 65_536, 262_144, 524_288, 1_048_576,
        1_048_588, 2_097_152, 4_194_304,
    ];
    const TARGET: Target = Target {
        tight: false,
        margin: 0.25,
        min_measured: 100.0,
    };

    fn histogram(sizes: &[(u64, u32)]) -> Histogram {
        let count = |bound| {
            let within = sizes.iter().filter(|(bytes, _)| *bytes <= bound);
            within.map(|(_, times)| f64::from(*times)).sum()
        };
        Histogram {
            at_most: BOUNDS.iter().map(|bound| (*bound, count(*bound))).collect(),
            count: count(u64::MAX),
            ..Histogram::default()
        }
    }

    fn record(sizes: &[(u64, u32)], target: &Target) -> Proposal {
        let measured = MeasuredTopic {
            record: histogram(sizes),
            ..MeasuredTopic::default()
        };
        suggest(&measured, target).record
    }

    fn batch(sizes: &[(u64, u32)], target: &Target) -> Proposal {
        let measured = MeasuredTopic {
            batch: histogram(sizes),
            ..MeasuredTopic::default()
        };
        suggest(&measured, target).batch
    }

    #[test]
    fn the_largest_record_gets_the_same_limit_if_it_is_also_the_percentile() {
        let sizes = [(100, 100), (200_011, 1)];
        for tight in [false, true] {
            let Proposal::Limit(found) = record(&sizes, &Target { tight, ..TARGET }) else {
                panic!()
            };
            assert_eq!((found.bytes, found.tighter), (524_288, None));
        }
    }

    #[test]
    fn the_suggested_limit_refuses_nothing_and_a_tighter_alternative_reports_its_refusals() {
        // p99.9 is in the bucket that ends at 1,024. With a margin of 25%, that is 1,280.
        let found = record(&[(900, 99_990), (60_000, 10)], &TARGET);
        assert_eq!(
            found,
            Proposal::Limit(Suggestion {
                bytes: 262_144,
                measured: 100_000.0,
                refuses: 0.0,
                tighter: Some((16_384, 10.0)),
                raised_for: None,
                is_current: false,
            })
        );
        let tight = Target {
            tight: true,
            ..TARGET
        };
        assert_eq!(
            record(&[(900, 99_990), (60_000, 10)], &tight),
            Proposal::Limit(Suggestion {
                bytes: 16_384,
                measured: 100_000.0,
                refuses: 10.0,
                tighter: None,
                raised_for: None,
                is_current: false,
            })
        );
    }

    #[test]
    fn every_suggestion_reports_its_exact_refusal_count() {
        let sizes = [
            (100, 5_000),
            (3_000, 400),
            (20_000, 30),
            (300_000, 4),
            (3_000_000, 1),
        ];
        for margin in [0.0, 0.25, 1.0, 10.0] {
            for tight in [false, true] {
                let target = Target {
                    tight,
                    margin,
                    ..TARGET
                };
                let Proposal::Limit(found) = record(&sizes, &target) else {
                    panic!("there are enough samples for a limit");
                };
                for (bytes, refuses) in [(found.bytes, found.refuses)]
                    .into_iter()
                    .chain(found.tighter)
                {
                    let larger = sizes.iter().filter(|(size, _)| *size > bytes);
                    let actual: f64 = larger.map(|(_, times)| f64::from(*times)).sum();
                    assert_eq!(refuses, actual, "{bytes}");
                }
                assert!(tight || found.refuses == 0.0);
            }
        }
    }

    #[test]
    fn a_batch_limit_is_never_below_what_batching_clients_need() {
        let small = batch(&[(5_000, 1_000)], &TARGET);
        assert_eq!(
            small,
            Proposal::Leave {
                measured: 1_000.0,
                all_within: Some(8_192)
            }
        );
        let Proposal::Limit(large) = batch(&[(5_000, 1_000), (1_500_000, 3)], &TARGET) else {
            panic!("batches above 1 MiB should get a limit");
        };
        assert_eq!((large.bytes, large.refuses), (4_194_304, 0.0));
        // Three in 1,003 batches are large, so p99.9 is among them and no limit is tighter.
        assert_eq!(large.tighter, None);
        let Proposal::Limit(rare) = batch(&[(5_000, 100_000), (1_500_000, 3)], &TARGET) else {
            panic!("batches above 1 MiB should get a limit");
        };
        assert_eq!(rare.tighter, Some((1_048_576, 3.0)));
        let measured = MeasuredTopic {
            uncompressed: histogram(&[(5_000, 1_000)]),
            ..MeasuredTopic::default()
        };
        let Proposal::Limit(found) = suggest(&measured, &TARGET).uncompressed else {
            panic!("there are enough samples for a limit");
        };
        assert_eq!(found.bytes, BATCHING_BYTES);
    }

    #[test]
    fn the_brokers_default_limit_is_a_candidate_only_for_batches() {
        let sizes = [(1_048_580, 1_000)];
        assert_eq!(
            batch(&sizes, &TARGET),
            Proposal::Leave {
                measured: 1_000.0,
                all_within: Some(1_048_588)
            },
            "the topic's own limit already has this value"
        );
        let Proposal::Limit(found) = record(&sizes, &TARGET) else {
            panic!("there are enough samples for a limit");
        };
        assert_eq!(found.bytes, 2_097_152);
    }

    /// A suggested limit is high enough that no measured size exceeds 80% of it, the default
    /// `near_limit`. It is also never below 16 KiB.
    #[test]
    fn a_suggested_limit_has_headroom_and_a_minimum() {
        for (largest, expected) in [
            (200, 16_384),
            (3_000, 16_384),
            (12_000, 65_536),
            (16_384, 65_536),
            (65_400, 262_144),
            (2_000_000, 4_194_304),
            (4_000_000, 8_388_608),
        ] {
            let Proposal::Limit(found) = record(&[(largest, 1_000)], &TARGET) else {
                panic!("there are enough samples for a limit");
            };
            assert_eq!((found.bytes, found.refuses), (expected, 0.0), "{largest}");
            assert!(largest as f64 <= 0.8 * found.bytes as f64);
        }
    }

    #[test]
    fn no_limit_is_below_a_size_that_may_have_passed_unmeasured() {
        let mut measured = MeasuredTopic {
            record: histogram(&[(300, 2_000)]),
            ..MeasuredTopic::default()
        };
        for (bound, margin, expected) in [
            (16_383.0, 0.0, 16_384),
            (16_384.0, 0.0, 16_384),
            (16_385.0, 0.0, 32_768),
            (700_000.0, 0.25, 1_048_576),
            (900_000.0, 0.25, 2_097_152),
        ] {
            for tight in [false, true] {
                measured.unmeasured.record = bound;
                let target = Target {
                    tight,
                    margin,
                    ..TARGET
                };
                let Proposal::Limit(found) = suggest(&measured, &target).record else {
                    panic!("the finite bound {bound} should yield a limit");
                };
                assert_eq!((found.bytes, found.tighter), (expected, None), "{bound}");
            }
        }
        let withheld = |reason| Proposal::Withheld {
            measured: 2_000.0,
            reason,
        };
        measured.unmeasured.record = f64::INFINITY;
        assert_eq!(
            suggest(&measured, &TARGET).record,
            withheld(WithheldReason::Compressed)
        );
        measured.unmeasured.is_offloaded = true;
        assert_eq!(
            suggest(&measured, &TARGET).record,
            withheld(WithheldReason::Offloaded)
        );
    }

    #[test]
    fn the_uncompressed_limit_never_makes_the_record_limit_redundant() {
        let measured = MeasuredTopic {
            record: histogram(&[(300_012, 100)]),
            uncompressed: histogram(&[(300_073, 100)]),
            ..MeasuredTopic::default()
        };
        let limits = suggest(&measured, &TARGET);
        let bytes = [limits.record, limits.uncompressed].map(|proposal| match proposal {
            Proposal::Limit(found) => found.bytes,
            other => panic!("{other:?}"),
        });
        assert_eq!(bytes, [1 << 20, 2 << 20]);
    }

    #[test]
    fn too_few_samples_or_very_large_records_yield_no_suggestion() {
        assert_eq!(
            record(&[(900, 99)], &TARGET),
            Proposal::TooFew { measured: 99.0 }
        );
        assert_eq!(record(&[], &TARGET), Proposal::TooFew { measured: 0.0 });
        assert_eq!(
            record(&[(9_000_000, 100)], &TARGET),
            Proposal::Leave {
                measured: 100.0,
                all_within: None
            }
        );
    }
}
