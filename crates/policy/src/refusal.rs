//! Builds the refusal message that the client, the log and the admin API share.
//!
//! A message has three parts and at most [`LONGEST_TEXT`] bytes. The `sentence` names the gate, the sizes, the limit's
//! source and the record. The `remedy` says what to change. The `tail` repeats the facts as `key=value` fields for
//! searching, and is never truncated.

use std::fmt::Write as _;
use std::sync::Arc;

use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::text::{counted, first_bytes, grouped};
use sizegate_protocol::vocabulary::{Codec, Gate, Source};

use crate::{
    BatchFacts, Framework, LIMITS, Library, Limit, MemberLimit, RecordAt, Size, Violation,
};

/// The maximum length of an `error_message`.
pub(crate) const LONGEST_TEXT: usize = 1024;

/// The maximum length of a topic name in a message, which is Kafka's limit. A client may send a longer name.
pub(crate) const LONGEST_TOPIC: usize = 249;
/// The maximum length of a rule or family member name in a message.
pub(crate) const LONGEST_NAME: usize = 100;

/// The partition that a refusal applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicPartition {
    /// The topic's name, or its id if the name is unknown.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
}

/// The way in which a violation is enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Enforcement {
    /// The batch is refused.
    Refused,
    /// The batch would be refused, but the violation is only observed.
    Observed,
    /// Like `Observed`, for a batch that already has a reported violation.
    AlsoObserved,
    /// Values would be offloaded, but the violation is only observed.
    WouldOffload,
    /// Like `WouldOffload`, for a batch that already has a reported violation.
    AlsoWouldOffload,
}

impl Enforcement {
    /// Returns the verb that opens the message.
    pub(crate) const fn verb(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Observed => "would refuse",
            Self::AlsoObserved => "would also refuse",
            Self::WouldOffload => "would offload",
            Self::AlsoWouldOffload => "would also offload",
        }
    }
}

/// The text that replaces the remedy if values would be offloaded.
const WOULD_OFFLOAD: &str =
    "Enforced, its large values go to the object store and tickets travel in their place.";

/// One partition's refusal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The id that identifies the refusal in the message, the log and `/api/v1/refusals`.
    pub id: String,
    /// The partition.
    pub place: TopicPartition,
    /// The violation.
    pub violation: Violation,
    /// The batch's sizes and codec; `None` for the frame gate, which discards the request's content.
    pub facts: Option<BatchFacts>,
    /// The message: sentence, remedy and tail.
    pub text: String,
}

impl Refusal {
    /// Builds a refusal and its message. `remedy` is the rule's own remedy, if it has one. `library` and `framework`
    /// identify the client, if it was recognised.
    pub fn new(
        id: String,
        enforcement: Enforcement,
        place: TopicPartition,
        violation: Violation,
        facts: Option<BatchFacts>,
        remedy: Option<&str>,
        (library, framework): (Option<Library>, Option<Framework>),
    ) -> Self {
        let facts = facts.map(BatchFacts::without_idle_bounds);
        let tail = tail(&id, &place, &violation, facts.as_ref());
        let sentence = sentence(enforcement, &place, &violation, facts.as_ref(), library);
        let remedy = match enforcement {
            Enforcement::WouldOffload | Enforcement::AlsoWouldOffload => WOULD_OFFLOAD.to_owned(),
            Enforcement::Refused | Enforcement::Observed | Enforcement::AlsoObserved => remedy
                .map_or_else(
                    || {
                        placed(
                            default_remedy(&violation, facts.as_ref(), library),
                            framework,
                        )
                    },
                    str::to_owned,
                ),
        };
        let room = LONGEST_TEXT.saturating_sub(tail.len()).saturating_sub(1);
        let text = format!("{} {tail}", shortened(format!("{sentence} {remedy}"), room));
        Self {
            id,
            place,
            violation,
            facts,
            text,
        }
    }
}

/// Appends a sentence that says where the framework configures the settings that the remedy mentions.
fn placed(remedy: String, framework: Option<Framework>) -> String {
    match framework.and_then(|framework| framework.places(&remedy)) {
        Some(places) => format!("{remedy} {places}"),
        None => remedy,
    }
}

/// Truncates text to `max_bytes` at a character boundary, and marks the cut with an ellipsis.
pub(crate) fn shortened(mut text: String, room: usize) -> String {
    if text.len() > room {
        text.truncate(first_bytes(&text, room.saturating_sub("…".len())).len());
        text.push('…');
    }
    text
}

fn sentence(
    enforcement: Enforcement,
    place: &TopicPartition,
    violation: &Violation,
    facts: Option<&BatchFacts>,
    library: Option<Library>,
) -> String {
    let mut s = String::with_capacity(256);
    let verb = enforcement.verb();
    let topic = shortened(place.topic.to_string(), LONGEST_TOPIC);
    let _ = write!(s, "sizegate {verb} {topic}-{}: ", place.partition);
    let limit = &violation.limit;
    if let Some(why) = violation.unreadable {
        let codec = facts
            .and_then(|facts| facts.codec)
            .map_or("unknown", Codec::label);
        let (batch, gate, value, set_by) = (
            batch(facts),
            limit.gate,
            grouped(limit.value),
            set_by(limit),
        );
        let _ = write!(
            s,
            "{batch} cannot be decoded (codec={codec}: {why}), which the {gate} limit of {value}{set_by} needs."
        );
        return s;
    }
    let size = approximate(violation.size);
    let _ = match limit.gate {
        Gate::Frame => write!(s, "the whole request is {size} bytes"),
        Gate::Batch => write!(s, "{} is {size} bytes on the wire", batch(facts)),
        Gate::Uncompressed => write!(s, "{} is {size} bytes uncompressed", batch(facts)),
        Gate::Ratio => write!(s, "{} is {size} bytes uncompressed", batch(facts)),
        Gate::Record => write!(s, "{} is {size} bytes", record(violation, facts)),
        Gate::Estimate => write!(
            s,
            "{} would be {size} bytes by a Java producer's estimate",
            record(violation, facts)
        ),
        Gate::Key => write!(s, "the key of {} is {size} bytes", record(violation, facts)),
        Gate::Value => write!(
            s,
            "the value of {} is {size} bytes",
            record(violation, facts)
        ),
        Gate::Headers => write!(
            s,
            "the headers of {} are {size} bytes",
            record(violation, facts)
        ),
        // These gates build their own messages in `codecs` and `topic_config`.
        Gate::Codec | Gate::Config => write!(s, "what was sent is {size} bytes"),
    };
    let over = match violation.size {
        Size::Exact(bytes) => Size::Exact(bytes.saturating_sub(limit.value)),
        Size::AtLeast(bytes) => Size::AtLeast(bytes.saturating_sub(limit.value)),
    };
    let (gate, value, set_by) = (limit.gate, grouped(limit.value), set_by(limit));
    let _ = write!(
        s,
        ", more than the {gate} limit of {value}{set_by} (by {}).",
        approximate(over)
    );
    match facts {
        Some(facts) if matches!(limit.gate, Gate::Batch | Gate::Uncompressed) => {
            s.push_str(&inside(facts, violation, library));
        }
        _ => s.push_str(&headers(violation.record, violation)),
    }
    s
}

/// The reason why a batch is too large.
enum Blamed {
    /// This record is too large on its own.
    Record(RecordAt),
    /// The batch has too many records, none of which is too large. Holds the largest.
    Batch(RecordAt),
    /// Not all records were measured, and an unmeasured record cannot be assumed to be small.
    Unknown,
    /// The batch has a single record, which was not inspected.
    TheOne,
}

fn blamed(facts: &BatchFacts, limit: &Limit) -> Blamed {
    // A record that is sent alone still needs a batch header.
    let is_too_large = |record: &RecordAt| {
        record
            .record_bytes
            .saturating_add(BATCH_HEADER_BYTES as u64)
            > limit.value
    };
    match (facts.largest, facts.seen.filter(is_too_large)) {
        (Some(largest), _) if facts.records <= 1 || is_too_large(&largest) => {
            Blamed::Record(largest)
        }
        (Some(largest), _) => Blamed::Batch(largest),
        (None, Some(seen)) => Blamed::Record(seen),
        (None, None) if facts.records == 1 => Blamed::TheOne,
        (None, None) => Blamed::Unknown,
    }
}

/// Describes the batch's content, so that nobody searches for a large record that does not exist.
fn inside(facts: &BatchFacts, violation: &Violation, library: Option<Library>) -> String {
    let limit = &violation.limit;
    let mut s = compression(facts, limit, library);
    let records = grouped(facts.records.max(0).unsigned_abs().into());
    match blamed(facts, limit) {
        Blamed::Batch(largest) => {
            let _ = write!(
                s,
                " No single record is too large (the largest of {records} is {} bytes); the batch is.",
                grouped(largest.record_bytes)
            );
        }
        Blamed::Record(record) if facts.records > 1 => {
            let largest = match facts.largest {
                Some(_) => "Its largest record is",
                None => "Not all of its records were measured; the largest so far is",
            };
            let _ = write!(
                s,
                " {largest} number {} of {records}: {} bytes, its key {} bytes.",
                grouped(u64::from(record.index).saturating_add(1)),
                grouped(record.record_bytes),
                grouped(record.key_bytes)
            );
            s.push_str(&headers(Some(record), violation));
        }
        Blamed::Record(record) => s.push_str(&headers(Some(record), violation)),
        Blamed::Unknown if facts.records > 1 => {
            s.push_str(" Not all of its records were measured.");
        }
        Blamed::Unknown | Blamed::TheOne => {}
    }
    s
}

/// Describes the effect of compression on the violation.
fn compression(facts: &BatchFacts, limit: &Limit, library: Option<Library>) -> String {
    match (facts.codec, facts.uncompressed) {
        (Some(Codec::None), _) => match library.filter(|library| library.compresses_what_shrinks())
        {
            Some(library) => format!(
                " It is not compressed (codec=none), or did not gain by it: {library} then sends it uncompressed."
            ),
            None => " It is not compressed (codec=none).".to_owned(),
        },
        (Some(codec), _) if is_grown(facts, limit) => format!(
            " {codec} made it larger: uncompressed it is {} bytes, which fits.",
            facts.uncompressed.map_or_else(String::new, approximate)
        ),
        (Some(codec), Some(size)) if limit.gate == Gate::Batch => format!(
            " That is with {codec}: compressed, it is still above ({} bytes uncompressed).",
            approximate(size)
        ),
        (Some(codec), None) if limit.gate == Gate::Batch => {
            format!(" That is with {codec}: compressed, it is still above.")
        }
        _ => String::new(),
    }
}

/// Returns whether the batch would fit without compression, which makes incompressible data larger.
fn is_grown(facts: &BatchFacts, limit: &Limit) -> bool {
    limit.gate == Gate::Batch
        && facts.codec.is_some_and(|codec| codec != Codec::None)
        && matches!(facts.uncompressed, Some(Size::Exact(bytes)) if bytes <= limit.value)
}

/// Mentions the record's headers if they exceed 2 % of it, or if it would fit without them.
fn headers(record: Option<RecordAt>, violation: &Violation) -> String {
    let Some(record) = record.filter(|record| record.headers_bytes > 0) else {
        return String::new();
    };
    let is_large = record.headers_bytes.saturating_mul(50) > record.record_bytes;
    match violation.limit.gate {
        Gate::Key | Gate::Value | Gate::Headers | Gate::Ratio | Gate::Frame => String::new(),
        _ if is_large || fits_without_headers(record, violation) => format!(
            " Its headers are {} bytes of that.",
            grouped(record.headers_bytes)
        ),
        _ => String::new(),
    }
}

/// Returns whether the size minus this record's headers is within the limit. For a compressed batch, the headers' share
/// of the wire size is unknown.
fn fits_without_headers(record: RecordAt, violation: &Violation) -> bool {
    let bytes = violation.size.bytes();
    record.headers_bytes > 0
        && bytes > violation.limit.value
        && bytes.saturating_sub(record.headers_bytes) <= violation.limit.value
}

fn batch(facts: Option<&BatchFacts>) -> String {
    batch_of(facts.map_or(0, |facts| facts.records))
}

/// Returns "the batch of 3 records" for the declared record count, or "the batch" if the count is not positive.
pub fn batch_of(records: i32) -> String {
    match records {
        n if n > 0 => format!(
            "the batch of {}",
            counted(n.unsigned_abs().into(), "record")
        ),
        _ => "the batch".to_owned(),
    }
}

fn record(violation: &Violation, facts: Option<&BatchFacts>) -> String {
    let Some(record) = violation.record else {
        return "a record".to_owned();
    };
    let number = grouped(u64::from(record.index).saturating_add(1));
    match facts.map_or(0, |facts| facts.records) {
        n if n > 0 => format!("record {number} of {}", grouped(n.unsigned_abs().into())),
        _ => format!("record {number}"),
    }
}

fn set_by(limit: &Limit) -> String {
    let name = shortened(
        limit.name.as_deref().unwrap_or_default().to_owned(),
        LONGEST_NAME,
    );
    match limit.source {
        Source::Rule if limit.gate == Gate::Frame => " set by listener.frame_bytes".to_owned(),
        Source::Rule => {
            let setter = if name == LIMITS {
                "the configuration's limits".to_owned()
            } else {
                format!("rule \"{name}\"")
            };
            let headroom = match limit.headroom_bytes {
                0 => String::new(),
                bytes => format!(
                    " for its main topic, {} of headroom included",
                    grouped(bytes)
                ),
            };
            format!(" set by {setter}{headroom}")
        }
        Source::Topic => " set by the topic's own max.message.bytes".to_owned(),
        Source::Broker if limit.gate == Gate::Frame => {
            " set by the broker's socket.request.max.bytes".to_owned()
        }
        Source::Broker => " that the topic inherits from the broker's message.max.bytes".to_owned(),
        Source::Segment => " set by the topic's segment.bytes".to_owned(),
        Source::Family if limit.headroom_bytes == 0 => {
            format!(" kept for the family member \"{name}\"{}", by_rule(limit))
        }
        Source::Family if limit.value == 0 => format!(
            " kept for the family member \"{name}\", which takes no more than the headroom of {}{}",
            grouped(limit.headroom_bytes),
            by_rule(limit)
        ),
        Source::Family => {
            let who = match limit.member_limit {
                Some(MemberLimit::Writer) => "whose writer takes",
                _ => "which takes",
            };
            format!(
                " kept for the family member \"{name}\", {who} {}{} less {} of headroom",
                grouped(limit.value.saturating_add(limit.headroom_bytes)),
                by_rule(limit),
                grouped(limit.headroom_bytes)
            )
        }
    }
}

/// Names the setting that limits a family member.
fn by_rule(limit: &Limit) -> String {
    match &limit.member_limit {
        Some(MemberLimit::Rule(rule)) if **rule == *LIMITS => {
            " (the configuration's limits)".to_owned()
        }
        Some(MemberLimit::Rule(rule)) => {
            format!(" (rule \"{}\")", shortened(rule.to_string(), LONGEST_NAME))
        }
        Some(MemberLimit::Writer) => " (max.request.size)".to_owned(),
        None => String::new(),
    }
}

/// Returns the remedy for a family limit that comes from the configuration rather than from the broker.
fn raise_member(limit: &Limit) -> Option<String> {
    match limit.member_limit.as_ref()? {
        MemberLimit::Writer => Some(
            "Send less in one record, or raise max.request.size in the producer that writes retries and dead letters, \
             and families.members[].writer_max_request_size with it."
                .to_owned(),
        ),
        MemberLimit::Rule(rule) => {
            let key = limit.gate.limit_key();
            let whose = if **rule == *LIMITS {
                "the configuration's limits".to_owned()
            } else {
                format!("rule \"{}\"", shortened(rule.to_string(), LONGEST_NAME))
            };
            Some(format!("Send less, or ask for a larger {key} in {whose}."))
        }
    }
}

/// Returns the remedy to use if the rule has none.
fn default_remedy(
    violation: &Violation,
    facts: Option<&BatchFacts>,
    library: Option<Library>,
) -> String {
    if violation.unreadable.is_some() {
        return "Send it with a codec and a library that Kafka itself can read.".to_owned();
    }
    let limit = &violation.limit;
    if let Some(remedy) = raise_member(limit) {
        return remedy;
    }
    let less = || match violation.record {
        // Headers do not count towards the value's size.
        Some(record) if limit.gate != Gate::Value && fits_without_headers(record, violation) => {
            "Send fewer or shorter headers, or less in one record"
        }
        _ => "Send less in one record",
    };
    match limit.gate {
        Gate::Frame => frame_remedy(limit.source, library),
        Gate::Batch | Gate::Uncompressed => match facts {
            Some(facts) => batch_remedy(violation, facts, library),
            None => format!("{}.", less()),
        },
        Gate::Ratio => "Send what compresses less, or ask for a larger ratio.".to_owned(),
        Gate::Key => "Send a shorter key.".to_owned(),
        Gate::Headers => "Send fewer or shorter headers.".to_owned(),
        Gate::Record | Gate::Estimate | Gate::Value => format!(
            "{}, or keep its content elsewhere and send a reference.{}",
            less(),
            save_small_records(limit, facts, library).unwrap_or_default()
        ),
        // These gates build their own remedies.
        Gate::Codec | Gate::Config => String::new(),
    }
}

/// The smallest `message.max.bytes` that librdkafka accepts.
const MIN_CLIENT_LIMIT_BYTES: u64 = 1_000;

/// Advises how to keep one large record from failing the other records of its batch.
fn save_small_records(
    limit: &Limit,
    facts: Option<&BatchFacts>,
    library: Option<Library>,
) -> Option<String> {
    let library = library.filter(|_| facts.is_some_and(|facts| facts.records > 1))?;
    let setting = library.record_limit_setting()?;
    (limit.value >= MIN_CLIENT_LIMIT_BYTES).then(|| {
        format!(
            " {library} fails the whole batch: to save the other records, set {setting}={} in the producer, or use \
             action: offload.",
            limit.value
        )
    })
}

fn frame_remedy(source: Source, library: Option<Library>) -> String {
    let smaller = library.map_or(Library::SMALLER_REQUESTS_ANY, Library::smaller_requests);
    let larger = match source {
        Source::Broker => ", or raise socket.request.max.bytes in the brokers' server.properties",
        _ => "",
    };
    format!("{smaller} so that one request stays below it, or send less in one record{larger}.")
}

/// Returns the remedy for the gates that limit a whole batch.
fn batch_remedy(violation: &Violation, facts: &BatchFacts, library: Option<Library>) -> String {
    let limit = &violation.limit;
    let fewer = library.map_or(Library::FEWER_RECORDS_ANY, Library::fewer_records);
    let larger = larger_limit(limit);
    if is_grown(facts, limit) {
        let plain = library.map_or(
            "Leave compression out in the producer",
            Library::no_compression,
        );
        return format!("{plain}: it fits without, or {larger}.");
    }
    // Compression helps only with a limit on the wire size.
    let compress = match (limit.gate, facts.codec) {
        (Gate::Batch, Some(Codec::None)) => ", compress it",
        _ => "",
    };
    match blamed(facts, limit) {
        Blamed::Batch(_) => format!("{fewer}{compress}, or {larger}."),
        Blamed::Unknown if facts.records > 1 => format!(
            "{fewer}, or send less in one record where one is too large alone{compress}, or {larger}."
        ),
        Blamed::Record(record) if fits_without_headers(record, violation) => {
            format!("Send fewer or shorter headers, or less in one record{compress}, or {larger}.")
        }
        Blamed::Record(_) | Blamed::Unknown | Blamed::TheOne => {
            format!("Send less in one record{compress}, or {larger}.")
        }
    }
}

/// Returns advice on which limit to raise.
const fn larger_limit(limit: &Limit) -> &'static str {
    match (limit.gate, limit.source) {
        (Gate::Uncompressed, _) => "ask for a larger uncompressed_bytes",
        (_, Source::Rule) => "ask for a larger batch_bytes",
        (_, Source::Topic) => "raise the topic's max.message.bytes",
        (_, Source::Broker) => "set max.message.bytes on the topic",
        (_, Source::Segment) => "raise the topic's segment.bytes",
        (_, Source::Family) => {
            "raise the limits of its retry and dead-letter topics (sizegate align)"
        }
    }
}

impl BatchFacts {
    /// Drops a lower bound on the uncompressed size that is below the wire size, because it is uninformative.
    fn without_idle_bounds(mut self) -> Self {
        let is_idle = |size: Size| matches!(size, Size::AtLeast(bytes) if bytes < self.wire_bytes);
        self.uncompressed = self.uncompressed.filter(|size| !is_idle(*size));
        self
    }
}

fn tail(
    id: &str,
    place: &TopicPartition,
    violation: &Violation,
    facts: Option<&BatchFacts>,
) -> String {
    let limit = &violation.limit;
    let mut s = format!(
        "[gate={} {} limit_bytes={} source={}",
        limit.gate,
        size_field(violation),
        limit.value,
        limit.source
    );
    match (limit.source, &limit.name) {
        (Source::Rule, Some(name)) => {
            let _ = write!(s, " rule={}", one_word(name, LONGEST_NAME));
        }
        (Source::Family, Some(name)) => {
            let _ = write!(
                s,
                " member={} headroom_bytes={}",
                one_word(name, LONGEST_NAME),
                limit.headroom_bytes
            );
        }
        _ => {}
    }
    let _ = write!(
        s,
        " topic={} partition={}",
        one_word(&place.topic, LONGEST_TOPIC),
        place.partition
    );
    if let Some(facts) = facts {
        let _ = write!(s, " batch_bytes={}", facts.wire_bytes);
        match facts.uncompressed {
            Some(Size::Exact(bytes)) => {
                let _ = write!(s, " uncompressed_bytes={bytes}");
            }
            Some(Size::AtLeast(bytes)) => {
                let _ = write!(s, " uncompressed_at_least_bytes={bytes}");
            }
            None => {}
        }
        let _ = write!(
            s,
            " codec={} records={}",
            facts.codec.map_or("unknown", Codec::label),
            facts.records
        );
    }
    if let Some(record) = violation.record {
        let _ = write!(
            s,
            " record={} key_bytes={}",
            u64::from(record.index).saturating_add(1),
            record.key_bytes
        );
    }
    let _ = write!(s, " id={id}]");
    s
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
pub(crate) fn one_word(name: &str, longest: usize) -> String {
    if name.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '"' | ']' | '='))
    {
        let quoted = format!("{name:?}");
        if quoted.len() <= longest {
            return quoted;
        }
        shortened(quoted, longest.saturating_sub(1)) + "\""
    } else {
        shortened(name.to_owned(), longest)
    }
}

fn approximate(size: Size) -> String {
    match size {
        Size::Exact(bytes) => grouped(bytes),
        Size::AtLeast(bytes) => format!("at least {}", grouped(bytes)),
    }
}
