//! Compares the brokers' settings and `listener.frame_bytes` with the topics' limits.

use std::collections::BTreeMap;

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Action, Limit, LimitSource};

use super::{
    BrokerFacts, ComparedValue, Comparison, Finding, FindingRule, MAX_MESSAGE_BYTES,
    MESSAGE_MAX_BYTES, SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES, Setting, Severity, prerequisites,
};
use sizegate_policy::libraries::batching::may_lower_to;

/// The allowance for a Produce request's header, names and counts. A topic name has at most 249
/// bytes, and a client id is rarely longer.
pub(super) const REQUEST_OVERHEAD_BYTES: u64 = 1024;

/// The difference between Kafka's own defaults: `message.max.bytes` is 1 MiB + 12, and
/// `replica.fetch.max.bytes` is 1 MiB.
const DEFAULTS_DIFFER_BYTES: u64 = 12;

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    brokers_differ(comparison, found);
    let largest = largest_batch(comparison, &[]);
    if let Some(largest) = &largest {
        socket_below_limit(comparison, largest, found);
    }
    // Side topics are meant for rare large batches, which do not justify larger fetches.
    if let Some(largest) = largest_batch(comparison, &comparison.side_topics()) {
        fetch_below_limit(comparison, &largest, found);
    }
    let min_socket_bytes = largest.map_or(0, |largest| request_bytes(largest.bytes));
    frame_limit(comparison, min_socket_bytes, found);
}

/// The largest batch allowed by any topic's setting or by the default for new topics.
struct LargestBatch {
    bytes: u64,
    value: ComparedValue,
}

fn largest_batch(comparison: &Comparison<'_>, except: &[String]) -> Option<LargestBatch> {
    let topic_limits = comparison.facts.topics.iter().filter_map(|topic| {
        if except.iter().any(|name| **name == *topic.name) {
            return None;
        }
        let (bytes, source) = topic.batch_limit()?;
        let key = if source == LimitSource::Segment {
            SEGMENT_BYTES
        } else {
            MAX_MESSAGE_BYTES
        };
        let value = ComparedValue::new(&*topic.name, key, bytes, source.label());
        Some(LargestBatch { bytes, value })
    });
    let broker_limits = comparison.facts.brokers.iter().filter_map(|broker| {
        let setting = broker.message_max_bytes.as_ref()?;
        Some(LargestBatch {
            bytes: setting.value(),
            value: ComparedValue::setting(broker_name(broker), MESSAGE_MAX_BYTES, setting),
        })
    });
    // On a tie, keep the first: a broker's default rather than a topic that inherits it.
    broker_limits
        .chain(topic_limits)
        .reduce(|a, b| if b.bytes > a.bytes { b } else { a })
}

fn broker_name(broker: &BrokerFacts) -> String {
    format!("broker {}", broker.node_id)
}

/// Returns the size of a request that carries a batch of this size.
const fn request_bytes(batch_bytes: u64) -> u64 {
    batch_bytes.saturating_add(REQUEST_OVERHEAD_BYTES)
}

/// Offers a lower limit as the alternative to a fix, unless that limit would refuse ordinary
/// traffic.
fn or_lower(limit: &str, bytes: u64) -> Option<String> {
    may_lower_to(bytes).then(|| format!("or lower the {limit} to {bytes}"))
}

type SettingOf = fn(&BrokerFacts) -> Option<&Setting<u64>>;

/// Groups the brokers whose setting is below `needed` by the value of that setting.
fn brokers_below<'a>(
    comparison: &'a Comparison<'_>,
    setting_of: SettingOf,
    needed: u64,
) -> BTreeMap<u64, Vec<&'a BrokerFacts>> {
    let mut by_value: BTreeMap<u64, Vec<&BrokerFacts>> = BTreeMap::new();
    for broker in &comparison.facts.brokers {
        if let Some(setting) = setting_of(broker).filter(|setting| setting.value() < needed) {
            by_value.entry(setting.value()).or_default().push(broker);
        }
    }
    by_value
}

fn values(brokers: &[&BrokerFacts], key: &str, setting_of: SettingOf) -> Vec<ComparedValue> {
    let values = brokers.iter().filter_map(|broker| {
        let setting = setting_of(broker)?;
        Some(ComparedValue::setting(broker_name(broker), key, setting))
    });
    values.collect()
}

fn brokers_differ(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    const KEY: &str = MESSAGE_MAX_BYTES;
    let setting_of: SettingOf = |broker| broker.message_max_bytes.as_ref();
    let all: Vec<&BrokerFacts> = comparison.facts.brokers.iter().collect();
    let values = values(&all, KEY, setting_of);
    let max_bytes = all
        .iter()
        .filter_map(|broker| setting_of(broker))
        .map(Setting::value)
        .max();
    let min_bytes = all
        .iter()
        .filter_map(|broker| setting_of(broker))
        .map(Setting::value)
        .min();
    let (Some(max_bytes), Some(min_bytes)) = (max_bytes, min_bytes) else {
        return;
    };
    if max_bytes == min_bytes {
        return;
    }
    found.push(Finding {
        severity: Severity::Error,
        rule: FindingRule::BrokersDiffer,
        topics: Vec::new(),
        values,
        why: format!(
            "A topic that inherits its limit uses the value of the partition's leader. A batch between {} and {} \
             bytes may be accepted now and refused after the next leader election.",
            grouped(min_bytes),
            grouped(max_bytes)
        ),
        fix: format!(
            "Remove the per-broker overrides (--entity-type brokers --entity-name ID --delete-config {KEY}), then \
             run: {}",
            comparison.commands().set_brokers(KEY, max_bytes)
        ),
        also: None,
    });
}

fn socket_below_limit(
    comparison: &Comparison<'_>,
    largest: &LargestBatch,
    found: &mut Vec<Finding>,
) {
    const KEY: &str = SOCKET_REQUEST_MAX_BYTES;
    let setting_of: SettingOf = |broker| broker.socket_request_max_bytes.as_ref();
    let needed = request_bytes(largest.bytes);
    for (socket_bytes, brokers) in brokers_below(comparison, setting_of, needed) {
        let mut values = values(&brokers, KEY, setting_of);
        values.push(largest.value.clone());
        found.push(Finding {
            severity: Severity::Error,
            rule: FindingRule::SocketBelowLimit,
            topics: Vec::new(),
            values,
            why: "The broker closes the connection without a response if a request exceeds this limit. The Java client \
             then retries until delivery.timeout.ms (two minutes) expires, and reports no size error."
                .to_owned(),
            fix: format!(
                "Set {KEY}={needed} (or more) in each broker's server.properties and do a rolling restart; this \
                 setting cannot be changed dynamically."
            ),
            also: or_lower("batch limit", socket_bytes.saturating_sub(REQUEST_OVERHEAD_BYTES)),
        });
    }
}

fn fetch_below_limit(
    comparison: &Comparison<'_>,
    largest: &LargestBatch,
    found: &mut Vec<Finding>,
) {
    let needed = largest.bytes.saturating_sub(DEFAULTS_DIFFER_BYTES);
    let replicas: [(&str, SettingOf); 2] = [
        ("replica.fetch.max.bytes", |broker| {
            broker.replica_fetch_max_bytes.as_ref()
        }),
        ("replica.fetch.response.max.bytes", |broker| {
            broker.replica_fetch_response_max_bytes.as_ref()
        }),
    ];
    for (key, setting_of) in replicas {
        for brokers in brokers_below(comparison, setting_of, needed).into_values() {
            let mut values = values(&brokers, key, setting_of);
            values.push(largest.value.clone());
            found.push(Finding {
                severity: Severity::Warning,
                rule: FindingRule::ReplicaFetchBelowLimit,
                topics: Vec::new(),
                values,
                why: "Nothing is refused, because since KIP-74 (Kafka 0.10.1) a fetch always returns its first batch in \
                 full. However, followers fetch such batches one at a time and need more memory than this setting \
                 suggests."
                    .to_owned(),
                fix: format!(
                    "Set {key}={} in each broker's server.properties and do a rolling restart, or acknowledge this finding with \
                     `ignore`",
                    largest.bytes
                ),
                also: None,
            });
        }
    }
    let key = "fetch.max.bytes";
    let setting_of: SettingOf = |broker| broker.fetch_max_bytes.as_ref();
    for (fetch_bytes, brokers) in brokers_below(comparison, setting_of, needed) {
        let mut values = values(&brokers, key, setting_of);
        values.push(largest.value.clone());
        found.push(Finding {
            severity: Severity::Warning,
            rule: FindingRule::FetchBelowLimit,
            topics: Vec::new(),
            values,
            why: "Nothing is refused, because since KIP-74 a fetch always returns its first batch in full. Consumers may \
             therefore receive more than this limit and their own fetch.max.bytes and max.partition.fetch.bytes \
             allow, and need enough memory for that."
                .to_owned(),
            fix: format!(
                "Set {key}={} in each broker's server.properties and give consumers enough memory for batches of this \
                 size",
                largest.bytes
            ),
            also: or_lower("batch limit", fetch_bytes),
        });
    }
}

/// Compares `listener.frame_bytes` with the largest batch that it must admit and with the brokers'
/// socket limit. `min_socket_bytes` is the socket limit that the other findings require.
fn frame_limit(comparison: &Comparison<'_>, min_socket_bytes: u64, found: &mut Vec<Finding>) {
    const KEY: &str = "listener.frame_bytes";
    let frame = u64::from(comparison.config.listener.frame_bytes);
    let frame_value = || ComparedValue::new("sizegate", KEY, frame, "config");
    let limits = comparison
        .facts
        .topics
        .iter()
        .filter(|topic| !topic.is_internal);
    let limits = limits.filter_map(|topic| {
        let policy = comparison.policy.with_headroom_only(&topic.name);
        Some((topic, comparison.batch_limit(&policy, &topic.name)?))
    });
    let largest: Option<(_, Limit)> = limits.max_by_key(|(_, limit)| limit.value);
    if let Some((topic, limit)) = largest {
        let needed = request_bytes(limit.value).min(prerequisites::MAX_FRAME_BYTES);
        if frame < needed {
            let budget = prerequisites::frame(comparison.config, needed);
            found.push(Finding {
                severity: Severity::Error,
                rule: FindingRule::FrameBelowLimit,
                topics: vec![topic.name.to_string()],
                values: vec![frame_value(), ComparedValue::limit(&*topic.name, &limit)],
                why: "A batch within the topic's limit can exceed sizegate's request size limit, so the frame gate refuses \
                 it."
                    .to_owned(),
                fix: format!("Set {KEY}: {needed} (or more){budget} in the configuration, and restart sizegate"),
                also: or_lower("topic's limit", frame.saturating_sub(REQUEST_OVERHEAD_BYTES)),
            });
        }
    }
    // Offloading shrinks a request before the broker sees it, so a lower frame limit would refuse
    // values that are delivered. A request that stays too large is refused by the frame gate with
    // the broker's limit.
    let rules = &comparison.config.rules;
    if rules.iter().any(|rule| rule.action == Action::Offload) {
        return;
    }
    let setting_of: SettingOf = |broker| broker.socket_request_max_bytes.as_ref();
    let key = SOCKET_REQUEST_MAX_BYTES;
    for brokers in brokers_below(comparison, setting_of, frame).into_values() {
        let socket = brokers
            .first()
            .and_then(|broker| setting_of(broker))
            .map_or(0, Setting::value);
        let mut values = values(&brokers, key, setting_of);
        values.push(frame_value());
        let bytes = socket
            .max(min_socket_bytes)
            .min(prerequisites::MAX_FRAME_BYTES);
        found.push(Finding {
            severity: Severity::Warning,
            rule: FindingRule::FrameAboveSocket,
            topics: Vec::new(),
            values,
            why: format!(
                "sizegate forwards a request between {} and {} bytes, but the broker closes the connection without a \
                 response. The client retries for minutes and reports no size error.",
                grouped(socket),
                grouped(frame)
            ),
            fix: format!(
                "Set {KEY}: {bytes}{} in the configuration, and restart sizegate",
                prerequisites::frame(comparison.config, bytes)
            ),
            also: None,
        });
    }
}
