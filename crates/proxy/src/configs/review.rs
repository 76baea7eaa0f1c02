//! Finds the objections to a config request's entries, without side effects.
//!
//! An entry is checked against its rule's `topic_config`, against the families that it would affect, and against the
//! retention of its topic's objects. The checks themselves are in `sizegate-policy`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use sizegate_config::{Rule, TopicConfig};
use sizegate_policy::families::opening;
use sizegate_policy::findings::{ClusterFacts, TopicFacts};
use sizegate_policy::retention_gate::{self, RetentionChange};
use sizegate_policy::topic_config::{Breach, KnownConfigs};
use sizegate_policy::{
    ClientRules, ConfigChange, ConfigRequestKind, Enforcement, Policy, Refusal, findings,
    topic_config,
};
use sizegate_protocol::vocabulary::Action;

use super::lookup::{ConfigLookup, LookupResult};
use super::request::ConfigRequest;
use crate::shared::Shared;

/// The delay before the first lookup. Brokers report a change up to tens of milliseconds after acknowledging it, and
/// the lookup must see every change that was acknowledged before this request arrived.
const PROPAGATION_DELAY: Duration = Duration::from_millis(100);

/// A reason to refuse one entry, or to report it as observed.
pub(super) struct Objection {
    pub(super) refusal: Refusal,
    /// The objection depends on settings that were read from the cluster.
    pub(super) uses_lookup: bool,
    pub(super) action: Action,
}

impl Objection {
    pub(super) fn rejects(&self) -> bool {
        self.action != Action::Observe
    }
}

/// The evaluation of one request.
pub(super) struct Review<'a> {
    pub(super) shared: &'a Shared,
    pub(super) policy: &'a Policy,
    pub(super) client: &'a ClientRules,
    pub(super) facts: Option<&'a LookupResult>,
    pub(super) request: ConfigRequest,
}

/// The objections, by entry index.
pub(super) type Objections = HashMap<usize, Objection>;

/// Records an objection to an entry. The first one counts, except that a rejection replaces an observation.
fn add_objection(objections: &mut Objections, index: usize, objection: Objection) {
    match objections.entry(index) {
        Entry::Occupied(mut known) if objection.rejects() && !known.get().rejects() => {
            known.insert(objection);
        }
        Entry::Occupied(_) => {}
        Entry::Vacant(vacant) => {
            vacant.insert(objection);
        }
    }
}

impl<'a> Review<'a> {
    /// Returns the rule that governs a topic's configs for this client.
    fn rule(&self, topic: &str) -> Option<(&'a Rule, &'a TopicConfig)> {
        let rule = self.policy.rule_for_client(topic, self.client)?;
        Some((rule, rule.topic_config.as_ref()?))
    }

    /// Returns the rules that govern an entry: the topic's rule, or every rule with `brokers: true`.
    fn rules(&self, change: &ConfigChange) -> Vec<(&'a Rule, &'a TopicConfig)> {
        if !change.is_broker {
            return self.rule(&change.name).into_iter().collect();
        }
        let rules = self.policy.rules().iter();
        let governing = rules.filter_map(|rule| {
            let governed = rule.topic_config.as_ref()?;
            governed.brokers.then_some((rule, governed))
        });
        governing.collect()
    }

    /// Returns the lookup that must come before any decision, if one is needed.
    pub(super) fn first_lookup(&self) -> Option<ConfigLookup> {
        if self.facts.is_some() {
            return None;
        }
        let needs_lookup = |change: &ConfigChange| {
            let may_open = self.policy.names_families()
                && !change.is_broker
                && (change.manner != ConfigRequestKind::Change || !change.ops.is_empty());
            may_open
                || self.rules(change).into_iter().any(|(_, governed)| {
                    // A breach is refused only if the value changes, and a topic that exists gets TOPIC_ALREADY_EXISTS instead.
                    topic_config::needs_cluster_configs(change, governed)
                        || !topic_config::breaches(change, governed, None).is_empty()
                })
        };
        let needed = self.request.entries().any(|(index, change)| {
            self.request.layers(index, change).any(needs_lookup)
                || self.governs_retention(index, change)
        });
        needed.then(|| self.new_lookup(0))
    }

    pub(super) fn new_lookup(&self, lookups: usize) -> ConfigLookup {
        let topics = self
            .request
            .entries()
            .filter(|(_, change)| !change.is_broker);
        ConfigLookup {
            topics: topics.map(|(_, change)| Arc::clone(&change.name)).collect(),
            delay: PROPAGATION_DELAY,
            lookups,
            guard: self.facts.and_then(LookupResult::guard),
        }
    }

    fn cluster(&self) -> Option<&'a ClusterFacts> {
        self.facts.and_then(|facts| facts.cluster.as_ref())
    }

    pub(super) fn topic(&self, name: &str) -> Option<&'a TopicFacts> {
        self.cluster()?.topic(name)
    }

    /// Checks the rules, the families and ticket retention, in that order. Also returns whether any of them applies to
    /// the request.
    pub(super) fn find(&self) -> (Objections, bool) {
        let mut objections = Objections::new();
        let mut is_governed = false;
        for (index, change) in self.request.entries() {
            let known = self.known(change);
            for (rule, governed) in self.rules(change) {
                is_governed = true;
                let mut layers = self
                    .request
                    .layers(index, change)
                    .map(|layer| topic_config::breaches(layer, governed, known.as_ref()));
                let breaches = layers
                    .find(|breaches| !breaches.is_empty())
                    .unwrap_or_default();
                let action = self.action(rule.action);
                if let Some(breach) = self.breach(change, &breaches, rule, action) {
                    add_objection(&mut objections, index, breach);
                }
            }
        }
        is_governed |= self.check_families(&mut objections);
        is_governed |= self.check_retention(&mut objections);
        (objections, is_governed)
    }

    fn action(&self, action: Action) -> Action {
        if self.policy.observes() || action == Action::Observe {
            Action::Observe
        } else {
            Action::Reject
        }
    }

    fn breach(
        &self,
        change: &ConfigChange,
        breaches: &[Breach],
        rule: &Rule,
        action: Action,
    ) -> Option<Objection> {
        if breaches.is_empty() {
            return None;
        }
        let id = self.shared.next_refusal_id();
        let refusal = topic_config::refusal(id, enforcement(action), change, breaches, rule)?;
        Some(Objection {
            refusal,
            uses_lookup: breaches.iter().all(|breach| breach.is_inherited),
            action,
        })
    }

    /// Adds objections to changes that would open a gap in a family. Returns whether any family is affected.
    fn check_families(&self, objections: &mut Objections) -> bool {
        let Some(facts) = self.facts.filter(|_| self.policy.names_families()) else {
            return false;
        };
        let families = facts.policy.families();
        let mut step_entries = Vec::new();
        let mut steps = Vec::new();
        for (index, change) in self.request.entries() {
            let is_refused = objections.get(&index).is_some_and(Objection::rejects);
            // Refused entries change nothing. Brokers also refuse duplicate entries, and do not create an existing
            // topic.
            let is_step = !change.is_broker && !is_refused && facts.is_in_family(&change.name);
            let step = self
                .cluster()
                .and_then(|facts| findings::governed::topic_change(change, facts));
            if let Some(step) = step.filter(|_| is_step) {
                step_entries.push((index, change));
                steps.push(step);
            }
        }
        if steps.is_empty() {
            return false;
        }
        let known = |topic: &str| self.topic(topic).map(findings::governed::in_force);
        let verdict = opening::judge(&facts.policy, &steps, &known);
        let headroom = families.headroom_bytes();
        let refused = verdict.refused.iter().map(|gap| (gap, Action::Reject));
        let warned = verdict.warned.iter().map(|gap| (gap, Action::Observe));
        for ((step_index, opened), action) in refused.chain(warned) {
            let (Some((index, change)), Some(step)) =
                (step_entries.get(*step_index), steps.get(*step_index))
            else {
                continue;
            };
            let topic_rule = self.policy.rule_for_client(&change.name, self.client);
            let action = match topic_rule {
                _ if action == Action::Observe => action,
                Some(rule) => self.action(rule.action),
                None => self.action(action),
            };
            let id = self.shared.next_refusal_id();
            let refusal = opening::refusal(id, enforcement(action), change, step, opened, headroom);
            if let Some(refusal) = refusal {
                add_objection(
                    objections,
                    *index,
                    Objection {
                        refusal,
                        uses_lookup: true,
                        action,
                    },
                );
            }
        }
        true
    }

    /// Returns the policy with the families that the lookup found, once there is a lookup.
    fn current_policy(&self) -> &'a Policy {
        self.facts.map_or(self.policy, |facts| &facts.policy)
    }

    /// Returns whether the entry sets the retention of a topic whose tickets restrict it.
    fn governs_retention(&self, index: usize, change: &ConfigChange) -> bool {
        self.sets_retention(index, change)
            && retention_gate::is_governed(self.current_policy(), &change.name)
    }

    fn sets_retention(&self, index: usize, change: &ConfigChange) -> bool {
        !change.is_broker
            && (!self.request.retention_ops(index).is_empty()
                || change.manner == ConfigRequestKind::Replace)
    }

    /// Returns whether the request sets the retention of a topic that holds tickets, whatever its rule says now.
    pub(super) fn affects_stored_tickets(&self) -> bool {
        self.request.entries().any(|(index, change)| {
            self.sets_retention(index, change) && self.shared.holds_tickets(&change.name)
        })
    }

    /// Adds objections to changes that would keep tickets longer than their objects. Returns whether any entry sets the
    /// retention of a topic with tickets.
    fn check_retention(&self, objections: &mut Objections) -> bool {
        let mut is_affected = false;
        for (index, change) in self.request.entries() {
            if !self.governs_retention(index, change) {
                continue;
            }
            is_affected = true;
            let topic = self.topic(&change.name);
            // Skip a change to an unknown topic and the creation of an existing one.
            if objections.get(&index).is_some_and(Objection::rejects)
                || (change.manner == ConfigRequestKind::Create) == topic.is_some()
            {
                continue;
            }
            let retention = RetentionChange {
                change,
                ops: self.request.retention_ops(index),
                cluster: self.cluster(),
            };
            let action = self.action(Action::Reject);
            let id = || self.shared.next_refusal_id();
            let refusal = retention.review(self.current_policy(), enforcement(action), id);
            if let Some(refusal) = refusal {
                add_objection(
                    objections,
                    index,
                    Objection {
                        refusal,
                        uses_lookup: true,
                        action,
                    },
                );
            }
        }
        is_affected
    }

    /// Returns the current configs of an entry's resource, or `None` if the cluster was not read.
    fn known(&self, change: &ConfigChange) -> Option<KnownConfigs> {
        Some(findings::governed::configs_before_change(
            change,
            self.cluster()?,
        ))
    }

    /// Applies an objection to every entry for the same resource, so that all of them pass or none does. Brokers refuse
    /// a resource that is named twice, but old ones use the last entry.
    pub(super) fn extend_to_duplicates(&self, objections: &mut Objections) {
        let mut by_name: HashMap<(bool, &str), Vec<usize>> = HashMap::new();
        for (index, change) in self.request.entries() {
            let key = (change.is_broker, &*change.name);
            by_name.entry(key).or_default().push(index);
        }
        for entries in by_name.into_values().filter(|entries| entries.len() > 1) {
            let existing = entries.iter().filter_map(|index| objections.get(index));
            let Some(worst) = existing.min_by_key(|objection| !objection.rejects()) else {
                continue;
            };
            let (refusal, action) = (worst.refusal.clone(), worst.action);
            for index in entries {
                add_objection(
                    objections,
                    index,
                    Objection {
                        refusal: refusal.clone(),
                        uses_lookup: false,
                        action,
                    },
                );
            }
        }
    }
}

const fn enforcement(action: Action) -> Enforcement {
    match action {
        Action::Observe => Enforcement::Observed,
        Action::Reject | Action::Offload | Action::Redeem | Action::Divert => Enforcement::Refused,
    }
}
