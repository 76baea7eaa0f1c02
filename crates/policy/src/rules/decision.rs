//! Decides on a measured batch: which limits its sizes exceed, and whether offloading or diverting
//! can help.
//!
//! Invariant: the proxy and `explain` both call these functions, and neither has a copy of them.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, RecordSizes};
use sizegate_protocol::inspect::{RecordSummary, ratio_bytes, safe_alone_bytes};
use sizegate_protocol::vocabulary::{Action, Codec, Gate, Limit, Size};
use sizegate_ticket::OffloadLimits;

use crate::rules::{LearnedBatchLimit, TopicPolicy};
use crate::violation::{BatchFacts, Violation};

impl TopicPolicy {
    /// Checks a batch's wire size. `own` is the topic's limit at the broker, and `tightest` also
    /// covers its family.
    #[inline]
    pub fn judge_wire(
        &self,
        facts: &BatchFacts,
        own: Option<LearnedBatchLimit>,
        tightest: Option<LearnedBatchLimit>,
    ) -> Option<Violation> {
        if facts.records == 1 {
            return self.judge_batch(facts, tightest);
        }
        let limit = self.total_limit(own)?;
        (facts.wire_bytes > limit.value).then_some(Violation {
            limit,
            size: Size::Exact(facts.wire_bytes),
            record: None,
            unreadable: None,
        })
    }

    /// Returns the violations of `limits`, in their order, by a batch and by one of its records. A
    /// limit whose size is not known is skipped. The sizes may be lower bounds.
    pub fn violations<'a>(
        &self,
        limits: impl IntoIterator<Item = &'a Limit>,
        facts: &BatchFacts,
        (index, sizes): (u32, &RecordSizes),
    ) -> impl Iterator<Item = Violation> {
        let record = Some(RecordSummary::of(index, sizes));
        let alone = Size::Exact(sizes.record_bytes.saturating_add(BATCH_HEADER_BYTES as u64));
        limits.into_iter().filter_map(move |limit| {
            let mut limit = limit.clone();
            let is_per_record = limit.is_batch_limit_per_record();
            let (size, record) = match limit.gate {
                Gate::Batch if !is_per_record || facts.records == 1 => {
                    (Size::Exact(facts.wire_bytes), None)
                }
                Gate::Batch if facts.codec == Some(Codec::None) => (alone, record),
                Gate::Uncompressed => match facts.uncompressed {
                    Some(size) if !is_per_record => (size, None),
                    _ => (alone, record),
                },
                Gate::Ratio => {
                    limit.value = ratio_bytes(self.inside.ratio?, facts.wire_bytes);
                    (facts.uncompressed?, None)
                }
                Gate::Codec if !self.codecs.as_ref()?.allows(facts.codec) => {
                    (facts.uncompressed?, None)
                }
                Gate::Record | Gate::Estimate | Gate::Key | Gate::Value | Gate::Headers => {
                    (Size::Exact(sizes.at(limit.gate)?), record)
                }
                // Only compressing a record shows its own wire size, and the other gates do not
                // measure a batch.
                Gate::Batch | Gate::Codec | Gate::Frame | Gate::Config => return None,
            };
            (size.bytes() > limit.value).then_some(Violation {
                limit,
                size,
                record,
                unreadable: None,
            })
        })
    }

    /// Returns a learned limit with its source, if it applies to this topic.
    pub fn learned_limit(&self, learned: LearnedBatchLimit) -> Option<Limit> {
        self.smaller(None, Some(learned))
    }

    /// Estimates, without planning, whether offloading would fix a violation that is only observed.
    pub fn would_offload(&self, violation: &Violation) -> bool {
        let limit = &violation.limit;
        let is_too_large_without_value = matches!(limit.gate, Gate::Record | Gate::Estimate)
            && violation.record.is_some_and(|record| {
                record.key_bytes.saturating_add(record.headers_bytes) > limit.value
            });
        self.may_offload(violation) && !is_too_large_without_value
    }

    /// Returns whether a violation is that of the rule's `offload.max_bytes`.
    pub(crate) fn exceeds_offload_maximum(&self, violation: &Violation) -> bool {
        violation.unreadable.is_none() && self.offload_maximum.as_ref() == Some(&violation.limit)
    }

    /// Returns whether offloading may fix a violation.
    pub fn may_offload(&self, violation: &Violation) -> bool {
        self.offload.is_some()
            && !self.exceeds_offload_maximum(violation)
            && violation.unreadable.is_none()
            && violation.limit.gate.is_reduced_by_offloading()
    }

    /// Returns whether values are offloaded from a batch whose first violation is this one.
    pub fn offloads(&self, violation: &Violation) -> bool {
        self.action != Action::Observe && self.may_offload(violation)
    }

    /// Returns whether enforcing diverts records from a batch whose first violation is this one,
    /// unless its producer prevents it.
    pub fn diverts(&self, violation: &Violation) -> bool {
        self.side_topic.is_some()
            && violation.unreadable.is_none()
            && violation.limit.gate != Gate::Codec
    }

    /// Returns the limits that a batch must meet after offloading.
    pub fn offload_limits(
        &self,
        facts: &BatchFacts,
        own: Option<LearnedBatchLimit>,
        tightest: Option<LearnedBatchLimit>,
    ) -> OffloadLimits {
        let alone_bytes = self.batch_limit_bytes(tightest);
        let batch_bytes = match facts.records {
            1 => alone_bytes,
            _ => self.total_limit_bytes(own),
        };
        // A family's limit is met once every record is certain to fit on its own.
        let record_bytes = alone_bytes
            .filter(|bytes| Some(*bytes) != batch_bytes && facts.wire_bytes > *bytes)
            .zip(facts.codec)
            .map(|(bytes, codec)| safe_alone_bytes(bytes, codec));
        OffloadLimits {
            value_bytes: self.inside.value_bytes,
            record_bytes: self
                .inside
                .record_bytes
                .into_iter()
                .chain(record_bytes)
                .min(),
            estimate_bytes: self.inside.estimate_bytes,
            uncompressed_bytes: self.inside.uncompressed_bytes,
            batch_bytes,
        }
    }
}
