//! Decides whether a topic's values may be offloaded to objects that expire. The reference has the
//! table, under "Topics that outlive their objects".
//!
//! Invariant: the proxy, observe mode, `scan`, `explain`, the `config` gate, the findings and the
//! retention margin metric all call [`Policy::placement_under`]. None duplicates its logic.

use std::sync::Arc;

use sizegate_config::Redeem;
use sizegate_config::families::{Membership, is_named_like_member};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_ticket::StoreKind;

use crate::rules::{MemberBound, OffloadPolicy, Policy};
use crate::settings::SettingsLookup;
use crate::violation::Outliving;

/// The destination of a topic's large values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Placement {
    /// A store that keeps each object for as long as its ticket, as far as the topics' settings can
    /// be known.
    Store(StoreKind),
    /// The store that expires by age, but only if no record of the batch exceeds
    /// [`Outliving::room_bytes`]. For any other batch, or if there is no room, the rule acts like
    /// `reject`.
    Limited(Outliving),
    /// The store that expires by age, but only if the broker would not accept the batch unchanged.
    /// This applies to a family member whose tickets would outlive their objects in the named
    /// topic. Refusing is worse, because a refused dead letter blocks its consumer or is dropped.
    LastResort(Arc<str>),
    /// Undecided, because the named topic's settings have not been read yet. The producer gets a
    /// retriable error.
    Postponed(Arc<str>),
}

/// The topics whose settings decide the placement of one topic's values.
struct Holders {
    /// The topic, and the declared members that can receive its tickets.
    of_tickets: Vec<Arc<str>>,
    /// The other declared members that would offload its dead letters by age. They matter only
    /// without a reference store.
    of_values: Vec<MemberBound>,
}

impl OffloadPolicy {
    fn has_reference_store(&self) -> bool {
        self.claims.verifier.address(StoreKind::Reference).is_some()
    }
}

impl Policy {
    /// Returns the destination of a topic's values under the first rule that offloads it by age, in
    /// any mode, for a producer that waits for its responses.
    pub fn placement(
        &self,
        topic: &str,
        settings_of: impl Fn(&str) -> SettingsLookup,
    ) -> Option<Placement> {
        let offload = self.offloading(topic, self.offloading_by_age(topic))?;
        Some(self.placement_under(&offload, topic, true, settings_of))
    }

    /// Returns the destination of a topic's values under one rule. `client_waits` is false for
    /// `acks=0`, and `settings_of` is called only for [`Policy::deciding_topics`].
    pub fn placement_under(
        &self,
        offload: &OffloadPolicy,
        topic: &str,
        client_waits: bool,
        settings_of: impl Fn(&str) -> SettingsLookup,
    ) -> Placement {
        let holders = self.holders(offload, topic);
        let kept = offload.claims.retention();
        if offload.has_reference_store() {
            let is_covered = |name: &Arc<str>| settings_of(name).is_covered_by(kept);
            return Placement::Store(if holders.of_tickets.iter().all(is_covered) {
                offload.store
            } else {
                StoreKind::Reference
            });
        }
        let outlives = |name: &Arc<str>| settings_of(name).outlives(kept);
        let outliving = holders.of_tickets.iter().find(|it| outlives(it)).cloned();
        if self.is_member(topic, &settings_of(topic)) {
            return outliving.map_or(Placement::Store(StoreKind::Age), Placement::LastResort);
        }
        let outliving_with = |topic: Arc<str>, room_bytes| Outliving {
            is_forever: settings_of(&topic)
                .retention()
                .is_some_and(|it| it.min_age().is_none()),
            topic,
            room_bytes,
        };
        if let Some(topic) = outliving {
            return Placement::Limited(outliving_with(topic, None));
        }
        let is_unread = |name: &&Arc<str>| settings_of(name) == SettingsLookup::Unread;
        if let Some(unread) = holders.names().find(is_unread)
            && self.can_wait_for_settings(topic, client_waits)
        {
            return Placement::Postponed(Arc::clone(unread));
        }
        let members = holders.of_values.iter().filter(|it| outlives(&it.topic));
        let rooms = members.map(|it| {
            outliving_with(
                Arc::clone(&it.topic),
                Some(room_bytes(it, &settings_of(&it.topic))),
            )
        });
        let tightest = rooms.min_by_key(|it| it.room_bytes);
        tightest.map_or(Placement::Store(StoreKind::Age), Placement::Limited)
    }

    /// Returns the topics whose settings decide the destination of a topic's values.
    pub fn deciding_topics(&self, offload: &OffloadPolicy, topic: &str) -> Vec<Arc<str>> {
        self.holders(offload, topic).names().cloned().collect()
    }

    /// Returns whether a retriable error does less harm than a rewrite without the settings. With
    /// `acks=0`, the batch would be lost, and a dead letter would block its consumer or be dropped.
    pub fn can_wait_for_settings(&self, topic: &str, client_waits: bool) -> bool {
        // A replica whose login fails knows few topics and families, so a member must be recognised
        // by name alone.
        let may_be_member = is_named_like_member(topic)
            || self.families().of_member(topic).next().is_some()
            || !self.declared_mains(topic).is_empty();
        client_waits && (!may_be_member || self.families().is_main_by_its_members(topic))
    }

    /// Returns whether a topic is a declared or a detected member. An ordinary topic may well have
    /// a name like `jobs-errors`, so such a topic must be declared if it is compacted or has a
    /// member of its own.
    fn is_member(&self, topic: &str, settings: &SettingsLookup) -> bool {
        if !self.enforcing_mains(topic).is_empty() {
            return true;
        }
        let families = self.families();
        let mut members = families.of_member(topic).flat_map(|family| &family.members);
        let Some(member) = members.find(|member| &*member.topic == topic) else {
            return false;
        };
        match member.membership {
            Membership::Configured => true,
            Membership::Detected => {
                !settings.is_compacted() && !families.is_main_by_its_members(topic)
            }
        }
    }

    fn holders(&self, offload: &OffloadPolicy, topic: &str) -> Holders {
        let mut of_tickets = Vec::new();
        let mut of_values = Vec::new();
        if offload.store == StoreKind::Age {
            of_tickets.push(topic.into());
            let shows_tickets = self
                .may_offload(topic)
                .is_some_and(|it| it.redeem != Redeem::All);
            let gets_tickets = |member: &str| shows_tickets || self.trusts_copies(topic, member);
            let declared =
                self.reachable_members(topic, |_, it| it.membership == Membership::Configured);
            for reached in declared {
                let member = Arc::clone(&reached.member.topic);
                if gets_tickets(&member) {
                    of_tickets.push(member);
                } else if !offload.has_reference_store()
                    && self.offloading_by_age(&member).is_some()
                {
                    of_values.push(MemberBound {
                        topic: member,
                        headroom_bytes: reached.headroom_bytes,
                    });
                }
            }
            // An unlisted member may exist but be hidden. That matters only if there is a reference
            // store.
            let family = self.families().of_main(topic);
            let unlisted = family.iter().flat_map(|family| &family.absent);
            let unlisted =
                unlisted.filter(|name| offload.has_reference_store() && gets_tickets(name));
            of_tickets.extend(unlisted.map(|name| name.as_str().into()));
        }
        Holders {
            of_tickets,
            of_values,
        }
    }
}

impl Holders {
    fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        let of_values = self.of_values.iter().map(|member| &member.topic);
        self.of_tickets.iter().chain(of_values)
    }
}

/// Returns the size of the largest record whose dead letter fits a member even if it does not
/// compress.
fn room_bytes(member: &MemberBound, settings: &SettingsLookup) -> u64 {
    let limit_bytes = settings.last_read().and_then(|it| {
        let (batch_bytes, _) = it.batch_limit()?;
        Some(batch_bytes.min(it.decompressed_limit_bytes().unwrap_or(u64::MAX)))
    });
    let added_bytes = member
        .headroom_bytes
        .saturating_add(BATCH_HEADER_BYTES as u64);
    limit_bytes.map_or(0, |bytes| bytes.saturating_sub(added_bytes))
}

#[cfg(test)]
mod tests;
