//! Selects the batches to offload and upload, and applies the state of an offload to their outcomes.

use std::sync::Arc;

use sizegate_protocol::vocabulary::Action;
use sizegate_ticket::OffloadLimits;

use super::batch::FIRST_BATCH_VERSION;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{
    EvaluationInputs, OffloadError, OffloadState, Outcome, RequestOffload, ToOffload,
};
use crate::topics::TopicHandle;

/// The error text for an unauthorised client. It names neither the rule nor the topic, which the client may not be
/// allowed to know.
const UNAUTHORIZED: &str = "Authorization failed.";

impl RequestOffload {
    /// Adjusts an entry's outcome to the state of its offload.
    pub(super) fn adjust(
        &self,
        partition_entry: usize,
        topic: &Arc<TopicHandle>,
        outcome: Outcome,
    ) -> Outcome {
        let undone = |undone| Outcome::OffloadError(Arc::clone(topic), undone);
        match (self.states.get(&partition_entry), outcome) {
            (None | Some(OffloadState::Unchanged | OffloadState::Done { .. }), outcome) => outcome,
            (Some(OffloadState::Forged(record, reason)), _) => {
                undone(OffloadError::Forged(*record, *reason))
            }
            (Some(OffloadState::Unauthorized(error_code)), _) => {
                Outcome::Error(*error_code, UNAUTHORIZED)
            }
            (Some(OffloadState::Planned(_)), outcome) if !self.is_over => outcome,
            (Some(OffloadState::Planned(_) | OffloadState::Abandoned), outcome)
                if outcome.is_refused() =>
            {
                outcome
            }
            (Some(OffloadState::Planned(_) | OffloadState::Abandoned), _) => {
                undone(OffloadError::Failed(None))
            }
            (Some(OffloadState::Failed(failure)), _) => {
                undone(OffloadError::Failed(Some(failure.clone())))
            }
            (Some(OffloadState::Inline(failure)), Outcome::Over(..)) => {
                undone(OffloadError::Failed(Some(failure.clone())))
            }
            (Some(OffloadState::Inline(_)), outcome) => outcome,
        }
    }
}

impl Evaluator {
    /// Returns the batches of the request last evaluated that offloading may fix. Call it after all lookups.
    pub(super) fn to_offload(&self, inputs: &EvaluationInputs) -> Vec<ToOffload> {
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        let is_refused_whole = outcomes.any(Outcome::invalidates_request);
        if inputs.is_offload_decided()
            || is_refused_whole
            || self.layout.has_many_tags
            || self.layout.version < FIRST_BATCH_VERSION
        {
            return Vec::new();
        }
        let to_offload = self.evaluated.iter().filter_map(|evaluated| {
            let (measured, violation) = evaluated.outcome.violation()?;
            let topic = &measured.topic;
            topic.policy.offload.as_ref()?;
            if topic.policy.action == Action::Observe {
                return None;
            }
            if violation.unreadable.is_some() || !violation.limit.gate.is_reduced_by_offloading() {
                return None;
            }
            let inside = &topic.policy.inside;
            let entry = self.layout.partitions.get(evaluated.partition_entry)?;
            Some(ToOffload {
                partition_entry: evaluated.partition_entry,
                records: entry.records.clone()?,
                decompressed: inputs.decompressed(evaluated.partition_entry),
                topic: Arc::clone(topic),
                fit: OffloadLimits {
                    value_bytes: inside.value_bytes,
                    record_bytes: inside.record_bytes,
                    estimate_bytes: inside.estimate_bytes,
                    uncompressed_bytes: inside.uncompressed_bytes,
                    batch_bytes: topic.policy.batch_limit_bytes(inputs.learned(topic)),
                },
            })
        });
        to_offload.collect()
    }

    /// Returns the entries whose values must be uploaded: those that pass with placeholders.
    pub(super) fn to_upload(&self, inputs: &EvaluationInputs) -> Vec<usize> {
        let Some(offload) = inputs.offload.as_ref().filter(|offload| !offload.is_over) else {
            return Vec::new();
        };
        let is_planned =
            |entry: &usize| matches!(offload.states.get(entry), Some(OffloadState::Planned(_)));
        self.evaluated
            .iter()
            .filter(|evaluated| !evaluated.outcome.is_refused())
            .map(|evaluated| evaluated.partition_entry)
            .filter(is_planned)
            .collect()
    }
}
