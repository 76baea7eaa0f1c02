//! Writes the remedy of a refusal message, using the setting names of the client's library and
//! framework.

use sizegate_protocol::inspect::RecordSummary;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    BATCHING_BYTES, Field, Gate, LIMITS, Limit, LimitSource, MemberLimit, Note, OFFLOAD_MAX_BYTES,
    Size,
};

use super::builder::RefusalBuilder;
use super::message::{Message, Role};
use super::note::{MAKE_ROOM_TO_OFFLOAD, RefusalNote};
use super::others::OtherLimits;
use crate::libraries::framework::Framework;
use crate::libraries::large_values::{NOT_SHRINKABLE, Situation, needs};
use crate::libraries::library::Library;
use crate::rules::codecs::{CodecRule, producer_codec_setting};
use crate::violation::cause::{Cause, cause, fits_without_headers, is_inflated_by_codec};
use crate::violation::{BatchFacts, Enforcement, Violation};

/// The text that replaces the remedy if values would be offloaded.
const WOULD_OFFLOAD: &str =
    "In enforce mode, large values would be moved to the object store and replaced with tickets.";

/// The words that refer to `explain`. Users paste a refusal into a shell between
/// double quotes, so our text must have no backtick, `$` or `!`.
pub(super) const RUN_EXPLAIN: &str = "run sizegate explain --error with this message.";

const TO_ALLOW: &str = "To allow this size, an administrator can";

const RAISE_SOURCE: &str =
    "MirrorMaker 2 resets the topic's settings, so raise the limit of its source topic first.";

/// Our advice for a batch that exceeds a size limit.
struct Advice {
    /// The things that the producer can do, each of which is enough.
    options: Vec<String>,
    /// The change that raises the limit, if the advice offers one.
    raise: Option<String>,
    /// Further sentences that belong to the options.
    supplement: Option<&'static str>,
    /// Whether smaller batches are enough, so that no limit has to rise.
    is_for_batches: bool,
}

impl Advice {
    fn of(option: impl Into<String>) -> Self {
        Self {
            options: vec![option.into()],
            raise: None,
            supplement: None,
            is_for_batches: false,
        }
    }

    fn or(mut self, option: impl Into<String>) -> Self {
        self.options.push(option.into());
        self
    }

    fn or_compress(mut self, helps: bool) -> Self {
        self.options
            .extend(helps.then(|| "enable compression".to_owned()));
        self
    }

    fn or_raise(self, raise: impl Into<String>) -> Self {
        Self {
            raise: Some(raise.into()),
            ..self
        }
    }
}

/// Adds the rule's own remedy or ours.
pub(super) fn write(refusal: &RefusalBuilder<'_>, others: &OtherLimits, message: &mut Message) {
    if let Enforcement::WouldOffload | Enforcement::AlsoWouldOffload = refusal.enforcement {
        return message.push(Role::Rewriting, WOULD_OFFLOAD);
    }
    let is_explained = write_offloading(refusal, message);
    // A family member accepts the record, so there is nothing to remedy.
    let is_exempt = refusal.notes.contains(&RefusalNote::Exempt);
    if !is_exempt && let Some(own) = refusal.remedy {
        message.push(Role::OwnRemedy, own);
        // The rule's remedy is meant for other topics' producers, so also refer to `explain`.
        if refusal.violation.limit.is_room {
            message.push(Role::Pointer, format!("{TO_ALLOW} {RUN_EXPLAIN}"));
        }
    } else if let Some(rule) = refusal.codecs {
        message.push(Role::Remedy, codec_remedy(refusal, rule));
    } else if !is_explained && !is_exempt {
        write_default(refusal, others, message);
    }
}

/// Adds what the producer can do, and then either the one limit to raise or the reference to
/// `explain`.
pub(super) fn write_default(
    refusal: &RefusalBuilder<'_>,
    others: &OtherLimits,
    message: &mut Message,
) {
    let mut advice = match &refusal.facts {
        Some(facts) if !others.exceeded.is_empty() => {
            for_all_limits(refusal, facts, others, message)
        }
        _ => for_one_limit(refusal, others, message),
    };
    let limit = &refusal.violation.limit;
    if limit.is_room && refusal.violation.unreadable.is_none() {
        advice.raise = Some(format!(
            "ask an administrator to declare this topic in families.members, or else to raise {} in a rule for it alone",
            limit.gate.limit_key(),
        ));
    }
    let needs_plan = !others.exceeded.is_empty() || others.needs_plan && advice.raise.is_some();
    if !needs_plan {
        advice.options.extend(advice.raise);
    }
    let last = advice.options.pop().unwrap_or_default();
    let or = if advice.options.is_empty() {
        ""
    } else {
        ", or "
    };
    let text = format!("{}{or}{last}.", advice.options.join(", "));
    let framework = refusal.framework;
    let location = framework.and_then(|framework| framework.settings_hint(&text));
    let reset = resets_limit(limit, framework) && !needs_plan;
    message.push(Role::Remedy, text);
    let supplements = [
        advice.supplement,
        location.as_deref(),
        reset.then_some(RAISE_SOURCE),
    ];
    for text in supplements.into_iter().flatten() {
        message.push(Role::Supplement, text);
    }
    if needs_plan {
        let purpose = if advice.is_for_batches {
            "For the exact setting,"
        } else {
            TO_ALLOW
        };
        message
            .notes
            .extend(others.exceeded.is_empty().then_some(Note::Plan));
        message.push(Role::Pointer, format!("{purpose} {RUN_EXPLAIN}"));
    } else if advice.supplement.is_some() {
        message.short_supplement = Some(format!("Otherwise, {RUN_EXPLAIN}"));
    }
}

fn for_one_limit(
    refusal: &RefusalBuilder<'_>,
    others: &OtherLimits,
    message: &mut Message,
) -> Advice {
    let violation = &refusal.violation;
    let limit = &refusal.violation.limit;
    if violation.unreadable.is_some() {
        return Advice::of("Use a codec and a client library whose output Kafka can decode");
    }
    match &limit.member_limit {
        Some(MemberLimit::Writer) => {
            return Advice::of("Send smaller records").or_raise(
                "raise both max.request.size in the producer that writes retries and dead letters and \
                 families.members[].writer_max_request_size",
            );
        }
        Some(MemberLimit::Rule(rule)) => {
            let owner = match &**rule {
                LIMITS => "the configuration's limits".to_owned(),
                rule => format!("rule \"{}\"", message.name(rule)),
            };
            let key = limit.gate.limit_key();
            let raise = format!("ask an administrator to raise {key} in {owner}");
            let may_compress = refusal
                .facts
                .is_some_and(|facts| others.allow_compressing(limit, &facts));
            return Advice::of("Send less data")
                .or_compress(may_compress)
                .or_raise(raise);
        }
        None => {}
    }
    let less = || match violation.record {
        // Headers do not count towards the value's size.
        Some(record) if limit.gate != Gate::Value && fits_without_headers(record, violation) => {
            Advice::of("Send fewer or shorter headers").or("send smaller records")
        }
        _ => Advice::of("Send smaller records"),
    };
    match (limit.gate, &refusal.facts, limit.gate.remedy()) {
        (Gate::Frame, ..) => frame_advice(limit.source, refusal.library),
        (Gate::Batch | Gate::Uncompressed, Some(facts), _) => {
            batch_advice(refusal, violation, facts, others, message)
        }
        (Gate::Batch | Gate::Uncompressed, None, _) => less(),
        (_, _, Some((option, Some(raise)))) => Advice::of(option).or_raise(raise),
        (_, _, Some((option, None))) => Advice::of(option),
        // The producer of a dead letter cannot change its content.
        (_, _, None) if limit.is_room => less(),
        (_, _, None) => less().or("store the content elsewhere and send a reference"),
    }
}

/// Returns the advice for a batch that exceeds several limits. Each of its options helps with all
/// of them.
fn for_all_limits(
    refusal: &RefusalBuilder<'_>,
    facts: &BatchFacts,
    others: &OtherLimits,
    message: &mut Message,
) -> Advice {
    let all = || std::iter::once(&refusal.violation).chain(&others.exceeded);
    let is_of_batch = |it: &Violation| matches!(it.limit.gate, Gate::Batch | Gate::Uncompressed);
    if all().all(is_of_batch) {
        // The advice must hold for the lowest limit.
        let mut strictest = refusal.violation.clone();
        strictest.limit.value = all().map(|it| it.limit.value).min().unwrap_or(0);
        return batch_advice(refusal, &strictest, facts, others, message);
    }
    let has = |gate| all().any(|it| it.limit.gate == gate);
    let parts = [
        (Gate::Key, " with a shorter key"),
        (Gate::Headers, " with fewer or shorter headers"),
        (Gate::Ratio, " with less compressible data"),
    ];
    let parts = parts.into_iter().filter(|(gate, _)| has(*gate));
    let parts = Vec::from_iter(parts.map(|(_, words)| words)).join(" and");
    let has_total = has(Gate::Frame) || all().any(|it| is_of_batch(it) && it.record.is_none());
    let fewer = if has_total && facts.records > 1 {
        ", in smaller batches"
    } else {
        ""
    };
    Advice::of(format!("Send smaller records{parts}{fewer}"))
}

fn frame_advice(source: LimitSource, library: Option<Library>) -> Advice {
    let smaller = library.map_or(Library::SMALLER_REQUESTS_ANY, Library::smaller_requests);
    let advice = Advice::of(format!(
        "{smaller} so that each request stays within the limit, or send smaller records"
    ));
    match source {
        LimitSource::Broker => {
            advice.or_raise("raise socket.request.max.bytes in the brokers' server.properties")
        }
        _ => advice,
    }
}

/// Returns the advice for the gates that limit a whole batch.
fn batch_advice(
    refusal: &RefusalBuilder<'_>,
    violation: &Violation,
    facts: &BatchFacts,
    others: &OtherLimits,
    message: &mut Message,
) -> Advice {
    let limit = &violation.limit;
    let library = refusal.library;
    let helps_to_compress = limit.gate == Gate::Batch && !others.outlasts_compression;
    if helps_to_compress && is_inflated_by_codec(facts, limit) {
        let plain = library.map_or(
            "Disable compression in the producer",
            Library::no_compression,
        );
        return Advice::of(plain).or_raise(larger_limit(limit));
    }
    let may_compress = others.allow_compressing(limit, facts);
    for note in &refusal.notes {
        if may_compress && let RefusalNote::MainTopicCompresses(main, codec) = note {
            let advice = Advice::of(format!(
                "Batches on its main topic \"{}\" are compressed with {codec}: use the same compression.type for this topic's \
                 producer",
                message.topic(main)
            ));
            return advice.or_raise(match limit.source {
                LimitSource::Topic | LimitSource::Broker => "raise this topic's max.message.bytes",
                _ => larger_limit(limit),
            });
        }
    }
    let fewer = library.map_or(Library::FEWER_RECORDS_ANY, Library::fewer_records);
    let cause = match cause(facts, violation) {
        Cause::Batch(_) if others.blames_largest => Cause::Unknown,
        cause => cause,
    };
    let is_for_batches = matches!(cause, Cause::Batch(_));
    let supplement = raising_rule(violation, facts, library);
    let advice = match (cause, supplement) {
        (cause @ (Cause::Batch(_) | Cause::Unknown), Some(_)) => {
            let shrink = match cause {
                Cause::Unknown => ", and shrink any record that is too large on its own",
                _ => "",
            };
            return Advice {
                supplement,
                is_for_batches,
                ..Advice::of(format!("{fewer} if it has no large records{shrink}"))
            };
        }
        (Cause::Batch(_), None) => Advice::of(fewer),
        (Cause::Unknown, None) if facts.records > 1 => {
            Advice::of(fewer).or("shrink any record that is too large on its own")
        }
        (Cause::Record(record), _) if fits_without_headers(record, violation) => {
            Advice::of("Send fewer or shorter headers").or("send smaller records")
        }
        (Cause::Record(_) | Cause::Unknown | Cause::OnlyRecord, _) => {
            Advice::of("Send smaller records")
        }
    };
    Advice {
        is_for_batches,
        ..advice
            .or_compress(may_compress)
            .or_raise(larger_limit(limit))
    }
}

/// Returns whether the framework would undo a change of this limit.
fn resets_limit(limit: &Limit, framework: Option<Framework>) -> bool {
    let is_topics_own = matches!(
        limit.source,
        LimitSource::Topic | LimitSource::Broker | LimitSource::Segment
    );
    framework == Some(Framework::MirrorMaker) && limit.gate == Gate::Batch && is_topics_own
}

/// Returns advice that names the compression setting as the client's library does.
fn codec_remedy(refusal: &RefusalBuilder<'_>, rule: &CodecRule) -> String {
    let software = refusal.notes.iter().find_map(|note| match note {
        RefusalNote::Software(name) => Some(&**name),
        _ => None,
    });
    let setting = producer_codec_setting(software.unwrap_or_default(), rule.proposed());
    match software {
        Some(_) => format!("Set {setting} in the producer."),
        None => format!("Set {setting} (or the client library's equivalent) in the producer."),
    }
}

/// Says why offloading did not help a refused batch, and what would. Returns `false` if the reason
/// is not known.
fn write_offloading(refusal: &RefusalBuilder<'_>, message: &mut Message) -> bool {
    let violation = &refusal.violation;
    let notes = &refusal.notes;
    if refusal
        .policy
        .is_some_and(|it| it.exceeds_offload_maximum(violation))
    {
        message.notes.insert(Note::OffloadMax);
        let text = format!("Values above the rule's {OFFLOAD_MAX_BYTES} are not offloaded.");
        message.push(Role::Rewriting, text);
        let text =
            format!("Send smaller values, or ask an administrator to raise {OFFLOAD_MAX_BYTES}.");
        message.push(Role::Remedy, text);
        return true;
    }
    let offloads = refusal.policy.is_some_and(|it| it.offload.is_some())
        && refusal.enforcement == Enforcement::Refused
        && refusal.codecs.is_none()
        && !notes
            .iter()
            .any(|note| matches!(note, RefusalNote::OldFormat | RefusalNote::Outlives(_)));
    if !offloads {
        return false;
    }
    let Some(facts) = &refusal.facts else {
        return false;
    };
    let is_too_large = |note: &RefusalNote| matches!(note, RefusalNote::TooLargeToOffload(_));
    if notes.iter().any(is_too_large) {
        message.notes.insert(Note::Memory);
        message.push(Role::Remedy, MAKE_ROOM_TO_OFFLOAD);
    } else if let Some(remedy) = for_small_records(violation, facts, refusal.library) {
        message.notes.insert(Note::NotShrinkable);
        message.push(Role::Rewriting, NOT_SHRINKABLE);
        message.push(Role::Remedy, remedy);
    } else if let Some((part, record)) = part_besides_value(violation, facts) {
        if part != "key" {
            message
                .details
                .add_number(Field::LargeHeadersBytes, record.headers_bytes);
        } else if violation.record.is_none() {
            message
                .details
                .add_number(Field::LargeKeyBytes, record.key_bytes);
            message.push(
                Role::Detail,
                format!("The key has {} bytes.", grouped(record.key_bytes)),
            );
        }
        let text = format!(
            "Only values are offloaded, and the record is too large because of its {part}."
        );
        message.push(Role::Rewriting, text);
        message.push(Role::Remedy, "Move that data into the value.");
    } else {
        return false;
    }
    true
}

/// Returns `key` or `headers`, and the record, if that part keeps the record above its limit even
/// with a ticket.
fn part_besides_value(
    violation: &Violation,
    facts: &BatchFacts,
) -> Option<(&'static str, RecordSummary)> {
    let only = if facts.records == 1 {
        facts.largest
    } else {
        None
    };
    let record = violation.record.or(only)?;
    let rest_bytes = record.key_bytes.saturating_add(record.headers_bytes);
    let limit = &violation.limit;
    let is_cause = rest_bytes > limit.value / 2 && limit.gate.is_reduced_by_offloading();
    let part = if record.key_bytes >= record.headers_bytes {
        "key"
    } else {
        "headers"
    };
    is_cause.then_some((part, record))
}

/// Returns the remedy for a batch of several records that is too large in total although its rule
/// offloads.
pub(super) fn for_small_records(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<String> {
    let situation = Situation {
        offloads: true,
        ..situation_of(violation, facts, library)?
    };
    let fewer = library.map_or(Library::FEWER_RECORDS_ANY, Library::fewer_records);
    let rule = needs(situation).rule;
    Some(rule.map_or_else(|| format!("{fewer}."), str::to_owned))
}

/// Returns the rule for raising a producer's limit, if a batch of several records shows that this
/// limit is raised and sizes the batches.
pub(super) fn raising_rule(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<&'static str> {
    let situation = situation_of(violation, facts, library)?;
    if situation.batch_bytes? <= BATCHING_BYTES {
        return None;
    }
    needs(situation).rule
}

/// Returns what a refusal shows about its producer, if it is about the total size of several
/// records.
fn situation_of(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<Situation> {
    let limit = &violation.limit;
    let is_total = matches!(limit.gate, Gate::Batch | Gate::Uncompressed)
        && !matches!(limit.source, LimitSource::Segment | LimitSource::Family)
        && violation.record.is_none()
        && violation.unreadable.is_none()
        && facts.records > 1;
    is_total.then(|| Situation {
        library,
        batch_bytes: Some(
            facts
                .uncompressed
                .map_or(0, Size::bytes)
                .max(facts.wire_bytes),
        ),
        ..Situation::default()
    })
}

/// Returns advice on which limit to raise.
const fn larger_limit(limit: &Limit) -> &'static str {
    match (limit.gate, limit.source) {
        (Gate::Uncompressed, _) => "ask an administrator to raise uncompressed_bytes",
        (_, LimitSource::Rule) => "ask an administrator to raise batch_bytes",
        (_, LimitSource::Topic) => "raise the topic's max.message.bytes",
        (_, LimitSource::Broker) => "set max.message.bytes on the topic",
        (_, LimitSource::Segment) => "raise the topic's segment.bytes",
        (_, LimitSource::Family) => {
            "raise the limits of the retry and dead-letter topics (sizegate align)"
        }
    }
}
