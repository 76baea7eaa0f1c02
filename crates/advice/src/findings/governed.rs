//! Finds topics whose configs already violate their rule's `topic_config`.

use super::{Comparison, FindingRule, Occurrence, Setting, Severity, TopicFacts};
use sizegate_policy::config_gate::breaches_in_force;
use sizegate_policy::topic_config::{Breach, BreachKind, ConfigValue, GovernedKey};

/// Finds topics whose configs violate their rule, because they predate it or were set bypassing
/// sizegate.
pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Occurrence>) {
    for topic in &comparison.facts.topics {
        let Some(rule) = comparison.policy.rule_for(&topic.name) else {
            continue;
        };
        let Some(governed) = &rule.topic_config else {
            continue;
        };
        for breach in breaches_in_force(topic, governed) {
            found.extend(breach_finding(comparison, topic, &rule.name, &breach));
        }
    }
}

fn breach_finding(
    comparison: &Comparison<'_>,
    topic: &TopicFacts,
    rule: &str,
    breach: &Breach,
) -> Option<Occurrence> {
    let key = breach.key.label();
    let (bound, fix) = match &breach.fault {
        BreachKind::Above(max_bytes) => (
            super::ComparedValue::new(format!("rule {rule}"), "max", *max_bytes, "config"),
            comparison.set_topic(&topic.name, &[(key, *max_bytes)]),
        ),
        BreachKind::Below(min_bytes) => (
            super::ComparedValue::new(format!("rule {rule}"), "min", *min_bytes, "config"),
            comparison.set_topic(&topic.name, &[(key, *min_bytes)]),
        ),
        BreachKind::NotAmong(words) => {
            let first = words.split(", ").next().unwrap_or_default();
            (
                super::ComparedValue::new(format!("rule {rule}"), key, words.as_str(), "config"),
                comparison.set_compression(&topic.name, first),
            )
        }
        BreachKind::Unread | BreachKind::Illegible => return None,
    };
    let source = match breach.key {
        GovernedKey::MaxMessageBytes => topic.max_message_bytes().map(Setting::source),
        GovernedKey::SegmentBytes => topic.segment_bytes().map(Setting::source),
        GovernedKey::CompressionType => topic.compression_type().map(Setting::source),
    };
    let value: serde_json::Value = match breach.value.clone()? {
        ConfigValue::Bytes(bytes) => bytes.into(),
        ConfigValue::Word(word) => word.into(),
    };
    Some(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::TopicConfigBroken,
        topics: vec![topic.name.to_string()],
        values: vec![
            super::ComparedValue::new(&*topic.name, key, value, source?.label()),
            bound,
        ],
        why: format!(
            "Rule \"{rule}\" does not allow this value of {key}. The value predates the rule, was set without going \
             through sizegate, or is inherited."
        ),
        fix,
        also: None,
    })
}
