//! Checks how long the topics that hold tickets retain them, and which of their settings conflict
//! with the claim check.
//!
//! `holding` lists those topics, and `fallback` checks that each has a fallback topic. [`keys`] and
//! [`expiring`] check tickets that were read from the cluster.

pub mod expiring;
mod fallback;
mod holding;
pub mod keys;

use std::time::Duration;

use sizegate_config::{ClaimCheck, Lifetime};
use sizegate_ticket::{RetentionCoverage, RetentionRequirement};

pub use self::fallback::{DEFAULT_FALLBACK_SUFFIX, fallback_names};
use self::fallback::{fallback_settings, missing_fallbacks};
pub use self::holding::{HolderRole, TicketHolder, holders, redeem_settings};
use super::{
    CLEANUP_POLICY, ComparedValue, Comparison, Finding, FindingRule, Fix, Occurrence, RETENTION_MS,
    Severity, prerequisites,
};
use sizegate_policy::families::MemberRecords;
use sizegate_policy::lifetime::{Outliving, Placement};

/// Advises how to stop issuing tickets that expire, without stranding the existing ones.
fn stop_expiring(claim: &ClaimCheck, topic: &str) -> Fix {
    Fix::naming(
        "set `offload: {lifetime: reference}` in the rule that offloads ",
        &[topic],
        &format!(
            "{}, or stop offloading with `action: redeem`. With either, produce the existing large values again before \
             claim_check.retention ends if they are needed for longer",
            prerequisites::reference_store(claim)
        ),
    )
}

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Occurrence>) {
    let Some(claim) = &comparison.config.claim_check else {
        return;
    };
    let held = holders(comparison, Duration::ZERO);
    for holder in &held {
        for mut finding in retention_findings(comparison, claim, holder) {
            if finding.rule != FindingRule::ClaimCompactedFallback {
                finding.why += consequence(comparison, holder);
            }
            found.push(finding);
        }
    }
    found.extend(missing_fallbacks(comparison, claim, &held));
    inline_members(comparison, found);
}

/// Returns the sentence on what happens to the values of a topic that would outlive their objects.
fn consequence(comparison: &Comparison<'_>, holder: &TicketHolder<'_>) -> &'static str {
    if holder.role != HolderRole::Own {
        return "";
    }
    match comparison.placement(holder.topic) {
        Some(Placement::Limited(Outliving {
            room_bytes: None, ..
        })) => {
            " sizegate therefore offloads none of the topic's values, and refuses a batch above its limits."
        }
        Some(Placement::LastResort(_)) => {
            " sizegate therefore offloads this member's values only from a batch that the broker would refuse. If the family is \
             declared, its main topic refuses values of that size."
        }
        Some(Placement::Store(_) | Placement::Limited(_) | Placement::Postponed(_)) | None => "",
    }
}

/// Compares the retention settings of a topic with the lifetime of its tickets' objects.
fn retention_findings(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
) -> Vec<Occurrence> {
    // No retention covers a topic that keeps records indefinitely. Such a topic is accepted once it
    // receives no further tickets that expire.
    let is_offloaded_by_age = holder.lifetime == Lifetime::Age
        && comparison.policy.offloading_by_age(holder.topic).is_some();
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
        !holder.allows_any_retention()
            && need.cover() == RetentionCoverage::Short
            && (is_offloaded_by_age || need.needed.is_some())
    });
    let declare = || {
        Fix::naming(
            "If these tickets were issued with `lifetime: reference`, declare that in a rule for ",
            &[holder.topic],
            " with `action: redeem` and `offload: {lifetime: reference}`",
        )
    };
    let finding = |need| Occurrence {
        also: (!is_offloaded_by_age && claim.reference_store.is_some()).then(declare),
        ..short_retention(claim, holder, &need)
    };
    short.map(finding).into_iter().collect()
}

/// Finds a compacted topic whose lost records would be skipped, which silently changes the latest
/// value of their keys.
fn compacted_fallback(claim: &ClaimCheck, holder: &TicketHolder<'_>) -> Option<Occurrence> {
    let settings = fallback_settings(claim);
    if holder.role != HolderRole::Own || settings.is_empty() {
        return None;
    }
    Some(Occurrence {
        severity: Severity::Error,
        rule: FindingRule::ClaimCompactedFallback,
        topics: vec![holder.holder.to_string()],
        values: settings
            .iter()
            .map(|key| ComparedValue::new("claim_check.fallback", key, "fallback", "config"))
            .collect(),
        why: "If the topic's consumers skipped a record whose object is lost, they would treat the key's previous value as \
              its latest. sizegate therefore holds them at that record instead of using the fallback topic."
            .to_owned(),
        fix: stop_expiring(claim, holder.topic).introduced_by(&format!(
            "Set claim_check: {{fallback: {{{}}}}} (or pass), or ",
            Vec::from_iter(settings.iter().map(|key| format!("{key}: hold"))).join(", "),
        )),
        also: None,
    })
}

fn compacted(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
) -> Occurrence {
    let why = match holder.role {
        HolderRole::Fallback => {
            "The fallback topic is compacted and keeps only the latest record of each key. If two values with the \
             same key are lost, only one is recorded."
        }
        _ => {
            "A compacted topic keeps the latest record of each key indefinitely, but the objects of its tickets expire."
        }
    };
    Occurrence {
        severity: Severity::Error,
        rule: FindingRule::ClaimCompacted,
        topics: vec![holder.holder.to_string()],
        values: vec![ComparedValue::new(
            &*holder.holder,
            CLEANUP_POLICY,
            "compact",
            "topic",
        )],
        why: why.to_owned(),
        fix: match holder.role {
            HolderRole::Own => stop_expiring(claim, holder.topic)
                .introduced_by("Remove `compact` from the topic's cleanup.policy, or "),
            _ => comparison.stop_compacting(&holder.holder),
        },
        also: matches!(holder.role, HolderRole::Member(_) | HolderRole::Copy)
            .then(|| stop_expiring(claim, holder.topic).introduced_by("Alternatively, ")),
    }
}

fn short_retention(
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
    need: &RetentionRequirement,
) -> Occurrence {
    let retention = holder.facts.retention_ms();
    let values = vec![
        ComparedValue::new(
            &*holder.holder,
            RETENTION_MS,
            retention.map_or_default(|setting| setting.value().to_string()),
            retention.map_or("", |setting| setting.source().label()),
        ),
        ComparedValue::new(
            "claim_check",
            "retention",
            sizegate_config::duration_text(claim.retention),
            "config",
        ),
    ];
    let (why, fix) = match need.needed.zip(need.advised()) {
        Some((needed, advised)) => {
            let needed = format_days(needed);
            let advised = format_days(advised);
            (
                format!(
                    "A ticket can remain in the topic for retention.ms plus segment.ms. With one day for clock skew, its \
                     object is needed for {needed}, but is only guaranteed to be kept for {}.",
                    format_days(claim.retention)
                ),
                Fix::naming(
                    &format!(
                        "Set claim_check: {{retention: {advised}}}, which includes a day's margin, and make the store's \
                         lifecycle expiry at least as long; or offload "
                    ),
                    &[holder.topic],
                    &format!(
                        " with `lifetime: reference`{}",
                        prerequisites::reference_store(claim)
                    ),
                ),
            )
        }
        None => (
            "The topic keeps records indefinitely, but the objects of its tickets expire."
                .to_owned(),
            stop_expiring(claim, holder.topic)
                .introduced_by("Set a finite retention.ms on the topic, or "),
        ),
    };
    Occurrence {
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
fn inline_members(comparison: &Comparison<'_>, found: &mut Vec<Occurrence>) {
    for family in comparison.policy.families().all() {
        let Some(main) = comparison.policy.offload_in_effect(&family.main) else {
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
        found.push(Occurrence {
            severity: Severity::Warning,
            rule: FindingRule::ClaimMemberInline,
            values: vec![ComparedValue::new(
                &*family.main,
                "offload above",
                main.above_bytes,
                "config",
            )],
            why: "A consumer that receives an original value from the main topic writes it to the retry or dead-letter topic at \
                  full size. No offloading rule applies to that topic, so it may refuse the record or store the whole value."
                .to_owned(),
            fix: Fix::naming(
                "Add a first rule with `action: offload` for ",
                &inline,
                &format!(", like the main topic's rule{}", prerequisites::first_rule(comparison.config, &inline)),
            ),
            topics: inline,
            also: None,
        });
    }
}
