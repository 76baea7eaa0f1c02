//! Property tests of the limits that a member inherits from its main topic. They never refuse a
//! record or lower another limit.

use proptest::prelude::*;
use sizegate_protocol::vocabulary::{Action, Gate, LimitSource, MemberLimit};

use super::{KIB, limit, policy};
use crate::rules::clients::Client;
use crate::rules::{Policy, TopicPolicy};

const GATES: [Gate; 7] = [
    Gate::Batch,
    Gate::Uncompressed,
    Gate::Record,
    Gate::Estimate,
    Gate::Key,
    Gate::Value,
    Gate::Headers,
];

/// Two nested families, in which `pay-retry` is both a member and a main topic.
const FAMILIES: &str = "families: {members: [{main: pay, retry: [pay-retry]}, {main: pay-retry, dead_letter: [pay-dlt]}]}";

/// Topic patterns for rules. Each matches the main topic, so a rule that uses one never counts as a
/// member's own rule.
const PATTERNS: [&str; 4] = ["pay", "'pay*'", "'/p.*/'", "pay, pay-retry, pay-dlt"];

fn limits() -> impl Strategy<Value = String> {
    let limit = |(gate, kib): (&usize, &u64)| format!("{}_bytes: {kib}KiB", GATES[*gate]);
    proptest::collection::btree_map(0..GATES.len(), 1..900_u64, 0..4).prop_map(move |chosen| {
        format!(
            "limits: {{{}}}",
            Vec::from_iter(chosen.iter().map(limit)).join(", ")
        )
    })
}

fn rules() -> impl Strategy<Value = String> {
    let actions = prop::sample::select(vec!["reject", "divert", "observe"]);
    let rule = (
        prop::sample::select(PATTERNS.to_vec()),
        limits(),
        actions,
        any::<bool>(),
    );
    proptest::collection::vec(rule, 0..4).prop_map(|rules| {
        let rules = rules.iter().enumerate().map(|(index, (topics, limits, action, is_for_migrator))| {
            let clients = if *is_for_migrator { ", clients: {client_ids: [migrator]}" } else { "" };
            format!("{{name: r{index}, topics: [{topics}, unused{index}], {limits}, action: {action}{clients}}}")
        });
        format!("rules: [{}]", Vec::from_iter(rules).join(", "))
    })
}

fn for_client(policy: &Policy, topic: &str, client_id: &str) -> TopicPolicy {
    let client = Client {
        client_id: Some(client_id),
        ..Client::default()
    };
    policy.for_client(topic, &policy.client_rules(client))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn inherited_limits_are_only_reported_and_leave_the_main_topics_unchanged(top_level in limits(), rules in rules()) {
        let names = "pay pay-retry pay-dlt";
        let with_family = policy(&format!("{top_level}\n{rules}\n{FAMILIES}"), names);
        let alone = policy(&format!("{top_level}\n{rules}"), names);
        for client_id in ["migrator", "shop"] {
            let [main, retry, dead_letter] =
                ["pay", "pay-retry", "pay-dlt"].map(|topic| for_client(&with_family, topic, client_id));
            let main_alone = for_client(&alone, "pay", client_id);
            // `pay-retry` is also a main topic, so the `max.request.size` of its dead-letter
            // producer still limits it.
            let enforced = |policy: &TopicPolicy| {
                let limits = policy.configured().chain(&policy.totals).filter(|limit| limit.gate != Gate::Ratio);
                Vec::from_iter(limits.map(|limit| (limit.value, limit.member_limit.clone())))
            };
            prop_assert_eq!(enforced(&retry), [(960 * KIB, Some(MemberLimit::Writer))]);
            prop_assert_eq!(enforced(&dead_letter), []);
            for gate in GATES {
                let own = limit(&main_alone, gate);
                let is_writers = |(value, source, _)| (value, source) == (896 * KIB, LimitSource::Family);
                prop_assert!(limit(&main, gate) == own || (gate == Gate::Estimate && limit(&main, gate).is_some_and(is_writers)));
                let reported = dead_letter.inherited.as_deref().filter(|policy| policy.action == Action::Observe);
                let headroom = if gate.grows() { 128 * KIB } else { 0 };
                prop_assert_eq!(
                    reported.and_then(|policy| Some(limit(policy, gate)?.0)),
                    own.map(|(value, ..)| value + headroom)
                );
            }
        }
    }
}

#[test]
fn a_members_own_rule_is_enforced_and_lowers_the_main_topics_limit() {
    let rules = "rules: [{name: own, topics: [pay-dlt], limits: {record_bytes: 300KiB}}]";
    let policy = policy(&format!("{rules}\n{FAMILIES}"), "pay pay-retry pay-dlt");
    let enforced = ["pay", "pay-retry", "pay-dlt"]
        .map(|topic| Some(limit(&policy.for_topic(topic), Gate::Record)?.0));
    assert_eq!(enforced, [172, 236, 300].map(|kib| Some(kib * KIB)));
}
