//! Plans the topic config changes that `sizegate align` makes so that family members accept their
//! main topics' records.
//!
//! Invariant: a change only raises a value, and never above the ceiling. A limit in sizegate's own
//! configuration cannot be raised at the broker, nor can a producer's; the plan reports the gaps
//! that they leave.

use std::collections::BTreeMap;

use serde::Serialize;
use sizegate_config::families::Membership;
use sizegate_protocol::text::grouped;

use super::{
    ClusterFacts, Comparison, Finding, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
    SEGMENT_BYTES, Setting, TopicFacts,
};
use sizegate_policy::families::{MemberRecords, gaps, is_aligned};

/// A topic config to raise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConfigIncrease {
    /// The topic.
    pub topic: String,
    /// The name of the config.
    pub key: &'static str,
    /// The current value.
    pub from: u64,
    /// The required value.
    pub to: u64,
    /// The reason for the change.
    pub reason: String,
}

/// The changes to make, and the members that are skipped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct AlignPlan {
    /// The changes, sorted by topic. Within a topic, `segment.bytes` precedes `max.message.bytes`.
    pub changes: Vec<ConfigIncrease>,
    /// The required changes that exceed the ceiling.
    pub above_ceiling: Vec<ConfigIncrease>,
    /// The members that receive originals of any size from an offloading main topic and do not
    /// offload themselves. No limit would be large enough for them.
    pub inline: Vec<String>,
    /// The members that are skipped because a limit could not be read.
    pub unread: Vec<String>,
    /// The detected members whose limits are too small. They are included only on request.
    pub detected: Vec<String>,
    /// The topics and patterns of configured families that match no topic.
    pub missing: Vec<String>,
    /// The retry and dead-letter topics that belong to no family.
    pub without_family: Vec<String>,
    /// The gaps that remain after the changes, because no topic config closes them.
    pub misaligned: Vec<Finding>,
}

/// Plans the changes for all configured families and, if `detected` is set, for detected ones.
/// Raising a member that is itself a main topic affects its own members, so the plan covers those
/// too and a second run has nothing to do.
pub fn plan(comparison: &Comparison<'_>, ceiling: Option<u64>, detected: bool) -> AlignPlan {
    let mut plan = plan_round(comparison, ceiling, detected);
    plan.missing = super::families::missing_topics(comparison);
    plan.without_family = comparison.topics_without_family();
    let mut facts = comparison.facts.clone();
    // Follow chains of families. The number of rounds is bounded, because a cycle would never
    // converge.
    for _ in 0..comparison.policy.families().all().len() {
        for change in &plan.changes {
            apply(&mut facts, change);
        }
        let Ok(updated) = Comparison::new(comparison.config, &facts) else {
            break;
        };
        let next = plan_round(&updated, ceiling, detected);
        let is_stable = next.changes.is_empty();
        plan.merge(next);
        if is_stable {
            break;
        }
    }
    plan
}

/// Applies a change to the local copy of the cluster's settings.
fn apply(facts: &mut ClusterFacts, change: &ConfigIncrease) {
    let mut topics = facts.topics.iter_mut();
    let Some(topic) = topics.find(|topic| *topic.name == *change.topic) else {
        return;
    };
    topic.set_limit(change.key, change.to);
}

impl AlignPlan {
    /// Merges in the plan of the next round, which assumes that this plan has been applied.
    fn merge(&mut self, next: Self) {
        let keep_original_from = |mut change: ConfigIncrease, planned: &[ConfigIncrease]| {
            let same = |existing: &&ConfigIncrease| {
                existing.topic == change.topic && existing.key == change.key
            };
            if let Some(existing) = planned.iter().find(same) {
                change.from = existing.from;
            }
            change
        };
        self.above_ceiling = next
            .above_ceiling
            .into_iter()
            .map(|change| keep_original_from(change, &self.changes))
            .collect();
        for change in next.changes {
            let change = keep_original_from(change, &self.changes);
            self.changes
                .retain(|existing| existing.topic != change.topic || existing.key != change.key);
            self.changes.push(change);
        }
        self.changes
            .sort_by(|a, b| (&a.topic, apply_order(a.key)).cmp(&(&b.topic, apply_order(b.key))));
        self.misaligned = next.misaligned;
        self.inline = next.inline;
        self.unread = next.unread;
        self.detected = next.detected;
    }
}

/// Runs one round of [`plan`], based on the current limits.
fn plan_round(comparison: &Comparison<'_>, ceiling: Option<u64>, detected: bool) -> AlignPlan {
    let mut plan = AlignPlan::default();
    let mut wanted: BTreeMap<(String, Option<usize>), ConfigIncrease> = BTreeMap::new();
    for family in comparison.policy.families().all() {
        for member in &family.members {
            let records = comparison
                .policy
                .member_records(&family.main, &member.topic);
            let is_included = member.membership == Membership::Configured || detected;
            if records == MemberRecords::Originals && is_included {
                plan.inline.push(member.topic.to_string());
                continue;
            }
            let Some(changes) = member_changes(comparison, &family.main, &member.topic) else {
                plan.unread.push(member.topic.to_string());
                continue;
            };
            if !is_included {
                let gaps = gaps(&comparison.policy, &family.main, &member.topic, |topic| {
                    comparison.learned(topic)
                });
                if !changes.is_empty() || is_aligned(records, &gaps) == Some(false) {
                    plan.detected.push(member.topic.to_string());
                }
                continue;
            }
            for change in changes {
                // A dead-letter topic shared by several families needs the largest of their
                // requirements.
                let entry = wanted.entry((change.topic.clone(), apply_order(change.key)));
                let existing = entry.or_insert_with(|| change.clone());
                if change.to > existing.to {
                    *existing = change;
                }
            }
        }
    }
    for change in wanted.into_values() {
        if ceiling.is_some_and(|ceiling| change.to > ceiling) {
            plan.above_ceiling.push(change);
        } else {
            plan.changes.push(change);
        }
    }
    for list in [&mut plan.unread, &mut plan.detected, &mut plan.inline] {
        list.sort();
        list.dedup();
    }
    plan.misaligned = super::families::misaligned(comparison, |member| {
        let mut reported = plan
            .above_ceiling
            .iter()
            .map(|change| &change.topic)
            .chain(&plan.inline);
        (member.membership == Membership::Configured || detected)
            && !reported.any(|topic| **topic == *member.topic)
    });
    plan
}

/// Returns the position of a config in the order in which a topic's configs are set.
fn apply_order(key: &str) -> Option<usize> {
    [
        SEGMENT_BYTES,
        MAX_MESSAGE_BYTES,
        MAX_DECOMPRESSED_MESSAGE_BYTES,
    ]
    .iter()
    .position(|existing| *existing == key)
}

/// Returns the changes that a member needs; `None` if a limit could not be read.
fn member_changes(
    comparison: &Comparison<'_>,
    main: &str,
    member: &str,
) -> Option<Vec<ConfigIncrease>> {
    let limit = comparison.accepted_batch_limit(main)?;
    let facts = comparison.topic(member)?;
    let declared = facts.max_message_bytes()?;
    let headroom = comparison.policy.families().headroom_bytes();
    let needed = comparison.needed_of_member(main, member)?;
    let are_tickets = matches!(
        comparison.policy.member_records(main, member),
        MemberRecords::Tickets { .. }
    );
    let mut changes = Vec::new();
    if let Some(segment) = facts.segment_bytes().filter(|set| set.value() < needed) {
        changes.push(raise(facts, SEGMENT_BYTES, segment, needed, || {
            format!(
                "a batch must fit into one segment, and {MAX_MESSAGE_BYTES} must be {}",
                grouped(needed)
            )
        }));
    }
    if declared.value() < needed {
        changes.push(raise(facts, MAX_MESSAGE_BYTES, declared, needed, || {
            if are_tickets {
                return format!(
                    "{main} offloads, so its failed records arrive here as tickets or as values too small to offload, \
                     plus {} bytes of headers",
                    grouped(headroom)
                );
            }
            let record_bytes = needed.saturating_sub(headroom);
if record_bytes < limit.value {
return format!(
"{main} accepts records of up to {} bytes, and they arrive here with {} bytes of additional headers",
grouped(record_bytes),
grouped(headroom)
);
}
format!(
                "{main} accepts {} bytes (source={}), and its failed records arrive here with {} bytes of additional \
                 headers",
                grouped(limit.value),
                limit.source,
                grouped(headroom)
            )
        }));
    }
    if let Some((gap, needed)) = comparison.decompression_gap(main, member)
        && let Some(own) = facts.max_decompressed_message_bytes()
    {
        changes.push(raise(
            facts,
            MAX_DECOMPRESSED_MESSAGE_BYTES,
            own,
            needed,
            || {
                format!(
                    "{main} accepts records of {} bytes after decompression",
                    grouped(gap.main_bytes.unwrap_or(0))
                )
            },
        ));
    }
    Some(changes)
}

fn raise(
    facts: &TopicFacts,
    key: &'static str,
    from: &Setting<u64>,
    to: u64,
    reason: impl FnOnce() -> String,
) -> ConfigIncrease {
    ConfigIncrease {
        topic: facts.name.to_string(),
        key,
        from: from.value(),
        to,
        reason: reason(),
    }
}
