//! Finds placeholders that exceed their rule's limits even without a key and without their record's
//! headers.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, estimate, varint_bytes};
use sizegate_protocol::vocabulary::Gate;

use crate::mistakes::Report;
use crate::patterns::TopicPattern;
use crate::types::defaults::PLACEHOLDER_HEADER;
use crate::types::{BatchLimit, Config, Rule};

pub(super) fn find(config: &Config, report: &mut Report) {
    for (index, rule) in config.rules.iter().enumerate() {
        let limits = rule.limits.with_base(&config.limits);
        let batch = match limits.batch_bytes {
            Some(BatchLimit::Bytes(bytes)) => Some((Gate::Batch, bytes)),
            _ => None,
        };
        let inside = limits
            .inside()
            .filter_map(|(gate, limit)| Some((gate, limit.number()?)));
        let exceeded = |(gate, limit_bytes)| {
            Some((
                gate,
                limit_bytes,
                smallest_bytes(rule, gate).filter(|bytes| *bytes > limit_bytes)?,
            ))
        };
        if let Some((gate, limit_bytes, bytes)) = inside.chain(batch).find_map(exceeded) {
            let key = gate.limit_key();
            report.contradiction(
                &[&format!("rules[{index}].divert.placeholder")],
                format!(
                    "cannot fit: with its header `{PLACEHOLDER_HEADER}`, it needs `{key}` of at least {bytes}, and the limit is \
                     {limit_bytes}. Shorten the text or raise the limit"
                ),
            );
        }
    }
}

/// Returns the size of a rule's smallest placeholder at a gate. A pattern is assumed to match a
/// name of one character.
fn smallest_bytes(rule: &Rule, gate: Gate) -> Option<u64> {
    let template = rule.side_topic.as_deref()?;
    let side_topic_bytes = rule.topics.iter().map(|pattern| match pattern {
        TopicPattern::Exact(name) => template.replace("{topic}", name).len(),
        _ => template.replace("{topic}", "t").len(),
    });
    let [value, name, side_topic] = [
        rule.placeholder.as_ref()?.len(),
        PLACEHOLDER_HEADER.len(),
        side_topic_bytes.max()?,
    ];
    let field = |bytes: usize| varint_bytes(bytes as u32).saturating_add(bytes as u64);
    // The null key and the header count take one byte each.
    let fields = [value, name, side_topic]
        .map(field)
        .into_iter()
        .fold(2, u64::saturating_add);
    // So do the attributes, the timestamp delta and the offset delta.
    let record = field(fields.saturating_add(3) as usize);
    match gate {
        Gate::Value => Some(value as u64),
        Gate::Headers => Some(name.saturating_add(side_topic) as u64),
        Gate::Record => Some(record),
        Gate::Estimate => Some(estimate(fields)),
        Gate::Batch | Gate::Uncompressed => Some(record.saturating_add(BATCH_HEADER_BYTES as u64)),
        _ => None,
    }
}
