//! Validates a rule's `topic_config` and `codecs`.
//!
//! Invariant: no range and no explicit list in a [`Config`](crate::Config) is empty, so each can be
//! satisfied.

use sizegate_protocol::vocabulary::Codec;

use crate::mistakes::{Report, child_path};
use crate::raw::scalars::Size;
use crate::raw::{Field, RawBounds, RawCodecs, RawTopicConfig};
use crate::types::defaults;
use crate::types::restrictions::{Bounds, Codecs, TopicConfig};
use crate::types::sizes::size_text;

pub(super) fn topic_config(raw: RawTopicConfig, path: &str, report: &mut Report) -> TopicConfig {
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

pub(super) fn codecs(raw: RawCodecs, path: &str, report: &mut Report) -> Codecs {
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
