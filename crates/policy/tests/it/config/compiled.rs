//! Tests the effective limits of a compiled policy.

use std::sync::Arc;

use sizegate_policy::{LearnedBatchLimit, Policy};
use sizegate_protocol::vocabulary::LimitSource;

use super::with;

/// Compiles the policy for a cluster with the topics `a` and `dlt`.
fn policy(text: &str) -> Policy {
    let policy = Policy::compile(&with(text)).unwrap();
    policy
        .with_families_among(&["a", "dlt"].map(Arc::from))
        .unwrap_or(policy)
}

#[test]
fn the_smaller_of_the_configured_and_learned_limits_applies_and_none_disables_both() {
    let learned = Some(LearnedBatchLimit::own((1_000, LimitSource::Topic)));
    for (batch_bytes, expected) in [
        ("999", Some((999, LimitSource::Rule))),
        ("1000", Some((1_000, LimitSource::Rule))),
        ("1001", Some((1_000, LimitSource::Topic))),
        ("none", None),
    ] {
        let policy = policy(&format!("limits: {{batch_bytes: {batch_bytes}}}"));
        let found = policy.for_topic("a").batch_limit(learned);
        assert_eq!(found.map(|limit| (limit.value, limit.source)), expected);
    }
}

#[test]
fn a_policy_is_governed_if_it_sets_any_limit_other_than_the_topics_own() {
    for (text, is_governed) in [
        ("", false),
        ("limits: {batch_bytes: inherit}", false),
        ("limits: {batch_bytes: 1MiB}", true),
        ("limits: {key_bytes: 100}", true),
        (
            "rules: [{name: a, topics: [a], limits: {key_bytes: 100}}]",
            true,
        ),
        ("families: {members: [{main: a, dead_letter: [dlt]}]}", true),
    ] {
        assert_eq!(policy(text).is_governed(), is_governed, "{text}");
    }
}
