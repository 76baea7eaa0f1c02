//! Finds topics whose tickets are redeemed but whose fallback topic does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sizegate_config::{ClaimCheck, Redeem, UnredeemedAction};

use super::holding::{HolderRole, TicketHolder, redeem_settings};
use crate::findings::{
    CLEANUP_POLICY, ComparedValue, Comparison, FindingRule, Fix, Occurrence, RETENTION_MS, Severity,
};
use sizegate_policy::libraries::internal_topics::{InternalTopicOwner, internal_topic_owner};
use sizegate_protocol::vocabulary::SEGMENT_MS;

/// The proposed `retention.ms` of a fallback topic, which leaves a month for repairs.
const FALLBACK_RETENTION: Duration = Duration::from_hours(30 * 24);
/// The proposed `segment.ms` of a fallback topic.
const FALLBACK_SEGMENT: Duration = Duration::from_hours(24);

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

/// Returns the `claim_check.fallback` settings that decide what happens to a record whose object is
/// lost.
fn loss_settings(claim: &ClaimCheck) -> [(&'static str, UnredeemedAction); 2] {
    let fallback = &claim.fallback;
    [
        ("on_missing", fallback.on_missing),
        ("on_corrupt", fallback.on_corrupt),
    ]
}

/// Returns the `claim_check.fallback` settings that send records to the fallback topic.
pub(super) fn fallback_settings(claim: &ClaimCheck) -> Vec<&'static str> {
    let all = loss_settings(claim).into_iter();
    let to_fallback = all.filter(|(_, action)| *action == UnredeemedAction::Fallback);
    to_fallback.map(|(key, _)| key).collect()
}

/// Reports each missing fallback topic once, with the topics whose consumers a lost record would
/// block.
pub(super) fn missing_fallbacks(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    held: &[TicketHolder<'_>],
) -> Vec<Occurrence> {
    if fallback_settings(claim).is_empty() {
        return Vec::new();
    }
    let mut missing: BTreeMap<String, Vec<&TicketHolder<'_>>> = BTreeMap::new();
    for holder in held.iter().filter(|holder| is_redeemed(comparison, holder)) {
        let fallback = claim.fallback_of(&holder.holder);
        if comparison.topic(&fallback).is_none() {
            missing.entry(fallback).or_default().push(holder);
        }
    }
    let findings = missing
        .iter()
        .map(|(fallback, holders)| missing_fallback(comparison, claim, fallback, holders));
    findings.collect()
}

/// Returns whether the holder's tickets are valid in it and are redeemed for some consumer.
fn is_redeemed(comparison: &Comparison<'_>, holder: &TicketHolder<'_>) -> bool {
    let is_valid = match holder.role {
        HolderRole::Own | HolderRole::Copy => true,
        HolderRole::Member(_) => comparison
            .policy
            .trusts_copies(holder.topic, &holder.holder),
        HolderRole::Fallback => false,
    };
    is_valid
        && redeem_settings(comparison, &holder.holder)
            .is_none_or(|offload| offload.redeem != Redeem::Nobody)
}

fn missing_fallback(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    fallback: &str,
    holders: &[&TicketHolder<'_>],
) -> Occurrence {
    let topics: BTreeSet<&str> = holders.iter().map(|holder| &*holder.holder).collect();
    let is_streams_topic =
        |topic: &&str| internal_topic_owner(topic, false) == Some(InternalTopicOwner::Streams);
    let suggests_sharing = claim.fallback.topic != fallback && topics.iter().any(is_streams_topic);
    let [retention_ms, segment_ms] =
        [FALLBACK_RETENTION, FALLBACK_SEGMENT].map(|time| time.as_millis().to_string());
    let configs = [
        (CLEANUP_POLICY, "delete"),
        (RETENTION_MS, &retention_ms),
        (SEGMENT_MS, &segment_ms),
    ];
    let (state, fix) = if comparison.is_hidden(fallback) {
        let operations = ["Describe", "DescribeConfigs", "Read", "Write"];
        (
            "is hidden from cluster.admin, and may not exist",
            comparison.grant(&operations, fallback),
        )
    } else {
        let create = |fallback: &str| comparison.commands().create_topic(fallback, &configs);
        ("does not exist", Fix::command(fallback, create))
    };
    Occurrence {
        severity: Severity::Error,
        rule: FindingRule::ClaimFallbackMissing,
        topics: topics.into_iter().map(str::to_owned).collect(),
        values: vec![ComparedValue::new("claim_check.fallback", "topic", claim.fallback.topic.as_str(), "config")],
        why: format!("The topic's fallback topic {state}. A record whose object is lost blocks its consumers."),
        fix,
        also: suggests_sharing.then(|| {
            "Kafka Streams adds internal topics as its topology changes. To cover them all with one fallback topic, set \
             claim_check: {fallback: {topic: claim.missing}} and create that topic"
                .into()
        }),
    }
}
