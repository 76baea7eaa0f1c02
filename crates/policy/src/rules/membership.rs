//! Decides which families a topic is a member of, whether or not it has been listed.
//!
//! A dead-letter topic is often created by its first record, and a replica may be unable to list
//! topics. A declaration with an exact main topic therefore applies to its members by name.

use sizegate_config::families::{DeclaredMain, Family, Membership};

use super::Policy;
use crate::libraries::internal_topics::is_internal_to_kafka;

impl Policy {
    /// Returns the main topics of the families that enforce their alignment with this member,
    /// sorted by name.
    pub(crate) fn enforcing_mains(&self, topic: &str) -> Vec<&str> {
        let families = self.families().of_member(topic);
        let enforcing =
            families.filter(|family| family.enforced().any(|member| &*member.topic == topic));
        self.with_mains_by_name(topic, enforcing.map(|family| &*family.main).collect())
    }

    /// Returns the main topics of a declared or detected member, sorted by name.
    pub fn mains_of(&self, topic: &str) -> Vec<&str> {
        let families = self.families().of_member(topic);
        self.with_mains_by_name(topic, families.map(|family| &*family.main).collect())
    }

    /// Returns the main topics of the families that declare this member, with any alignment.
    pub(crate) fn declaring_mains(&self, topic: &str) -> Vec<&str> {
        let declares = |family: &&Family| {
            let mut members = family.members.iter();
            members.any(|it| &*it.topic == topic && it.membership == Membership::Configured)
        };
        let listed = self.families().of_member(topic).filter(declares);
        let listed = listed.map(|family| &*family.main);
        let by_name = self.declared_mains(topic).into_iter();
        listed.chain(by_name.map(|main| &*main.topic)).collect()
    }

    fn with_mains_by_name<'a>(&'a self, topic: &str, mut mains: Vec<&'a str>) -> Vec<&'a str> {
        let declared = self.declared_mains(topic).into_iter();
        let enforcing = declared.filter(|main| main.is_enforced);
        mains.extend(enforcing.map(|main| &*main.topic));
        mains.sort_unstable();
        mains.dedup();
        mains
    }

    /// Returns the exact main topics whose declarations cover a name, with any alignment.
    pub(crate) fn declared_mains(&self, topic: &str) -> Vec<&DeclaredMain> {
        if is_internal_to_kafka(topic) {
            return Vec::new();
        }
        let mut mains = self.declared_members.matching(topic);
        if !mains.is_empty() && self.is_own_topic(topic) {
            mains.clear();
        }
        mains.extend(self.declared_members.naming(topic));
        mains
    }
}
