//! Checks that no topic stores a batch that exceeds an enforced limit.

use super::{Finding, Run};
use crate::simulation::history::Append;
use crate::simulation::rules::Limits;
use crate::simulation::scenario::BatchPlan;

/// Checks each batch against the configurations that were in force from when it was sent until it
/// was appended. The batch needs to satisfy only one of them, because a reload does not affect a
/// request whose evaluation has started.
///
/// A member that outlives the objects stores whatever its broker accepts.
pub(super) fn stored_batches_keep_the_enforced_limits(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for append in &run.history.appends {
        let Some(id) = append.attempt else {
            continue;
        };
        let batch = &run.history.batches[append.records[0].batch];
        if run.stores_originals(batch.plan.topic) {
            continue;
        }
        let period = run.history.attempts[id].started_at..=append.at;
        let rules = run.rules_during(period).into_iter();
        let exceeded: Option<Vec<&str>> = rules
            .map(|rules| exceeded_limit(append, &batch.plan, rules.enforced(batch.plan.topic)))
            .collect();
        if let Some(exceeded) = exceeded {
            let topic = batch.plan.topic.name;
            let text = format!(
                "a batch of #{id} has reached {topic}, although it exceeds {}",
                exceeded[0]
            );
            findings.push(Finding::new(append.at, batch.client, text));
        }
    }
}

/// Returns the name of a limit that the batch certainly exceeds. This function counts only the
/// bytes of values, so it underestimates the record size and the uncompressed size.
fn exceeded_limit(append: &Append, plan: &BatchPlan, limits: Limits) -> Option<&'static str> {
    let values = || {
        append
            .records
            .iter()
            .filter(|record| !record.is_placeholder && !record.is_ticket)
            .map(|record| plan.values[record.index])
    };
    let gates = [
        ("record_bytes", values().max()?, limits.record_bytes),
        ("batch_bytes", append.wire_bytes, limits.batch_bytes),
        (
            "uncompressed_bytes",
            values().sum(),
            limits.uncompressed_bytes,
        ),
    ];
    let mut gates = gates.into_iter();
    gates.find_map(|(key, bytes, limit)| (bytes > limit?).then_some(key))
}
