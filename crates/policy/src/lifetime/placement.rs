//! Decides whether a topic's values may be offloaded to objects that expire.
//!
//! Invariant: the proxy, observe mode, `scan`, `explain`, the findings and the margin's metric all call
//! [`OffloadPolicy::placement`], and none has a copy of it.

use std::sync::Arc;

use sizegate_config::families::{Family, Member, Membership};
use sizegate_ticket::StoreKind;

use super::RetentionSettings;
use crate::rules::{OffloadPolicy, Policy, Relatives};

/// The destination of a topic's large values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Placement {
    /// A store that keeps each object for as long as its ticket, as far as the topics' settings are known.
    Store(StoreKind),
    /// No store, because this topic or family member would keep a ticket longer. The rule acts like `reject`.
    Nowhere(Arc<str>),
    /// As above, for a family member. A refused dead letter blocks its consumer or is dropped, so a batch that would be refused
    /// is offloaded by age anyway.
    LastResort(Arc<str>),
}

impl OffloadPolicy {
    /// Returns the destination of `topic`'s values. `retention_of` returns the known settings of that topic or one of its
    /// members.
    pub fn placement(
        &self,
        topic: &Arc<str>,
        retention_of: impl Fn(&str) -> RetentionSettings,
    ) -> Placement {
        let outlives = |name: &&Arc<str>| retention_of(name).outlives(self.claims.retention());
        if self.store == StoreKind::Reference {
            return Placement::Store(StoreKind::Reference);
        }
        if self.claims.verifier.address(StoreKind::Reference).is_some() {
            let store = if outlives(&topic) {
                StoreKind::Reference
            } else {
                StoreKind::Age
            };
            return Placement::Store(store);
        }
        match std::iter::once(topic)
            .chain(&self.relatives.members)
            .find(outlives)
        {
            None => Placement::Store(StoreKind::Age),
            Some(name) if self.relatives.is_member => Placement::LastResort(Arc::clone(name)),
            Some(name) => Placement::Nowhere(Arc::clone(name)),
        }
    }
}

impl Policy {
    /// Returns the destination of a topic's values under the first rule that offloads it by age, for any client and in any mode.
    pub fn placement(
        &self,
        topic: &Arc<str>,
        retention_of: impl Fn(&str) -> RetentionSettings,
    ) -> Option<Placement> {
        let mut offload = self.offloading(topic, self.offloading_by_age(topic))?;
        offload.relatives = self.relatives(topic);
        Some(offload.placement(topic, retention_of))
    }

    pub(crate) fn relatives(&self, topic: &str) -> Relatives {
        let is_declared = |_: &Family, member: &Member| member.membership == Membership::Configured;
        let is_member = self.families().of_member(topic).any(|family| {
            let mut members = family.members.iter();
            members.any(|member| &*member.topic == topic && is_declared(family, member))
        });
        let reached = self.reachable_members(topic, is_declared).into_iter();
        let members = reached.map(|reached| Arc::clone(&reached.member.topic));
        Relatives {
            is_member,
            members: members
                .filter(|member| self.offloading_by_age(member).is_some())
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::policy;

    const DAY_MS: i64 = 86_400_000;
    const AGE: Placement = Placement::Store(StoreKind::Age);
    const REFERENCE: Placement = Placement::Store(StoreKind::Reference);

    /// Returns the placements of `orders` and its dead-letter topic, if only `long` has these settings.
    fn placements(claim_check: &str, long: &str, settings: RetentionSettings) -> [Placement; 2] {
        let names = ["orders", "orders-dlt"].map(Arc::<str>::from);
        let policy = policy(&format!(
            "claim_check: {{store: 'file:///a', keys: [{{id: k, secret: '0123456789abcdef0123456789abcdef'}}], {claim_check}}}\n\
             rules: [{{name: r, topics: [orders], action: offload, offload: {{above: 64KiB}}}}]\n\
             families: {{members: [{{main: orders, dead_letter: [orders-dlt]}}]}}"
        ));
        let policy = policy.with_families_among(&names).unwrap_or(policy);
        let retention_of = |name: &str| {
            if name == long {
                settings
            } else {
                kept(7 * DAY_MS)
            }
        };
        names.map(|name| {
            let placement = policy
                .for_topic(&name)
                .offload
                .unwrap()
                .placement(&name, retention_of);
            assert_eq!(
                policy.placement(&name, retention_of).as_ref(),
                Some(&placement)
            );
            placement
        })
    }

    fn kept(retention_ms: i64) -> RetentionSettings {
        RetentionSettings {
            retention_ms: Some(retention_ms),
            segment_ms: Some(7 * DAY_MS),
            cleanup: Some((true, false)),
        }
    }

    #[test]
    fn values_expire_only_if_the_store_outlasts_the_retention_a_segment_and_a_day() {
        let compacted = |deletes| RetentionSettings {
            cleanup: Some((deletes, true)),
            ..kept(1)
        };
        for (settings, outlives) in [
            (kept(8 * DAY_MS - 1), false),
            (kept(8 * DAY_MS), false),
            (kept(8 * DAY_MS + 1), true),
            (kept(-1), true),
            (compacted(false), true),
            (compacted(true), true),
            (RetentionSettings::default(), false),
        ] {
            let [refused, moved] = if outlives {
                [Placement::Nowhere("orders".into()), REFERENCE]
            } else {
                [AGE, AGE]
            };
            assert_eq!(
                placements("", "orders", settings),
                [refused, AGE],
                "{settings:?}"
            );
            assert_eq!(
                placements("reference_store: 'file:///b'", "orders", settings),
                [moved, AGE]
            );
        }
    }

    #[test]
    fn a_member_that_outlives_the_store_stops_its_main_topics_offloading_unless_it_has_a_reference_store()
     {
        let (long, member) = (kept(30 * DAY_MS), Arc::<str>::from("orders-dlt"));
        assert_eq!(
            placements("", &member, long),
            [
                Placement::Nowhere(Arc::clone(&member)),
                Placement::LastResort(Arc::clone(&member))
            ]
        );
        assert_eq!(
            placements("reference_store: 'file:///b'", &member, long),
            [AGE, REFERENCE]
        );
        assert_eq!(placements("retention: 38d", &member, long), [AGE, AGE]);
    }
}
