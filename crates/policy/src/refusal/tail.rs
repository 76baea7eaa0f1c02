//! Writes the tail of a refusal message: `key=value` fields in brackets, for searching and parsing.

use std::fmt::Write as _;

use sizegate_protocol::vocabulary::{Codec, LimitSource, MAX_TOPIC_NAME_BYTES, Size};

use super::builder::RefusalBuilder;
use super::note::RefusalNote;
use super::truncated;
use crate::violation::Violation;

/// Formats the tail for a refused batch or request. The topic's name is always whole, and other names have at most
/// `max_name_bytes`.
pub(super) fn tail(refusal: &RefusalBuilder<'_>, max_name_bytes: usize) -> String {
    let RefusalBuilder {
        id,
        place,
        violation,
        facts,
        ..
    } = refusal;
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
            let _ = write!(text, " rule={}", field_value(name, max_name_bytes));
        }
        (LimitSource::Family, Some(name)) => {
            let _ = write!(
                text,
                " member={} headroom_bytes={}",
                field_value(name, max_name_bytes),
                limit.headroom_bytes
            );
        }
        _ => {}
    }
    if let Some(rule) = refusal.codecs {
        let _ = write!(text, " allow={}", rule.allowed_list().replace(' ', ""));
    }
    let _ = write!(
        text,
        " topic={} partition={}",
        field_value(&place.topic, MAX_TOPIC_NAME_BYTES),
        place.partition
    );
    if let Some(facts) = facts {
        let _ = write!(text, " batch_bytes={}", facts.wire_bytes);
        // At the codec gate, the uncompressed size is the violation's own.
        match facts.uncompressed.filter(|_| refusal.codecs.is_none()) {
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
    let mut counts = Vec::from_iter(refusal.notes.iter().filter_map(count_field));
    // The released order of these fields is the reverse of the alphabet.
    counts.sort_unstable();
    counts.dedup();
    for (field, count) in counts.into_iter().rev() {
        let _ = write!(text, " {field}={count}");
    }
    let _ = write!(text, " id={id}]");
    text
}

/// Returns the field that a note adds, if any.
const fn count_field(note: &RefusalNote) -> Option<(&'static str, u64)> {
    match note {
        RefusalNote::WaitingRecordsFail
        | RefusalNote::ProducerStops(_)
        | RefusalNote::TransactionFails => Some(("producer_stops", 1)),
        RefusalNote::BatchFails(records) | RefusalNote::LaterRecordsFail(records) => {
            Some(("collateral_records", *records))
        }
        RefusalNote::Diverted(records @ 1..) => Some(("diverted_records", *records)),
        _ => None,
    }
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
