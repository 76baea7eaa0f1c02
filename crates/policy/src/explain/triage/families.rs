//! Advises on families: which retry or dead-letter topics would refuse the record, and which setting to raise.
//!
//! Invariant: the members reported as refusing the record are those that the limits in force are derived from.

use sizegate_config::Redeem;
use sizegate_config::families::Membership;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, LIMITS, LimitSource};

use super::{Advice, AdviceState, Triage, advice};
use crate::families::{MemberRecords, ReachableMember};
use crate::findings::internal_topic_owner;
use crate::{Limit, MemberLimit};

impl Triage<'_> {
    /// Advises on the topics that the record goes to next: retry, dead-letter and changelog topics.
    pub(super) fn members(&self) -> Advice {
        const STEP: &str = super::MEMBERS_STEP;
        let families = self.facts.policy.families();
        let topic = &self.question.topic;
        if families.of_main(topic).is_none() {
            let of: Vec<String> = families
                .of_member(topic)
                .map(|family| family.main.to_string())
                .collect();
            if !of.is_empty() {
                let text = format!(
                    "{topic} is a retry or dead-letter topic of {}. It receives the original records with additional \
                     headers, from a separate producer that has its own max.request.size and compression settings.",
                    of.join(", ")
                );
                return advice(STEP, AdviceState::Look, text, None);
            }
            let text = match internal_topic_owner(topic, false) {
                Some(side) => format!(
                    "{topic} is one of {} topics, and its producer cannot skip a record.",
                    side.label()
                ),
                None => format!(
                    "No retry or dead-letter topic of {topic} is known. If one exists, it must accept this record \
                     plus additional headers."
                ),
            };
            return advice(STEP, AdviceState::Look, text, None);
        }
        let headroom = families.headroom_bytes();
        let reached = self.facts.policy.reachable_members(topic, |_, _| true);
        let fits: Vec<MemberFit> = reached
            .iter()
            .map(|reach| self.check_member(reach))
            .collect();
        let small = joined(fits.iter().filter_map(|fit| fit.broker_limit.clone()));
        let rule_limits = joined(fits.iter().filter_map(|fit| fit.rule_limits.clone()));
        let producer_caveats = joined(fits.iter().filter_map(|fit| fit.producer_caveats.clone()));
        let text = [
            small.map(|small| {
                format!(
                    "As a dead letter, the record is {} bytes including headroom and would not fit {small}. A failed \
                     record would then be redelivered indefinitely.",
                    grouped(self.record.batch_bytes.saturating_add(headroom))
                )
            }),
            rule_limits,
            producer_caveats,
        ];
        let is_change = text.iter().take(2).any(Option::is_some);
        let text: Vec<String> = text.into_iter().flatten().collect();
        if text.is_empty() {
            let text = format!(
                "The retry and dead-letter topics also accept the record, with {} bytes of additional headers.",
                grouped(headroom)
            );
            return advice(STEP, AdviceState::Fine, text, None);
        }
        let is_small = |fit: &&MemberFit| fit.broker_limit.is_some();
        let command = fits.iter().any(|fit| is_small(&fit)).then(|| {
            self.commands
                .align(fits.iter().filter(is_small).any(|fit| fit.is_detected))
        });
        let state = if is_change {
            AdviceState::Change
        } else {
            AdviceState::Look
        };
        advice(STEP, state, text.join(" "), command)
    }

    /// Returns the limit in force at a gate, if it is derived from a family member.
    pub(super) fn family_limit(&self, gate: Gate) -> Option<&Limit> {
        let mut all = self.policy.inside_limits().iter().chain(&self.family_batch);
        all.find(|limit| limit.gate == gate && limit.source == LimitSource::Family)
    }

    /// Describes the member that a family limit is derived from and how to raise it. Also returns a command, if there
    /// is one.
    pub(super) fn describe_family_limit(&self, limit: &Limit) -> (String, Option<String>) {
        let member = limit.name.as_deref().unwrap_or_default();
        let needed = self
            .record
            .size_at(limit.gate)
            .saturating_add(limit.headroom_bytes);
        let own = grouped(limit.value.saturating_add(limit.headroom_bytes));
        match &limit.member_limit {
            None => (
                format!(
                    " The limit is derived from the retry or dead-letter topic {member}: raise that topic's limit."
                ),
                Some(self.commands.align(false)),
            ),
            Some(MemberLimit::Rule(rule)) => {
                let (key, rule) = (limit.gate.limit_key(), describe_rule(rule));
                (
                    format!(
                        " The limit is derived from the retry or dead-letter topic {member}, whose {key} is {own} in \
                         {rule}. To allow for headroom, set {key}: {needed} there."
                    ),
                    None,
                )
            }
            Some(MemberLimit::Writer) => (
                format!(
                    " The limit is derived from the producer that writes to {member}, whose max.request.size is \
                     assumed to be {own}. Set it to {needed} or more in that producer, then set \
                     writer_max_request_size: {needed} for the family in families.members."
                ),
                None,
            ),
        }
    }

    /// Checks whether a family member accepts the record as a retry or dead letter.
    fn check_member(&self, reach: &ReachableMember<'_>) -> MemberFit {
        let (policy, member) = (self.facts.policy, &reach.member.topic);
        let topic = &self.question.topic;
        // The member stores a ticket if it offloads too, or if its writer is given tickets.
        let stores_ticket = matches!(
            policy.member_records(topic, member),
            MemberRecords::Tickets { .. }
        );
        let record = self
            .with_ticket
            .filter(|_| stores_ticket)
            .unwrap_or(self.record);
        let is_redeemed = policy
            .may_offload(topic)
            .is_none_or(|offload| offload.redeem != Redeem::Nobody);
        let written = if is_redeemed { self.record } else { record };
        let headroom = reach.headroom_bytes;
        let member_limit = (self.facts.batch_limit_of)(member);
        let wire_bytes = record.batch_bytes.saturating_add(headroom);
        let broker_limit = member_limit.filter(|member_limit| *member_limit < wire_bytes);
        let own = self.facts.policy.base_policy(member);
        let over = |limit: &&Limit| {
            let headroom = if limit.gate.grows() { headroom } else { 0 };
            limit.gate != Gate::Ratio
                && record.size_at(limit.gate).saturating_add(headroom) > limit.value
        };
        let rules = own.batch.iter().chain(own.inside_limits());
        let rule_limits = joined(rules.filter(over).map(|limit| {
            let headroom = if limit.gate.grows() { headroom } else { 0 };
            let rule = describe_rule(limit.name.as_deref().unwrap_or(LIMITS));
            let key = limit.gate.limit_key();
            format!(
                "In {rule}, {key} for {member} is {}, but this record needs {}.",
                grouped(limit.value),
                grouped(record.size_at(limit.gate).saturating_add(headroom))
            )
        }));
        let uncompressed = record.uncompressed_bytes.saturating_add(headroom);
        let grows = member_limit.filter(|member_limit| {
            record.is_compressed && *member_limit >= wire_bytes && *member_limit < uncompressed
        });
        let estimate = written.estimate_bytes.saturating_add(headroom);
        let writer = reach
            .family
            .writer_max_bytes
            .filter(|writer| *writer < estimate);
        let producer_caveats = [
            grows.map(|member_limit| {
                format!(
                    "Compressed, the record is {} bytes including headroom and fits {member}, which accepts {}. \
                     However, dead letters are usually written uncompressed, and {} bytes including headroom would \
                     not fit.",
                    grouped(wire_bytes),
                    grouped(member_limit),
                    grouped(uncompressed)
                )
            }),
            writer.map(|writer| {
                format!(
                    "The producer that writes to {member} refuses the record if its max.request.size is below {} \
                     (assumed to be {}; declare the actual value as writer_max_request_size in families.members).",
                    grouped(estimate),
                    grouped(writer)
                )
            }),
        ];
        MemberFit {
            is_detected: reach.member.membership == Membership::Detected,
            broker_limit: broker_limit
                .map(|member_limit| format!("{member} ({})", grouped(member_limit))),
            rule_limits,
            producer_caveats: joined(producer_caveats.into_iter().flatten()),
        }
    }
}

/// The ways in which a record does not fit one retry or dead-letter topic.
struct MemberFit {
    /// Whether the member was detected by its name rather than configured.
    is_detected: bool,
    /// The member and its limit at the broker, if that limit is too small.
    broker_limit: Option<String>,
    /// A description of the configured limits that are too small.
    rule_limits: Option<String>,
    /// A description of the problems that depend on how the member's producer is configured.
    producer_caveats: Option<String>,
}

/// Joins the distinct parts.
fn joined(parts: impl Iterator<Item = String>) -> Option<String> {
    let mut seen = std::collections::HashSet::new();
    parts
        .filter(|part| seen.insert(part.clone()))
        .reduce(|all, part| {
            let between = if all.ends_with('.') { " " } else { ", " };
            all + between + &part
        })
}

fn describe_rule(name: &str) -> String {
    if name == LIMITS {
        "the configuration's limits".to_owned()
    } else {
        format!("rule \"{name}\"")
    }
}
