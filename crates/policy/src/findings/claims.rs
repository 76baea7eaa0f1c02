//! Checks how long the topics that hold tickets retain them, and which of their settings conflict with the claim check.
//!
//! `holding` lists those topics, and `fallback` checks that each has a fallback topic. [`keys`] and [`expiring`] check
//! tickets that were read from the cluster.

pub mod expiring;
mod fallback;
mod holding;
pub mod keys;

use std::collections::BTreeSet;
use std::time::Duration;

use sizegate_config::{ClaimCheck, Lifetime};
use sizegate_ticket::{RetentionCoverage, RetentionRequirement};

pub use self::fallback::{DEFAULT_FALLBACK_SUFFIX, fallback_names};
use self::fallback::{fallback_settings, missing_fallbacks};
pub use self::holding::{HolderRole, TicketHolder, holders, redeem_settings, required_retention};
use super::{
    CLEANUP_POLICY, ComparedValue, Comparison, Finding, FindingRule, RETENTION_MS, Severity,
    prerequisites,
};
use crate::families::MemberRecords;

/// Advises how to stop issuing tickets that expire, without stranding the existing ones.
fn stop_expiring(claim: &ClaimCheck, topic: &str) -> String {
    let store = prerequisites::reference_store(Some(claim));
    format!(
        "set `offload: {{lifetime: reference}}` in the rule that offloads {topic}{store}, or stop offloading {topic} with \
         `action: redeem`. With either, produce its existing large values again before claim_check.retention ends if \
         they are needed for longer"
    )
}

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let Some(claim) = &comparison.config.claim_check else {
        return;
    };
    let held = holders(comparison, Duration::ZERO);
    // Many topics may share a fallback topic.
    let mut reported = BTreeSet::new();
    for holder in &held {
        let findings = retention_findings(comparison, claim, holder);
        if !findings.is_empty()
            && (holder.role != HolderRole::Fallback || reported.insert(&holder.holder))
        {
            found.extend(findings);
        }
    }
    found.extend(missing_fallbacks(comparison, claim, &held));
    inline_members(comparison, found);
}

/// Compares the retention settings of a topic with the lifetime of its tickets' objects.
fn retention_findings(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
) -> Vec<Finding> {
    // No retention covers a topic that keeps records indefinitely. Such a topic is accepted once it receives no
    // further tickets that expire.
    let is_offloaded_by_age = comparison.policy.offloading_by_age(holder.topic).is_some();
    if holder.is_compacted() {
        if !is_offloaded_by_age && holder.role != HolderRole::Fallback {
            return Vec::new();
        }
        let findings = [
            Some(compacted(comparison, claim, holder)),
            compacted_fallback(claim, holder),
        ];
        return findings.into_iter().flatten().collect();
    }
    let short = holder.need.filter(|need| {
        holder.lifetime == Lifetime::Age
            && need.cover() == RetentionCoverage::Short
            && (is_offloaded_by_age || need.needed.is_some())
    });
    let finding = |need| {
        Finding {
        also: (!is_offloaded_by_age).then(|| {
            format!(
                "If these tickets were issued with `lifetime: reference`, declare that in a rule for {} with `action: \
                 redeem` and `offload: {{lifetime: reference}}`",
                holder.topic
            )
        }).filter(|_| claim.reference_store.is_some()),
        ..short_retention(claim, holder, &need)
    }
    };
    short.map(finding).into_iter().collect()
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
            stop_expiring(claim, holder.topic)
        ),
        also: None,
    })
}

fn compacted(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
) -> Finding {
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
                stop_expiring(claim, holder.topic)
            ),
            _ => comparison.commands().set_cleanup(&holder.holder, "delete"),
        },
        also: matches!(holder.role, HolderRole::Member(_) | HolderRole::Copy)
            .then(|| format!("Alternatively, {}", stop_expiring(claim, holder.topic))),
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
                    "Set claim_check: {{retention: {needed}}}, and make the store's lifecycle expiry at least as long; \
                     or offload {} with `lifetime: reference`{}",
                    holder.topic,
                    prerequisites::reference_store(Some(claim))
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
                stop_expiring(claim, holder.topic)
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

/// Reports the dead-letter topics of share groups, if there are any.
pub fn share_dead_letters(topics: Vec<String>) -> Option<Finding> {
    (!topics.is_empty()).then(|| Finding {
        severity: Severity::Warning,
        rule: FindingRule::ClaimShareDeadLetters,
        topics,
        values: Vec::new(),
        why: "With errors.deadletterqueue.copy.record.enable, the broker copies a rejected record's ticket here and replaces \
              its headers. Consumers of the copy receive the ticket instead of the value."
            .to_owned(),
        fix: "Read the original record at the position in the copy's headers, with a consumer or \
              `sizegate claim redeem`".to_owned(),
        also: None,
    })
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
            .filter(|member| {
                comparison
                    .policy
                    .member_records(&family.main, &member.topic)
                    == MemberRecords::Originals
            })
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
                "Add a first rule with `action: offload` for {}, like the rule for {}{}",
                inline.join(" "),
                family.main,
                prerequisites::first_rule(comparison.config, &inline)
            ),
            topics: inline,
            also: None,
        });
    }
}
