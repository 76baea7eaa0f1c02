//! Applies a rule's `offload.max_bytes` before anything is planned, so that it also holds for a
//! batch that stays unopened.
//!
//! The other checks stop at the first value above the threshold. The maximum is at least the
//! threshold, so only a batch that they have stopped can exceed it.

use sizegate_policy::Violation;
use sizegate_protocol::inspect::{ContentLimits, InspectVerdict};

use super::{Batch, BatchEvaluator, Stop};
use crate::produce::decode_key::Pass;
use crate::produce::inspect::InspectScope;
use crate::produce::state::Measured;

impl BatchEvaluator<'_> {
    /// Stops a batch at the maximum if one of its values exceeds it, and otherwise at its `first`
    /// violation.
    #[cold]
    pub(super) fn check_offload_maximum(
        &mut self,
        batch: &Batch<'_>,
        measured: &mut Measured,
        first: Violation,
    ) -> Stop {
        let topic = batch.topic;
        let policy = &batch.topic.policy;
        if !self.has_threshold || first.unreadable.is_some() {
            return Stop::Over(first);
        }
        let Some(limit) = &policy.offload_maximum else {
            return Stop::Over(first);
        };
        let limits = ContentLimits {
            value_bytes: Some(limit.value),
            ..ContentLimits::NONE
        };
        let (contents, is_final) = self.inspect(
            batch,
            Pass::OffloadMaximum,
            measured.header,
            limits,
            InspectScope::VERDICT,
        );
        let violation = match contents.inspection.finding {
            _ if self.must_retry(topic, &contents) => return Stop::NoMemory,
            InspectVerdict::Within | InspectVerdict::BadCrc => return Stop::Over(first),
            InspectVerdict::Over(over) => Some(Violation {
                limit: limit.clone(),
                size: over.size,
                record: over.record,
                unreadable: None,
            }),
            _ => self.unreadable(topic, &contents, is_final),
        };
        let Some(violation) = violation else {
            return Stop::Undecided;
        };
        measured.add_sizes(&contents.inspection);
        measured.is_unmeasured |= contents.error.is_some();
        // Nothing would be offloaded, so observe mode reports only what remains wrong once the
        // values are small enough.
        measured.also.insert(0, first);
        measured
            .also
            .retain(|other| other.limit.gate != limit.gate && !policy.would_offload(other));
        Stop::Over(violation)
    }
}
