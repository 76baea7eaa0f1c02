//! Keeps sizegate's own fallback and side topics out of families.
//!
//! Their names extend the name of another topic, so a pattern such as `{main}-retry*` matches them
//! by accident.

use std::collections::HashSet;
use std::sync::Arc;

use sizegate_config::families::Families;

use super::Policy;
use super::template::TopicTemplate;

impl Policy {
    /// Groups topics into families, in which a fallback or side topic takes part only if it is
    /// named without wildcards.
    pub(super) fn families_among(&self, topics: &[&Arc<str>]) -> Families {
        // A member inherits its side topic, so it takes the families to recognise those.
        let all = self.family_config.among(topics.iter().copied());
        let related = all.all().iter().flat_map(|family| {
            let members = family.members.iter().map(|member| &*member.topic);
            members.chain([&*family.main])
        });
        let own: HashSet<&str> = related.filter(|topic| self.is_own(topic, &all)).collect();
        if own.is_empty() {
            return all;
        }
        self.family_config
            .among_except(topics.iter().copied(), &|topic| own.contains(topic))
    }

    /// Returns whether sizegate itself writes to a topic, as a fallback or side topic.
    pub fn is_own_topic(&self, topic: &str) -> bool {
        self.is_own(topic, self.families())
    }

    /// Returns whether a topic is a fallback topic, or the side topic of a topic that a rule
    /// diverts.
    fn is_own(&self, topic: &str, families: &Families) -> bool {
        let diverts_with = |origin: &str, template: &str| {
            let mut rules = self
                .rules_for_some_clients(origin)
                .chain(self.rule_for(origin));
            rules.any(|rule| rule.side_topic.as_deref() == Some(template))
        };
        let is_side_topic = |template: &str| {
            let origin = TopicTemplate::new(template).origin_of(topic);
            origin.map_or(template == topic, |origin| {
                let listed = families.of_member(origin).map(|family| &*family.main);
                let declared = &self.declared_members;
                let by_name = declared.naming(origin).chain(declared.matching(origin));
                let enforcing = by_name.filter(|main| main.is_enforced);
                let mains = listed.chain(enforcing.map(|main| &*main.topic));
                mains.chain([origin]).any(|it| diverts_with(it, template))
            })
        };
        let templates = self.rules.iter();
        self.claim_rules()
            .is_some_and(|claims| claims.is_fallback(topic))
            || templates
                .filter_map(|rule| rule.side_topic.as_deref())
                .any(is_side_topic)
    }
}
