//! Derives limits across a family: a member inherits its main topic's limits plus headroom, and a
//! main topic's limits are lowered to what its members and their producer accept.
//!
//! A member reports the size limits that it inherits, but is exempt from them. Its main topic can
//! hold larger records, such as older ones, and refusing their dead letters would only block a
//! consumer. Inherited limits therefore lower nothing either.
//!
//! Invariant: only configured members of enforcing families change another topic's limit. A
//! member's limit that does not exceed the headroom is ignored, because the main topic would
//! otherwise refuse every record.

use std::sync::Arc;

use sizegate_config::Rule;
use sizegate_config::families::{Family, Member};
use sizegate_protocol::vocabulary::{Action, Gate, LIMITS, Limit, LimitSource, MemberLimit};

use crate::rules::clients::ClientRules;
use crate::rules::{MemberBound, Policy, TopicPolicy};

/// A topic that a main topic's records can reach, directly or through other members.
#[derive(Debug, Clone, Copy)]
pub struct ReachableMember<'a> {
    /// The family that the topic belongs to.
    pub family: &'a Family,
    /// The topic.
    pub member: &'a Member,
    /// The total size of the headers that a record may have gained on the way.
    pub headroom_bytes: u64,
}

impl Policy {
    /// Returns a topic's policy before it is lowered for the topic's own members. A member without
    /// a rule of its own inherits its main topic's rule limits plus headroom, or the largest such
    /// limits if it has several main topics. A topic that is only named like a member has room for
    /// dead letters.
    pub fn base_policy(&self, topic: &str) -> TopicPolicy {
        self.base_policy_for(topic, &ClientRules::default())
    }

    /// Returns the part of [`Policy::base_policy`] that can refuse a dead letter.
    pub fn member_policy(&self, topic: &str) -> TopicPolicy {
        self.base_policy(topic).without_inherited_limits()
    }

    /// Like [`Policy::base_policy`], for a specific client.
    pub fn base_policy_for(&self, topic: &str, client: &ClientRules) -> TopicPolicy {
        let mut policy = self.resolve_base(topic, client, &mut Vec::new());
        self.leave_room_for_dead_letters(topic, client, &mut policy);
        policy
    }

    /// Returns a [`Policy::base_policy`] without the room for dead letters. A family is aligned
    /// with these limits of its main topic, even if that is named like a member.
    pub fn main_policy(&self, topic: &str) -> TopicPolicy {
        self.resolve_base(topic, &ClientRules::default(), &mut Vec::new())
    }

    /// Returns a [`Policy::member_policy`] with the limits as the operator wrote them, without the
    /// room for dead letters.
    pub fn written_policy(&self, topic: &str) -> TopicPolicy {
        self.main_policy(topic).without_inherited_limits()
    }

    /// Implements [`Policy::base_policy_for`]. `path` holds the topics being resolved, because
    /// families from different configuration entries may form a cycle.
    fn resolve_base<'a>(
        &'a self,
        topic: &'a str,
        client: &ClientRules,
        path: &mut Vec<&'a str>,
    ) -> TopicPolicy {
        let resolve_rules = self.resolve_rules(topic, client);
        let mains = self.inherited_from(topic, client);
        if mains.is_empty() || path.contains(&topic) {
            return resolve_rules;
        }
        path.push(topic);
        let headroom = self.family_config().headroom_bytes;
        let widened = mains
            .iter()
            .map(|main| with_headroom(self.resolve_base(main, client, path), headroom))
            .reduce(more_permissive);
        path.pop();
        let Some(mut inherited) = widened else {
            return resolve_rules;
        };
        // The member's batches have a limit on their total only where the operator wrote one for
        // this topic.
        let larger = |written: &Limit| {
            let limit = inherited
                .configured()
                .find(|limit| limit.gate == written.gate)?;
            Some(
                if limit.value < written.value {
                    written
                } else {
                    limit
                }
                .clone(),
            )
        };
        inherited.totals = resolve_rules.totals.iter().filter_map(larger).collect();
        inherited.set_configured(inherited.configured().cloned().collect());
        inherited.is_exempt = true;
        inherited
    }

    /// Returns the main topics whose rules a topic inherits; none if it is no enforced member or
    /// has its own rule.
    ///
    /// A member's first matching rule is its own unless that rule also matches one of its main
    /// topics. The limits of such a rule are meant for records that have not gained headers yet.
    fn inherited_from(&self, topic: &str, client: &ClientRules) -> Vec<&str> {
        let mains = self.enforcing_mains(topic);
        let is_own = |rule: usize| !mains.iter().any(|main| self.rule_matches(rule, main));
        if self.first_rule(topic, client).is_some_and(is_own) {
            Vec::new()
        } else {
            mains
        }
    }

    /// Returns the topic whose rule gives `topic` its action and limits: the topic itself, or a
    /// main topic of its family.
    pub fn rule_owner<'a>(&'a self, topic: &'a str, client: &ClientRules) -> &'a str {
        let mut owner = topic;
        let mut path = vec![topic];
        while let Some(&main) = self.inherited_from(owner, client).first()
            && !path.contains(&main)
        {
            path.push(main);
            owner = main;
        }
        owner
    }

    /// Returns the rule that gives a topic its action and limits. A member without its own rule has
    /// its main topic's.
    pub fn rule_in_effect(&self, topic: &str, client: &ClientRules) -> Option<&Rule> {
        self.rule_for_client(self.rule_owner(topic, client), client)
    }

    /// Lowers a main topic's limits so that its records fit every enforced member.
    pub(crate) fn lower_for_members(&self, topic: &str, policy: &mut TopicPolicy) {
        let enforced = |family: &Family, member: &Member| family.enforces(member);
        let reached = self.reachable_members(topic, enforced);
        if reached.is_empty() {
            return;
        }
        let mut limits: Vec<Limit> = policy.configured().cloned().collect();
        let mut bounds = Vec::new();
        for ReachableMember {
            family,
            member,
            headroom_bytes,
        } in reached
        {
            let own = self.member_policy(&member.topic);
            // A member that only observes or offloads does not refuse, so its rule does not
            // constrain the main topic.
            if self.observes() || matches!(own.action, Action::Reject | Action::Divert) {
                for limit in own.configured() {
                    let rule = limit.name.clone().unwrap_or_else(|| LIMITS.into());
                    let origin = MemberLimit::Rule(rule);
                    limits.extend(derived(
                        limit.gate,
                        limit.value,
                        member,
                        origin,
                        headroom_bytes,
                    ));
                }
            }
            // The member's producer enforces its own limit, regardless of what the topic accepts.
            if let Some(bytes) = family.writer_max_bytes {
                let origin = MemberLimit::Writer;
                limits.extend(derived(
                    Gate::Estimate,
                    bytes,
                    member,
                    origin,
                    headroom_bytes,
                ));
            }
            // The broker enforces the member's own limit regardless of the configuration.
            bounds.push(MemberBound {
                topic: Arc::clone(&member.topic),
                headroom_bytes,
            });
        }
        // The sort is stable, so the topic's own limit wins a tie, and otherwise the first
        // member's.
        limits.sort_by_key(|limit| (limit.gate, limit.value));
        let mut tightest = Vec::new();
        for of_gate in limits.chunk_by(|first, second| first.gate == second.gate) {
            let mut of_gate = of_gate.iter().cloned();
            tightest.extend(of_gate.next());
            policy.outranked.extend(of_gate);
        }
        policy.set_configured(tightest);
        policy.members = bounds;
    }

    /// Returns the topics that a main topic's records can reach, with one headroom per hop. A
    /// member may be the main topic of another family, whose members then constrain it too.
    /// `follow` selects the members to include.
    pub fn reachable_members(
        &self,
        main: &str,
        follow: impl Fn(&Family, &Member) -> bool,
    ) -> Vec<ReachableMember<'_>> {
        let mut reached = Vec::new();
        if let Some(family) = self.families().of_main(main) {
            self.collect_reached(family, 1, &mut vec![main], &follow, &mut reached);
        }
        reached
    }

    fn collect_reached<'a: 'p, 'p>(
        &'a self,
        family: &'a Family,
        hops: u64,
        path: &mut Vec<&'p str>,
        follow: &impl Fn(&Family, &Member) -> bool,
        reached: &mut Vec<ReachableMember<'a>>,
    ) {
        let headroom_bytes = self.families().headroom_bytes().saturating_mul(hops);
        for member in &family.members {
            // Families from different configuration entries may form a cycle.
            if !follow(family, member) || path.iter().any(|topic| **topic == *member.topic) {
                continue;
            }
            reached.push(ReachableMember {
                family,
                member,
                headroom_bytes,
            });
            if let Some(next) = self.families().of_main(&member.topic) {
                path.push(&next.main);
                let hops = hops.saturating_add(1);
                self.collect_reached(next, hops, path, follow, reached);
                path.pop();
            }
        }
    }
}

/// Returns a member's own limit minus headroom, unless that does not constrain its main topic.
fn derived(
    gate: Gate,
    bytes: u64,
    member: &Member,
    origin: MemberLimit,
    headroom: u64,
) -> Option<Limit> {
    let headroom = if gate.grows() { headroom } else { 0 };
    let value = bytes.saturating_sub(headroom);
    (gate != Gate::Ratio && (value > 0 || headroom == 0)).then(|| Limit {
        gate,
        value,
        source: LimitSource::Family,
        name: Some(Arc::clone(&member.topic)),
        headroom_bytes: headroom,
        is_room: false,
        member_limit: Some(origin),
    })
}

/// Adds headroom to a main topic's limits, to allow for the headers that its records gain.
fn with_headroom(mut main: TopicPolicy, headroom: u64) -> TopicPolicy {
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

/// Merges two policies, keeping the more permissive limit at each gate. All other settings come
/// from the first.
fn more_permissive(mut first: TopicPolicy, second: TopicPolicy) -> TopicPolicy {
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
