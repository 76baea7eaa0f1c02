//! Checks that the side topics of `action: divert` can take the records that are meant for them.

use std::collections::BTreeMap;

use sizegate_protocol::text::grouped;

use super::access::AccessFacts;
use super::{
    AclResource, CLEANUP_POLICY, ComparedValue, Comparison, Finding, FindingRule,
    MAX_MESSAGE_BYTES, SEGMENT_BYTES, Severity, TopicFacts,
};

/// The allowance for the headers that sizegate adds to a diverted record.
const ADDED_HEADERS_BYTES: u64 = 1024;

impl Comparison<'_> {
    /// Returns the side topics of the existing topics.
    pub fn side_topics(&self) -> Vec<String> {
        origins_by_side_topic(self).into_keys().collect()
    }
}

fn origins_by_side_topic<'a>(comparison: &Comparison<'a>) -> BTreeMap<String, Vec<&'a TopicFacts>> {
    let mut origins: BTreeMap<String, Vec<&TopicFacts>> = BTreeMap::new();
    for topic in &comparison.facts.topics {
        for side in comparison.policy.side_topics(&topic.name) {
            origins.entry(side).or_default().push(topic);
        }
    }
    origins
}

pub(super) fn find(comparison: &Comparison<'_>, access: &AccessFacts, found: &mut Vec<Finding>) {
    for (side, origins) in origins_by_side_topic(comparison) {
        found.extend(unusable(comparison, access, &side, &origins));
        found.extend(origins.iter().filter_map(|origin| compacted_origin(origin)));
        found.extend(
            comparison
                .topic(&side)
                .and_then(|side| compacted_side_topic(comparison, side)),
        );
    }
}

/// Reports a side topic that sizegate cannot write to, or that is smaller than a topic that diverts to it.
fn unusable(
    comparison: &Comparison<'_>,
    access: &AccessFacts,
    side: &str,
    origins: &[&TopicFacts],
) -> Option<Finding> {
    let commands = comparison.commands();
    let origin_bytes = |origin: &&TopicFacts| origin.batch_limit().map(|(bytes, _)| bytes);
    let largest_bytes = origins.iter().filter_map(origin_bytes).max().unwrap_or(0);
    // Without a limit in the configuration, only records above the broker's limit are diverted.
    let is_unlimited = |origin: &&TopicFacts| {
        let rules = comparison.policy.rules_for_some_clients(&origin.name);
        rules.count() == 0
            && comparison
                .policy
                .for_topic(&origin.name)
                .configured()
                .next()
                .is_none()
    };
    let (min_bytes, proposed_bytes) = match origins.iter().any(is_unlimited) {
        true => (
            largest_bytes.saturating_add(ADDED_HEADERS_BYTES),
            largest_bytes.saturating_mul(2),
        ),
        false => (largest_bytes, largest_bytes),
    };
    let mut values = vec![ComparedValue::new("rules", "divert.topic", side, "config")];
    let (severity, problem, fix) = match comparison.topic(side) {
        _ if access.unwritable.iter().any(|topic| topic == side) => (
            Severity::Error,
            "may not be written by cluster.admin".to_owned(),
            commands.allow(&["Write", "DescribeConfigs"], AclResource::Topic(side)),
        ),
        None => (
            Severity::Error,
            "does not exist".to_owned(),
            commands.create_topic(side, &[(MAX_MESSAGE_BYTES, &proposed_bytes.to_string())]),
        ),
        Some(facts) => {
            let (bytes, _) = facts
                .batch_limit()
                .filter(|(bytes, _)| *bytes < min_bytes)?;
            let settings = [
                (SEGMENT_BYTES, &facts.segment_bytes),
                (MAX_MESSAGE_BYTES, &facts.max_message_bytes),
            ];
            let mut raised = Vec::new();
            for (key, setting) in settings {
                if let Some(setting) = setting
                    .as_ref()
                    .filter(|setting| setting.value() < proposed_bytes)
                {
                    values.push(ComparedValue::setting(side, key, setting));
                    raised.push((key, proposed_bytes));
                }
            }
            (
                Severity::Warning,
                format!("accepts only {} bytes", grouped(bytes)),
                commands.set_topic(side, &raised),
            )
        }
    };
    Some(Finding {
        severity,
        rule: FindingRule::DivertTopicUnusable,
        topics: origins
            .iter()
            .map(|origin| origin.name.to_string())
            .collect(),
        values,
        why: format!(
            "The side topic {side} {problem}. If a record cannot be diverted, its whole batch is refused."
        ),
        fix,
        also: None,
    })
}

fn compacted(topic: &TopicFacts, why: &str, fix: String) -> Option<Finding> {
    let cleanup = topic
        .kept
        .cleanup
        .as_ref()
        .filter(|cleanup| cleanup.value().compacts)?;
    Some(Finding {
        severity: Severity::Warning,
        rule: FindingRule::DivertCompacted,
        topics: vec![topic.name.to_string()],
        values: vec![ComparedValue::new(
            &*topic.name,
            CLEANUP_POLICY,
            "compact",
            cleanup.source().label(),
        )],
        why: why.to_owned(),
        fix,
        also: None,
    })
}

fn compacted_origin(origin: &TopicFacts) -> Option<Finding> {
    let why = "The topic is compacted. If an update is diverted, the key keeps its old value although the producer is told \
               that the update was delivered.";
    compacted(
        origin,
        why,
        format!("Use action: reject or action: offload for {}", origin.name),
    )
}

fn compacted_side_topic(comparison: &Comparison<'_>, side: &TopicFacts) -> Option<Finding> {
    let why = "The side topic is compacted, so it refuses records without a key and keeps only the last record of each key.";
    compacted(
        side,
        why,
        comparison.commands().set_cleanup(&side.name, "delete"),
    )
}
