//! Validates and renders a rule's `topic_config` (gate `config`), which restricts the configs that a topic may be
//! given, and `codecs` (gate `codec`), which restricts the compression of its batches.
//!
//! Invariant: no range and no explicit list in a [`Config`](crate::Config) is empty, so each can be satisfied.

use serde_json::{Map, Value, json};
use sizegate_protocol::vocabulary::{Codec, labelled};

use crate::defaults;
use crate::mistakes::{Report, child_path};
use crate::raw::{Field, RawBounds, RawCodecs, RawTopicConfig};
use crate::scalars::{Size, size_text};

labelled! {
    /// A value of a topic's `compression.type`.
    Compression {
        /// Batches are stored with the producer's codec.
        Producer = "producer",
        /// Batches are stored uncompressed.
        Uncompressed = "uncompressed",
        /// gzip
        Gzip = "gzip",
        /// snappy
        Snappy = "snappy",
        /// lz4
        Lz4 = "lz4",
        /// zstd
        Zstd = "zstd",
    }
}

/// Gate `config`: the values that CreateTopics, AlterConfigs and IncrementalAlterConfigs may set for a rule's topics.
/// Configs that are left out are not checked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicConfig {
    /// The bounds of `max.message.bytes`.
    pub max_message_bytes: Option<Bounds>,
    /// The bounds of `segment.bytes`.
    pub segment_bytes: Option<Bounds>,
    /// The allowed values of `compression.type`. An empty list allows all.
    pub compression_type: Vec<Compression>,
    /// Whether the same restrictions apply to the brokers' `message.max.bytes`, `log.segment.bytes` and
    /// `compression.type`, which topics inherit.
    pub brokers: bool,
}

/// The inclusive range of values that a config may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The minimum, in bytes.
    pub min: Option<u64>,
    /// The maximum, in bytes.
    pub max: Option<u64>,
}

/// Gate `codec`: the compression that large batches must use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Codecs {
    /// The allowed codecs.
    pub allow: Vec<Codec>,
    /// The uncompressed size up to which a batch may use any codec.
    pub above_bytes: u64,
    /// Whether a batch that no allowed codec makes smaller is exempt.
    pub unless_incompressible: bool,
}

pub(crate) fn topic_config(raw: RawTopicConfig, path: &str, report: &mut Report) -> TopicConfig {
    let is_empty = raw.max_message_bytes.is_absent()
        && raw.segment_bytes.is_absent()
        && raw.compression_type.is_absent();
    if is_empty {
        report.add(
            path,
            "restricts nothing: write `max_message_bytes`, `segment_bytes` or `compression_type` (or remove it)",
        );
    }
    if matches!(&raw.compression_type, Field::Valid(words) if words.is_empty()) {
        report.add(
            &child_path(path, "compression_type"),
            "is an empty list: no compression.type would be allowed",
        );
    }
    let mut bounds = |field: Field<RawBounds>, key: &str| {
        field
            .valid()
            .and_then(|raw| self::bounds(raw, &child_path(path, key), report))
    };
    TopicConfig {
        max_message_bytes: bounds(raw.max_message_bytes, "max_message_bytes"),
        segment_bytes: bounds(raw.segment_bytes, "segment_bytes"),
        compression_type: raw
            .compression_type
            .entries()
            .into_iter()
            .map(|text| text.0)
            .collect(),
        brokers: raw.brokers.or(defaults::TOPIC_CONFIG_BROKERS),
    }
}

fn bounds(raw: RawBounds, path: &str, report: &mut Report) -> Option<Bounds> {
    if raw.min.is_absent() && raw.max.is_absent() {
        report.add(path, "has no bound: write `min` or `max` (or both)");
        return None;
    }
    let bounds = Bounds {
        min: raw.min.value().map(|Size(bytes)| bytes),
        max: raw.max.value().map(|Size(bytes)| bytes),
    };
    if let (Some(min), Some(max)) = (bounds.min, bounds.max)
        && min > max
    {
        report.contradiction(
            &[&child_path(path, "min"), &child_path(path, "max")],
            format!(
                "`{}` is more than `max: {}`: no value could be set",
                size_text(min),
                size_text(max)
            ),
        );
    }
    Some(bounds)
}

pub(crate) fn codecs(raw: RawCodecs, path: &str, report: &mut Report) -> Codecs {
    let key = child_path(path, "allow");
    if raw.allow.is_absent() {
        report.missing(
            &key,
            "list the codecs allowed for large batches, such as `allow: [zstd, lz4]`",
        );
    } else if matches!(&raw.allow, Field::Valid(words) if words.is_empty()) {
        report.add(&key, "is an empty list: every large batch would be refused");
    }
    let mut allow: Vec<Codec> = raw.allow.entries().into_iter().map(|text| text.0).collect();
    if Codec::ALL.iter().all(|codec| allow.contains(codec)) {
        report.add(
            &key,
            "names every codec: it would refuse nothing (remove `codecs`)",
        );
    }
    let mut seen = Vec::new();
    allow.retain(|codec| {
        let is_new = !seen.contains(codec);
        seen.push(*codec);
        is_new
    });
    Codecs {
        allow,
        above_bytes: raw.above.or(Size(defaults::CODECS_ABOVE_BYTES)).0,
        unless_incompressible: raw
            .unless_incompressible
            .or(defaults::UNLESS_INCOMPRESSIBLE),
    }
}

impl Bounds {
    /// Renders the bounds in the format of the configuration file.
    fn to_json(self) -> Value {
        let mut section = Map::new();
        for (key, bound) in [("min", self.min), ("max", self.max)] {
            if let Some(bytes) = bound {
                section.insert(key.to_owned(), json!(size_text(bytes)));
            }
        }
        Value::Object(section)
    }
}

impl TopicConfig {
    /// Renders the section in the format of the configuration file.
    pub fn to_json(&self) -> Value {
        let mut section = Map::new();
        for (key, bounds) in [
            ("max_message_bytes", self.max_message_bytes),
            ("segment_bytes", self.segment_bytes),
        ] {
            if let Some(bounds) = bounds {
                section.insert(key.to_owned(), bounds.to_json());
            }
        }
        if !self.compression_type.is_empty() {
            section.insert("compression_type".to_owned(), json!(self.compression_type));
        }
        section.insert("brokers".to_owned(), json!(self.brokers));
        Value::Object(section)
    }
}

impl Codecs {
    /// Renders the section in the format of the configuration file.
    pub fn to_json(&self) -> Value {
        json!({
            "allow": self.allow,
            "above": size_text(self.above_bytes),
            "unless_incompressible": self.unless_incompressible,
        })
    }
}
