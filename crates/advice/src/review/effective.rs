//! Resolves the settings in effect for one topic and client.

use std::collections::BTreeMap;
use std::time::Duration;

use sizegate_policy::lifetime::Placement;
use sizegate_policy::settings::SettingsLookup;
use sizegate_policy::{ClientRules, MemberBound, OffloadPolicy};
use sizegate_protocol::vocabulary::{Action, Gate};
use sizegate_ticket::StoreKind;

use super::implied::AcceptedSizes;
use super::rule_keys::RuleKeys;
use crate::findings::Comparison;

/// The size limit of each gate that has one, in bytes.
pub(super) type SizeLimits = BTreeMap<Gate, u64>;

/// The settings in effect for one topic and client.
pub(super) struct Effective<'a> {
    pub rule: RuleKeys<'a>,
    pub action: Action,
    pub frame_bytes: u64,
    /// The limits on a batch of one record.
    pub limits: SizeLimits,
    /// The gates whose limit is the room for dead letters.
    pub gates_with_room: Vec<Gate>,
    /// The limits on a batch of several records, which a family does not lower.
    pub totals: SizeLimits,
    pub ratio: Option<f64>,
    /// The largest sizes that the limits accept.
    pub accepted: AcceptedSizes,
    /// The members whose unknown limits at the broker apply too.
    pub members: Vec<MemberBound>,
    /// The thresholds of offloading, if any value is offloaded.
    pub offloading: Option<Offloading>,
    /// The value of `offload.max_bytes`, if it applies to the topic.
    pub offload_max_bytes: Option<u64>,
    /// The objects' lifetime, if the rule offloads by age and there is no reference store.
    pub expiry: Option<Expiry>,
    /// The main topics whose tickets are valid in this one.
    pub trusted_mains: Vec<&'a str>,
}

/// The range of sizes that are offloaded.
#[derive(Clone, Copy)]
pub(super) struct Offloading {
    pub above_bytes: u64,
    /// The largest record that a member leaves room for; `u64::MAX` if no member limits it.
    pub room_bytes: u64,
}

/// The lifetime of objects that a topic can outlive.
#[derive(Clone, Copy)]
pub(super) struct Expiry {
    pub retention: Duration,
    /// Whether the settings of every topic that could outlive the objects were read.
    pub are_topics_known: bool,
}

impl<'a> Effective<'a> {
    pub(super) fn of(comparison: &'a Comparison<'_>, topic: &str, client: &ClientRules) -> Self {
        let rules = &comparison.policy;
        let policy = rules.for_client(topic, client);
        let batch = comparison.batch_limit(&policy, topic);
        let limits = batch.iter().chain(policy.inside_limits());
        // The ratio is not a size, and its entry in this list is rounded.
        let limits = limits.filter(|limit| limit.gate != Gate::Ratio);
        let room = limits.clone().filter(|limit| limit.is_room);
        let total_batch = policy.total_limit(comparison.learned(topic));
        let totals = total_batch.iter().chain(policy.total(Gate::Uncompressed));
        let mut members = policy.members.clone();
        members.retain(|member| comparison.learned(&member.topic).is_none());
        let offload = policy.offload.as_ref();
        Self {
            rule: RuleKeys::new(rules, topic, client),
            action: policy.action,
            frame_bytes: rules.frame_bytes,
            limits: limits.map(|limit| (limit.gate, limit.value)).collect(),
            gates_with_room: room.map(|limit| limit.gate).collect(),
            totals: totals.map(|limit| (limit.gate, limit.value)).collect(),
            ratio: policy.inside.ratio,
            accepted: AcceptedSizes::of(&policy),
            members,
            offloading: offload.and_then(|offload| Offloading::of(comparison, offload, topic)),
            offload_max_bytes: policy.offload_maximum.as_ref().map(|limit| limit.value),
            expiry: offload.and_then(|offload| Expiry::of(comparison, offload, topic)),
            trusted_mains: rules.trusted_mains(topic),
        }
    }

    /// Returns whether fewer values are offloaded, or may be, because the objects expire too soon.
    pub(super) fn loses_room(&self, old: &Self) -> bool {
        let Some((before, expiry)) = old.offloading.zip(self.expiry) else {
            return false;
        };
        let has_less_room = self
            .offloading
            .is_none_or(|now| now.room_bytes < before.room_bytes);
        let expires_sooner = old
            .expiry
            .is_none_or(|old| expiry.retention < old.retention);
        has_less_room || (expires_sooner && !expiry.are_topics_known)
    }

    /// Returns whether the tickets of a main topic are no longer valid in this one.
    pub(super) fn loses_trust(&self, old: &Self) -> bool {
        let mut old_mains = old.trusted_mains.iter();
        old_mains.any(|main| !self.trusted_mains.contains(main))
    }

    /// Returns the members with an unknown limit that are new, or need more headroom than before.
    pub(super) fn new_members(&self, old: &Self) -> impl Iterator<Item = &MemberBound> {
        self.members.iter().filter(move |new| {
            !old.members
                .iter()
                .any(|old| old.topic == new.topic && old.headroom_bytes >= new.headroom_bytes)
        })
    }
}

impl Offloading {
    /// Returns `None` if the topic outlives the objects, so that nothing is offloaded.
    fn of(comparison: &Comparison<'_>, offload: &OffloadPolicy, topic: &str) -> Option<Self> {
        let rules = &comparison.policy;
        let settings_of = |name: &str| settings(comparison, name);
        let room_bytes = match rules.placement_under(offload, topic, true, settings_of) {
            Placement::Limited(outliving) => outliving.room_bytes?,
            Placement::Store(_) | Placement::LastResort(_) | Placement::Postponed(_) => u64::MAX,
        };
        Some(Self {
            above_bytes: offload.above_bytes,
            room_bytes,
        })
    }
}

impl Expiry {
    /// Returns `None` if the objects are kept by reference whenever a topic would outlive them.
    fn of(comparison: &Comparison<'_>, offload: &OffloadPolicy, topic: &str) -> Option<Self> {
        let OffloadPolicy {
            store,
            claims,
            // `Offloading` has the threshold, and `RuleKeys` has the other two.
            above_bytes: _,
            on_store_failure: _,
            rule: _,
        } = offload;
        let claim_check = comparison.config.claim_check.as_ref();
        let has_reference_store = claim_check.is_some_and(|it| it.reference_store.is_some());
        if *store != StoreKind::Age || has_reference_store {
            return None;
        }
        let deciding_topics = comparison.policy.deciding_topics(offload, topic);
        Some(Self {
            retention: claims.retention(),
            are_topics_known: deciding_topics
                .iter()
                .all(|name| settings(comparison, name).last_read().is_some()),
        })
    }
}

fn settings(comparison: &Comparison<'_>, topic: &str) -> SettingsLookup {
    comparison
        .topic(topic)
        .map_or(SettingsLookup::Absent, |facts| facts.settings.clone())
}
