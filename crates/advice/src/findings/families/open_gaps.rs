//! Reports each open gap between a main topic and a member, with its consequence and its fix.

use sizegate_config::Decode;
use sizegate_config::families::{Family, Member, Membership};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Action, DEFAULT_MAX_REQUEST_SIZE, Gate, LIMITS, Limit, LimitSource,
};

use crate::findings::{
    ComparedValue, Comparison, FindingRule, Fix, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
    Occurrence, SEGMENT_BYTES, Severity, prerequisites,
};
use sizegate_policy::families::{
    Declaration, Gap, GapFix, MemberRecords, declared_keys, gaps, own_limits,
};
use sizegate_policy::libraries::batching::may_lower_to;

const DECLARE: &str = "Declare each affected family in families.members, as in ";

const OLDER_RECORDS: &str = "This member's limit has room for the dead letters of the records that its main topic accepts now. \
                             The family is not enforced, so sizegate refuses the dead letter of an older, larger record. Spring \
                             then redelivers that record indefinitely, and Connect drops it.";

/// Reports the open gaps of a member.
pub(super) fn find(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
) -> Vec<Occurrence> {
    let mut found = report(comparison, family, member, Gap::is_open);
    found.extend(decompression_too_small(comparison, family, member));
    found
}

/// Reports the gates at which a member accepts the dead letters of new records, but not those of
/// older, larger ones, because its family is not declared.
pub(super) fn find_too_small_for_older_records(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
) -> Vec<Occurrence> {
    let mut found = report(comparison, family, member, |gap| !gap.is_open());
    for occurrence in &mut found {
        OLDER_RECORDS.clone_into(&mut occurrence.why);
    }
    found
}

/// Reports the selected gaps that have a fix.
fn report(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    is_selected: fn(&Gap) -> bool,
) -> Vec<Occurrence> {
    let all = gaps(&comparison.policy, &family.main, &member.topic, |topic| {
        comparison.learned(topic)
    });
    let report = |gap: Gap| match comparison.policy.gap_fix(family, member, &gap)? {
        GapFix::Writer(needed) => Some(writer_too_small(comparison, family, member, &gap, needed)),
        fix => too_small(comparison, family, member, &gap, fix),
    };
    let selected = all.into_iter().filter(is_selected);
    selected.filter_map(report).collect()
}

fn decompression_too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
) -> Option<Occurrence> {
    const KEY: &str = MAX_DECOMPRESSED_MESSAGE_BYTES;
    let main = &*family.main;
    let topic = &*member.topic;
    let (_, needed) = comparison.decompression_gap(main, topic)?;
    let value = |name: &str| {
        let setting = comparison.topic(name)?.max_decompressed_message_bytes()?;
        Some(ComparedValue::new(
            name,
            KEY,
            setting.value(),
            setting.source().label(),
        ))
    };
    Some(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::FamilyMemberTooSmall,
        topics: vec![topic.to_owned()],
        values: vec![value(main)?, value(topic)?],
        why: "The broker can accept a record in the main topic and refuse its compressed copy in this member.".to_owned(),
        fix: comparison.set_topic(topic, &[(KEY, needed)]),
        also: None,
    })
}

fn too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    gap: &Gap,
    fix: GapFix,
) -> Option<Occurrence> {
    let own = own_limits(
        comparison.policy.member_policy(&member.topic),
        comparison.learned(&member.topic),
    );
    let own = own.into_iter().find(|limit| limit.gate == gap.gate)?;
    let main = match (limit(comparison, &family.main, gap.gate), gap.main_bytes) {
        (Some(main), Some(bytes)) if main.value == bytes => {
            ComparedValue::limit(&*family.main, &main)
        }
        (_, Some(bytes)) => ComparedValue::new(&*family.main, "largest record", bytes, "config"),
        (_, None) => ComparedValue::new(&*family.main, gap.gate.limit_key(), "none", "config"),
    };
    // A limit that only the member has may be meant to bound the main topic.
    let is_certain = gap.main_bytes.is_some() || is_used_up(gap);
    let is_raised_by_align = gap.topic_config.is_some()
        && comparison
            .policy
            .member_records(&family.main, &member.topic)
            != MemberRecords::Originals;
    Some(Occurrence {
        severity: if member.membership == Membership::Configured && is_certain {
            Severity::Error
        } else {
            Severity::Warning
        },
        rule: FindingRule::FamilyMemberTooSmall,
        topics: vec![member.topic.to_string()],
        values: vec![
            main,
            ComparedValue::limit(&*member.topic, &own),
            ComparedValue::new("families", "headroom", gap.headroom_bytes, "config"),
        ],
        why: format!(
            "{} {}",
            shortfall(member, gap),
            consequence(comparison, family, member, gap, &own)
        ),
        fix: match fix {
            GapFix::Declare(Declaration { entry: Some(entry), after }) => Fix::showing(DECLARE, entry, &after),
            GapFix::Declare(Declaration { entry: None, after }) => Fix::naming("List ", &[&member.topic], &after),
            GapFix::Rule(needed) => raise_rule(comparison, member, gap, &own, needed),
            GapFix::TopicConfig(_, needed) => raise_topic(comparison, member, needed),
            GapFix::MainIsUnlimited => fix_unlimited(comparison, family, member, gap),
            GapFix::Writer(_) => return None,
        },
        also: is_raised_by_align.then(|| {
            let is_detected = member.membership == Membership::Detected;
            let flag = if is_detected { " --detected" } else { "" };
            format!("Alternatively, `sizegate align{flag} --apply` makes this change for all families at once").into()
        }),
    })
}

/// Returns whether the headroom leaves nothing of the member's limit.
const fn is_used_up(gap: &Gap) -> bool {
    gap.member_bytes <= gap.headroom_bytes
}

/// Returns what the headroom leaves of the member's limit.
const fn room_bytes(gap: &Gap) -> u64 {
    gap.member_bytes.saturating_sub(gap.headroom_bytes)
}

fn observes(comparison: &Comparison<'_>, topic: &str) -> bool {
    comparison.policy.base_policy(topic).action == Action::Observe
}

fn shortfall(member: &Member, gap: &Gap) -> String {
    let gate = gap.gate;
    let by = match member.membership {
        Membership::Configured => "",
        Membership::Detected => {
            " (this family was detected by name and is not in the configuration)"
        }
    };
    match gap.missing_bytes.map(grouped) {
        Some(missing) => format!(
            "A dead letter is the original record with additional headers. At the {gate} gate, this member's limit is \
             {missing} bytes too small for its main topic's records plus headroom{by}."
        ),
        None => {
            format!("At the {gate} gate, this member has a limit and its main topic has none{by}.")
        }
    }
}

fn consequence(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    gap: &Gap,
    own: &Limit,
) -> String {
    const UNPROTECTED: &str = "If a record fits the main topic but its processing fails, its retry or dead letter is refused. \
                               The record is then redelivered indefinitely and blocks its partition.";
    let main = &family.main;
    let topic = &member.topic;
    if family.enforces(member) && is_used_up(gap) {
        format!(
            "The limit leaves nothing after the headroom, so sizegate cannot apply it to the main topic. {UNPROTECTED}"
        )
    } else if own.source == LimitSource::Rule && observes(comparison, topic) {
        "sizegate only observes the member, so this limit refuses nothing until it is enforced."
            .to_owned()
    } else if !family.enforces(member) {
        UNPROTECTED.to_owned()
    } else if observes(comparison, main) {
        format!(
            "sizegate only observes the main topic, so it does not refuse such records there. {UNPROTECTED}"
        )
    } else {
        "Until this is fixed, sizegate lowers the main topic's limit to fit the member, so it refuses some records that are \
         within the main topic's own limit."
            .to_owned()
    }
}

/// Returns a main topic's own limit at a gate.
fn limit(comparison: &Comparison<'_>, topic: &str, gate: Gate) -> Option<Limit> {
    let limits = own_limits(
        comparison.policy.main_policy(topic),
        comparison.learned(topic),
    );
    limits.into_iter().find(|limit| limit.gate == gate)
}

fn raise_rule(
    comparison: &Comparison<'_>,
    member: &Member,
    gap: &Gap,
    own: &Limit,
    needed: u64,
) -> Fix {
    let rule = own.name.as_deref().unwrap_or(LIMITS);
    let further = prerequisites::raised_limit(comparison.config, rule, gap.gate, needed);
    let is_harmless = gap.gate.is_per_record() || may_lower_to(room_bytes(gap));
    let or_lower = if is_harmless {
        ", or lower the main topic's limit"
    } else {
        ""
    };
    Fix::naming(
        &format!("Set {}: {needed} for ", gap.gate.limit_key()),
        &[&member.topic],
        &format!(" in the configuration (\"{rule}\"){further}{or_lower}"),
    )
}

/// Advises raising each config that limits the member's batches to less than `needed` bytes.
fn raise_topic(comparison: &Comparison<'_>, member: &Member, needed: u64) -> Fix {
    let mut configs = Vec::new();
    if let Some(facts) = comparison.topic(&member.topic) {
        for (key, setting) in [
            (SEGMENT_BYTES, facts.segment_bytes()),
            (MAX_MESSAGE_BYTES, facts.max_message_bytes()),
        ] {
            if setting
                .as_ref()
                .is_some_and(|setting| setting.value() < needed)
            {
                configs.push((key, needed));
            }
        }
    }
    comparison.set_topic(&member.topic, &configs)
}

/// Advises on a limit of the member at a gate where the main topic has none.
fn fix_unlimited(comparison: &Comparison<'_>, family: &Family, member: &Member, gap: &Gap) -> Fix {
    let room_bytes = room_bytes(gap);
    // `uncompressed_bytes` would also limit the sum of a batch's records.
    let (gate, bytes) = match gap.gate {
        Gate::Uncompressed => (
            Gate::Record,
            room_bytes.saturating_sub(BATCH_HEADER_BYTES as u64),
        ),
        gate => (gate, room_bytes),
    };
    let key = gap.gate.limit_key();
    let lift = |after| Fix::naming(&format!("Set {key}: none for "), &[&member.topic], after);
    if gate.grows() && bytes < prerequisites::MIN_LIMIT_BYTES {
        return lift(" in the configuration, or lower families.headroom");
    } else if comparison.is_member(&family.main) {
        return lift(" in the configuration");
    }
    Fix::naming(
        &format!("Set {}: {bytes} for ", gate.limit_key()),
        &[&family.main],
        &format!(" in the configuration, or {key}: none for the member"),
    )
}

/// Reports a member whose producer's `max.request.size` is too small. That setting is not visible
/// from here, so its default is assumed unless the configuration gives a value.
fn writer_too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    gap: &Gap,
    needed_bytes: Option<u64>,
) -> Occurrence {
    let main = &family.main;
    let topic = &member.topic;
    let is_redeemed = needed_bytes.is_none();
    let (declared, needed) = match needed_bytes {
        None => (
            "none".to_owned(),
            "the largest value plus the headroom".to_owned(),
        ),
        // A number is valid only if batches can be decoded.
        Some(bytes) if comparison.config.decode == Decode::Never => {
            ("none".to_owned(), format!("{bytes} or more"))
        }
        Some(bytes) => (bytes.to_string(), format!("{bytes} or more")),
    };
    let source = if gap.member_bytes == DEFAULT_MAX_REQUEST_SIZE {
        "the Java producer's default"
    } else {
        "config"
    };
    let mut values: Vec<ComparedValue> = limit(comparison, main, Gate::Batch)
        .iter()
        .map(|limit| ComparedValue::limit(&**main, limit))
        .collect();
    values.extend([
        ComparedValue::new(
            &**topic,
            "writer_max_request_size",
            gap.member_bytes,
            source,
        ),
        ComparedValue::new("families", "headroom", gap.headroom_bytes, "config"),
    ]);
    let consequence = if family.enforces(member) && !is_redeemed && !observes(comparison, main) {
        "sizegate therefore lowers the limit for the main topic's records to match."
    } else {
        "Spring then redelivers the record indefinitely, which blocks its partition; Connect drops the record."
    };
    let after = format!(", after raising that producer's max.request.size to {needed}");
    let fix = match declared_keys(family) {
        Some(entry) => Fix::showing(
            DECLARE,
            format!("{{{entry}, writer_max_request_size: {declared}}}"),
            &after,
        ),
        None => {
            let or_none = if is_redeemed { "" } else { " (or none)" };
            Fix::naming(
                &format!("Set writer_max_request_size: {declared}{or_none} in the family of "),
                &[main],
                &format!(" in families.members{after}"),
            )
        }
    };
    let accepts = if is_redeemed {
        "offloads, so its consumers receive records"
    } else {
        "accepts records"
    };
    Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::FamilyWriterTooSmall,
        topics: vec![topic.to_string()],
        values,
        why: format!(
            "Retries and dead letters are written by a separate producer with its own max.request.size of {}. The main \
             topic {accepts} of up to {} bytes (estimated, uncompressed). With {} bytes of added headers, that \
             producer refuses such a record, regardless of the member's limit. {consequence}",
            grouped(gap.member_bytes),
            grouped(gap.main_bytes.unwrap_or(0)),
            grouped(gap.headroom_bytes),
        ),
        fix,
        also: Some(
            "In Spring Boot, set spring.kafka.producer.properties.max.request.size (or max.request.size in the ProducerFactory \
             of the recoverer's KafkaTemplate). In Connect, set producer.override.max.request.size in the connector's \
             configuration"
                .into(),
        ),
    }
}
