//! Evaluates a family member's batch: first against the limits that it enforces, and then against
//! those that it only reports.

use std::sync::Arc;

use super::{Batch, BatchEvaluator, FIRST_BATCH_VERSION};
use crate::produce::state::Outcome;

impl BatchEvaluator<'_> {
    #[cold]
    pub(super) fn check_member(&mut self, batch: &Batch<'_>) -> Outcome {
        let topic = batch.topic;
        let can_offload = self.has_threshold
            && self.layout.version >= FIRST_BATCH_VERSION
            && !self.layout.has_many_tags
            && self.inspector.progress.unbuffered.is_none();
        let has_threshold = std::mem::replace(&mut self.has_threshold, can_offload);
        let outcome = self.apply_policy(batch);
        self.has_threshold = has_threshold;
        let (Some(inherited), Outcome::Within(_) | Outcome::Pass) = (&topic.inherited, &outcome)
        else {
            return outcome;
        };
        let inherited = Batch {
            topic: inherited,
            is_inherited: true,
            ..batch.clone()
        };
        match self.apply_policy(&inherited) {
            Outcome::Over(mut measured, violation) => {
                if can_offload && topic.policy.would_offload(&violation) {
                    measured.topic = Arc::clone(topic);
                }
                Outcome::Over(measured, violation)
            }
            within @ Outcome::Within(_) => within,
            _ => outcome,
        }
    }
}
