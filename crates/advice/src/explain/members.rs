//! Checks whether the record would fit its topic's retry and dead-letter topics, and keeps those in
//! step with raised limits.

use sizegate_config::Redeem;
use sizegate_config::families::{Family, Membership};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Action, Gate, LimitSource};

use super::case::Case;
use super::changes::{Cure, Target};
use super::checks::Prediction;
use super::limits::setting_name;
use sizegate_policy::ClientRules;
use sizegate_policy::LearnedBatchLimit;
use sizegate_policy::commands::Commands;
use sizegate_policy::families::{Gap, LimitOwner, MemberRecords, gaps, own_limits};

/// The ways in which a record does not fit the members of its family.
#[derive(Default)]
pub(super) struct Misfits {
    /// A sentence on each limit that is too small.
    pub limits: Vec<String>,
    /// The command that raises the members' own limits, if any is too small.
    pub command: Option<String>,
    /// A sentence on each problem that depends on how the members' producer is configured.
    pub caveats: Vec<String>,
}

pub(super) fn misfits(case: &Case<'_>, prediction: &Prediction) -> Misfits {
    let policy = case.facts.policy;
    let topic = &case.question.topic;
    let mut found = Misfits::default();
    let mut has_detected = false;
    let Some(stored) = prediction.forwarded else {
        return found;
    };
    let is_redeemed = policy
        .offload_in_effect(topic)
        .is_none_or(|offload| offload.redeem != Redeem::Nobody);
    for reach in policy.reachable_members(topic, |_, _| true) {
        let member = &reach.member.topic;
        let stores_tickets = matches!(
            policy.member_records(topic, member),
            MemberRecords::Tickets { .. }
        );
        let record = if stores_tickets {
            stored
        } else {
            prediction.record
        };
        let needed = |gate: Gate| {
            record.alone_at(gate).saturating_add(if gate.grows() {
                reach.headroom_bytes
            } else {
                0
            })
        };
        let limit_bytes = case.facts.batch_limit_of(member).unwrap_or(u64::MAX);
        let too_large = |gate| {
            format!(
                "{} bytes including headroom and would not fit {member} ({}).",
                grouped(needed(gate)),
                grouped(limit_bytes)
            )
        };
        if needed(Gate::Batch) > limit_bytes {
            has_detected |= reach.member.membership == Membership::Detected;
            found.command = Some(Commands::new(case.facts.config).align(has_detected));
            found.limits.push(format!(
                "As a dead letter, the record is {}",
                too_large(Gate::Batch)
            ));
        } else if needed(Gate::Uncompressed) > limit_bytes {
            found.caveats.push(format!(
                "Dead letters are usually written uncompressed. The record is then {}",
                too_large(Gate::Uncompressed)
            ));
        }
        let own = policy.member_policy(member);
        let refuses = matches!(own.action, Action::Reject | Action::Divert);
        for limit in own.configured().filter(|limit| {
            refuses && limit.gate != Gate::Ratio && needed(limit.gate) > limit.value
        }) {
            found.limits.push(format!(
                "In {member}, the record needs {} for {}.",
                grouped(needed(limit.gate)),
                setting_name(limit)
            ));
        }
        let written = if is_redeemed {
            prediction.record
        } else {
            record
        };
        let estimate_bytes = written.estimate_bytes.saturating_add(reach.headroom_bytes);
        if let Some(bytes) = reach
            .family
            .writer_max_bytes
            .filter(|bytes| *bytes < estimate_bytes)
        {
            found.caveats.push(format!(
                "The producer that writes to {member} refuses the record if its max.request.size is below {} \
                 (assumed to be {}; declare the actual value as writer_max_request_size in families.members).",
                grouped(estimate_bytes),
                grouped(bytes)
            ));
        }
    }
    found
}

/// Returns a note if the question is about a declared member's dead letter that exceeds its main
/// topic's limit plus the headroom. Raising a limit for this one record would not help the next,
/// larger one.
pub(super) fn headroom_note(case: &Case<'_>, prediction: &Prediction) -> Option<String> {
    // If the member offloads, its limits do not cap the size of its dead letters.
    if case.policy.offload.is_some() {
        return None;
    }
    let limit = case.policy.inherited.as_ref()?.configured().find(|limit| {
        limit.source == LimitSource::Rule
            && limit.gate != Gate::Ratio
            && limit.gate.grows()
            && prediction.record.alone_at(limit.gate) > limit.value
    })?;
    Some(format!(
        "As a dead letter, this record exceeds its main topic's {} plus families.headroom ({} bytes together). If the \
         error handler adds that much, for example by encoding the record as base64, raise families.headroom to cover the \
         main topic's largest record, and run sizegate check --cluster.",
        limit.gate.limit_key(),
        grouped(limit.value)
    ))
}

/// Returns the cures that close an enforced family's gaps wherever `changed` lets its main topic
/// accept larger records than `original`. Without them, sizegate would refuse the topic's change or
/// lower its new limit, and `align` would fail.
pub(super) fn cures(original: &Case<'_>, changed: &Case<'_>) -> Vec<Cure> {
    let policy = changed.facts.policy;
    // A member without a rule of its own is raised in the rule of its main topic.
    let owner = policy.rule_owner(&changed.question.topic, &ClientRules::default());
    let mut cures = Vec::new();
    for reach in policy.reachable_members(owner, Family::enforces) {
        let main = &*reach.family.main;
        let member = &*reach.member.topic;
        let gaps_in =
            |case: &Case<'_>| gaps(case.facts.policy, main, member, |name| learned(case, name));
        let before = gaps_in(original);
        let has_grown = |gap: &Gap| {
            before.iter().any(|old| {
                (old.gate, old.holder) == (gap.gate, gap.holder) && old.main_bytes < gap.main_bytes
            })
        };
        let widened = gaps_in(changed)
            .into_iter()
            .filter(|gap| gap.is_open() && has_grown(gap));
        cures.extend(widened.filter_map(|gap| close(changed, main, member, &gap)));
    }
    cures
}

/// Returns the value that aligns a member's limit with its main topics, if `target` is a limit that
/// is too small for one of them.
pub(super) fn aligned_bytes(case: &Case<'_>, target: &Target) -> Option<u64> {
    let policy = case.facts.policy;
    let member = &case.question.topic;
    let mut needed = None;
    for family in policy.families().of_member(member) {
        for gap in gaps(policy, &family.main, member, |name| learned(case, name)) {
            if gap.is_open()
                && let Some(Cure::Raise(limit, bytes)) = close(case, &family.main, member, &gap)
                && limit == *target
            {
                needed = needed.max(Some(bytes));
            }
        }
    }
    needed
}

/// Returns the cure for one gap.
fn close(case: &Case<'_>, main: &str, member: &str, gap: &Gap) -> Option<Cure> {
    let needed_bytes = gap.member_bytes.saturating_add(gap.missing_bytes?);
    if gap.holder == LimitOwner::Writer {
        return Some(Cure::Raise(Target::Writer(main.to_owned()), needed_bytes));
    }
    let mut limits = own_limits(
        case.facts.policy.member_policy(member),
        learned(case, member),
    )
    .into_iter();
    let limit = limits.find(|limit| limit.gate == gap.gate)?;
    Some(Cure::of_limit(&limit, member, needed_bytes, 1))
}

fn learned(case: &Case<'_>, topic: &str) -> Option<LearnedBatchLimit> {
    let bytes = case.facts.batch_limit_of(topic)?;
    Some(LearnedBatchLimit::own((bytes, LimitSource::Topic)))
}
