//! Lowers a main topic's limits to what its family leaves. A dead letter is the original with more headers, so what a main topic takes must fit
//! each member with headroom to spare.
//!
//! Invariant: only members that the configuration names, in families that enforce, move a limit.

use std::sync::Arc;

use sizegate_config::families::{Family, Member};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, estimate, varint_bytes};
use sizegate_protocol::vocabulary::{Action, Gate, LIMITS, Source, labelled};

use super::tickets::MemberRecords;
use crate::clients::ClientRules;
use crate::{Learned, Limit, MemberBound, MemberLimit, Policy, TopicPolicy};

/// The minimum overhead of a record: one byte each for its attributes, timestamp delta and offset delta.
const LEAST_OVERHEAD_BYTES: u64 = 3;

labelled! {
    /// The owner of the limit that a main topic's limit is compared with.
    Holder {
        /// The member topic, whose limit comes from the broker or from a rule.
        Member = "member",
        /// The producer that writes to the member, whose limit is its `max.request.size`.
        Writer = "writer",
    }
}

/// The comparison of a member's own limit with its main topic's limit at one gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The gate.
    pub gate: Gate,
    /// The owner of the limit that the main topic's limit is compared with.
    pub holder: Holder,
    /// The main topic's own limit, if it has one. For [`Holder::Writer`], this is the largest estimate that its limits
    /// allow, assuming no compression if only its batches are limited.
    pub main_bytes: Option<u64>,
    /// The limit of the member or of its writer.
    pub member_bytes: u64,
    /// The margin that the member needs above its main topic at this gate.
    pub headroom_bytes: u64,
    /// The amount by which the member's limit is too small, or 0 if it suffices; `None` if the main topic is unlimited.
    pub missing_bytes: Option<u64>,
}

/// Compares the own limits of a main topic and a member, gate by gate. Skips gates at which the member is unlimited or
/// a limit is unknown. `learned` returns a topic's own limit at the broker.
pub fn gaps(
    policy: &Policy,
    main: &str,
    member: &str,
    learned: impl Fn(&str) -> Option<Learned>,
) -> Vec<Gap> {
    let headroom = policy.families().headroom_bytes();
    let limits_of = |topic: &str| {
        let mut own = policy.own(topic);
        // The broker enforces the topic's limit regardless of the configuration.
        own.inherits = true;
        let batch = own.batch_limit(learned(topic));
        let deep = own.inside_limits().iter().cloned();
        batch.into_iter().chain(deep).collect::<Vec<_>>()
    };
    let mut of_main = limits_of(main);
    if let MemberRecords::Tickets { batch_bytes } = policy.written(main, member) {
        for limit in of_main.iter_mut().filter(|limit| limit.gate == Gate::Batch) {
            limit.value = limit.value.min(batch_bytes);
        }
    }
    let gap = |gate: Gate, holder, main_bytes: Option<u64>, member_bytes| {
        let headroom_bytes = if gate.grows() { headroom } else { 0 };
        Gap {
            gate,
            holder,
            main_bytes,
            member_bytes,
            headroom_bytes,
            missing_bytes: main_bytes.map(|main| {
                main.saturating_add(headroom_bytes)
                    .saturating_sub(member_bytes)
            }),
        }
    };
    let of_member = |limit: Limit| {
        let main = of_main.iter().find(|main| main.gate == limit.gate);
        // Every topic has a batch limit, so a missing one is merely unknown.
        if limit.gate == Gate::Ratio || (limit.gate == Gate::Batch && main.is_none()) {
            return None;
        }
        let main_bytes = main.map(|main| main.value);
        Some(gap(limit.gate, Holder::Member, main_bytes, limit.value))
    };
    let family = policy.families().of_main(main);
    let of_writer = family
        .and_then(|family| family.writer_max_bytes)
        .zip(largest_estimate(&of_main))
        .map(|(writer, main)| gap(Gate::Estimate, Holder::Writer, Some(main), writer));
    let own = limits_of(member).into_iter().filter_map(of_member);
    own.chain(of_writer).collect()
}

/// Returns the largest estimate of one record that the limits allow. A batch limit does not bound compressed records,
/// so if there is no other limit, the record is assumed to be uncompressed.
fn largest_estimate(limits: &[Limit]) -> Option<u64> {
    let of = |limit: &Limit| match limit.gate {
        Gate::Estimate => Some(limit.value),
        Gate::Record => Some(estimate_of(limit.value)),
        Gate::Uncompressed => Some(estimate_of(
            limit.value.saturating_sub(BATCH_HEADER_BYTES as u64),
        )),
        _ => None,
    };
    let batch = limits.iter().find(|limit| limit.gate == Gate::Batch);
    let batch =
        batch.map(|limit| estimate_of(limit.value.saturating_sub(BATCH_HEADER_BYTES as u64)));
    limits.iter().filter_map(of).min().or(batch)
}

/// Returns the largest estimate that a record of this encoded size can have.
fn estimate_of(record_bytes: u64) -> u64 {
    let length_of = |body: u64| varint_bytes(u32::try_from(body).unwrap_or(u32::MAX));
    let fits = |length: &u64| length_of(record_bytes.saturating_sub(*length)) <= *length;
    let length = (1..=5).find(fits).unwrap_or(5);
    let content = record_bytes
        .saturating_sub(length)
        .saturating_sub(LEAST_OVERHEAD_BYTES);
    estimate(content)
}

/// A topic that a main topic's records can reach, directly or through other members.
#[derive(Debug, Clone, Copy)]
pub struct Reach<'a> {
    /// The family that the topic belongs to.
    pub family: &'a Family,
    /// The topic.
    pub member: &'a Member,
    /// The total size of the headers that a record may have gained on the way.
    pub headroom_bytes: u64,
}

impl Policy {
    /// Returns a topic's policy before it is lowered for the topic's own members. A member without a rule of its own
    /// inherits its main topic's rule limits plus headroom, or the largest such limits if it has several main topics.
    pub fn own(&self, topic: &str) -> TopicPolicy {
        self.own_for(topic, &ClientRules::default())
    }

    /// Like [`Policy::own`], for a specific client.
    pub(crate) fn own_for(&self, topic: &str, client: &ClientRules) -> TopicPolicy {
        self.own_within(topic, client, &mut Vec::new())
    }

    /// Implements [`Policy::own_for`]. `path` holds the topics being resolved, because families from different
    /// configuration entries may form a cycle.
    fn own_within<'a>(
        &'a self,
        topic: &'a str,
        client: &ClientRules,
        path: &mut Vec<&'a str>,
    ) -> TopicPolicy {
        let by_rules = self.by_rules(topic, client);
        let mains: Vec<&Family> = self
            .families()
            .of_member(topic)
            .filter(|family| family.enforced().any(|member| &*member.topic == topic))
            .collect();
        if mains.is_empty()
            || path.contains(&topic)
            || self.has_rule_of_its_own(topic, client, &mains)
        {
            return by_rules;
        }
        path.push(topic);
        let headroom = self.families().headroom_bytes();
        let widened = mains
            .iter()
            .map(|family| widened(self.own_within(&family.main, client, path), headroom))
            .reduce(larger);
        path.pop();
        widened.unwrap_or(by_rules)
    }

    /// Returns whether a member's rule differs from those of its main topics. A shared rule does not count, because its
    /// limits are meant for records that have not gained headers yet.
    fn has_rule_of_its_own(&self, topic: &str, client: &ClientRules, mains: &[&Family]) -> bool {
        let Some(own) = self.rule_for_client(topic, client) else {
            return false;
        };
        !mains.iter().any(|family| {
            self.rule_for_client(&family.main, client)
                .is_some_and(|rule| rule.name == own.name)
        })
    }

    /// Lowers a main topic's limits so that its records fit every enforced member.
    pub(crate) fn allow_for_members(&self, topic: &str, policy: &mut TopicPolicy) {
        let enforced = |family: &Family, member: &Member| family.enforces(member);
        let reached = self.reached(topic, enforced);
        if reached.is_empty() {
            return;
        }
        let mut limits: Vec<Limit> = policy.configured().cloned().collect();
        let mut bounds = Vec::new();
        for Reach {
            family,
            member,
            headroom_bytes,
        } in reached
        {
            let own = self.own(&member.topic);
            // A member that only observes or offloads does not refuse, so its rule does not constrain the main topic.
            if self.observes() || own.action == Action::Reject {
                for limit in own.configured() {
                    let rule = limit.name.clone().unwrap_or_else(|| LIMITS.into());
                    lower(
                        &mut limits,
                        (limit.gate, limit.value),
                        member,
                        MemberLimit::Rule(rule),
                        headroom_bytes,
                    );
                }
            }
            // The member's producer enforces its own limit, regardless of what the topic accepts.
            if let Some(bytes) = family.writer_max_bytes {
                let limit = (Gate::Estimate, bytes);
                lower(
                    &mut limits,
                    limit,
                    member,
                    MemberLimit::Writer,
                    headroom_bytes,
                );
            }
            // The broker enforces the member's own limit regardless of the configuration.
            bounds.push(MemberBound {
                topic: Arc::clone(&member.topic),
                headroom_bytes,
            });
        }
        policy.set_configured(limits);
        policy.members = bounds;
    }

    /// Returns the topics that a main topic's records can reach, with one headroom per hop. A member may be the main
    /// topic of another family, whose members then constrain it too. `follow` selects the members to include.
    pub fn reached(&self, main: &str, counts: impl Fn(&Family, &Member) -> bool) -> Vec<Reach<'_>> {
        let mut reached = Vec::new();
        if let Some(family) = self.families().of_main(main) {
            self.reach(family, 1, &mut vec![main], &counts, &mut reached);
        }
        reached
    }

    fn reach<'a: 'p, 'p>(
        &'a self,
        family: &'a Family,
        hops: u64,
        path: &mut Vec<&'p str>,
        counts: &impl Fn(&Family, &Member) -> bool,
        reached: &mut Vec<Reach<'a>>,
    ) {
        let headroom_bytes = self.families().headroom_bytes().saturating_mul(hops);
        for member in &family.members {
            // Families from different configuration entries may form a cycle.
            if !counts(family, member) || path.iter().any(|topic| **topic == *member.topic) {
                continue;
            }
            reached.push(Reach {
                family,
                member,
                headroom_bytes,
            });
            if let Some(next) = self.families().of_main(&member.topic) {
                path.push(&next.main);
                let hops = hops.saturating_add(1);
                self.reach(next, hops, path, counts, reached);
                path.pop();
            }
        }
    }
}

/// Lowers the limit at a gate to a member's own limit minus headroom.
fn lower(
    limits: &mut Vec<Limit>,
    (gate, bytes): (Gate, u64),
    member: &Member,
    by: MemberLimit,
    headroom: u64,
) {
    if gate == Gate::Ratio {
        return;
    }
    let headroom = if gate.grows() { headroom } else { 0 };
    let value = bytes.saturating_sub(headroom);
    let known = limits.iter_mut().find(|limit| limit.gate == gate);
    if known.as_ref().is_some_and(|known| known.value <= value) {
        return;
    }
    let lowered = Limit {
        gate,
        value,
        source: Source::Family,
        name: Some(Arc::clone(&member.topic)),
        headroom_bytes: headroom,
        member_limit: Some(by),
    };
    match known {
        Some(known) => *known = lowered,
        None => limits.push(lowered),
    }
}

/// Adds headroom to a main topic's limits, to allow for the headers that its records gain.
fn widened(mut main: TopicPolicy, headroom: u64) -> TopicPolicy {
    let widen = |limit: &Limit| {
        let headroom = if limit.gate.grows() { headroom } else { 0 };
        Limit {
            value: limit.value.saturating_add(headroom),
            headroom_bytes: limit.headroom_bytes.saturating_add(headroom),
            ..limit.clone()
        }
    };
    let limits = main.configured().map(widen).collect();
    main.set_configured(limits);
    main
}

/// Merges two policies, keeping the more permissive limit at each gate. All other settings come from the first.
fn larger(mut first: TopicPolicy, second: TopicPolicy) -> TopicPolicy {
    let larger = |limit: &Limit| {
        let other = second.configured().find(|other| other.gate == limit.gate)?;
        Some(
            if other.value > limit.value {
                other
            } else {
                limit
            }
            .clone(),
        )
    };
    let limits = first.configured().filter_map(larger).collect();
    first.set_configured(limits);
    first.inherits |= second.inherits;
    first
}

#[cfg(test)]
mod tests {
    use super::estimate_of;

    /// The expected values use Kafka's arithmetic for a record with a null key and no headers.
    #[test]
    fn a_records_largest_estimate_follows_from_its_size() {
        // The largest value under the broker's default limit has a batch of 1,048,588 bytes and an estimate of
        // 1,048,603.
        assert_eq!(estimate_of(1_048_588 - 61), 1_048_603);
        // A limit of 2,097,152 allows a value of 2,097,078 bytes, whose length takes four bytes.
        assert_eq!(estimate_of(2_097_152 - 61), 2_097_078 + 88);
        // A record with a null key, a null value and no headers has seven bytes, three of which are content.
        assert_eq!(estimate_of(7), 82 + 3);
    }
}
