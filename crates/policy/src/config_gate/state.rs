//! Derives the configs of a topic or broker before a change, and a topic's batch settings after it.

use sizegate_config::TopicConfig;
use sizegate_protocol::vocabulary::{CompressionType, LimitSource};

use crate::facts::{BrokerFacts, ClusterFacts, TopicFacts};
use crate::families::opening::{BatchSettings, TopicChange};
use crate::settings::{Setting, SettingSource, Synonym, batch_limit};
use crate::topic_config::{
    Breach, ConfigChange, ConfigOp, ConfigRequestKind, ConfigValue, GovernedKey, KnownConfigs,
    KnownValue, ValueAfterChange, breaches, value_after_change,
};

/// Returns the breaches in a topic's current configs: the values that would be refused if a request
/// set them.
pub fn breaches_in_force(topic: &TopicFacts, governed: &TopicConfig) -> Vec<Breach> {
    let known = known_topic(topic, Default::default());
    let current_value = |&key: &GovernedKey| {
        let text = match known.by_key.get(key as usize)?.now.clone()? {
            ConfigValue::Bytes(bytes) => bytes.to_string(),
            ConfigValue::Word(word) => word,
        };
        Some((key, ConfigOp::Set(text)))
    };
    let change = ConfigChange {
        name: std::sync::Arc::clone(&topic.name),
        is_broker: false,
        kind: ConfigRequestKind::Change,
        ops: GovernedKey::ALL.iter().filter_map(current_value).collect(),
    };
    breaches(&change, governed, None)
}

/// Returns the current configs of a change's target. For a topic that does not exist, returns the
/// values that it would inherit.
pub(super) fn configs_before_change(change: &ConfigChange, facts: &ClusterFacts) -> KnownConfigs {
    if change.is_broker {
        return known_broker(&change.name, &facts.brokers);
    }
    let inherited = inherited(&facts.brokers);
    match facts.topic(&change.name) {
        Some(topic) => known_topic(topic, inherited),
        None => KnownConfigs {
            by_key: inherited.map(|inherited| KnownValue {
                inherited,
                ..KnownValue::default()
            }),
        },
    }
}

/// Returns a topic's settings before and after a change. Returns `None` if nothing changes, or if
/// the broker would refuse the request because it creates an existing topic or alters a missing
/// one.
pub(super) fn topic_change(change: &ConfigChange, facts: &ClusterFacts) -> Option<TopicChange> {
    let topic = facts.topic(&change.name);
    if (change.kind == ConfigRequestKind::Create) == topic.is_some() {
        return None;
    }
    let known = configs_before_change(change, facts);
    let before = topic.map(in_force);
    let new_value = |key: GovernedKey| match value_after_change(change, key, Some(&known)) {
        ValueAfterChange::Set(value @ ConfigValue::Bytes(_)) => Some(value),
        ValueAfterChange::Set(value) if key == GovernedKey::CompressionType => Some(value),
        ValueAfterChange::Inherited(values) => values.into_iter().next(),
        // The broker refuses a value that is not a number.
        ValueAfterChange::Set(_) | ValueAfterChange::Kept => {
            known.by_key.get(key as usize)?.now.clone()
        }
    };
    let bytes = |key| match new_value(key) {
        Some(ConfigValue::Bytes(bytes)) => Some(bytes),
        _ => None,
    };
    let source = SettingSource::Topic;
    let max_message = bytes(GovernedKey::MaxMessageBytes).map(|value| Synonym { value, source });
    let compression = match new_value(GovernedKey::CompressionType) {
        Some(ConfigValue::Word(word)) => Some(word),
        _ => None,
    };
    let after = batch_settings(
        batch_limit(max_message, bytes(GovernedKey::SegmentBytes)),
        compression,
    );
    (before.as_ref() != Some(&after)).then(|| TopicChange {
        topic: std::sync::Arc::clone(&change.name),
        before,
        after,
    })
}

/// Returns a topic's effective batch settings.
pub(super) fn in_force(facts: &TopicFacts) -> BatchSettings {
    let compression = facts
        .compression_type()
        .map(|it| it.value().label().to_owned());
    batch_settings(facts.batch_limit(), compression)
}

fn batch_settings(limit: Option<(u64, LimitSource)>, compression: Option<String>) -> BatchSettings {
    BatchSettings {
        batch_bytes: limit.map(|(bytes, _)| bytes),
        by_segment: matches!(limit, Some((_, LimitSource::Segment))),
        compression,
    }
}

fn bytes(value: u64) -> ConfigValue {
    ConfigValue::Bytes(value)
}

fn compression(value: CompressionType) -> ConfigValue {
    ConfigValue::Word(value.label().to_owned())
}

/// Returns the values that topics inherit from each broker, indexed by [`GovernedKey`].
fn inherited(brokers: &[BrokerFacts]) -> [Vec<ConfigValue>; 3] {
    let mut values: [Vec<ConfigValue>; 3] = Default::default();
    let [max, segment, codec] = &mut values;
    for broker in brokers {
        max.extend(
            broker
                .message_max_bytes
                .as_ref()
                .map(|set| bytes(set.value())),
        );
        segment.extend(
            broker
                .log_segment_bytes
                .as_ref()
                .map(|set| bytes(set.value())),
        );
        codec.extend(
            broker
                .compression_type
                .as_ref()
                .map(|set| compression(set.value())),
        );
    }
    values
}

fn known_topic(facts: &TopicFacts, inherited: [Vec<ConfigValue>; 3]) -> KnownConfigs {
    fn known_value<T: Copy>(
        setting: Option<&Setting<T>>,
        value: fn(T) -> ConfigValue,
        mut inherited: Vec<ConfigValue>,
    ) -> KnownValue {
        let Some(setting) = setting else {
            return KnownValue {
                // An unknown setting may be an override.
                is_override: true,
                inherited,
                now: None,
            };
        };
        let below = setting.inherited().map(|step| value(step.value));
        inherited.extend(below);
        KnownValue {
            now: Some(value(setting.value())),
            is_override: setting.is_override(),
            inherited,
        }
    }
    let [max, segment, codec] = inherited;
    KnownConfigs {
        by_key: [
            known_value(facts.max_message_bytes(), bytes, max),
            known_value(facts.segment_bytes(), bytes, segment),
            known_value(facts.compression_type(), compression, codec),
        ],
    }
}

/// Returns the values that a broker's dynamic configs override. `name` is empty for the
/// cluster-wide default.
fn known_broker(name: &str, brokers: &[BrokerFacts]) -> KnownConfigs {
    fn known_value<'a, T: Copy + 'a>(
        settings: impl Iterator<Item = &'a Setting<T>>,
        level: SettingSource,
        value: fn(T) -> ConfigValue,
    ) -> KnownValue {
        let mut known = KnownValue::default();
        for setting in settings {
            known.is_override |= setting.synonyms().any(|step| step.source == level);
            let below = setting.synonyms().find(|step| step.source != level);
            known.inherited.extend(below.map(|step| value(step.value)));
        }
        known
    }
    let level = if name.is_empty() {
        SettingSource::Cluster
    } else {
        SettingSource::Node
    };
    let node_id = name.parse::<i32>().ok();
    let affected: Vec<&BrokerFacts> = brokers
        .iter()
        .filter(|broker| name.is_empty() || Some(broker.node_id) == node_id)
        .collect();
    let each = || affected.iter().copied();
    KnownConfigs {
        by_key: [
            known_value(
                each().filter_map(|b| b.message_max_bytes.as_ref()),
                level,
                bytes,
            ),
            known_value(
                each().filter_map(|b| b.log_segment_bytes.as_ref()),
                level,
                bytes,
            ),
            known_value(
                each().filter_map(|b| b.compression_type.as_ref()),
                level,
                compression,
            ),
        ],
    }
}
