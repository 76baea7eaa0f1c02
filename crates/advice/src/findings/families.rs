//! Compares main topics with their retry and dead-letter topics.

mod detected;
mod merge;
mod open_gaps;
mod uncompressed;

use sizegate_config::families::{Family, Member, TopicIndex};
use sizegate_config::{MAIN, TopicPattern};

use super::{
    AclResource, COMPRESSION_TYPE, ComparedValue, Comparison, Finding, FindingRule, Fix,
    Occurrence, Severity, by_cause,
};

/// The permissions that sizegate needs on a member.
const MEMBER_OPERATIONS: [&str; 2] = ["Describe", "DescribeConfigs"];

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Occurrence>) {
    for family in comparison.policy.families().all() {
        // The problems of a detected family stay one finding, so that one `ignore` entry accepts
        // them all.
        let is_detected = sizegate_policy::families::is_detected(family);
        let ignore = if is_detected {
            &[][..]
        } else {
            &comparison.config.ignore
        };
        let mut of_family = Vec::new();
        for member in &family.members {
            of_family.extend(open_gaps::find(comparison, family, member));
            codec_differs(comparison, family, member, &mut of_family);
        }
        // These come last, so that a merged finding explains an open gap if there is one.
        for member in &family.members {
            of_family.extend(open_gaps::find_too_small_for_older_records(
                comparison, family, member,
            ));
        }
        // The room for an uncompressed record is known only when no member's limit is about to be
        // raised.
        let is_to_be_raised = |problem: &Occurrence| {
            problem.rule == FindingRule::FamilyMemberTooSmall
                && problem.accepted_by(ignore).contains(&None)
        };
        if !of_family.iter().any(is_to_be_raised) {
            of_family.extend(uncompressed::find(comparison, family));
        }
        let shortened = |problem| {
            if is_detected {
                detected::shortened(comparison, family, problem)
            } else {
                problem
            }
        };
        found.extend(
            merge::into_one(of_family, ignore)
                .into_iter()
                .map(shortened),
        );
        found.extend(
            family
                .absent
                .iter()
                .map(|absent| absent_member(comparison, family, absent)),
        );
    }
}

fn absent_member(comparison: &Comparison<'_>, family: &Family, absent: &str) -> Occurrence {
    let (why, fix) = if comparison.is_hidden(absent) {
        (
            "A member of this topic's family is hidden from cluster.admin, so its existence and its limits are unknown.",
            comparison.grant(&MEMBER_OPERATIONS, absent),
        )
    } else {
        (
            "The configuration lists a member of this topic's family that does not exist. If the member is created \
             automatically, it gets the broker's default limit.",
            Fix::naming(
                "Create ",
                &[absent],
                " with the main topic's limits plus headroom, or correct the name",
            ),
        )
    };
    Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::FamilyMemberAbsent,
        topics: vec![family.main.to_string()],
        values: vec![ComparedValue::new(
            "families.members",
            "member",
            absent,
            "config",
        )],
        why: why.to_owned(),
        fix,
        also: None,
    }
}

/// Finds the entries of `families.members` that form a cycle or name no topic.
pub(super) fn find_in_declarations(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    cycles(comparison, found);
    let families = comparison.policy.families().all();
    let is_reported = |name: &String| families.iter().any(|family| family.absent.contains(name));
    let missing = missing_topics(comparison).into_iter();
    found.extend(missing.filter(|name| !is_reported(name)).map(|name| {
        let (why, fix) = if comparison.is_hidden(&name) {
            (
                "it is hidden from cluster.admin",
                comparison.commands().allow(&MEMBER_OPERATIONS, AclResource::Topic(&name)),
            )
        } else {
            (
                "no such topic exists",
                format!("Create {name}, or correct its name in families.members"),
            )
        };
        Finding {
            severity: Severity::Warning,
            rule: FindingRule::FamilyMemberAbsent,
            values: vec![ComparedValue::new("families.members", "topic", name.as_str(), "config")],
            why: format!("The configuration lists {name} in a family, but {why}, so nothing is aligned with it."),
            fix,
            topics: vec![name],
            also: None,
        }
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

/// Reports the open gaps of the members that `is_included` selects.
pub(super) fn misaligned(
    comparison: &Comparison<'_>,
    is_included: impl Fn(&Member) -> bool,
) -> Vec<Finding> {
    let of_family = |family: &Family| {
        let members = family.members.iter().filter(|member| is_included(member));
        merge::into_one(
            members
                .flat_map(|member| open_gaps::find(comparison, family, member))
                .collect(),
            &[],
        )
    };
    let families = comparison.policy.families().all().iter();
    let mut found = by_cause(families.flat_map(of_family), &[]);
    found.sort_by(|first, second| first.topics.cmp(&second.topics));
    found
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
            fix: "Choose one of them as the main topic in families.members, and remove it from \
                  the members of the others".to_owned(),
            topics,
            also: None,
        });
    }
}

/// Returns the labels of a topic's `compression.type` and of its source.
fn compression_labels(
    comparison: &Comparison<'_>,
    topic: &str,
) -> Option<(&'static str, &'static str)> {
    let setting = comparison.topic(topic)?.compression_type()?;
    Some((setting.value().label(), setting.source().label()))
}

fn codec_differs(
    comparison: &Comparison<'_>,
    family: &Family,
    member: &Member,
    found: &mut Vec<Occurrence>,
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
    found.push(Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::FamilyCodec,
        topics: vec![member.topic.to_string()],
        values: vec![value(&family.main, main), value(&member.topic, own)],
        why: "The same record has a different stored size in the member than in its main topic, so it may fit only one of them."
            .to_owned(),
        fix: same_codec(comparison, family, member, main.0),
        also: None,
    });
}

/// Returns the commands that set `compression.type=producer` on both topics. Any other value would
/// trigger the finding about recompression, because the broker then checks each batch twice.
fn same_codec(comparison: &Comparison<'_>, family: &Family, member: &Member, of_main: &str) -> Fix {
    const PRODUCER: &str = "producer";
    let mut fix = comparison.set_compression(&member.topic, PRODUCER);
    if of_main != PRODUCER {
        fix.merge(comparison.set_compression(&family.main, PRODUCER));
    }
    fix
}
