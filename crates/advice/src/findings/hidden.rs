//! Lets a finding about a missing topic say that the topic is hidden, and advise the permission
//! instead of creating it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::claims::{HolderRole, holders};
use super::{AclResource, Comparison, Fix, families};

impl Comparison<'_> {
    /// Returns the family members and fallback topics whose names the configuration implies, and
    /// that the cluster does not list. Each is either absent or hidden.
    pub fn unlisted_relatives(&self) -> BTreeSet<String> {
        let families = self.policy.families().all().iter();
        let mut names = BTreeSet::from_iter(families.flat_map(|family| family.absent.clone()));
        names.extend(families::missing_topics(self));
        if let Some(claim) = &self.config.claim_check {
            let mut held = holders(self, Duration::ZERO);
            held.retain(|holder| holder.role != HolderRole::Fallback);
            names.extend(held.iter().map(|holder| claim.fallback_of(&holder.holder)));
        }
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        names.retain(|name| name.bytes().all(is_name_byte) && self.topic(name).is_none());
        names
    }

    pub(super) fn is_hidden(&self, topic: &str) -> bool {
        let mut all = self.facts.hidden_relatives.iter().chain(&self.facts.hidden);
        all.any(|hidden| hidden == topic)
    }

    /// Returns the advice to grant these operations on a topic.
    pub(super) fn grant(&self, operations: &[&str], topic: &str) -> Fix {
        Fix::command(topic, |topic| {
            self.commands.allow(operations, AclResource::Topic(topic))
        })
    }
}
