//! Checks that the side topics of `action: divert` can take the records that are meant for them.

mod replicas;
mod retention;

use std::collections::{BTreeMap, BTreeSet};

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::MIN_IN_SYNC_REPLICAS;
use sizegate_protocol::vocabulary::trailer::MAX_TRAILER_BYTES;

use super::brokers::REQUEST_OVERHEAD_BYTES;
use super::{
    AclResource, CLEANUP_POLICY, ComparedValue, Comparison, FindingRule, Fix, MAX_MESSAGE_BYTES,
    Occurrence, Replication, SEGMENT_BYTES, Severity, TopicFacts,
};

/// The allowance for a batch header and for the headers that sizegate adds to a diverted record.
const ADDED_HEADERS_BYTES: u64 = MAX_TRAILER_BYTES + 64;

/// The limit proposed for a side topic. A record that does not fit fails its whole batch, and an
/// unused limit costs nothing.
const GENEROUS_BYTES: u64 = 32 << 20;

impl Comparison<'_> {
    /// Returns the side topics of the existing topics.
    pub fn side_topics(&self) -> Vec<String> {
        origins_by_side_topic(self).into_keys().collect()
    }

    /// Returns the side topics of a topic, including the one that it inherits as a family member.
    pub fn side_topics_of(&self, topic: &str) -> BTreeSet<String> {
        let mut names = self.policy.side_topics(topic);
        names.extend(
            self.policy
                .for_topic(topic)
                .side_topic
                .as_deref()
                .map(str::to_owned),
        );
        names
    }

    /// States the largest record that can be diverted, once for each limit that existing side
    /// topics have. Also names the topics that get no placeholder for lack of a permission, and the
    /// side topics that can lose or block records.
    pub fn side_topic_notes(&self) -> Vec<String> {
        let mut by_limit: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for side in self.side_topics() {
            if let Some(limit) = self.learned(&side) {
                by_limit.entry(limit.value).or_default().push(side);
            }
        }
        let note = |(bytes, names): (u64, Vec<String>)| {
            let subject = match names.as_slice() {
                [name] => name.clone(),
                _ => format!("{} side topics", names.len()),
            };
            format!(
                "{subject}: {}; a larger record fails its whole batch",
                capacity(self, bytes)
            )
        };
        let is_unread =
            |topic: &&TopicFacts| topic.cleanup().is_none() && has_placeholder(self, topic);
        let unread = self.facts.topics.iter().filter(is_unread).map(|topic| {
            format!(
                "{}: divert.placeholder does not apply, because sizegate cannot read whether the topic is compacted; grant \
                 DescribeConfigs on it",
                topic.name
            )
        });
        let notes = by_limit.into_iter().map(note).chain(unread);
        notes.chain(settings_advice(self)).collect()
    }
}

/// Advises the settings that existing side topics lack. Each kind of advice appears once.
fn settings_advice(comparison: &Comparison<'_>) -> impl Iterator<Item = String> {
    let mut by_wording = BTreeMap::<_, Fix>::new();
    for (side, origins) in origins_by_side_topic(comparison) {
        let timestamps = retention::advice(comparison, &side, &origins);
        for fix in timestamps
            .into_iter()
            .chain(replicas::advice(comparison, &side, &origins))
        {
            by_wording.entry(fix.wording()).or_default().merge(fix);
        }
    }
    by_wording.into_values().map(|fix| fix.to_string())
}

/// Returns whether a topic's rule for any client has a placeholder.
fn has_placeholder(comparison: &Comparison<'_>, topic: &TopicFacts) -> bool {
    let policy = comparison.policy.for_topic(&topic.name);
    let mut rules = comparison.policy.rules_for_some_clients(&topic.name);
    policy.side_topic.and(policy.placeholder).is_some()
        || rules.any(|rule| rule.placeholder.is_some())
}

/// Returns the largest batch that reaches sizegate and that it can send to every broker.
fn max_batch_bytes(comparison: &Comparison<'_>) -> u64 {
    let brokers = comparison.facts.brokers.iter();
    let sockets =
        brokers.filter_map(|broker| Some(broker.socket_request_max_bytes.as_ref()?.value()));
    let request_bytes = sockets.fold(comparison.config.listener.frame_bytes.into(), u64::min);
    let request_bytes = request_bytes.min(comparison.config.memory_plan().pools.max_buffered_bytes);
    request_bytes.saturating_sub(REQUEST_OVERHEAD_BYTES)
}

/// Describes the largest record that can be diverted to a side topic with this limit.
fn capacity(comparison: &Comparison<'_>, limit_bytes: u64) -> String {
    let bytes = grouped(
        limit_bytes
            .min(max_batch_bytes(comparison))
            .saturating_sub(ADDED_HEADERS_BYTES),
    );
    let decompressed = grouped(comparison.config.memory_plan().pools.max_rewritten_bytes);
    format!(
        "records of up to {bytes} bytes, after any compression, can be diverted if their batch \
         decompresses to at most {decompressed} bytes"
    )
}

/// Advises creating a side topic with this limit.
fn create(
    comparison: &Comparison<'_>,
    side: &str,
    origins: &[&TopicFacts],
    limit_bytes: u64,
) -> Fix {
    let mut settings = vec![(MAX_MESSAGE_BYTES, limit_bytes.to_string())];
    let mut segments = comparison
        .facts
        .brokers
        .iter()
        .flat_map(|broker| &broker.log_segment_bytes);
    if segments.any(|segment| segment.value() < limit_bytes) {
        settings.push((SEGMENT_BYTES, limit_bytes.to_string()));
    }
    settings.extend(retention::for_new_topic(origins));
    let replication = replicas::needed(comparison, origins);
    let min_in_sync = replication.and_then(Replication::min_in_sync_override);
    settings.extend(min_in_sync.map(|count| (MIN_IN_SYNC_REPLICAS, count.to_string())));
    let factor = replication.map(|needed| format!(" --replication-factor {}", needed.factor));
    let settings: Vec<_> = settings
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    Fix::command(side, |side| {
        comparison.commands().create_topic(side, &settings) + factor.as_deref().unwrap_or_default()
    })
}

fn origins_by_side_topic<'a>(comparison: &Comparison<'a>) -> BTreeMap<String, Vec<&'a TopicFacts>> {
    let mut origins: BTreeMap<String, Vec<&TopicFacts>> = BTreeMap::new();
    for topic in &comparison.facts.topics {
        for side in comparison.side_topics_of(&topic.name) {
            origins.entry(side).or_default().push(topic);
        }
    }
    origins
}

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Occurrence>) {
    for (side, origins) in origins_by_side_topic(comparison) {
        found.extend(unusable(comparison, &side, &origins));
        found.extend(origins.iter().filter_map(|origin| compacted_origin(origin)));
        if let Some(side) = comparison.topic(&side) {
            found.extend(compacted_side_topic(comparison, side));
            found.extend(retention::too_short(comparison, side, &origins));
        }
    }
}

/// Reports a side topic that sizegate cannot write to, or that is smaller than a topic that diverts
/// to it.
fn unusable(
    comparison: &Comparison<'_>,
    side: &str,
    origins: &[&TopicFacts],
) -> Option<Occurrence> {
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
    let min_bytes = if origins.iter().any(is_unlimited) {
        largest_bytes.saturating_add(ADDED_HEADERS_BYTES)
    } else {
        largest_bytes
    };
    let generous_bytes = GENEROUS_BYTES.max(largest_bytes.saturating_mul(2));
    let proposed_bytes = generous_bytes
        .min(max_batch_bytes(comparison))
        .max(min_bytes);
    let is_unwritable = comparison
        .facts
        .unwritable
        .iter()
        .any(|topic| topic == side);
    let mut values = vec![ComparedValue::new("rules", "divert.topic", side, "config")];
    let (severity, problem, fix) = match comparison.topic(side) {
        _ if is_unwritable => (
            Severity::Error,
            "may not be written by cluster.admin".to_owned(),
            Fix::command(side, |side| {
                commands.allow(&["Write", "DescribeConfigs"], AclResource::Topic(side))
            }),
        ),
        None => (
            Severity::Error,
            "does not exist".to_owned(),
            create(comparison, side, origins, proposed_bytes),
        ),
        Some(facts) => {
            let (bytes, _) = facts
                .batch_limit()
                .filter(|(bytes, _)| *bytes < min_bytes)?;
            let settings = [
                (SEGMENT_BYTES, facts.segment_bytes()),
                (MAX_MESSAGE_BYTES, facts.max_message_bytes()),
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
                comparison.set_topic(side, &raised),
            )
        }
    };
    Some(Occurrence {
        severity,
        rule: FindingRule::DivertTopicUnusable,
        topics: origins
            .iter()
            .map(|origin| origin.name.to_string())
            .collect(),
        values,
        why: format!(
            "The side topic {problem}. If a record cannot be diverted, its whole batch is refused."
        ),
        fix,
        also: (!is_unwritable)
            .then(|| format!("With this limit, {}", capacity(comparison, proposed_bytes)).into()),
    })
}

fn compacted(topic: &TopicFacts, why: &str, fix: Fix) -> Option<Occurrence> {
    let cleanup = topic.cleanup().filter(|cleanup| cleanup.value().compacts)?;
    Some(Occurrence {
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

fn compacted_origin(origin: &TopicFacts) -> Option<Occurrence> {
    let why = "The topic is compacted, so a diverted update would leave its key with the old value. sizegate refuses a batch \
               with an oversized record instead.";
    compacted(
        origin,
        why,
        "Use action: reject for the topic, without a divert section, or offload it with a claim check".into(),
    )
}

fn compacted_side_topic(comparison: &Comparison<'_>, side: &TopicFacts) -> Option<Occurrence> {
    let why = "The side topic is compacted, so it would keep only the last record of each key. sizegate refuses a batch with an \
               oversized record instead.";
    compacted(side, why, comparison.stop_compacting(&side.name))
}
