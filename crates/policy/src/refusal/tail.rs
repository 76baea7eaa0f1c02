//! Writes the tail of a refusal message: `key=value` fields in brackets, for searching and parsing.

use std::fmt::Write as _;

use sizegate_protocol::vocabulary::{Codec, LimitSource};

use super::{MAX_NAME_BYTES, MAX_TOPIC_NAME_BYTES, TopicPartition, truncated};
use crate::{BatchFacts, Size, Violation};

/// Formats the tail for a refused batch or request.
pub(super) fn tail(
    id: &str,
    place: &TopicPartition,
    violation: &Violation,
    facts: Option<&BatchFacts>,
) -> String {
    let limit = &violation.limit;
    let mut text = format!(
        "[gate={} {} limit_bytes={} source={}",
        limit.gate,
        size_field(violation),
        limit.value,
        limit.source
    );
    match (limit.source, &limit.name) {
        (LimitSource::Rule, Some(name)) => {
            let _ = write!(text, " rule={}", field_value(name, MAX_NAME_BYTES));
        }
        (LimitSource::Family, Some(name)) => {
            let _ = write!(
                text,
                " member={} headroom_bytes={}",
                field_value(name, MAX_NAME_BYTES),
                limit.headroom_bytes
            );
        }
        _ => {}
    }
    let _ = write!(
        text,
        " topic={} partition={}",
        field_value(&place.topic, MAX_TOPIC_NAME_BYTES),
        place.partition
    );
    if let Some(facts) = facts {
        let _ = write!(text, " batch_bytes={}", facts.wire_bytes);
        match facts.uncompressed {
            Some(Size::Exact(bytes)) => {
                let _ = write!(text, " uncompressed_bytes={bytes}");
            }
            Some(Size::AtLeast(bytes)) => {
                let _ = write!(text, " uncompressed_at_least_bytes={bytes}");
            }
            None => {}
        }
        let _ = write!(
            text,
            " codec={} records={}",
            facts.codec.map_or("unknown", Codec::label),
            facts.records
        );
    }
    if let Some(record) = violation.record {
        let _ = write!(
            text,
            " record={} key_bytes={}",
            u64::from(record.index).saturating_add(1),
            record.key_bytes
        );
    }
    let _ = write!(text, " id={id}]");
    text
}

fn size_field(violation: &Violation) -> String {
    match violation.size {
        _ if violation.unreadable.is_some() => {
            format!("reason={}", violation.unreadable.unwrap_or_default())
        }
        Size::Exact(bytes) => format!("size_bytes={bytes}"),
        Size::AtLeast(bytes) => format!("at_least_bytes={bytes}"),
    }
}

/// Formats a name as a single field value of the tail, quoting it if necessary.
pub(crate) fn field_value(name: &str, max_bytes: usize) -> String {
    if name.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '"' | ']' | '='))
    {
        let quoted = format!("{name:?}");
        if quoted.len() <= max_bytes {
            return quoted;
        }
        truncated(quoted, max_bytes.saturating_sub(1)) + "\""
    } else {
        truncated(name.to_owned(), max_bytes)
    }
}
