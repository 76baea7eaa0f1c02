//! Compares main topics with their retry and dead-letter topics.

mod merge;

use sizegate_config::families::{Alignment, Family, Member, MemberKind, Membership, TopicIndex};
use sizegate_config::{MAIN, TopicPattern};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Codec, DEFAULT_MAX_REQUEST_SIZE, Gate, LIMITS, LimitSource};

use super::{
    COMPRESSION_TYPE, ComparedValue, Comparison, Finding, FindingRule, MAX_MESSAGE_BYTES,
    SEGMENT_BYTES, Severity,
};
use crate::Limit;
use crate::families::{Gap, LimitOwner, MemberRecords, gaps};

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    cycles(comparison, found);
    let families = comparison.policy.families().all();
    for family in families {
        let mut of_family = Vec::new();
        for member in &family.members {
            too_small(comparison, family, member, &mut of_family);
            codec_differs(comparison, family, member, &mut of_family);
            uncompressed_too_large(comparison, family, member, &mut of_family);
        }
        found.extend(merge::into_one(of_family, &comparison.config.ignore));
        for absent in &family.absent {
            found.push(Finding {
severity: Severity::Warning,
rule: FindingRule::FamilyMemberAbsent,
topics: vec![family.main.to_string()],
values: vec![ComparedValue::new("families.members", "member", absent.as_str(), "config")],
why: format!(
                    "The configuration lists {absent} in the family of {}, but the topic does not exist. If it is \
                     created automatically, it gets the broker's default limit.",
                    family.main
                ),
                fix: format!("Create {absent} with the limits of {} plus headroom, or correct its name", family.main),
                also: None,
            });
        }
    }
    let is_reported = |name: &String| families.iter().any(|family| family.absent.contains(name));
    let missing = missing_topics(comparison).into_iter();
    found.extend(missing.filter(|name| !is_reported(name)).map(|name| Finding {
        severity: Severity::Warning,
        rule: FindingRule::FamilyMemberAbsent,
        values: vec![ComparedValue::new("families.members", "topic", name.as_str(), "config")],
        why: format!("The configuration lists {name} in a family, but no such topic exists, so nothing is aligned with it."),
        fix: format!("Create {name}, or correct its name in families.members"),
        topics: vec![name],
        also: None,
    }));
}

/// Lists the main and dead-letter topics of the configuration that match no topic.
pub(super) fn missing_topics(comparison: &Comparison<'_>) -> Vec<String> {
    let names = comparison.topic_names();
    let topics = TopicIndex::new(&names);
    let mut missing = Vec::new();
    for entry in &comparison.config.families.members {
        let mains = topics.matching(&entry.main, MAIN);
        let Some(first) = mains.first() else {
            missing.push(entry.main.text());
            continue;
        };
        let is_missing = |pattern: &&TopicPattern| {
            mains
                .iter()
                .all(|main| topics.matching(pattern, main).is_empty())
        };
        let patterns = entry.dead_letter.iter().filter(is_missing);
        missing.extend(patterns.map(|pattern| pattern.text().replace(MAIN, first)));
    }
    missing.sort();
    missing.dedup();
    missing
}

/// Returns the severity of a finding about a member. Detected members cause only warnings.
fn severity(member: &Member) -> Severity {
    match member.membership {
        Membership::Configured => Severity::Error,
        Membership::Detected => Severity::Warning,
    }
}

fn too_small(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    found: &mut Vec<Finding>,
) {
    let learned = |topic: &str| comparison.learned(topic);
    for gap in gaps(&comparison.policy, &family.main, &member.topic, learned) {
        let Some(missing) = gap.missing_bytes.filter(|missing| *missing > 0) else {
            continue;
        };
        if gap.holder == LimitOwner::Writer {
            found.push(writer_too_small(comparison, family, member, &gap, missing));
            continue;
        }
        let Some(own) = limit(comparison, &member.topic, gap.gate) else {
            continue;
        };
        let main = match limit(comparison, &family.main, gap.gate) {
            Some(main) if Some(main.value) == gap.main_bytes => {
                ComparedValue::limit(&*family.main, &main)
            }
            _ => ComparedValue::new(&*family.main, "largest record", gap.main_bytes, "config"),
        };
        found.push(Finding {
            severity: severity(member),
            rule: FindingRule::FamilyMemberTooSmall,
            topics: vec![member.topic.to_string()],
            values: vec![
                main,
                ComparedValue::limit(&*member.topic, &own),
                ComparedValue::new("families", "headroom", gap.headroom_bytes, "config"),
            ],
            why: why_too_small(comparison.policy.observes(), family, member, &gap, missing),
            fix: fix_too_small(comparison, family, member, &gap, &own),
            also: None,
        });
    }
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
    let consequence = if family.enforces(member) && !is_redeemed {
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
    let accepts = match is_redeemed {
        true => "offloads, so its consumers receive records",
        false => "accepts records",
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

/// Finds cycles of families, in which each topic would need a larger limit than the next.
fn cycles(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    for cycle in comparison.policy.families().cycles() {
        let topics: Vec<String> = cycle.iter().map(ToString::to_string).collect();
        found.push(Finding {
            severity: Severity::Error,
            rule: FindingRule::FamilyCircle,
            values: vec![ComparedValue::new("families.members", "main", topics.join(" "), "config")],
            why: format!(
                "These topics form a cycle in which each is a retry or dead-letter topic of another: {}. Each would \
                 need a larger limit than the previous one.",
                topics.join(" → ")
            ),
            fix: "Choose one of them as the main topic in families.members, and remove it from the members of the others".to_owned(),
            topics,
            also: None,
        });
    }
}

fn limit(comparison: &Comparison<'_>, topic: &str, gate: Gate) -> Option<Limit> {
    if gate == Gate::Batch {
        return comparison.own_batch_limit(topic);
    }
    let policy = comparison.policy.base_policy(topic);
    let mut limits = policy.inside_limits().iter();
    limits.find(|limit| limit.gate == gate).cloned()
}

fn why_too_small(
    is_observed: bool,
    family: &Family,
    member: &Member,
    gap: &Gap,
    missing: u64,
) -> String {
    let consequence = if !is_observed
        && family.alignment == Alignment::Enforce
        && member.membership == Membership::Configured
    {
        format!(
            "Until this is fixed, sizegate lowers the limit of {} to fit {}, so larger records are refused below the \
             main topic's own limit.",
            family.main, member.topic
        )
    } else {
        "If a record fits the main topic but its processing fails, its retry or dead letter is refused. The record is \
         then redelivered indefinitely and blocks its partition."
            .to_owned()
    };
    let by = match member.membership {
        Membership::Configured => "",
        Membership::Detected => {
            " (this family was detected by name and is not in the configuration)"
        }
    };
    format!(
        "A dead letter is the original record with additional headers. At the {3} gate, the limit of {0} is {1} bytes \
         too small for the records of {2} plus headroom{by}. {consequence}",
        member.topic,
        grouped(missing),
        family.main,
        gap.gate
    )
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
        return format!(
            "Set {}: {needed} for {} in the configuration (\"{rule}\"), or lower the limit of {}",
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

/// Returns the labels of a topic's `compression.type` and of its source.
fn compression_labels(
    comparison: &Comparison<'_>,
    topic: &str,
) -> Option<(&'static str, &'static str)> {
    let setting = comparison.topic(topic)?.compression_type.as_ref()?;
    Some((setting.value().label(), setting.source().label()))
}

fn codec_differs(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    found: &mut Vec<Finding>,
) {
    let (Some(main), Some(own)) = (
        compression_labels(comparison, &family.main),
        compression_labels(comparison, &member.topic),
    ) else {
        return;
    };
    if main.0 == own.0 {
        return;
    }
    let value = |topic: &str, (label, source): (&'static str, &str)| {
        ComparedValue::new(topic, COMPRESSION_TYPE, label, source)
    };
    found.push(Finding {
        severity: Severity::Warning,
        rule: FindingRule::FamilyCodec,
        topics: vec![member.topic.to_string()],
        values: vec![value(&family.main, main), value(&member.topic, own)],
        why: format!(
            "The same record has a different stored size in {} than in {}, so it may fit one topic but not the other.",
            member.topic, family.main
        ),
        fix: same_codec(comparison, family, member, main.0),
        also: None,
    });
}

/// Finds members that are too small for uncompressed records. Dead letters come from a different producer, which rarely
/// compresses. Only a limit on the main topic's uncompressed records protects against that.
fn uncompressed_too_large(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    found: &mut Vec<Finding>,
) {
    let is_uncompressed = comparison
        .topic(&family.main)
        .is_some_and(|main| main.stored_codec() == Some(Codec::None));
    let (Some(main), Some(own)) = (
        comparison.own_batch_limit(&family.main),
        comparison.own_batch_limit(&member.topic),
    ) else {
        return;
    };
    let headroom = comparison.policy.families().headroom_bytes();
    let max_bytes = own.value.saturating_sub(headroom);
    let bounds = comparison.policy.for_topic(&family.main);
    let largest = comparison.policy.largest_batch(&bounds, None);
    let is_bounded = largest.is_some_and(|bytes| bytes <= max_bytes);
    let record_bytes = max_bytes.saturating_sub(BATCH_HEADER_BYTES as u64);
    // Offloading bounds the stored size, and members that receive originals have their own finding.
    let is_offloaded = comparison
        .policy
        .member_records(&family.main, &member.topic)
        != MemberRecords::AsStored;
    if is_uncompressed || is_bounded || is_offloaded {
        return;
    }
    found.push(Finding {
        severity: Severity::Warning,
        rule: FindingRule::FamilyUncompressed,
        topics: vec![member.topic.to_string()],
        values: vec![
            ComparedValue::limit(&*family.main, &main),
            ComparedValue::limit(&*member.topic, &own),
        ],
        why: format!(
            "The limit of {} applies to the compressed size. Dead letters come from a separate producer, which often \
             does not compress, so a record of more than {} bytes uncompressed may fit {} but not {}. Setting a codec \
             on the topic does not help, because the broker checks the batch as it arrives.",
            family.main,
            grouped(max_bytes),
            family.main,
            member.topic
        ),
        fix: format!(
            "Set record_bytes: {record_bytes} for {} in the configuration, or set compression.type in the producer \
             that writes to {}",
            family.main, member.topic
        ),
        also: None,
    });
}

/// Returns the commands that set `compression.type=producer` on both topics. Any other value would trigger the finding
/// about recompression, because the broker then checks each batch twice.
fn same_codec(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    of_main: &str,
) -> String {
    const PRODUCER: &str = "producer";
    let commands = comparison.commands();
    let member = commands.set_compression(&member.topic, PRODUCER);
    if of_main == PRODUCER {
        member
    } else {
        let main = commands.set_compression(&family.main, PRODUCER);
        format!("{main} && {member}")
    }
}
