//! Evaluates the `config` gate: finds the objections to a config request's entries, without side
//! effects.
//!
//! An entry is checked against its rule's `topic_config`, against the families that it would
//! affect, and against the retention of its topic's objects (`retention`). `state` derives the
//! configs before and after it.
//!
//! Invariant: the proxy and `explain --set` both call [`Review::find`]. Neither duplicates its
//! logic.

mod retention;
mod state;

use std::collections::{BTreeMap, HashMap, hash_map};

use sizegate_config::{Rule, TopicConfig};
use sizegate_protocol::vocabulary::Action;

use self::retention::RetentionChange;
pub use self::retention::{RetentionKey, governs_retention, with_cleanup, without_cleanup};
pub use self::state::breaches_in_force;
use crate::facts::{ClusterFacts, TopicFacts};
use crate::families::opening;
use crate::refusal::Refusal;
use crate::rules::Policy;
use crate::rules::clients::ClientRules;
use crate::topic_config::{self, Breach, ConfigChange, ConfigOp, ConfigRequestKind};
use crate::violation::Enforcement;

/// The part of a request that concerns one topic or broker.
#[derive(Debug)]
pub struct Entry {
    /// The changes to the configs that a rule may govern.
    pub change: ConfigChange,
    /// The same change without `internal.segment.bytes`. That config overrides `segment.bytes`,
    /// which takes effect once the override is deleted.
    pub underneath: Option<ConfigChange>,
    /// The operations on the retention settings.
    pub retention_ops: Vec<(RetentionKey, ConfigOp)>,
}

impl Entry {
    fn layers(&self) -> impl Iterator<Item = &ConfigChange> {
        std::iter::once(&self.change).chain(&self.underneath)
    }

    /// Returns whether the entry may change a topic's retention.
    pub fn sets_retention(&self) -> bool {
        !self.change.is_broker
            && (!self.retention_ops.is_empty() || self.change.kind == ConfigRequestKind::Replace)
    }
}

/// A reason to refuse one entry, or to report it as observed.
#[derive(Debug)]
pub struct Objection {
    /// The message.
    pub refusal: Refusal,
    /// Whether the objection depends on settings that were read from the cluster.
    pub uses_lookup: bool,
    /// `reject` or `observe`.
    pub action: Action,
}

impl Objection {
    /// Returns whether the entry is refused.
    pub fn rejects(&self) -> bool {
        self.action != Action::Observe
    }
}

/// The evaluation of one request.
pub struct Review<'a> {
    /// The policy whose rules apply.
    pub policy: &'a Policy,
    /// The policy with the families that would exist after the request.
    pub related: &'a Policy,
    /// The client's rules in `policy`.
    pub client: &'a ClientRules,
    /// The settings of the request's topics, their families and the brokers; `None` if they were
    /// not read.
    pub cluster: Option<&'a ClusterFacts>,
    /// The entries that can be governed, by their index in the request.
    pub entries: &'a BTreeMap<usize, Entry>,
    /// Returns the id of a new refusal.
    pub next_id: &'a dyn Fn() -> String,
}

/// The objections, by entry index.
pub type Objections = HashMap<usize, Objection>;

/// Records an objection to an entry. The first one is kept, except that a rejection replaces an
/// observation.
fn add_objection(objections: &mut Objections, index: usize, objection: Objection) {
    match objections.entry(index) {
        hash_map::Entry::Occupied(mut known) if objection.rejects() && !known.get().rejects() => {
            known.insert(objection);
        }
        hash_map::Entry::Occupied(_) => {}
        hash_map::Entry::Vacant(vacant) => {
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

    /// Returns the rules that govern an entry: the topic's rule, or every rule with
    /// `brokers: true`.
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

    /// Returns whether the cluster must be read before [`Review::find`] can decide.
    pub fn needs_cluster(&self) -> bool {
        let needs_lookup = |change: &ConfigChange| {
            let may_open = self.policy.names_families()
                && !change.is_broker
                && (change.kind != ConfigRequestKind::Change || !change.ops.is_empty());
            may_open
                || self.rules(change).into_iter().any(|(_, governed)| {
                    // A breach also needs a lookup: it is refused only if the value changes, and
                    // creating an existing topic fails with TOPIC_ALREADY_EXISTS instead.
                    topic_config::needs_cluster_configs(change, governed)
                        || !topic_config::breaches(change, governed, None).is_empty()
                })
        };
        self.entries
            .values()
            .any(|entry| entry.layers().any(needs_lookup) || self.governs_retention(entry))
    }

    /// Returns a topic's settings, if the cluster has the topic.
    pub fn topic(&self, name: &str) -> Option<&'a TopicFacts> {
        self.cluster?.topic(name)
    }

    /// Checks the rules, the families and ticket retention, in that order. Also returns whether any
    /// of them applies to the request.
    pub fn find(&self) -> (Objections, bool) {
        let mut objections = Objections::new();
        let mut is_governed = false;
        for (&index, entry @ Entry { change, .. }) in self.entries {
            let known = self
                .cluster
                .map(|facts| state::configs_before_change(change, facts));
            for (rule, governed) in self.rules(change) {
                is_governed = true;
                let mut layers = entry
                    .layers()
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
        let id = (self.next_id)();
        let refusal = topic_config::refusal(id, enforcement(action), change, breaches, rule)?;
        Some(Objection {
            refusal,
            uses_lookup: breaches.iter().all(|breach| breach.is_inherited),
            action,
        })
    }

    /// Adds objections to changes that would open a gap in a family. Returns whether any family is
    /// affected.
    fn check_families(&self, objections: &mut Objections) -> bool {
        if !self.policy.names_families() {
            return false;
        }
        let Some(facts) = self.cluster else {
            return false;
        };
        let mut step_entries = Vec::new();
        let mut steps = Vec::new();
        for (&index, Entry { change, .. }) in self.entries {
            let is_refused = objections.get(&index).is_some_and(Objection::rejects);
            // Refused entries change nothing. Brokers also refuse duplicate entries, and do not
            // create an existing topic.
            let is_step =
                !change.is_broker && !is_refused && self.related.families().contains(&change.name);
            if is_step && let Some(step) = state::topic_change(change, facts) {
                step_entries.push((index, change));
                steps.push(step);
            }
        }
        if steps.is_empty() {
            return false;
        }
        let known = |topic: &str| self.topic(topic).map(state::in_force);
        let verdict = opening::judge(self.related, &steps, &known);
        let headroom = self.related.families().headroom_bytes();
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
            let id = (self.next_id)();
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

    /// Returns whether the entry sets the retention of a topic in which tickets restrict the
    /// retention.
    fn governs_retention(&self, entry: &Entry) -> bool {
        entry.sets_retention() && governs_retention(self.related, &entry.change.name)
    }

    /// Adds objections to changes that would keep tickets longer than their objects. Returns
    /// whether any entry sets the retention of a topic with tickets.
    fn check_retention(&self, objections: &mut Objections) -> bool {
        let mut is_affected = false;
        for (&index, entry @ Entry { change, .. }) in self
            .entries
            .iter()
            .filter(|(_, it)| self.governs_retention(it))
        {
            is_affected = true;
            // The broker refuses to create a topic that exists, and to change one that does not. A
            // hidden topic may exist.
            let has_no_effect = match change.kind {
                ConfigRequestKind::Create => self.topic(&change.name).is_some(),
                _ => self
                    .cluster
                    .is_some_and(|it| it.absent.iter().any(|name| **name == *change.name)),
            };
            if has_no_effect || objections.get(&index).is_some_and(Objection::rejects) {
                continue;
            }
            let retention = RetentionChange {
                change,
                ops: &entry.retention_ops,
                cluster: self.cluster,
            };
            let action = self.action(Action::Reject);
            let refusal = retention.review(self.related, enforcement(action), self.next_id);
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

    /// Applies an objection to every entry for the same resource, so that all of them pass or none
    /// does. Brokers refuse a resource that is named twice, but old ones use the last entry.
    pub fn extend_to_duplicates(&self, objections: &mut Objections) {
        let mut by_name: HashMap<(bool, &str), Vec<usize>> = HashMap::new();
        for (&index, Entry { change, .. }) in self.entries {
            let key = (change.is_broker, &*change.name);
            by_name.entry(key).or_default().push(index);
        }
        for entries in by_name.into_values().filter(|entries| entries.len() > 1) {
            let existing = entries.iter().filter_map(|index| objections.get(index));
            let Some(worst) = existing.min_by_key(|objection| !objection.rejects()) else {
                continue;
            };
            let refusal = worst.refusal.clone();
            let action = worst.action;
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
