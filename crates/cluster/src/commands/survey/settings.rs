//! Lists the size settings that are requested for topics and brokers, and parses their values.
//!
//! Invariant: a setting keeps its whole chain of synonyms, as far as the broker reports it.

use std::str::FromStr;
use std::sync::Arc;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::protocol::StrBytes;
use sizegate_policy::findings::{
    BrokerFacts, Cleanup, ConfigLookup, Setting, SettingSource, Synonym, TopicFacts, TopicRetention,
};
use sizegate_protocol::vocabulary::{
    CLEANUP_POLICY, COMPRESSION_TYPE, CompressionType, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, RETENTION_MS, SEGMENT_BYTES, SEGMENT_MS,
    SOCKET_REQUEST_MAX_BYTES,
};

use crate::cache::limits::{LearnedLimit, Origin};
use crate::cache::topic::Topic;
use crate::cache::topic_configs::TopicConfigs;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;

/// The configs to request for a topic or a broker, each with the function that stores it in the facts.
pub(super) struct Table<Facts: 'static>(&'static [Row<Facts>]);

type Row<Facts> = (&'static str, fn(&mut Facts, &DescribeConfigsResourceResult));

pub(super) const TOPIC: Table<TopicFacts> = Table(&[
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
        topic.kept.retention_ms = effective(config, number)
    }),
    (SEGMENT_MS, |topic, config| {
        topic.kept.segment_ms = effective(config, number)
    }),
    (CLEANUP_POLICY, |topic, config| {
        topic.kept.cleanup = effective(config, Cleanup::read)
    }),
    ("message.timestamp.type", |topic, config| {
        topic.kept.uses_append_time = effective(config, |kind| Some(kind == "LogAppendTime"))
    }),
]);

pub(super) const BROKER: Table<BrokerFacts> = Table(&[
    (MESSAGE_MAX_BYTES, |broker, config| {
        broker.message_max_bytes = setting(config, number)
    }),
    ("log.segment.bytes", |broker, config| {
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
    // A topic's synonyms lack these defaults unless they are set in milliseconds. The finest unit that is set applies.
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
        let cleanup = config.value.as_deref().and_then(Cleanup::read);
        broker.default_retention.cleanup = cleanup.map(|it| (it.deletes, it.compacts))
    }),
]);

impl<Facts> Table<Facts> {
    /// Returns the names of the configs.
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }

    /// Stores the configs of a response in `facts`, in the table's order.
    pub(super) fn fill(&self, facts: &mut Facts, configs: &[DescribeConfigsResourceResult]) {
        for (name, set) in self.0 {
            if let Some(config) = configs.iter().find(|it| it.name.as_str() == *name) {
                set(facts, config);
            }
        }
    }
}

/// Replaces a time if the config has a value, which counts units of `unit_ms`.
fn set_time(time_ms: &mut Option<i64>, config: &DescribeConfigsResourceResult, unit_ms: i64) {
    let units = config.value.as_deref().and_then(number::<i64>);
    *time_ms = units
        .map(|units| units.saturating_mul(unit_ms))
        .or(*time_ms);
}

pub(super) fn number<T: FromStr>(value: &str) -> Option<T> {
    value.parse().ok()
}

/// Parses only the effective value. A broker's synonyms for durations use other units, so their chain is not
/// comparable.
fn effective<T: Copy>(
    config: &DescribeConfigsResourceResult,
    read: fn(&str) -> Option<T>,
) -> Option<Setting<T>> {
    let value = read(config.value.as_ref()?.as_str())?;
    let source = SettingSource::from_protocol(config.config_source)?;
    Some(Setting::of(value, source))
}

/// Parses a config with its chain of synonyms. A config without synonyms (a built-in default on old brokers) is its own
/// chain.
pub(super) fn setting<T: Copy>(
    config: &DescribeConfigsResourceResult,
    read: fn(&str) -> Option<T>,
) -> Option<Setting<T>> {
    let step = |value: Option<&StrBytes>, source: i8| {
        Some(Synonym {
            value: read(value?.as_str())?,
            source: SettingSource::from_protocol(source)?,
        })
    };
    let chain = config
        .synonyms
        .iter()
        .filter_map(|synonym| step(synonym.value.as_ref(), synonym.source));
    let chain: Vec<Synonym<T>> = chain.collect();
    if chain.is_empty() {
        return Setting::new(
            step(config.value.as_ref(), config.config_source)
                .into_iter()
                .collect(),
        );
    }
    Setting::new(chain)
}

/// Converts a cached topic to facts. The cache does not hold the chain behind the broker's value.
pub(super) fn known_facts(
    topic: &Topic,
    lookup: ConfigLookup,
    inherited: Option<TopicConfigs>,
) -> TopicFacts {
    let own = topic.reading();
    let inherited = inherited.unwrap_or_default();
    let setting = |limit: Option<LearnedLimit>, default: Option<LearnedLimit>| {
        let limit = limit?;
        if limit.origin == Origin::BrokerDefault {
            return Some(Setting::of(limit.bytes, SettingSource::Broker));
        }
        let default = default.map(|default| Synonym {
            value: default.bytes,
            source: SettingSource::Broker,
        });
        let own = Synonym {
            value: limit.bytes,
            source: SettingSource::Topic,
        };
        Setting::new(std::iter::once(own).chain(default).collect())
    };
    let codec = |(codec, origin): (CompressionType, Origin)| {
        let source = match origin {
            Origin::TopicOverride => SettingSource::Topic,
            Origin::BrokerDefault => SettingSource::Broker,
        };
        Setting::of(codec, source)
    };
    let (retention, time) = (topic.retention(), |ms| {
        Setting::of(ms, SettingSource::Broker)
    });
    TopicFacts {
        name: Arc::clone(&topic.name),
        is_internal: topic.is_internal,
        lookup,
        max_message_bytes: setting(own.max_message_bytes, inherited.max_message_bytes),
        segment_bytes: setting(own.segment_bytes, inherited.segment_bytes),
        max_decompressed_message_bytes: setting(
            own.max_decompressed_message_bytes,
            inherited.max_decompressed_message_bytes,
        ),
        compression_type: own.compression_type.map(codec),
        kept: TopicRetention {
            retention_ms: retention.retention_ms.map(time),
            cleanup: topic
                .cleanup()
                .map(|cleanup| Setting::of(cleanup, SettingSource::Broker)),
            ..TopicRetention::default()
        },
    }
}
