//! Writes the first part of a refusal message: the size, the limit, the limit's source and the batch's content.

use std::fmt::Write as _;

use sizegate_protocol::text::{counted, grouped};
use sizegate_protocol::vocabulary::{Codec, Gate, LIMITS, LimitSource};

use super::cause::{Cause, cause, fits_without_headers, is_inflated_by_codec};
use super::{Enforcement, MAX_NAME_BYTES, MAX_TOPIC_NAME_BYTES, TopicPartition, truncated};
use crate::{BatchFacts, Library, Limit, MemberLimit, RecordSummary, Size, Violation};

/// Describes a violation.
pub(super) fn sentence(
    enforcement: Enforcement,
    place: &TopicPartition,
    violation: &Violation,
    facts: Option<&BatchFacts>,
    library: Option<Library>,
) -> String {
    let mut text = String::with_capacity(256);
    let verb = enforcement.verb();
    let topic = truncated(place.topic.to_string(), MAX_TOPIC_NAME_BYTES);
    let _ = write!(text, "sizegate {verb} {topic}-{}: ", place.partition);
    let limit = &violation.limit;
    if let Some(why) = violation.unreadable {
        let codec = facts
            .and_then(|facts| facts.codec)
            .map_or("unknown", Codec::label);
        let (batch, gate, value, limit_origin) = (
            batch_phrase(facts),
            limit.gate,
            grouped(limit.value),
            limit_origin(limit),
        );
        let problem = match why {
            MEMORY_LIMIT => {
                format!("needs a larger {codec} window than sizegate's memory.limit allows")
            }
            _ => format!("cannot be decoded (codec={codec}: {why})"),
        };
        let _ = write!(
            text,
            "{batch} {problem}, so it cannot be checked against the {gate} limit of \
             {value}{limit_origin}."
        );
        return text;
    }
    let size = format_size(violation.size);
    let is_alone = violation.record.is_some() && facts.is_some_and(|facts| facts.records > 1);
    let subject = match limit.gate {
        Gate::Frame => "the whole request".to_owned(),
        gate if gate.is_per_record() => record_phrase(violation, facts),
        _ if is_alone => format!(
            "{}, as a batch of its own,",
            record_phrase(violation, facts)
        ),
        _ => batch_phrase(facts),
    };
    text.push_str(&limit.gate.describe(&subject, &size));
    let over = match violation.size {
        Size::Exact(bytes) => Size::Exact(bytes.saturating_sub(limit.value)),
        Size::AtLeast(bytes) => Size::AtLeast(bytes.saturating_sub(limit.value)),
    };
    let (gate, value, limit_origin) = (limit.gate, grouped(limit.value), limit_origin(limit));
    let _ = write!(
        text,
        ", {} more than the {gate} limit of {value}{limit_origin}.",
        format_size(over)
    );
    match facts {
        Some(facts) if !is_alone && matches!(limit.gate, Gate::Batch | Gate::Uncompressed) => {
            text.push_str(&describe_content(facts, violation, library));
        }
        _ => text.push_str(&describe_headers(violation.record, violation)),
    }
    // The violation names the first oversized record, but a new limit must allow the largest.
    if let Some((first, facts)) = violation.record.zip(facts)
        && let Some(largest) = facts.largest.or(facts.seen)
        && largest.index > first.index
        && largest.record_bytes > first.record_bytes
        && limit.gate.is_reduced_by_offloading()
    {
        let _ = write!(
            text,
            " The largest measured is number {} of {} ({} bytes).",
            grouped(u64::from(largest.index).saturating_add(1)),
            grouped(facts.records.unsigned_abs().into()),
            grouped(largest.record_bytes)
        );
    }
    text
}

/// Describes the batch's content, so that nobody searches for a large record that does not exist.
fn describe_content(facts: &BatchFacts, violation: &Violation, library: Option<Library>) -> String {
    let limit = &violation.limit;
    let mut text = describe_compression(facts, limit, library);
    let records = grouped(facts.records.max(0).unsigned_abs().into());
    match cause(facts, violation) {
        Cause::Batch(largest) => {
            let _ = write!(
                text,
                " No single record is too large (the largest of {records} is {} bytes), but together they exceed the \
                 limit.",
                grouped(largest.record_bytes)
            );
        }
        Cause::Record(record) if facts.records > 1 => {
            let largest = match facts.largest {
                Some(_) => "The largest record is",
                None => "Not all records were measured; the largest measured is",
            };
            let _ = write!(
                text,
                " {largest} number {} of {records} ({} bytes, including a {}-byte key).",
                grouped(u64::from(record.index).saturating_add(1)),
                grouped(record.record_bytes),
                grouped(record.key_bytes)
            );
            text.push_str(&describe_headers(Some(record), violation));
        }
        Cause::Record(record) => text.push_str(&describe_headers(Some(record), violation)),
        Cause::Unknown if facts.records > 1 => {
            text.push_str(" Not all records were measured.");
        }
        Cause::Unknown | Cause::OnlyRecord => {}
    }
    text
}

/// Describes the effect of compression on the violation.
fn describe_compression(facts: &BatchFacts, limit: &Limit, library: Option<Library>) -> String {
    match (facts.codec, facts.uncompressed) {
        (Some(Codec::None), _) => match library.filter(|library| library.compresses_what_shrinks())
        {
            Some(library) => format!(
                " The batch is not compressed (codec=none): either compression is off, or {library} skipped it \
                 because the data did not shrink."
            ),
            None => " The batch is not compressed (codec=none).".to_owned(),
        },
        (Some(codec), _) if is_inflated_by_codec(facts, limit) => format!(
            " Compression with {codec} made the batch larger: uncompressed, it is {} bytes and would fit.",
            facts.uncompressed.map_or_else(String::new, format_size)
        ),
        (Some(codec), Some(size)) if limit.gate == Gate::Batch => format!(
            " The batch is already compressed with {codec} ({} bytes uncompressed).",
            format_size(size)
        ),
        (Some(codec), None) if limit.gate == Gate::Batch => {
            format!(" The batch is already compressed with {codec}.")
        }
        _ => String::new(),
    }
}

/// Mentions the record's headers if they exceed 2 % of it, or if it would fit without them.
fn describe_headers(record: Option<RecordSummary>, violation: &Violation) -> String {
    let Some(record) = record.filter(|record| record.headers_bytes > 0) else {
        return String::new();
    };
    let is_large = record.headers_bytes.saturating_mul(50) > record.record_bytes;
    let includes_headers = matches!(
        violation.limit.gate,
        Gate::Batch | Gate::Uncompressed | Gate::Record | Gate::Estimate
    );
    if includes_headers && (is_large || fits_without_headers(record, violation)) {
        format!(
            " The record's headers account for {} bytes.",
            grouped(record.headers_bytes)
        )
    } else {
        String::new()
    }
}

fn batch_phrase(facts: Option<&BatchFacts>) -> String {
    describe_batch(facts.map_or(0, |facts| facts.records))
}

/// Returns "the batch of 3 records" for the declared record count, or "the batch" if the count is not positive.
pub fn describe_batch(records: i32) -> String {
    match records {
        n if n > 0 => format!(
            "the batch of {}",
            counted(n.unsigned_abs().into(), "record")
        ),
        _ => "the batch".to_owned(),
    }
}

fn record_phrase(violation: &Violation, facts: Option<&BatchFacts>) -> String {
    let Some(record) = violation.record else {
        return "a record".to_owned();
    };
    let number = grouped(u64::from(record.index).saturating_add(1));
    match facts.map_or(0, |facts| facts.records) {
        n if n > 0 => format!("record {number} of {}", grouped(n.unsigned_abs().into())),
        _ => format!("record {number}"),
    }
}

/// The name of the frame limit, and the reason of an undecodable batch, if sizegate lacks the memory to evaluate a request.
pub const MEMORY_LIMIT: &str = "memory.limit";

/// Returns the phrase that follows a limit and names its source.
fn limit_origin(limit: &Limit) -> String {
    let name = truncated(
        limit.name.as_deref().unwrap_or_default().to_owned(),
        MAX_NAME_BYTES,
    );
    match limit.source {
        LimitSource::Rule if limit.gate == Gate::Frame && name == MEMORY_LIMIT => {
            " that sizegate can buffer within its memory.limit".to_owned()
        }
        LimitSource::Rule if limit.gate == Gate::Frame => " set by listener.frame_bytes".to_owned(),
        LimitSource::Rule => {
            let setter = if name == LIMITS {
                "the configuration's limits".to_owned()
            } else {
                format!("rule \"{name}\"")
            };
            let headroom = match limit.headroom_bytes {
                0 => String::new(),
                bytes => format!(
                    " for its main topic, including {} of headroom",
                    grouped(bytes)
                ),
            };
            format!(" set by {setter}{headroom}")
        }
        LimitSource::Topic => " set by the topic's max.message.bytes".to_owned(),
        LimitSource::Broker if limit.gate == Gate::Frame => {
            " set by the broker's socket.request.max.bytes".to_owned()
        }
        LimitSource::Broker => {
            " that the topic inherits from the broker's message.max.bytes".to_owned()
        }
        LimitSource::Segment => " set by the topic's segment.bytes".to_owned(),
        LimitSource::Family if limit.headroom_bytes == 0 => {
            format!(
                " derived from family member \"{name}\"{}",
                member_limit_origin(limit)
            )
        }
        LimitSource::Family => {
            let subject = match limit.member_limit {
                Some(MemberLimit::Writer) => "its producer's limit",
                _ => "its limit",
            };
            format!(
                " derived from family member \"{name}\": {subject} of {}{} minus {} of headroom",
                grouped(limit.value.saturating_add(limit.headroom_bytes)),
                member_limit_origin(limit),
                grouped(limit.headroom_bytes)
            )
        }
    }
}

/// Names the setting that limits a family member.
fn member_limit_origin(limit: &Limit) -> String {
    match &limit.member_limit {
        Some(MemberLimit::Rule(rule)) if **rule == *LIMITS => {
            " (the configuration's limits)".to_owned()
        }
        Some(MemberLimit::Rule(rule)) => {
            format!(
                " (rule \"{}\")",
                truncated(rule.to_string(), MAX_NAME_BYTES)
            )
        }
        Some(MemberLimit::Writer) => " (max.request.size)".to_owned(),
        None => String::new(),
    }
}

fn format_size(size: Size) -> String {
    match size {
        Size::Exact(bytes) => grouped(bytes),
        Size::AtLeast(bytes) => format!("at least {}", grouped(bytes)),
    }
}
