//! Runs all checks on generated scenarios with long retentions, compaction, families and settings
//! that cannot be read.

use std::ops::Range;

use super::check_seeds;
use crate::simulation::generator::generate_lifetimes;
use crate::simulation::history::History;
use crate::simulation::scenario::Scenario;

const SEEDS: Range<u64> = 0..120;

/// The outcomes that a refusal's words show.
const MESSAGES: [(&str, &str); 5] = [
    ("refused for its retention", "No value is offloaded"),
    (
        "too large for an outliving member",
        "its dead letter would not fit",
    ),
    ("refused for compaction", "is compacted"),
    ("offloading waited for settings", "may outlive the objects"),
    ("diverting waited for settings", "may be compacted"),
];

#[test]
fn every_property_holds_with_long_retentions() {
    let others = [
        "kept by reference",
        "an outliving member stored its original",
        "an outliving member offloaded by age",
    ];
    let outcomes = [&MESSAGES.map(|(outcome, _)| outcome)[..], &others].concat();
    // In the extra seeds, a member that inherits its rule gets a large record before the replica
    // has its families.
    let seeds = SEEDS.chain([1_799_176_533, 1_799_176_676]);
    check_seeds(generate_lifetimes, seeds, &outcomes);
}

/// Returns the outcomes of the rule on retention that occurred in a run.
pub(super) fn outcomes(scenario: &Scenario, history: &History) -> Vec<&'static str> {
    let plan = &scenario.lifetimes;
    let is_sent = |words| history.errors.iter().any(|it| it.message.contains(words));
    let sent = MESSAGES.into_iter().filter(|(_, words)| is_sent(*words));
    let mut found = Vec::from_iter(sent.map(|(outcome, _)| outcome));
    if history
        .claims
        .tickets
        .values()
        .any(|path| path.starts_with("kept/"))
    {
        found.push("kept by reference");
    }
    for record in history.logs.values().flatten() {
        let batch = &history.batches[record.batch].plan;
        if !plan.has_reference_store
            && plan.is_member(batch.topic)
            && plan.settings(batch.topic.name).outlives()
            && batch.values[record.index] >= 100_000
        {
            found.push(if record.is_ticket {
                "an outliving member offloaded by age"
            } else {
                "an outliving member stored its original"
            });
        }
    }
    found
}
