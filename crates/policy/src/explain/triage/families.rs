//! Advises on families: which retry or dead-letter topics would refuse the record, and which setting to raise.
//!
//! Invariant: the members reported as refusing the record are those that the limits in force are derived from.

use sizegate_config::Redeem;
use sizegate_config::families::Membership;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, LIMITS, Source};

use super::Triage;
use crate::families::{MemberRecords, Reach};
use crate::{Limit, MemberLimit};

impl Triage<'_> {
    /// Returns the limit in force at a gate, if it is derived from a family member.
    pub(super) fn in_force(&self, gate: Gate) -> Option<&Limit> {
        let mut all = self.policy.inside_limits().iter().chain(&self.family_batch);
        all.find(|limit| limit.gate == gate && limit.source == Source::Family)
    }

    /// Describes the member that a family limit is derived from and how to raise it. Also returns a command, if there
    /// is one.
    pub(super) fn kept_for(&self, limit: &Limit) -> (String, Option<String>) {
        let member = limit.name.as_deref().unwrap_or_default();
        let needed = self
            .record
            .at(limit.gate)
            .saturating_add(limit.headroom_bytes);
        let own = grouped(limit.value.saturating_add(limit.headroom_bytes));
        match &limit.member_limit {
            None => (
                format!(
                    " It is kept for the retry or dead-letter topic {member}: raise that topic's limit."
                ),
                Some(self.commands.align(false)),
            ),
            Some(MemberLimit::Rule(rule)) => {
                let (key, rule) = (limit.gate.limit_key(), rule_in_words(rule));
                (
                    format!(
                        " It is kept for the retry or dead-letter topic {member}, to which {rule} gives {key} of {own}: \
                         with headroom it needs {key}: {needed} there."
                    ),
                    None,
                )
            }
            Some(MemberLimit::Writer) => (
                format!(
                    " It is kept for whoever writes {member}, whose max.request.size is {own} unless families.members says \
                     more: set it to {needed} or more in that producer, and then writer_max_request_size: {needed} in the \
                     family."
                ),
                None,
            ),
        }
    }

    /// Checks whether a family member accepts the record as a retry or dead letter.
    pub(super) fn fit(&self, reach: &Reach<'_>) -> Excess {
        let (policy, member) = (self.facts.policy, &reach.member.topic);
        let topic = &self.question.topic;
        // The member stores a ticket if it offloads too, or if its writer is given tickets.
        let stores_ticket = matches!(policy.written(topic, member), MemberRecords::Tickets { .. });
        let record = self
            .with_ticket
            .filter(|_| stores_ticket)
            .unwrap_or(self.record);
        let is_redeemed = policy
            .may_offload(topic)
            .is_none_or(|offload| offload.redeem != Redeem::Nobody);
        let written = if is_redeemed { self.record } else { record };
        let headroom = reach.headroom_bytes;
        let taken = (self.facts.batch_limit_of)(member);
        let travels = record.batch_bytes.saturating_add(headroom);
        let is_small = taken.filter(|taken| *taken < travels);
        let own = self.facts.policy.own(member);
        let over = |limit: &&Limit| {
            let headroom = if limit.gate.grows() { headroom } else { 0 };
            limit.gate != Gate::Ratio
                && record.at(limit.gate).saturating_add(headroom) > limit.value
        };
        let rules = own.batch.iter().chain(own.inside_limits());
        let by_rule = joined(rules.filter(over).map(|limit| {
            let headroom = if limit.gate.grows() { headroom } else { 0 };
            let rule = rule_in_words(limit.name.as_deref().unwrap_or(LIMITS));
            let key = limit.gate.limit_key();
            format!(
                "{} gives {member} {key} of {}, and this needs {} there.",
                capitalised(&rule),
                grouped(limit.value),
                grouped(record.at(limit.gate).saturating_add(headroom))
            )
        }));
        let uncompressed = record.uncompressed_bytes.saturating_add(headroom);
        let grows = taken
            .filter(|taken| record.is_compressed && *taken >= travels && *taken < uncompressed);
        let estimate = written.estimate_bytes.saturating_add(headroom);
        let writer = reach
            .family
            .writer_max_bytes
            .filter(|writer| *writer < estimate);
        let depends = [
            grows.map(|taken| {
                format!(
                    "As it travels, {} bytes with headroom, it fits {member}, which takes {}. Dead letters are usually \
                     written uncompressed: that is {} bytes with headroom, and does not fit.",
                    grouped(travels),
                    grouped(taken),
                    grouped(uncompressed)
                )
            }),
            writer.map(|writer| {
                format!(
                    "Whoever writes {member} refuses it by itself if its max.request.size is below {} ({} here; \
                     writer_max_request_size in families.members says what it is).",
                    grouped(estimate),
                    grouped(writer)
                )
            }),
        ];
        Excess {
            is_detected: reach.member.membership == Membership::Detected,
            is_small: is_small.map(|taken| format!("{member} ({})", grouped(taken))),
            by_rule,
            depends: joined(depends.into_iter().flatten()),
        }
    }
}

/// The ways in which a record does not fit one retry or dead-letter topic.
pub(super) struct Excess {
    /// Whether the member was detected by its name rather than configured.
    pub(super) is_detected: bool,
    /// The member and its limit at the broker, if that limit is too small.
    pub(super) is_small: Option<String>,
    /// A description of the configured limits that are too small.
    pub(super) by_rule: Option<String>,
    /// A description of the problems that depend on how the member's producer is configured.
    pub(super) depends: Option<String>,
}

pub(super) fn joined(parts: impl Iterator<Item = String>) -> Option<String> {
    parts.reduce(|all, part| {
        let between = if all.ends_with('.') { " " } else { ", " };
        all + between + &part
    })
}

fn rule_in_words(name: &str) -> String {
    if name == LIMITS {
        "the configuration's limits".to_owned()
    } else {
        format!("rule \"{name}\"")
    }
}

fn capitalised(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(chars).collect()
}
