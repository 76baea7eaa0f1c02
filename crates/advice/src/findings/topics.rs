//! Compares a topic's settings with each other and with sizegate's limits.

use sizegate_config::Config;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Action, BATCHING_BYTES, Codec, Gate, LIMITS, Limit, LimitSource,
};

use super::brokers::REQUEST_OVERHEAD_BYTES;
use super::{
    COMPRESSION_TYPE, ComparedValue, Comparison, FindingRule, Fix, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, Occurrence, SEGMENT_BYTES, Severity, TopicFacts,
    prerequisites,
};
use sizegate_policy::TopicPolicy;
use sizegate_policy::libraries::batching::BATCHING_LIMIT_BYTES;
use sizegate_policy::libraries::margin::with_margin;

/// The condition for ending a topic's recompression.
const COMPRESS_FIRST: &str =
    "First make every producer compress, or the stored data grows several times over. Then run: ";

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Occurrence>) {
    let side_topics = comparison.side_topics();
    for topic in &comparison.facts.topics {
        // A side topic needs its high limit. So does an offloaded topic, some of whose producers
        // build batches as large as their largest record.
        let mut rules = comparison.policy.rules_for_some_clients(&topic.name);
        let is_offloaded = comparison.policy.for_topic(&topic.name).offload.is_some()
            || rules.any(|rule| rule.action == Action::Offload);
        if !is_offloaded && !side_topics.iter().any(|side| **side == *topic.name) {
            override_above_broker(comparison, topic, found);
        }
        segment_below_limit(comparison, topic, found);
        // Kafka writes its internal topics without going through the proxy.
        if !topic.is_internal {
            let policy = comparison.policy.for_topic(&topic.name);
            recompressed(comparison, topic, found);
            decompressed_below_limit(comparison, topic, found);
            small_limit(comparison, topic, &policy, found);
            rule_above_topic(comparison, topic, found);
        }
    }
}

fn override_above_broker(
    comparison: &Comparison<'_>,
    topic: &TopicFacts,
    found: &mut Vec<Occurrence>,
) {
    let Some(setting) = topic.max_message_bytes().filter(|set| set.is_override()) else {
        return;
    };
    let Some(inherited) = setting
        .inherited()
        .filter(|step| step.value < setting.value())
    else {
        return;
    };
    // An override that families, batching clients or a rule need is expected, and removing it would
    // cause another finding.
    let by_families = comparison.needed_by_families(&topic.name).unwrap_or(0);
    let by_clients = if inherited.value < BATCHING_BYTES {
        BATCHING_LIMIT_BYTES
    } else {
        0
    };
    let needed = by_families
        .max(by_clients)
        .max(needed_by_rule(comparison, topic));
    // `explain` advises limits with this margin.
    if setting.value() <= with_margin(needed) {
        return;
    }
    let commands = comparison.commands();
    let revert = Fix::command(&topic.name, |topic| {
        if needed > inherited.value {
            commands.set_topic(topic, &[(MAX_MESSAGE_BYTES, needed)])
        } else {
            commands.unset_topic(topic, MAX_MESSAGE_BYTES)
        }
    });
    found.push(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::OverrideAboveBroker,
        topics: vec![topic.name.to_string()],
        values: vec![
            ComparedValue::setting(&*topic.name, MAX_MESSAGE_BYTES, setting),
            ComparedValue::new("brokers", MESSAGE_MAX_BYTES, inherited.value, inherited.source.label()),
        ],
        why: format!(
            "The topic overrides the broker's default and stores batches of up to {} bytes. Replicas, consumers and \
             dead-letter topics are usually sized for the default.",
            grouped(setting.value())
        ),
        fix: revert.introduced_by(
            "If producers need the override, size the consumers' memory for it, and acknowledge this finding with `ignore`. \
             Otherwise run this command, after which the topic refuses some batches that it accepts now: ",
        ),
        also: None,
    });
}

/// Returns whether a rule sets this limit for its topics. A value in `limits` is a ceiling for all
/// topics instead.
fn is_set_by_rule(limit: &Limit) -> bool {
    limit.name.as_deref() != Some(LIMITS)
}

/// Returns the `batch_bytes` that a rule sets for the topic.
fn rule_batch_limit(comparison: &Comparison<'_>, topic: &TopicFacts) -> Option<Limit> {
    let policy = comparison.policy.written_policy(&topic.name);
    policy
        .total(Gate::Batch)
        .filter(|limit| is_set_by_rule(limit))
        .cloned()
}

/// Returns the topic limit that the batches and records need which the topic's rule, or its room
/// for dead letters, allows explicitly.
fn needed_by_rule(comparison: &Comparison<'_>, topic: &TopicFacts) -> u64 {
    let policy = comparison.policy.member_policy(&topic.name);
    let is_explicit = |limit: &Limit| limit.is_room || is_set_by_rule(limit);
    let of_records = policy.inside_limits().iter().filter(|limit| {
        is_explicit(limit) && matches!(limit.gate, Gate::Record | Gate::Estimate | Gate::Value)
    });
    let record_bytes = of_records
        .map(|limit| limit.value.saturating_add(REQUEST_OVERHEAD_BYTES))
        .min();
    let batch = policy.total(Gate::Batch).filter(|it| is_explicit(it));
    let batch_bytes = batch.map(|limit| limit.value);
    batch_bytes.or(record_bytes).unwrap_or(0)
}

fn rule_above_topic(comparison: &Comparison<'_>, topic: &TopicFacts, found: &mut Vec<Occurrence>) {
    let (Some(limit), Some(setting)) = (
        rule_batch_limit(comparison, topic),
        topic.max_message_bytes(),
    ) else {
        return;
    };
    if limit.value <= setting.value() {
        return;
    }
    let is_segment_small = topic
        .segment_bytes()
        .is_some_and(|segment| segment.value() < limit.value);
    let keys = [
        Some(MAX_MESSAGE_BYTES),
        is_segment_small.then_some(SEGMENT_BYTES),
    ];
    let configs: Vec<(&str, u64)> = keys
        .into_iter()
        .flatten()
        .map(|key| (key, limit.value))
        .collect();
    found.push(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::RuleAboveTopic,
        topics: vec![topic.name.to_string()],
        values: vec![ComparedValue::limit(&*topic.name, &limit),
        ComparedValue::setting(&*topic.name, MAX_MESSAGE_BYTES, setting)],
        why: format!(
            "A rule cannot raise a topic's limit, so the broker still refuses batches above {} bytes.",
            grouped(setting.value())
        ),
        fix: comparison.set_topic(&topic.name, &configs),
        also: Some("or remove batch_bytes from the rule".into()),
    });
}

fn segment_below_limit(
    comparison: &Comparison<'_>,
    topic: &TopicFacts,
    found: &mut Vec<Occurrence>,
) {
    let (Some(limit), Some(segment)) = (topic.max_message_bytes(), topic.segment_bytes()) else {
        return;
    };
    if segment.value() >= limit.value() {
        return;
    }
    found.push(Occurrence {
        severity: Severity::Error,
        rule: FindingRule::SegmentBelowLimit,
        topics: vec![topic.name.to_string()],
        values: vec![
            ComparedValue::setting(&*topic.name, SEGMENT_BYTES, segment),
            ComparedValue::setting(&*topic.name, MAX_MESSAGE_BYTES, limit),
        ],
        why: format!(
            "A batch must fit into one segment, so the broker refuses batches above {} bytes even if \
             {MAX_MESSAGE_BYTES} allows them. Clients that connect directly get RECORD_LIST_TOO_LARGE (18), which \
             some retry indefinitely. sizegate refuses these batches with MESSAGE_TOO_LARGE (10) and source=segment.",
            grouped(segment.value())
        ),
        fix: comparison.set_topic(&topic.name, &[(SEGMENT_BYTES, limit.value())]),
        also: None,
    });
}

fn recompressed(comparison: &Comparison<'_>, topic: &TopicFacts, found: &mut Vec<Occurrence>) {
    let Some(codec) = topic.stored_codec() else {
        return;
    };
    let setting = topic.compression_type();
    let source = setting.map_or("broker", |setting| setting.source().label());
    let stored = codec.stored_label();
    let grows = if codec == Codec::None {
        "A compressed batch grows when it is stored uncompressed"
    } else {
        "A batch that uses another codec can grow when it is recompressed"
    };
    let mut values = vec![ComparedValue::new(
        &*topic.name,
        COMPRESSION_TYPE,
        stored,
        source,
    )];
    values.extend(
        topic
            .max_message_bytes()
            .map(|limit| ComparedValue::setting(&*topic.name, MAX_MESSAGE_BYTES, limit)),
    );
    found.push(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::Recompressed,
        topics: vec![topic.name.to_string()],
        values,
        why: format!(
            "The broker checks each batch of this topic twice: as received and as stored. {grows}, so it can be \
             refused even though it was within the limit on the wire."
        ),
        fix: comparison
            .set_compression(&topic.name, "producer")
            .introduced_by(if codec == Codec::None { "" } else { COMPRESS_FIRST }),
        also: None,
    });
}

/// Finds a `max.decompressed.message.bytes` below sizegate's limits. The broker refuses compressed
/// records above it without an error message.
fn decompressed_below_limit(
    comparison: &Comparison<'_>,
    topic: &TopicFacts,
    found: &mut Vec<Occurrence>,
) {
    let Some(setting) = topic.max_decompressed_message_bytes() else {
        return;
    };
    let policy = &comparison.policy.with_headroom_only(&topic.name);
    // Each of these gates bounds a single record, so the smallest limit applies.
    let bounds = policy.inside_limits().iter().filter(|limit| {
        matches!(
            limit.gate,
            Gate::Record | Gate::Estimate | Gate::Uncompressed
        )
    });
    let Some(limit) = bounds
        .cloned()
        .min_by_key(|limit| limit.value)
        .or_else(|| comparison.batch_limit(policy, &topic.name))
        .filter(|limit| limit.value > setting.value())
    else {
        return;
    };
    found.push(Occurrence {
        severity: Severity::Error,
        rule: FindingRule::DecompressedBelowLimit,
        topics: vec![topic.name.to_string()],
        values: vec![
            ComparedValue::setting(&*topic.name, MAX_DECOMPRESSED_MESSAGE_BYTES, setting),
            ComparedValue::limit(&*topic.name, &limit),
        ],
        why: format!(
            "The broker refuses a record of more than {} bytes after decompression with INVALID_RECORD (87) and no \
             error message, although the {} limit of {} allows it.",
            grouped(setting.value()),
            limit.gate,
            grouped(limit.value)
        ),
        fix: comparison.set_topic(&topic.name, &[(MAX_DECOMPRESSED_MESSAGE_BYTES, limit.value)]),
        also: record_limit(comparison, topic, setting.value()).map(|advice| format!("or {advice}").into()),
    });
}

/// Finds a topic whose own limit is below the clients' default batch size. A rule's small limit is
/// reported once, for the rule.
fn small_limit(
    comparison: &Comparison<'_>,
    topic: &TopicFacts,
    policy: &TopicPolicy,
    found: &mut Vec<Occurrence>,
) {
    let Some(limit) = policy.total_limit(comparison.learned(&topic.name)) else {
        return;
    };
    let by_broker = matches!(
        limit.source,
        LimitSource::Topic | LimitSource::Broker | LimitSource::Segment
    );
    if !by_broker || limit.value >= BATCHING_BYTES {
        return;
    }
    let key = if limit.source == LimitSource::Segment {
        SEGMENT_BYTES
    } else {
        MAX_MESSAGE_BYTES
    };
    // A retry or dead-letter topic may need more; the family findings report that separately.
    let by_families = comparison.needed_by_families(&topic.name).unwrap_or(0);
    let needed = by_families.max(BATCHING_LIMIT_BYTES);
    found.push(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::SmallBatchLimit,
        topics: vec![topic.name.to_string()],
        values: vec![ComparedValue::limit(&*topic.name, &limit)],
        why: small_batch_warning(
            comparison.config,
            policy.offload.is_some() || policy.side_topic.is_some(),
        ),
        fix: comparison.set_topic(&topic.name, &[(key, needed)]),
        also: record_limit(comparison, topic, limit.value)
            .map(|advice| format!("and {advice}").into()),
    });
}

/// Advises a limit for a topic's records, unless that would be invalid or the topic is a family
/// member.
fn record_limit(comparison: &Comparison<'_>, topic: &TopicFacts, bytes: u64) -> Option<String> {
    let decoding = prerequisites::decoding(comparison.config);
    (bytes >= prerequisites::MIN_LIMIT_BYTES && !comparison.is_member(&topic.name))
        .then(|| format!("set record_bytes: {bytes} in a rule for the topic{decoding}"))
}

/// Describes the harm of a small batch limit. `is_handled` says that the rule already diverts or
/// offloads large records.
pub(super) fn small_batch_warning(config: &Config, is_handled: bool) -> String {
    let large = match config.rewriting_actions() {
        _ if is_handled => String::new(),
        Some(actions) => {
            format!(" A large record still fails its batch, unless the rule has action: {actions}.")
        }
        None => " A large record still fails its batch.".to_owned(),
    };
    format!(
        "librdkafka, franz-go, kafka-go and sarama collect up to about 1 MiB of small records in a batch and lose all of \
         them if it is refused; Java before 4.2 resends the batch indefinitely. A per-record limit (record_bytes) lets \
         batches of small records pass.{large}"
    )
}
