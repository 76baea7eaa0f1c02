//! Names the further changes without which an advised change would fail validation.
//!
//! Each function returns the end of a sentence, which is empty if the change is valid by itself.

use sizegate_config::{BatchLimit, ClaimCheck, Config, Decode, TopicPattern};
use sizegate_protocol::vocabulary::Gate;

use super::brokers::REQUEST_OVERHEAD_BYTES;

/// The smallest limit that is valid at every gate: the size of a batch with one empty record.
pub(super) const MIN_LIMIT_BYTES: u64 = 68;

/// The largest `listener.frame_bytes`, because a request's length is an INT32.
pub(super) const MAX_FRAME_BYTES: u64 = (1 << 31) - 1;

/// Completes the advice to limit or offload the content of batches.
pub(super) fn decoding(config: &Config) -> &'static str {
    if config.decode == Decode::Never {
        ", together with inspection.decode: when_needed"
    } else {
        ""
    }
}

/// Completes the advice to offload with `lifetime: reference`.
pub(super) const fn reference_store(claim: &ClaimCheck) -> &'static str {
    match claim.reference_store {
        None => " (which needs claim_check.reference_store)",
        Some(_) => "",
    }
}

/// Completes the advice to set `listener.frame_bytes`.
pub(super) fn frame(config: &Config, bytes: u64) -> String {
    let mut text = String::new();
    if config.is_memory_budget_set && config.memory_budget_bytes < bytes {
        text += &format!(" and memory.budget: {bytes}");
    }
    let is_above = |limit| matches!(limit, Some(BatchLimit::Bytes(limit)) if limit > bytes);
    if is_above(config.limits.batch_bytes) {
        text += &format!(" and limits.batch_bytes: {bytes}");
    }
    for rule in &config.rules {
        if is_above(rule.limits.batch_bytes) {
            text += &format!(" and batch_bytes: {bytes} for rule {}", rule.name);
        }
        if rule
            .codecs
            .as_ref()
            .is_some_and(|codecs| codecs.above_bytes > bytes)
        {
            text += &format!(" and codecs.above: {bytes} for rule {}", rule.name);
        }
    }
    text
}

/// Completes the advice to raise an existing limit of a rule, or of the `limits` section.
pub(super) fn raised_limit(config: &Config, rule: &str, gate: Gate, bytes: u64) -> String {
    let mut text = String::new();
    if gate != Gate::Batch {
        return text;
    }
    let rule = config.rules.iter().find(|known| known.name == rule);
    let max_bytes = rule.and_then(|rule| rule.topic_config.as_ref()?.max_message_bytes?.max);
    if max_bytes.is_some_and(|max_bytes| max_bytes < bytes) {
        text += &format!(" and topic_config.max_message_bytes.max: {bytes}");
    }
    if bytes > config.listener.frame_bytes.into() {
        let bytes = bytes
            .saturating_add(REQUEST_OVERHEAD_BYTES)
            .min(MAX_FRAME_BYTES);
        text += &format!(" and listener.frame_bytes: {bytes}{}", frame(config, bytes));
    }
    text
}

/// Completes the advice to put a rule for `topics` before the others. `moved` is its name if it
/// exists.
pub(super) fn precedence(config: &Config, topics: &[TopicPattern], moved: Option<&str>) -> String {
    let shadowed = config.rules_shadowed_by(topics).into_iter();
    shadowed
        .filter(|name| Some(*name) != moved)
        .map(|name| format!(", and remove rule \"{name}\", which could then never match"))
        .collect()
}

/// Completes the advice to add a first rule for these topics.
pub(super) fn first_rule(config: &Config, topics: &[String]) -> String {
    let topics: Vec<_> = topics.iter().cloned().map(TopicPattern::Exact).collect();
    precedence(config, &topics, None)
}
