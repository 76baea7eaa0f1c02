//! Writes the first part of a refusal message: the size, the limit, the limit's source and the
//! batch's content.

use sizegate_protocol::inspect::RecordSummary;
use sizegate_protocol::text::{counted, grouped};
use sizegate_protocol::vocabulary::{
    Codec, Field, Gate, LIMITS, Limit, LimitSource, MemberLimit, Note, Size,
};

use super::builder::RefusalBuilder;
use super::message::{Message, Role};
use super::others::OtherLimits;
use crate::libraries::library::Library;
use crate::rules::codecs::CodecRule;
use crate::violation::cause::{Cause, cause, fits_without_headers, is_inflated_by_codec};
use crate::violation::{BatchFacts, Violation};

/// Describes the violation, and what in the batch causes it.
pub(super) fn write(refusal: &RefusalBuilder<'_>, others: &OtherLimits, message: &mut Message) {
    let violation = &refusal.violation;
    let facts = refusal.facts.as_ref();
    let problem = match (refusal.codecs, violation.unreadable) {
        (Some(rule), _) => describe_codec(rule, violation, facts, message),
        (None, Some(why)) => describe_unreadable(why, &violation.limit, facts, message),
        (None, None) => {
            describe_content(refusal, others, message);
            describe_excess(violation, facts, message)
        }
    };
    let verb = refusal.enforcement.verb();
    let partition = refusal.place.partition;
    let topic = message.topic(&refusal.place.topic);
    let text = format!("sizegate {verb} {topic}-{partition}: {problem}");
    message.push(Role::Violation, text);
}

fn describe_excess(
    violation: &Violation,
    facts: Option<&BatchFacts>,
    message: &mut Message,
) -> String {
    let limit = &violation.limit;
    let subject = match limit.gate {
        Gate::Frame => "the whole request".to_owned(),
        gate if gate.is_per_record() => record_phrase(violation, facts),
        _ if is_alone(violation, facts) => format!(
            "{}, as a batch of its own,",
            record_phrase(violation, facts)
        ),
        _ => batch_phrase(facts),
    };
    let over = match violation.size {
        Size::Exact(bytes) => Size::Exact(bytes.saturating_sub(limit.value)),
        Size::AtLeast(bytes) => Size::AtLeast(bytes.saturating_sub(limit.value)),
    };
    let exceeded = format!(
        "the {} limit of {}{}",
        limit.gate,
        grouped(limit.value),
        limit_origin(limit, message)
    );
    // Decoding stops at the first byte above a batch's limit, so this bound says nothing about the
    // excess.
    if over == Size::AtLeast(1) && violation.record.is_none() {
        return format!("{subject} exceeds {exceeded}, and measuring stopped there.");
    }
    format!(
        "{}, {} more than {exceeded}.",
        limit.gate.describe(&subject, &format_size(violation.size)),
        format_size(over)
    )
}

/// Returns whether the violation is about one of several records.
fn is_alone(violation: &Violation, facts: Option<&BatchFacts>) -> bool {
    violation.record.is_some() && facts.is_some_and(|facts| facts.records > 1)
}

fn describe_unreadable(
    why: &str,
    limit: &Limit,
    facts: Option<&BatchFacts>,
    message: &mut Message,
) -> String {
    let codec = codec_label(facts);
    let problem = match why {
        MEMORY_LIMIT => {
            format!("needs a larger {codec} window than sizegate's memory.limit allows")
        }
        _ => format!("cannot be decoded (codec={codec}: {why})"),
    };
    format!(
        "{} {problem}, so it cannot be checked against the {} limit of {}{}.",
        batch_phrase(facts),
        limit.gate,
        grouped(limit.value),
        limit_origin(limit, message)
    )
}

fn describe_codec(
    rule: &CodecRule,
    violation: &Violation,
    facts: Option<&BatchFacts>,
    message: &mut Message,
) -> String {
    let batch = batch_phrase(facts);
    let codec = codec_label(facts);
    let above = grouped(rule.above_bytes);
    let name = message.name(violation.limit.name.as_deref().unwrap_or_default());
    match violation.unreadable {
        Some(why) => format!(
            "{batch} cannot be decoded (codec={codec}: {why}), so rule \"{name}\" cannot check whether it exceeds {above} bytes \
             uncompressed."
        ),
        None => format!(
            "{batch} is {} bytes uncompressed and uses codec={codec}; above {above} bytes, rule \"{name}\" allows only these \
             codecs: {}.",
            format_size(violation.size),
            rule.allowed_list()
        ),
    }
}

fn codec_label(facts: Option<&BatchFacts>) -> &'static str {
    let codec = facts.and_then(|facts| facts.codec);
    codec.map_or("unknown", Codec::label)
}

/// Describes the batch's content, so that nobody searches for a large record that does not exist.
fn describe_content(refusal: &RefusalBuilder<'_>, others: &OtherLimits, message: &mut Message) {
    let violation = &refusal.violation;
    let limit = &refusal.violation.limit;
    let Some(facts) = &refusal.facts else {
        return describe_headers(violation.record, violation, message);
    };
    let records = grouped(facts.records.max(0).unsigned_abs().into());
    if is_alone(violation, Some(facts)) || !matches!(limit.gate, Gate::Batch | Gate::Uncompressed) {
        describe_headers(violation.record, violation, message);
        return describe_largest(violation, facts, others, message);
    }
    // No other sentence states the size that compression hides in a batch of one record.
    let hides_size = facts.records == 1
        && facts
            .uncompressed
            .is_some_and(|size| size.bytes() > facts.wire_bytes);
    if (hides_size || !others.outlasts_compression)
        && let Some(text) = describe_compression(facts, limit, refusal.library, message)
    {
        message.push(Role::Detail, text);
    }
    let largest = facts.largest.or(facts.seen);
    let cause = match largest {
        Some(record) if others.blames_largest => Cause::Record(record),
        _ => cause(facts, violation),
    };
    let (largest, note) = match cause {
        Cause::Batch(largest) => (Some(largest.record_bytes), Some(Note::Total)),
        Cause::Record(record) => (Some(record.record_bytes), None),
        Cause::Unknown | Cause::OnlyRecord => (None, Some(Note::Unmeasured)),
    };
    let text = match cause {
        Cause::Batch(largest) => format!(
            "No single record is too large (the largest of {records} is {} bytes), but together they exceed the limit.",
            grouped(largest.record_bytes)
        ),
        Cause::Record(record) => {
            describe_headers(Some(record), violation, message);
            let largest = match facts.largest {
                Some(_) => "The largest record is",
                None => "Not all records were measured; the largest measured is",
            };
            format!(
                "{largest} number {} of {records} ({} bytes, including a {}-byte key).",
                grouped(u64::from(record.index).saturating_add(1)),
                grouped(record.record_bytes),
                grouped(record.key_bytes)
            )
        }
        Cause::Unknown | Cause::OnlyRecord => "Not all records were measured.".to_owned(),
    };
    if facts.records > 1 {
        message.details.add_number(Field::LargestBytes, largest);
        message.notes.extend(note);
        message.push(Role::Cause, text);
    }
}

/// States the largest record's size if the violation does not. The violation names the first
/// oversized record, and perhaps only its key or headers, but new limits must allow the largest.
fn describe_largest(
    violation: &Violation,
    facts: &BatchFacts,
    others: &OtherLimits,
    message: &mut Message,
) {
    let Some((first, largest)) = violation.record.zip(facts.largest.or(facts.seen)) else {
        return;
    };
    let gate = violation.limit.gate;
    let is_larger = largest.index > first.index && largest.record_bytes > first.record_bytes;
    let is_of_part = matches!(gate, Gate::Key | Gate::Value | Gate::Headers);
    let may_exceed_others = others.needs_plan || !others.exceeded.is_empty();
    if is_larger && gate.is_reduced_by_offloading()
        || is_of_part && facts.records > 1 && may_exceed_others
    {
        let text = format!(
            "The largest measured is number {} of {} ({} bytes).",
            grouped(u64::from(largest.index).saturating_add(1)),
            grouped(facts.records.unsigned_abs().into()),
            grouped(largest.record_bytes)
        );
        message
            .details
            .add_number(Field::LargestBytes, largest.record_bytes);
        message.push(Role::Cause, text);
    }
}

/// Describes the effect of compression on the violation.
fn describe_compression(
    facts: &BatchFacts,
    limit: &Limit,
    library: Option<Library>,
    message: &mut Message,
) -> Option<String> {
    Some(match (facts.codec?, facts.uncompressed) {
        (Codec::None, _) => match library.filter(|library| library.compresses_what_shrinks()) {
            Some(library) => {
                message.details.add(Field::Library, library.label());
                format!(
                    "The batch is not compressed (codec=none): either compression is off, or {library} skipped it because the \
                     data did not shrink."
                )
            }
            None => "The batch is not compressed (codec=none).".to_owned(),
        },
        (codec, Some(size)) if is_inflated_by_codec(facts, limit) => format!(
            "Compression with {codec} made the batch larger: uncompressed, it is {} bytes and would fit.",
            format_size(size)
        ),
        (codec, Some(size)) if limit.gate == Gate::Batch => format!(
            "The batch is already compressed with {codec} ({} bytes uncompressed).",
            format_size(size)
        ),
        (codec, None) if limit.gate == Gate::Batch => {
            format!("The batch is already compressed with {codec}.")
        }
        _ => return None,
    })
}

/// Mentions the record's headers if they exceed 2 % of it, or if it would fit without them.
fn describe_headers(record: Option<RecordSummary>, violation: &Violation, message: &mut Message) {
    let Some(record) = record.filter(|record| record.headers_bytes > 0) else {
        return;
    };
    let is_large = record.headers_bytes.saturating_mul(50) > record.record_bytes;
    let includes_headers = matches!(
        violation.limit.gate,
        Gate::Batch | Gate::Uncompressed | Gate::Record | Gate::Estimate
    );
    if includes_headers && (is_large || fits_without_headers(record, violation)) {
        let bytes = grouped(record.headers_bytes);
        let text = format!("The record's headers account for {bytes} bytes.");
        message.push(Role::Detail, text);
    }
    if includes_headers && fits_without_headers(record, violation) {
        let details = &mut message.details;
        details.add_number(Field::LargeHeadersBytes, record.headers_bytes);
    }
}

fn batch_phrase(facts: Option<&BatchFacts>) -> String {
    describe_batch(facts.map_or(0, |facts| facts.records))
}

/// Returns "the batch of 3 records" for the declared record count, or "the batch" if the count is
/// not positive.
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

/// The name of the frame limit, and the reason of an undecodable batch, if sizegate lacks the
/// memory to evaluate a request.
pub const MEMORY_LIMIT: &str = "memory.limit";

/// Returns the phrase that follows a limit and names its source.
fn limit_origin(limit: &Limit, message: &mut Message) -> String {
    let name = message.name(limit.name.as_deref().unwrap_or_default());
    match limit.source {
        LimitSource::Rule if limit.gate == Gate::Frame && name == MEMORY_LIMIT => {
            " that sizegate can buffer within its memory.limit".to_owned()
        }
        LimitSource::Rule if limit.gate == Gate::Frame => " set by listener.frame_bytes".to_owned(),
        LimitSource::Rule if limit.is_room => {
            format!(" for dead-letter topics ({})", limit.room_origin())
        }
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
                member_limit_origin(limit, message)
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
                member_limit_origin(limit, message),
                grouped(limit.headroom_bytes)
            )
        }
    }
}

/// Names the setting that limits a family member.
fn member_limit_origin(limit: &Limit, message: &mut Message) -> String {
    match &limit.member_limit {
        Some(MemberLimit::Rule(rule)) if **rule == *LIMITS => {
            " (the configuration's limits)".to_owned()
        }
        Some(MemberLimit::Rule(rule)) => format!(" (rule \"{}\")", message.name(rule)),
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
