//! Finds the retry and dead-letter topics, for which no rule is suggested.
//!
//! A member's own rule would refuse the dead letter of a record that its main topic already holds.

use std::collections::{BTreeMap, BTreeSet};

use sizegate_config::families::{Families, infer_family};

use super::exposition::{Histogram, MeasuredTopic};
use super::limits::{Proposal, TopicLimits, WithheldReason};

/// The main topics of each family member.
pub(crate) struct Memberships {
    mains: BTreeMap<String, BTreeSet<String>>,
}

impl Memberships {
    /// Collects pairs of a member and a main topic.
    pub(super) fn new(pairs: impl Iterator<Item = (String, String)>) -> Self {
        let mut mains: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (member, main) in pairs {
            mains.entry(member).or_default().insert(main);
        }
        Self { mains }
    }

    /// Collects the declared and detected families of a cluster.
    pub(crate) fn of(families: &Families) -> Self {
        let pairs = families.all().iter().flat_map(|family| {
            let members = family.members.iter();
            members.map(|member| (member.topic.to_string(), family.main.to_string()))
        });
        Self::new(pairs)
    }

    /// Adds the families that the topics' names imply, because saved metrics may not list any.
    pub(super) fn detect(&mut self, topics: &BTreeMap<String, MeasuredTopic>) {
        for name in topics.keys() {
            if let Some(implied) = infer_family(name, &|main| topics.contains_key(main)) {
                self.mains
                    .entry(name.clone())
                    .or_insert_with(|| [implied.main].into());
            }
        }
    }

    /// Returns all members, including those without traffic.
    pub(super) fn members(&self) -> impl Iterator<Item = &String> {
        self.mains.keys()
    }

    pub(super) fn mains_of(&self, topic: &str) -> impl Iterator<Item = &String> {
        self.mains.get(topic).into_iter().flatten()
    }
}

/// Returns the limits for a member.
pub(super) fn withheld(topic: &MeasuredTopic) -> TopicLimits {
    let withheld = |histogram: &Histogram| Proposal::Withheld {
        measured: histogram.count,
        reason: WithheldReason::FamilyMember,
    };
    TopicLimits {
        record: withheld(&topic.record),
        uncompressed: withheld(&topic.uncompressed),
        batch: withheld(&topic.batch),
    }
}
