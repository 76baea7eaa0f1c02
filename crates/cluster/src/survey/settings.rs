//! Names the settings of sizes that a topic and a broker have: which are asked for, and what their responses mean.
//!
//! Invariant: a setting keeps the whole chain it was chosen from, as far as it is told.

use std::str::FromStr;
use std::sync::Arc;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::protocol::StrBytes;
use sizegate_policy::findings::{
    BrokerFacts, Cleanup, Kept, Setting, SettingSource, Synonym, TopicFacts,
};
use sizegate_protocol::vocabulary::{
    CLEANUP_POLICY, COMPRESSION_TYPE, CompressionType, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, RETENTION_MS, SEGMENT_BYTES, SEGMENT_MS,
    SOCKET_REQUEST_MAX_BYTES,
};

use crate::Topic;
use crate::limits::{LearnedLimit, Origin};
use crate::topic::TopicConfigs;

/// The configs that are asked of a topic or a broker: each by its name, with what it sets of the facts.
pub(super) struct Table<Facts: 'static>(&'static [Row<Facts>]);

type Row<Facts> = (&'static str, fn(&mut Facts, &DescribeConfigsResourceResult));

#[rustfmt::skip]
pub(super) const TOPIC: Table<TopicFacts> = Table(&[
    (MAX_MESSAGE_BYTES, |topic, config| topic.max_message_bytes = setting(config, number)),
    (SEGMENT_BYTES, |topic, config| topic.segment_bytes = setting(config, number)),
    (COMPRESSION_TYPE, |topic, config| topic.compression_type = setting(config, CompressionType::from_label)),
    (MAX_DECOMPRESSED_MESSAGE_BYTES, |topic, config| topic.max_decompressed_message_bytes = setting(config, number)),
    (RETENTION_MS, |topic, config| topic.kept.retention_ms = in_force(config, number)),
    (SEGMENT_MS, |topic, config| topic.kept.segment_ms = in_force(config, number)),
    (CLEANUP_POLICY, |topic, config| topic.kept.cleanup = in_force(config, Cleanup::read)),
]);

#[rustfmt::skip]
pub(super) const BROKER: Table<BrokerFacts> = Table(&[
    (MESSAGE_MAX_BYTES, |broker, config| broker.message_max_bytes = setting(config, number)),
    ("log.segment.bytes", |broker, config| broker.log_segment_bytes = setting(config, number)),
    (COMPRESSION_TYPE, |broker, config| broker.compression_type = setting(config, CompressionType::from_label)),
    (SOCKET_REQUEST_MAX_BYTES, |broker, config| broker.socket_request_max_bytes = setting(config, number)),
    ("replica.fetch.max.bytes", |broker, config| broker.replica_fetch_max_bytes = setting(config, number)),
    ("replica.fetch.response.max.bytes", |broker, config| broker.replica_fetch_response_max_bytes = setting(config, number)),
    ("fetch.max.bytes", |broker, config| broker.fetch_max_bytes = setting(config, number)),
]);

impl<Facts> Table<Facts> {
    /// What is asked for.
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }

    /// Takes what a response says.
    pub(super) fn fill(&self, facts: &mut Facts, configs: &[DescribeConfigsResourceResult]) {
        for config in configs {
            if let Some((_, set)) = self
                .0
                .iter()
                .find(|(name, _)| *name == config.name.as_str())
            {
                set(facts, config);
            }
        }
    }
}

fn number<T: FromStr>(value: &str) -> Option<T> {
    value.parse().ok()
}

/// Only the value in force: brokers have times under names with other units, so their chain says nothing.
fn in_force<T: Copy>(
    config: &DescribeConfigsResourceResult,
    read: fn(&str) -> Option<T>,
) -> Option<Setting<T>> {
    let value = read(config.value.as_ref()?.as_str())?;
    let source = SettingSource::from_protocol(config.config_source)?;
    Some(Setting::of(value, source))
}

/// The synonyms are the chain; a config without any (a built-in default of old brokers) is its own.
fn setting<T: Copy>(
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

/// The facts of a topic as the running control plane knows them: without the chain behind the broker's value.
pub(crate) fn known_facts(topic: &Topic, inherited: Option<TopicConfigs>) -> TopicFacts {
    let own = topic.reading();
    let inherited = inherited.unwrap_or_default();
    let setting = |limit: Option<LearnedLimit>, below: Option<LearnedLimit>| {
        let limit = limit?;
        if limit.origin == Origin::BrokerDefault {
            return Some(Setting::of(limit.bytes, SettingSource::Broker));
        }
        let below = below.map(|below| Synonym {
            value: below.bytes,
            source: SettingSource::Broker,
        });
        let own = Synonym {
            value: limit.bytes,
            source: SettingSource::Topic,
        };
        Setting::new(std::iter::once(own).chain(below).collect())
    };
    let codec = |(codec, origin): (CompressionType, Origin)| {
        let source = match origin {
            Origin::TopicOverride => SettingSource::Topic,
            Origin::BrokerDefault => SettingSource::Broker,
        };
        Setting::of(codec, source)
    };
    TopicFacts {
        name: Arc::clone(&topic.name),
        is_internal: topic.is_internal,
        max_message_bytes: setting(own.max_message_bytes, inherited.max_message_bytes),
        segment_bytes: setting(own.segment_bytes, inherited.segment_bytes),
        max_decompressed_message_bytes: setting(
            own.max_decompressed_message_bytes,
            inherited.max_decompressed_message_bytes,
        ),
        compression_type: own.compression_type.map(codec),
        kept: Kept::default(),
    }
}
