//! Checks the topics that hold tickets: offloading topics, their fallback topics and their family members. The checks
//! cover how long each topic retains a ticket and which settings conflict with the claim check.

pub mod keys;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sizegate_config::families::MemberKind;
use sizegate_config::{ClaimCheck, Offload, Redeem, UnredeemedAction};
use sizegate_ticket::{RetentionCoverage, RetentionRequirement};

use super::{
    CLEANUP_POLICY, ComparedValue, Comparison, Finding, FindingRule, MaxRecordAge, RETENTION_MS,
    Severity, TopicRetention,
};

/// The relation of a topic that holds tickets to the topic whose values were offloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderRole {
    /// The offloading topic itself.
    Own,
    /// The offloading topic's fallback topic.
    Fallback,
    /// A retry or dead-letter topic whose producer receives tickets.
    Member(MemberKind),
}

impl HolderRole {
    /// Returns the label used in tables and JSON.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Fallback => "fallback",
            Self::Member(kind) => kind.label(),
        }
    }
}

/// A topic that holds tickets.
#[derive(Debug, Clone)]
pub struct TicketHolder<'a> {
    /// The topic whose values the tickets refer to.
    pub topic: &'a str,
    /// The topic that stores the tickets.
    pub holder: Arc<str>,
    /// The relation of `holder` to `topic`.
    pub role: HolderRole,
    /// The retention settings of `holder`.
    pub kept: &'a TopicRetention,
    /// The object retention that those settings require; `None` if they could not be read.
    pub need: Option<RetentionRequirement>,
}

impl TicketHolder<'_> {
    /// Returns whether the topic is compacted, in which case a ticket may remain in it forever.
    pub fn is_compacted(&self) -> bool {
        let cleanup = self.kept.cleanup.as_ref();
        cleanup.is_some_and(|cleanup| cleanup.value().compacts)
    }
}

/// The default of `claim_check.fallback.topic`, without the topic's name.
pub const DEFAULT_FALLBACK_SUFFIX: &str = ".claim.missing";

/// Returns the configured name and the default name of a topic's fallback topic.
pub fn fallback_names(claim: &ClaimCheck, topic: &str) -> BTreeSet<String> {
    [
        claim.fallback_of(topic),
        format!("{topic}{DEFAULT_FALLBACK_SUFFIX}"),
    ]
    .into()
}

/// Returns the settings of the rule that offloads a topic or, with `action: redeem`, only redeems it.
pub fn redeem_settings<'a>(comparison: &'a Comparison<'_>, topic: &str) -> Option<&'a Offload> {
    let policy = &comparison.policy;
    policy.may_offload(topic).or_else(|| {
        let fallback = &comparison.config.claim_check.as_ref()?.fallback.topic;
        let is_fallback = match fallback.split_once("{topic}") {
            Some((before, after)) => topic.starts_with(before) && topic.ends_with(after),
            None => topic == fallback,
        };
        if is_fallback || topic.starts_with("__") {
            return None;
        }
        let mut rules = policy
            .rules_for_some_clients(topic)
            .chain(policy.rule_for(topic));
        rules.find_map(|rule| rule.offload.as_ref())
    })
}

/// Advises how to stop offloading a topic without stranding the tickets in it.
fn stop_offloading(topic: &str) -> String {
    format!(
        "stop offloading {topic}: give it a rule with `action: redeem`, and produce its large values again before \
         claim_check.retention ends if they are needed for longer"
    )
}

/// Returns every topic that may hold tickets. `lag` is the maximum consumer lag to allow for.
pub fn holders<'a>(comparison: &'a Comparison<'a>, lag: Duration) -> Vec<TicketHolder<'a>> {
    let Some(claim) = &comparison.config.claim_check else {
        return Vec::new();
    };
    let mut holders = Vec::new();
    for facts in &comparison.facts.topics {
        let Some(offload) = redeem_settings(comparison, &facts.name) else {
            continue;
        };
        let mut push = |name: &str, role: HolderRole| {
            if let Some(holder) = comparison.topic(name) {
                holders.push(TicketHolder {
                    topic: &facts.name,
                    holder: Arc::clone(&holder.name),
                    role,
                    kept: &holder.kept,
                    need: required_retention(&holder.kept, lag, claim.retention),
                });
            }
        };
        push(&facts.name, HolderRole::Own);
        push(&claim.fallback_of(&facts.name), HolderRole::Fallback);
        let family = comparison.policy.families().of_main(&facts.name);
        if let Some(family) = family.filter(|_| gets_tickets(offload)) {
            for member in &family.members {
                push(&member.topic, HolderRole::Member(member.kind));
            }
        }
    }
    holders
}

/// Compares a topic's retention with `objects`, the retention of its tickets' objects. Returns `None` if the topic's
/// settings could not be read.
pub fn required_retention(
    kept: &TopicRetention,
    lag: Duration,
    objects: Duration,
) -> Option<RetentionRequirement> {
    let max_age = match kept.longest()? {
        MaxRecordAge::AtMost(time) => Some(time),
        MaxRecordAge::ForEver => None,
    };
    Some(RetentionRequirement::new(max_age, lag, objects))
}

/// Returns whether some consumers receive tickets. They may include the ones that write retries and dead letters.
fn gets_tickets(offload: &Offload) -> bool {
    offload.redeem != Redeem::All
}

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let Some(claim) = &comparison.config.claim_check else {
        return;
    };
    let held = holders(comparison, Duration::ZERO);
    for holder in &held {
        // No retention covers a topic that keeps records indefinitely. The fix for that is to stop offloading it.
        let is_offloaded = comparison.policy.may_offload(holder.topic).is_some();
        if holder.is_compacted() {
            if is_offloaded || holder.role == HolderRole::Fallback {
                found.push(compacted(comparison, holder));
                found.extend(compacted_fallback(claim, holder));
            }
        } else if let Some(need) = holder.need
            && need.cover() == RetentionCoverage::Short
            && (is_offloaded || need.needed.is_some())
        {
            found.push(short_retention(claim, holder, &need));
        }
    }
    found.extend(missing_fallbacks(comparison, claim, &held));
    inline_members(comparison, found);
}

/// Returns the `claim_check.fallback` settings that decide what happens to a record whose object is lost.
fn loss_settings(claim: &ClaimCheck) -> [(&'static str, UnredeemedAction); 2] {
    let fallback = &claim.fallback;
    [
        ("on_missing", fallback.on_missing),
        ("on_corrupt", fallback.on_corrupt),
    ]
}

/// Returns the `claim_check.fallback` settings that send records to the fallback topic.
fn fallback_settings(claim: &ClaimCheck) -> Vec<&'static str> {
    let all = loss_settings(claim).into_iter();
    let to_fallback = all.filter(|(_, action)| *action == UnredeemedAction::Fallback);
    to_fallback.map(|(key, _)| key).collect()
}

/// Finds a compacted topic whose lost records would be skipped, which silently changes the latest value of their keys.
fn compacted_fallback(claim: &ClaimCheck, holder: &TicketHolder<'_>) -> Option<Finding> {
    let settings = fallback_settings(claim);
    if holder.role != HolderRole::Own || settings.is_empty() {
        return None;
    }
    Some(Finding {
        severity: Severity::Error,
        rule: FindingRule::ClaimCompactedFallback,
        topics: vec![holder.holder.to_string()],
        values: settings
            .iter()
            .map(|key| ComparedValue::new("claim_check.fallback", key, "fallback", "config"))
            .collect(),
        why: format!(
            "If consumers of {} skipped a record whose object is lost, they would treat the key's previous value as \
             its latest. sizegate therefore holds them at that record instead of using the fallback topic.",
            holder.holder
        ),
        fix: format!(
            "Set claim_check: {{fallback: {{{}}}}} (or pass), or {}",
            settings
                .iter()
                .map(|key| format!("{key}: hold"))
                .collect::<Vec<_>>()
                .join(", "),
            stop_offloading(holder.topic)
        ),
        also: None,
    })
}

/// Finds redeemed topics whose fallback topic does not exist. A lost record would block their consumers.
fn missing_fallbacks(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    held: &[TicketHolder<'_>],
) -> Vec<Finding> {
    let settings = fallback_settings(claim);
    let own = held.iter().filter(|holder| holder.role == HolderRole::Own);
    own.filter_map(|holder| {
        let topic = holder.topic;
        let offload = redeem_settings(comparison, topic)?;
        let fallback = claim.fallback_of(topic);
        let is_needed = offload.redeem != Redeem::Nobody && !settings.is_empty();
        if !is_needed || comparison.topic(&fallback).is_some() {
            return None;
        }
        Some(Finding {
            severity: Severity::Error,
            rule: FindingRule::ClaimFallbackMissing,
            topics: vec![topic.to_owned()],
            values: vec![ComparedValue::new(
                "claim_check.fallback",
                "topic",
                claim.fallback.topic.as_str(),
                "config",
            )],
            why: format!(
                "{topic}: its fallback topic {fallback} does not exist or is not visible to cluster.admin. A record \
                 whose object is lost blocks its consumers."
            ),
            fix: comparison.commands().create_topic(
                &fallback,
                &[(CLEANUP_POLICY, "delete"), (RETENTION_MS, "2592000000")],
            ),
            also: None,
        })
    })
    .collect()
}

fn compacted(comparison: &Comparison<'_>, holder: &TicketHolder<'_>) -> Finding {
    let why = match holder.role {
        HolderRole::Fallback => {
            "The fallback topic is compacted and keeps only the latest record of each key. If two values with the \
             same key are lost, only one is recorded."
                .to_owned()
        }
        _ => format!(
            "A compacted topic keeps the latest record of each key indefinitely, but the objects of {} expire. The \
             tickets of its oldest keys will refer to deleted objects.",
            holder.topic
        ),
    };
    Finding {
        severity: Severity::Error,
        rule: FindingRule::ClaimCompacted,
        topics: vec![holder.holder.to_string()],
        values: vec![ComparedValue::new(
            &*holder.holder,
            CLEANUP_POLICY,
            "compact",
            "topic",
        )],
        why,
        fix: match holder.role {
            HolderRole::Own => format!(
                "Remove `compact` from the cleanup.policy of {}, or {}",
                holder.topic,
                stop_offloading(holder.topic)
            ),
            _ => comparison.commands().set_cleanup(&holder.holder, "delete"),
        },
        also: None,
    }
}

fn short_retention(
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
    need: &RetentionRequirement,
) -> Finding {
    let retention = holder.kept.retention_ms.as_ref();
    let values = vec![
        ComparedValue::new(
            &*holder.holder,
            RETENTION_MS,
            retention.map_or_else(String::new, |setting| setting.value().to_string()),
            retention.map_or("", |setting| setting.source().label()),
        ),
        ComparedValue::new(
            "claim_check",
            "retention",
            sizegate_config::duration_text(claim.retention),
            "config",
        ),
    ];
    let (why, fix) = match need.needed {
        Some(needed) => {
            let needed = format_days(needed);
            (
                format!(
                    "A ticket can remain in {} for retention.ms plus segment.ms. With one day for clock skew, its \
                     object is needed for {needed}, but is only guaranteed to be kept for {}.",
                    holder.holder,
                    format_days(claim.retention)
                ),
                format!(
                    "Set claim_check: {{retention: {needed}}}, and make the store's lifecycle expiry at least as long"
                ),
            )
        }
        None => (
            format!(
                "{} keeps records indefinitely, but the objects of {} expire.",
                holder.holder, holder.topic
            ),
            format!(
                "Set a finite retention.ms on {}, or {}",
                holder.holder,
                stop_offloading(holder.topic)
            ),
        ),
    };
    Finding {
        severity: Severity::Error,
        rule: FindingRule::ClaimRetentionShort,
        topics: vec![holder.holder.to_string()],
        values,
        why,
        fix,
        also: None,
    }
}

/// Formats a duration as whole days, rounded up.
pub fn format_days(time: Duration) -> String {
    format!("{}d", time.as_secs().div_ceil(86_400))
}

/// Finds family members that do not offload although their main topic does.
fn inline_members(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    for family in comparison.policy.families().all() {
        let Some(main) = comparison.policy.may_offload(&family.main) else {
            continue;
        };
        let inline: Vec<String> = family
            .members
            .iter()
            .filter(|member| comparison.policy.may_offload(&member.topic).is_none())
            .map(|member| member.topic.to_string())
            .collect();
        if inline.is_empty() {
            continue;
        }
        found.push(Finding {
            severity: Severity::Warning,
            rule: FindingRule::ClaimMemberInline,
            values: vec![ComparedValue::new(
                &*family.main,
                "offload above",
                main.above_bytes,
                "config",
            )],
            why: format!(
                "A consumer that receives an original value from {} writes it to the retry or dead-letter topic at \
                 full size. That topic does not offload, so it either refuses the record or stores the whole value.",
                family.main
            ),
            fix: format!(
                "Add a rule with `action: offload` for {}, like the rule for {}",
                inline.join(" "),
                family.main
            ),
            topics: inline,
            also: None,
        });
    }
}
