//! Reports each open gap between a main topic and a member, with its consequence and its fix.

use sizegate_config::Decode;
use sizegate_config::families::{Family, Member, MemberKind, Membership};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Action, DEFAULT_MAX_REQUEST_SIZE, Gate, LIMITS, LimitSource};

use crate::Limit;
use crate::families::{Gap, LimitOwner, gaps};
use crate::findings::{
    ComparedValue, Comparison, Finding, FindingRule, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, SEGMENT_BYTES, Severity, prerequisites,
};

pub(super) fn find(comparison: &Comparison<'_>, family: &Family, member: &Member) -> Vec<Finding> {
    let all = gaps(&comparison.policy, &family.main, &member.topic, |topic| {
        comparison.learned(topic)
    });
    let report = |gap: Gap| match (gap.holder, gap.missing_bytes) {
        (LimitOwner::Writer, Some(missing)) => {
            Some(writer_too_small(comparison, family, member, &gap, missing))
        }
        _ => too_small(comparison, family, member, &gap),
    };
    all.into_iter()
        .filter(Gap::is_open)
        .filter_map(report)
        .chain(decompression_too_small(comparison, family, member))
        .collect()
}

fn decompression_too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
) -> Option<Finding> {
    const KEY: &str = MAX_DECOMPRESSED_MESSAGE_BYTES;
    let (main, topic) = (&*family.main, &*member.topic);
    let (_, needed) = comparison.decompression_gap(main, topic)?;
    let value = |name: &str| {
        let setting = comparison
            .topic(name)?
            .max_decompressed_message_bytes
            .as_ref()?;
        Some(ComparedValue::new(
            name,
            KEY,
            setting.value(),
            setting.source().label(),
        ))
    };
    Some(Finding {
        severity: Severity::Warning,
        rule: FindingRule::FamilyMemberTooSmall,
        topics: vec![topic.to_owned()],
        values: vec![value(main)?, value(topic)?],
        why: format!(
            "The broker can accept a record in {main} and refuse its compressed copy in {topic}."
        ),
        fix: comparison.commands().set_topic(topic, &[(KEY, needed)]),
        also: None,
    })
}

fn too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    gap: &Gap,
) -> Option<Finding> {
    let own = limit(comparison, &member.topic, gap.gate)?;
    let main = match (limit(comparison, &family.main, gap.gate), gap.main_bytes) {
        (Some(main), Some(bytes)) if main.value == bytes => {
            ComparedValue::limit(&*family.main, &main)
        }
        (_, Some(bytes)) => ComparedValue::new(&*family.main, "largest record", bytes, "config"),
        (_, None) => ComparedValue::new(&*family.main, gap.gate.limit_key(), "none", "config"),
    };
    // A limit that only the member has may be meant to bound the main topic.
    let is_certain = gap.main_bytes.is_some() || is_used_up(gap);
    Some(Finding {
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
            shortfall(family, member, gap),
            consequence(comparison, family, member, gap, &own)
        ),
        fix: match gap.main_bytes {
            Some(_) => fix_too_small(comparison, family, member, gap, &own),
            None => fix_unlimited(family, member, gap),
        },
        also: None,
    })
}

/// Returns whether the headroom leaves nothing of the member's limit.
const fn is_used_up(gap: &Gap) -> bool {
    gap.member_bytes <= gap.headroom_bytes
}

fn observes(comparison: &Comparison<'_>, topic: &str) -> bool {
    comparison.policy.base_policy(topic).action == Action::Observe
}

fn shortfall(family: &Family, member: &Member, gap: &Gap) -> String {
    let (main, topic, gate) = (&family.main, &member.topic, gap.gate);
    let by = match member.membership {
        Membership::Configured => "",
        Membership::Detected => {
            " (this family was detected by name and is not in the configuration)"
        }
    };
    match gap.missing_bytes.map(grouped) {
        Some(missing) => format!(
            "A dead letter is the original record with additional headers. At the {gate} gate, the limit of {topic} is \
             {missing} bytes too small for the records of {main} plus headroom{by}."
        ),
        None => format!("At the {gate} gate, {topic} has a limit and {main} has none{by}."),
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
    let (main, topic) = (&family.main, &member.topic);
    if family.enforces(member) && is_used_up(gap) {
        format!(
            "The limit leaves nothing after the headroom, so sizegate cannot apply it to {main}. {UNPROTECTED}"
        )
    } else if own.source == LimitSource::Rule && observes(comparison, topic) {
        format!(
            "sizegate only observes {topic}, so this limit refuses nothing until it is enforced."
        )
    } else if !family.enforces(member) {
        UNPROTECTED.to_owned()
    } else if observes(comparison, main) {
        format!(
            "sizegate only observes {main}, so it does not refuse such records there. {UNPROTECTED}"
        )
    } else {
        format!(
            "Until this is fixed, sizegate lowers the limit of {main} to fit {topic}, so larger records are refused below \
             the main topic's own limit."
        )
    }
}

fn limit(comparison: &Comparison<'_>, topic: &str, gate: Gate) -> Option<Limit> {
    if gate == Gate::Batch {
        return comparison.accepted_batch_limit(topic);
    }
    let policy = comparison.policy.base_policy(topic);
    let mut limits = policy.inside_limits().iter();
    limits.find(|limit| limit.gate == gate).cloned()
}

fn fix_too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    gap: &Gap,
    own: &Limit,
) -> String {
    let needed = gap
        .main_bytes
        .unwrap_or(0)
        .saturating_add(gap.headroom_bytes);
    let is_configured = own.source == LimitSource::Rule || own.source == LimitSource::Family;
    if gap.gate != Gate::Batch || is_configured {
        let rule = own.name.as_deref().unwrap_or(LIMITS);
        let further = prerequisites::raised_limit(comparison.config, rule, gap.gate, needed);
        return format!(
            "Set {}: {needed} for {} in the configuration (\"{rule}\"){further}, or lower the limit of {}",
            gap.gate.limit_key(),
            member.topic,
            family.main
        );
    }
    let mut configs = Vec::new();
    if let Some(facts) = comparison.topic(&member.topic) {
        for (key, setting) in [
            (SEGMENT_BYTES, &facts.segment_bytes),
            (MAX_MESSAGE_BYTES, &facts.max_message_bytes),
        ] {
            if setting
                .as_ref()
                .is_some_and(|setting| setting.value() < needed)
            {
                configs.push((key, needed));
            }
        }
    }
    comparison.commands().set_topic(&member.topic, &configs)
}

/// Advises on a limit of the member at a gate where the main topic has none.
fn fix_unlimited(family: &Family, member: &Member, gap: &Gap) -> String {
    let room_bytes = gap.member_bytes.saturating_sub(gap.headroom_bytes);
    // `uncompressed_bytes` would also limit the sum of a batch's records.
    let (gate, bytes) = match gap.gate {
        Gate::Uncompressed => (
            Gate::Record,
            room_bytes.saturating_sub(BATCH_HEADER_BYTES as u64),
        ),
        gate => (gate, room_bytes),
    };
    let lifted = format!(
        "{}: none for {} in the configuration",
        gap.gate.limit_key(),
        member.topic
    );
    if gate.grows() && bytes < prerequisites::MIN_LIMIT_BYTES {
        return format!("Set {lifted}, or lower families.headroom");
    }
    format!(
        "Set {}: {bytes} for {}, or {lifted}",
        gate.limit_key(),
        family.main
    )
}

/// Reports a member whose producer's `max.request.size` is too small. That setting is not visible from here, so its
/// default is assumed unless the configuration gives a value.
fn writer_too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    gap: &Gap,
    missing: u64,
) -> Finding {
    let (main, topic) = (&family.main, &member.topic);
    let is_redeemed = comparison.policy.redeems_originals(main);
    // No limit of the main topic bounds an original value, so only the operator knows what the producer needs.
    let (declared, needed) = match gap.member_bytes.saturating_add(missing) {
        _ if is_redeemed => (
            "none".to_owned(),
            "the largest value plus the headroom".to_owned(),
        ),
        // A number is valid only if batches can be decoded.
        bytes if comparison.config.decode == Decode::Never => {
            ("none".to_owned(), format!("{bytes} or more"))
        }
        bytes => (bytes.to_string(), format!("{bytes} or more")),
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
        format!("sizegate therefore lowers the limit for records of {main} to match.")
    } else {
        "Spring then redelivers the record indefinitely, which blocks its partition; Connect drops the record."
            .to_owned()
    };
    let entry = if member.membership == Membership::Configured {
        let or_none = if is_redeemed { "" } else { " (or none)" };
        format!(
            "writer_max_request_size: {declared}{or_none} in the family of {main} in families.members"
        )
    } else {
        let key = match member.kind {
            MemberKind::Retry => "retry",
            MemberKind::DeadLetter => "dead_letter",
        };
        format!(
            "{{main: {main}, {key}: [{topic}], writer_max_request_size: {declared}}} in families.members of the configuration"
        )
    };
    let accepts = if is_redeemed {
        "offloads, so its consumers receive records"
    } else {
        "accepts records"
    };
    Finding {
        severity: Severity::Warning,
        rule: FindingRule::FamilyWriterTooSmall,
        topics: vec![topic.to_string()],
        values,
        why: format!(
            "Retries and dead letters are written by a separate producer with its own max.request.size of {}. {main} \
             {accepts} of up to {} bytes (estimated, uncompressed). With {} bytes of added headers, that \
             producer refuses such a record, regardless of the limit of {topic}. {consequence}",
            grouped(gap.member_bytes),
            grouped(gap.main_bytes.unwrap_or(0)),
            grouped(gap.headroom_bytes),
        ),
        fix: format!("Set {entry}, after raising that producer's max.request.size to {needed}"),
        also: Some(
            "In Spring Boot, set spring.kafka.producer.properties.max.request.size (or max.request.size in the ProducerFactory \
             of the recoverer's KafkaTemplate). In Connect, set producer.override.max.request.size in the connector's \
             configuration"
                .to_owned(),
        ),
    }
}
