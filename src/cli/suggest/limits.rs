//! Derives limits from size histograms. Performs no I/O.
//!
//! A histogram has exact counts only at its bucket bounds, so only bounds are suggested: for them,
//! the number of refusals is known exactly. The bounds are powers of two, which are also easy to
//! read. The exception is a pattern's floor, which is suggested only if it refuses nothing.
//!
//! The histograms may hold only a sample. Invariant: no limit is below the upper bound on the sizes
//! that they miss.

use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::vocabulary::{BATCHING_BYTES, DEFAULT_MAX_MESSAGE_BYTES};

use super::exposition::{Histogram, MeasuredTopic};
use super::floors::RECORD_FLOOR_BYTES;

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
    /// Returns the proposed limit, or 0 if there is none.
    pub(super) const fn bytes(&self) -> u64 {
        match self {
            Self::Limit(found) => found.bytes,
            _ => 0,
        }
    }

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
    // Rounding must not make a topic's own limit looser than that of a pattern.
    if let Proposal::Limit(found) = &mut limits.record
        && found.bytes > RECORD_FLOOR_BYTES
        && let Some(largest_bytes) = measured.record.largest_bytes()
        && with_share(unmeasured.record.max(largest_bytes as f64), target.margin)
            <= RECORD_FLOOR_BYTES
    {
        found.bytes = RECORD_FLOOR_BYTES;
    }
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
    // The largest size may be known exactly, and is then below its bucket's bound.
    let largest_bytes = histogram.largest_bytes().unwrap_or(u64::MAX);
    let limit_for =
        |bound: u64| with_margin(histogram, bound.min(largest_bytes), target.margin).max(floor);
    let generous = all_within.map(limit_for);
    let tight = histogram.bound_for(measured * TIGHT_SHARE).map(limit_for);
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

/// Returns the lowest bound at or above `bytes` plus the margin.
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
mod tests;
