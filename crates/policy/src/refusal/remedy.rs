//! Writes the default remedy of a refusal message, using the setting names of the client's library and framework.

use sizegate_protocol::vocabulary::{BATCHING_BYTES, Codec, Gate, LIMITS, LimitSource};

use super::cause::{Cause, cause, fits_without_headers, is_inflated_by_codec};
use super::{MAX_NAME_BYTES, truncated};
use crate::large_values::{NOT_SHRINKABLE, Situation, needs, room_for_offloading};
use crate::{BatchFacts, Framework, Library, Limit, MemberLimit, Size, Violation};

/// Returns the remedy to use if the rule has none.
pub(super) fn default_remedy(
    violation: &Violation,
    facts: Option<&BatchFacts>,
    library: Option<Library>,
) -> String {
    if violation.unreadable.is_some() {
        return "Use a codec and a client library whose output Kafka can decode.".to_owned();
    }
    let limit = &violation.limit;
    if let Some(remedy) = member_remedy(limit) {
        return remedy;
    }
    let less = || match violation.record {
        // Headers do not count towards the value's size.
        Some(record) if limit.gate != Gate::Value && fits_without_headers(record, violation) => {
            "Send fewer or shorter headers, send smaller records"
        }
        _ => "Send smaller records",
    };
    match limit.gate {
        Gate::Frame => frame_remedy(limit.source, library),
        Gate::Batch | Gate::Uncompressed => match facts {
            Some(facts) => batch_remedy(violation, facts, library, larger_limit(limit)),
            None => format!("{}.", less()),
        },
        gate => gate.remedy().map_or_else(
            || {
                format!(
                    "{}, or store the content elsewhere and send a reference.",
                    less()
                )
            },
            str::to_owned,
        ),
    }
}

/// Returns the remedy for a batch that also exceeds the limits `others`. Each of its alternatives helps with all of them.
pub(super) fn joint_remedy(
    violation: &Violation,
    others: &[Limit],
    facts: &BatchFacts,
    library: Option<Library>,
) -> String {
    let limits = || std::iter::once(&violation.limit).chain(others);
    let mut settings: Vec<String> = Vec::new();
    for setting in limits().map(setting_to_raise) {
        if !settings.contains(&setting) {
            settings.push(setting);
        }
    }
    let larger = match settings.as_slice() {
        [only] => format!("raise {only}"),
        all => format!("raise all of these: {}", all.join("; ")),
    };
    let is_total = |limit: &Limit| matches!(limit.gate, Gate::Batch | Gate::Uncompressed);
    if limits().all(is_total) {
        // The advice must hold for the lowest limit, and compression helps only if every limit is on the wire size.
        let mut strictest = violation.clone();
        for other in others {
            strictest.limit.value = strictest.limit.value.min(other.value);
            if other.gate == Gate::Uncompressed {
                strictest.limit.gate = other.gate;
            }
        }
        return batch_remedy(&strictest, facts, library, &larger);
    }
    let part =
        |(gate, words): (Gate, &'static str)| limits().any(|it| it.gate == gate).then_some(words);
    let parts = [
        (Gate::Key, " with a shorter key"),
        (Gate::Headers, " with fewer or shorter headers"),
        (Gate::Ratio, " with less compressible data"),
    ];
    let parts = Vec::from_iter(parts.into_iter().filter_map(part)).join(" and");
    let has_total = limits().any(|limit| is_total(limit) || limit.gate == Gate::Frame);
    let fewer = if has_total && facts.records > 1 {
        ", in smaller batches"
    } else {
        ""
    };
    format!("Send smaller records{parts}{fewer}, or {larger}.")
}

/// Names the setting that raises a limit.
fn setting_to_raise(limit: &Limit) -> String {
    let in_rule = |rule: &str| format!("{} in {}", limit.gate.limit_key(), owner(rule));
    match (&limit.member_limit, limit.gate, limit.source) {
        (Some(MemberLimit::Writer), ..) => {
            "max.request.size in the producer that writes retries and dead letters, together with \
             families.members[].writer_max_request_size"
                .to_owned()
        }
        (Some(MemberLimit::Rule(rule)), ..) => in_rule(rule),
        (None, Gate::Frame, LimitSource::Broker) => {
            "socket.request.max.bytes on the brokers".to_owned()
        }
        (None, Gate::Frame, _) => "listener.frame_bytes".to_owned(),
        (None, _, LimitSource::Rule) => in_rule(limit.name.as_deref().unwrap_or(LIMITS)),
        (None, _, LimitSource::Topic | LimitSource::Broker) => {
            "the topic's max.message.bytes".to_owned()
        }
        (None, _, LimitSource::Segment) => "the topic's segment.bytes".to_owned(),
        (None, _, LimitSource::Family) => {
            "the limits of the retry and dead-letter topics (sizegate align)".to_owned()
        }
    }
}

/// Names the part of the configuration that sets the limits of a rule.
fn owner(rule: &str) -> String {
    if rule == LIMITS {
        "the configuration's limits".to_owned()
    } else {
        format!("rule \"{}\"", truncated(rule.to_owned(), MAX_NAME_BYTES))
    }
}

/// Appends a sentence that says where the framework configures the settings that the remedy mentions, and one if it would
/// undo a change of the limit.
pub(super) fn with_framework_hint(
    mut remedy: String,
    limit: &Limit,
    framework: Option<Framework>,
) -> String {
    if let Some(places) = framework.and_then(|framework| framework.settings_hint(&remedy)) {
        remedy = format!("{remedy} {places}");
    }
    let is_topics_own = matches!(
        limit.source,
        LimitSource::Topic | LimitSource::Broker | LimitSource::Segment
    );
    if framework == Some(Framework::MirrorMaker) && limit.gate == Gate::Batch && is_topics_own {
        remedy.push_str(" MirrorMaker 2 resets the topic's settings, so raise the limit of its source topic first.");
    }
    remedy
}

/// Returns the remedy for a family limit that comes from the configuration rather than from the broker.
fn member_remedy(limit: &Limit) -> Option<String> {
    match limit.member_limit.as_ref()? {
        MemberLimit::Writer => Some(
            "Send smaller records, or raise both max.request.size in the producer that writes retries and dead \
             letters and families.members[].writer_max_request_size."
                .to_owned(),
        ),
        MemberLimit::Rule(rule) => {
            let (key, owner) = (limit.gate.limit_key(), owner(rule));
            Some(format!("Send less data, or ask an administrator to raise {key} in {owner}."))
        }
    }
}

fn frame_remedy(source: LimitSource, library: Option<Library>) -> String {
    let smaller = library.map_or(Library::SMALLER_REQUESTS_ANY, Library::smaller_requests);
    let larger = match source {
        LimitSource::Broker => {
            ", or raise socket.request.max.bytes in the brokers' server.properties"
        }
        _ => "",
    };
    format!(
        "{smaller} so that each request stays within the limit, or send smaller records{larger}."
    )
}

/// Returns the remedy for the gates that limit a whole batch. `larger` says which limits to raise.
fn batch_remedy(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
    larger: &str,
) -> String {
    let limit = &violation.limit;
    let fewer = library.map_or(Library::FEWER_RECORDS_ANY, Library::fewer_records);
    if is_inflated_by_codec(facts, limit) {
        let plain = library.map_or(
            "Disable compression in the producer",
            Library::no_compression,
        );
        return format!("{plain}, or {larger}.");
    }
    // Compression helps only with a limit on the wire size.
    let compress = match (limit.gate, facts.codec) {
        (Gate::Batch, Some(Codec::None)) => ", enable compression",
        _ => "",
    };
    let cause = cause(facts, violation);
    if matches!(cause, Cause::Batch(_) | Cause::Unknown)
        && let Some(rule) = raising_rule_for(violation, facts, library)
    {
        let shrink = match cause {
            Cause::Unknown => ", and shrink any record that is too large on its own",
            _ => "",
        };
        return format!("{rule} {fewer} if it has no large records{shrink}.");
    }
    match cause {
        Cause::Batch(_) => format!("{fewer}{compress}, or {larger}."),
        Cause::Unknown if facts.records > 1 => format!(
            "{fewer}, shrink any record that is too large on its own{compress}, or {larger}."
        ),
        Cause::Record(record) if fits_without_headers(record, violation) => {
            format!("Send fewer or shorter headers, send smaller records{compress}, or {larger}.")
        }
        Cause::Record(_) | Cause::Unknown | Cause::OnlyRecord => {
            format!("Send smaller records{compress}, or {larger}.")
        }
    }
}

/// Returns the rule for raising a producer's limit, if a batch of several records shows that this limit is raised and
/// sizes the batches.
pub fn raising_rule_for(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<&'static str> {
    let situation = situation_of(violation, facts, library)?;
    needs(situation)
        .rule
        .filter(|_| situation.batch_bytes > Some(BATCHING_BYTES))
}

/// Returns the remedy for a batch of several records that is too large in total although its rule offloads.
pub fn offloading_remedy(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<String> {
    let batch_bytes = situation_of(violation, facts, library)?.batch_bytes?;
    let fewer = library.map_or(Library::FEWER_RECORDS_ANY, Library::fewer_records);
    room_for_offloading(library, batch_bytes).or_else(|| Some(format!("{NOT_SHRINKABLE} {fewer}.")))
}

/// Returns what a refusal shows about its producer, if it is about the total size of several records.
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
