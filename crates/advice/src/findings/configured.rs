//! Compares the configuration's rules with the topics that exist.

use std::collections::BTreeMap;

use sizegate_config::families::{TopicIndex, is_named_like_member};
use sizegate_config::{BatchLimit, Config, Limits, MAIN, Rule, TopicPattern};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::vocabulary::{Action, BATCHING_BYTES, Gate, LIMITS};

use super::topics::small_batch_warning;
use super::{
    ComparedValue, Comparison, Finding, FindingRule, MAX_MESSAGE_BYTES, Severity, prerequisites,
};
use sizegate_policy::Policy;
use sizegate_policy::libraries::internal_topics::internal_topic_owner;

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let config = comparison.config;
    small_limits(config, "limits", &config.limits, false, found);
    for rule in &config.rules {
        small_limits(
            config,
            &format!("rule {}", rule.name),
            &rule.limits,
            rule.action == Action::Offload || rule.side_topic.is_some(),
            found,
        );
    }
    found.extend(limit_above_all_topics(comparison));
    unused_rules(comparison, found);
    unmatched_patterns(comparison, found);
}

/// Finds a top-level `batch_bytes` that none of its topics reaches. If one does, the value is a
/// deliberate ceiling.
fn limit_above_all_topics(comparison: &Comparison<'_>) -> Option<Finding> {
    let Some(BatchLimit::Bytes(bytes)) = comparison.config.limits.batch_bytes else {
        return None;
    };
    let topics = comparison.facts.topics.iter().filter(|topic| {
        let policy = comparison.policy.base_policy(&topic.name);
        !topic.is_internal
            && policy
                .total(Gate::Batch)
                .is_some_and(|limit| limit.name.as_deref() == Some(LIMITS))
    });
    let limits = topics.filter_map(|topic| Some((&*topic.name, topic.max_message_bytes()?)));
    let (topic, highest) = limits.max_by_key(|(_, setting)| setting.value())?;
    (highest.value() < bytes).then(|| Finding {
        severity: Severity::Warning,
        rule: FindingRule::RuleAboveTopic,
        topics: Vec::new(),
        values: vec![
            ComparedValue::new(LIMITS, "batch_bytes", bytes, "config"),
            ComparedValue::setting(topic, MAX_MESSAGE_BYTES, highest),
        ],
        why: "limits.batch_bytes is above the limit of every topic that it applies to. It cannot raise a topic's limit, so \
              the broker still refuses larger batches."
            .to_owned(),
        fix: format!("Set {MAX_MESSAGE_BYTES}={bytes} on the topics that need it, or remove limits.batch_bytes"),
        also: None,
    })
}

/// Finds patterns that match no topic although another pattern of their rule does. [`unused_rules`]
/// reports the rules that match nothing.
fn unmatched_patterns(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let names = comparison.topic_names();
    let names = TopicIndex::new(&names);
    for rule in comparison
        .config
        .rules
        .iter()
        .filter(|rule| rule.topics.len() > 1)
    {
        let is_unmatched = |pattern: &&TopicPattern| names.matching(pattern, MAIN).is_empty();
        let mut unmatched = Vec::from_iter(rule.topics.iter().filter(is_unmatched));
        if unmatched.len() == rule.topics.len() {
            continue;
        }
        unmatched.retain(|pattern| !is_precaution(rule, pattern));
        found.extend(unmatched.into_iter().map(TopicPattern::text).map(|pattern| Finding {
            severity: Severity::Warning,
            rule: FindingRule::PatternMatchesNoTopic,
            topics: Vec::new(),
            why: "No topic matches this pattern, so the rule's limits do not apply to the topics it was meant for. A \
             pattern is a glob unless it is written between slashes."
                .to_owned(),
            fix: format!("Correct or remove `{pattern}` in rule \"{}\", or create the topic", rule.name),
            values: vec![ComparedValue::new(format!("rule {}", rule.name), "topics", pattern, "config")],
            also: None,
        }));
    }
}

/// Returns whether a glob exempts the topics that a framework may create later, as `scan` and
/// `suggest` advise. Such a glob need not match yet.
fn is_precaution(rule: &Rule, pattern: &TopicPattern) -> bool {
    let TopicPattern::Glob(glob) = pattern else {
        return false;
    };
    rule.action == Action::Observe
        && (internal_topic_owner(glob, false).is_some() || is_named_like_member(glob))
}

fn small_limits(
    config: &Config,
    of: &str,
    limits: &Limits,
    is_handled: bool,
    found: &mut Vec<Finding>,
) {
    let small = match limits.batch_bytes {
        Some(BatchLimit::Bytes(bytes)) if bytes < BATCHING_BYTES => bytes,
        _ => return,
    };
    found.push(Finding {
        severity: Severity::Warning,
        rule: FindingRule::SmallBatchLimit,
        topics: Vec::new(),
        values: vec![ComparedValue::new(of, "batch_bytes", small, "config")],
        why: small_batch_warning(config, is_handled),
        fix: format!(
            "Use record_bytes: {small} instead of batch_bytes in {of} of the configuration{}",
            prerequisites::decoding(config)
        ),
        also: None,
    });
}

/// Finds rules that apply to no topic, because none matches or because earlier rules take all that
/// do.
fn unused_rules(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let rules = &comparison.config.rules;
    if rules.is_empty() {
        return;
    }
    let mut governed: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &comparison.facts.topics {
        if let Some(rule) = comparison.policy.rule_for(&topic.name) {
            governed.entry(&rule.name).or_default().increment();
        }
    }
    let mut single_rule = Config {
        rules: Vec::new(),
        ..comparison.config.clone()
    };
    for rule in rules
        .iter()
        .filter(|rule| !governed.contains_key(&*rule.name))
    {
        single_rule.rules = vec![Rule {
            clients: None,
            ..rule.clone()
        }];
        let matching = matching_topics(comparison, &single_rule);
        let patterns: Vec<String> = rule.topics.iter().map(TopicPattern::text).collect();
        let values = vec![ComparedValue::new(
            format!("rule {}", rule.name),
            "topics",
            patterns.join(" "),
            "config",
        )];
        if matching.is_empty() && rule.topics.iter().all(|it| is_precaution(rule, it)) {
            continue;
        }
        // A topic that is hidden from sizegate may match.
        let hidden = comparison.facts.hidden.iter();
        if matching.is_empty()
            && hidden
                .clone()
                .any(|topic| has_rule_for(&single_rule, topic))
        {
            continue;
        }
        if matching.is_empty() {
            found.push(Finding {
                severity: Severity::Warning,
                rule: FindingRule::RuleMatchesNoTopic,
                topics: Vec::new(),
                values,
                why: "No topic matches this rule, so it has no effect. Patterns are case-sensitive and must match the \
                 whole name.".to_owned(),
                fix: format!(
                    "Correct the topics of rule \"{}\", create the topic, or remove the rule",
                    rule.name
                ),
                also: None,
            });
            continue;
        }
        // The rule applies to some clients of these topics, and this check cannot know which
        // clients exist.
        if rule.clients.is_some() {
            continue;
        }
        // A pattern behind its exceptions still applies to future topics.
        let is_exception = |topic: &String| {
            let name = TopicPattern::Exact(topic.clone());
            let earlier = comparison.policy.rule_for(topic);
            earlier.is_some_and(|earlier| earlier.topics.contains(&name))
        };
        if !rule.topics.iter().all(TopicPattern::is_exact) && matching.iter().all(is_exception) {
            continue;
        }
        let mut shadowing: Vec<&str> = matching
            .iter()
            .filter_map(|topic| Some(&*comparison.policy.rule_for(topic)?.name))
            .collect();
        shadowing.sort_unstable();
        shadowing.dedup();
        let removals = prerequisites::precedence(comparison.config, &rule.topics, Some(&rule.name));
        let shadowing_names = shadowing.join("\", \"");
        found.push(Finding {
            severity: Severity::Error,
            rule: FindingRule::RuleNeverReached,
            why: format!(
                "The first matching rule applies, and every topic of this rule is matched earlier by \
                 \"{shadowing_names}\". This rule's limits are never applied."
            ),
            fix: format!("Move rule \"{}\" before \"{shadowing_names}\" in the configuration{removals}", rule.name),
            topics: matching,
            values,
            also: None,
        });
    }
}

fn has_rule_for(single_rule: &Config, topic: &str) -> bool {
    Policy::compile(single_rule).is_ok_and(|policy| policy.rule_for(topic).is_some())
}

/// Returns the topics that match a configuration with a single rule.
fn matching_topics(comparison: &Comparison<'_>, single_rule: &Config) -> Vec<String> {
    let Ok(policy) = Policy::compile(single_rule) else {
        return Vec::new();
    };
    let topics = comparison.facts.topics.iter();
    topics
        .filter(|topic| policy.rule_for(&topic.name).is_some())
        .map(|topic| topic.name.to_string())
        .collect()
}
