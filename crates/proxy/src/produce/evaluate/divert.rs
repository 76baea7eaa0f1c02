//! Selects the batches whose oversized records are diverted.

use std::sync::Arc;

use sizegate_protocol::vocabulary::{Action, Gate};

use crate::produce::evaluator::Evaluator;
use crate::produce::state::{DivertError, Evaluated, EvaluationInputs, Measured, ToDivert};

/// Returns the reason why none of a batch's records can be diverted, as far as its header shows.
pub(crate) const fn divert_obstacle(measured: &Measured) -> Option<DivertError> {
    let header = &measured.header;
    if header.magic != 2 {
        Some(DivertError::Unreadable)
    } else if header.producer_id >= 0 || header.is_transactional() {
        // Removing a record would leave a gap in the producer's sequence numbers.
        Some(DivertError::Sequenced)
    } else {
        None
    }
}

impl Evaluator {
    /// Returns the batches of the request last evaluated that diverting may fix. Call it after all lookups.
    pub(super) fn to_divert(&self, inputs: &EvaluationInputs) -> Vec<ToDivert> {
        let is_violation = |evaluated: &Evaluated| evaluated.outcome.violation().is_some();
        if inputs.diversions.is_some()
            || !self.evaluated.iter().any(is_violation)
            || !self.is_rewritable()
        {
            return Vec::new();
        }
        let candidate = |evaluated: &Evaluated| {
            let (measured, violation) = evaluated.outcome.violation()?;
            let is_candidate = measured.topic.policy.action == Action::Divert
                && violation.unreadable.is_none()
                && violation.limit.gate != Gate::Codec
                && divert_obstacle(measured).is_none();
            let entry = self.layout.partitions.get(evaluated.partition_entry);
            let entry = entry.filter(|_| is_candidate)?;
            Some(ToDivert {
                partition_entry: evaluated.partition_entry,
                partition: entry.index,
                records: entry.records.clone()?,
                topic: Arc::clone(&measured.topic),
                facts: measured.facts,
                learned: inputs.learned(&measured.topic),
            })
        };
        self.evaluated.iter().filter_map(candidate).collect()
    }
}
