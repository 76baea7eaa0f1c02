//! Lists the configs that are requested for topics and brokers, and parses a DescribeConfigs
//! response.
//!
//! Invariant: a size keeps its whole chain of synonyms, as far as the broker reports it.

use std::collections::HashSet;
use std::str::FromStr;
use std::sync::Arc;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use sizegate_policy::facts::BrokerFacts;
use sizegate_policy::settings::{Cleanup, Setting, SettingSource, Synonym, TopicSettings};
use sizegate_protocol::vocabulary::{
    CLEANUP_POLICY, COMPRESSION_TYPE, CompressionType, LOG_SEGMENT_BYTES,
    MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, RETENTION_MS,
    SEGMENT_BYTES, SEGMENT_MS, SOCKET_REQUEST_MAX_BYTES, TIMESTAMP_TYPE,
};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;

/// The configs to request for a topic or a broker, each with the function that stores it in the
/// facts.
pub(crate) struct Table<Facts: 'static>(&'static [Row<Facts>]);

type Row<Facts> = (&'static str, fn(&mut Facts, &DescribeConfigsResourceResult));

pub(crate) const TOPIC: Table<TopicSettings> = Table(&[
    (MAX_MESSAGE_BYTES, |topic, config| {
        topic.max_message_bytes = setting(config, number)
    }),
    (SEGMENT_BYTES, |topic, config| {
        topic.segment_bytes = setting(config, number)
    }),
    (COMPRESSION_TYPE, |topic, config| {
        topic.compression_type = setting(config, CompressionType::from_label)
    }),
    (MAX_DECOMPRESSED_MESSAGE_BYTES, |topic, config| {
        topic.max_decompressed_message_bytes = setting(config, number)
    }),
    (RETENTION_MS, |topic, config| {
        topic.retention.retention_ms = effective(config, number)
    }),
    (SEGMENT_MS, |topic, config| {
        topic.retention.segment_ms = effective(config, number)
    }),
    (CLEANUP_POLICY, |topic, config| {
        topic.retention.cleanup = effective(config, Cleanup::read)
    }),
    (TIMESTAMP_TYPE, |topic, config| {
        topic.retention.uses_append_time = effective(config, |kind| Some(kind == "LogAppendTime"))
    }),
    ("errors.deadletterqueue.group.enable", |topic, config| {
        let enabled = effective(config, |value| value.parse().ok());
        topic.is_share_group_queue = enabled.map(|setting| setting.value())
    }),
]);

pub(crate) const BROKER: Table<BrokerFacts> = Table(&[
    (MESSAGE_MAX_BYTES, |broker, config| {
        broker.message_max_bytes = setting(config, number)
    }),
    (LOG_SEGMENT_BYTES, |broker, config| {
        broker.log_segment_bytes = setting(config, number)
    }),
    (COMPRESSION_TYPE, |broker, config| {
        broker.compression_type = setting(config, CompressionType::from_label)
    }),
    (SOCKET_REQUEST_MAX_BYTES, |broker, config| {
        broker.socket_request_max_bytes = setting(config, number)
    }),
    ("replica.fetch.max.bytes", |broker, config| {
        broker.replica_fetch_max_bytes = setting(config, number)
    }),
    ("replica.fetch.response.max.bytes", |broker, config| {
        broker.replica_fetch_response_max_bytes = setting(config, number)
    }),
    ("fetch.max.bytes", |broker, config| {
        broker.fetch_max_bytes = setting(config, number)
    }),
    // A topic's synonyms include these defaults only if they are set in milliseconds. Later rows
    // override earlier ones, so the smallest unit that is set applies.
    ("log.retention.hours", |broker, config| {
        set_time(&mut broker.default_retention.retention_ms, config, HOUR_MS)
    }),
    ("log.retention.minutes", |broker, config| {
        set_time(
            &mut broker.default_retention.retention_ms,
            config,
            MINUTE_MS,
        )
    }),
    ("log.retention.ms", |broker, config| {
        set_time(&mut broker.default_retention.retention_ms, config, 1)
    }),
    ("log.roll.hours", |broker, config| {
        set_time(&mut broker.default_retention.segment_ms, config, HOUR_MS)
    }),
    ("log.roll.ms", |broker, config| {
        set_time(&mut broker.default_retention.segment_ms, config, 1)
    }),
    ("log.cleanup.policy", |broker, config| {
        broker.default_retention.cleanup = effective(config, Cleanup::read)
    }),
]);

impl<Facts> Table<Facts> {
    /// Returns the names of the configs.
    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }

    /// Stores the configs of a response in `facts`, in the table's order.
    pub(crate) fn fill(&self, facts: &mut Facts, configs: &[DescribeConfigsResourceResult]) {
        for (name, set) in self.0 {
            if let Some(config) = configs.iter().find(|it| it.name.as_str() == *name) {
                set(facts, config);
            }
        }
    }
}

/// The settings of the topics in one response. Most topics have identical settings, and share one
/// copy.
#[derive(Default)]
pub(crate) struct SharedSettings(HashSet<Arc<TopicSettings>>);

impl SharedSettings {
    pub(crate) fn parse(
        &mut self,
        configs: &[DescribeConfigsResourceResult],
    ) -> Arc<TopicSettings> {
        let mut settings = TopicSettings::default();
        TOPIC.fill(&mut settings, configs);
        let shared = self
            .0
            .get(&settings)
            .cloned()
            .unwrap_or_else(|| Arc::new(settings));
        self.0.insert(Arc::clone(&shared));
        shared
    }
}

/// Overwrites `time_ms` if the config has a value. `unit_ms` is the length of the config's unit.
fn set_time(
    time_ms: &mut Option<Setting<i64>>,
    config: &DescribeConfigsResourceResult,
    unit_ms: i64,
) {
    if let Some(units) = effective(config, number::<i64>) {
        *time_ms = Some(Setting::of(
            units.value().saturating_mul(unit_ms),
            units.source(),
        ));
    }
}

pub(crate) fn number<T: FromStr>(value: &str) -> Option<T> {
    value.parse().ok()
}

/// Parses only the effective value. A broker's synonyms for durations use other units, so their
/// chain is not comparable.
fn effective<T: Copy>(
    config: &DescribeConfigsResourceResult,
    read: fn(&str) -> Option<T>,
) -> Option<Setting<T>> {
    let value = read(config.value.as_ref()?.as_str())?;
    Some(Setting::of(
        value,
        SettingSource::from_protocol(config.config_source),
    ))
}

/// Parses a config with the values that it overrides. A broker may list the effective value as a
/// synonym too.
pub(crate) fn setting<T: Copy>(
    config: &DescribeConfigsResourceResult,
    read: fn(&str) -> Option<T>,
) -> Option<Setting<T>> {
    let others = config
        .synonyms
        .iter()
        .filter(|it| it.source != config.config_source);
    let overridden = others.filter_map(|synonym| {
        Some(Synonym {
            value: read(synonym.value.as_deref()?)?,
            source: SettingSource::from_protocol(synonym.source),
        })
    });
    Setting::new(std::iter::once(effective(config, read)?.in_force()).chain(overridden))
}
