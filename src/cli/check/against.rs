//! `sizegate check --against`: shows a reviewer which topics a change of the configuration affects, and how.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde::Serialize;
use serde_json::{Map, Value, json};
use sizegate_advice::findings::Comparison;
use sizegate_config::{Config, TopicPattern, changed_settings};
use sizegate_policy::ClientRules;
use sizegate_policy::facts::{ClusterFacts, TopicFacts};
use sizegate_protocol::text::{counted, grouped, paragraph};
use sizegate_protocol::vocabulary::{Action, Gate, OFFLOAD_MAX_BYTES};

use super::families::named_topics;

/// The differences between two configurations.
#[derive(Debug, Serialize)]
pub(super) struct Differences {
    /// The stricter groups first, and then in the order of their first topics.
    groups: Vec<Group>,
    settings: Vec<String>,
}

/// The topics that change in the same way.
#[derive(Debug, Serialize)]
struct Group {
    topics: Vec<String>,
    /// The old and the new value of each key that differs.
    changes: Map<String, Value>,
    is_stricter: bool,
}

/// The settings in effect for one topic.
struct Effective {
    rule: Option<String>,
    action: Action,
    limits: BTreeMap<Gate, f64>,
    offload_above_bytes: Option<u64>,
    offload_max_bytes: Option<u64>,
}

impl Differences {
    /// Compares the policies of a cluster's topics.
    pub(super) fn in_cluster(
        old: &Config,
        new: &Config,
        facts: &ClusterFacts,
    ) -> Result<Self, String> {
        Self::of(old, new, facts, |_| true)
    }

    /// Compares the policies of the names in either file, of the rules' globs as if they were names, and of `*`, which stands
    /// for all other topics.
    pub(super) fn offline(old: &Config, new: &Config) -> Result<Self, String> {
        let names = [named_topics(old), named_topics(new), vec!["*".into()]];
        let names = BTreeSet::from_iter(names.concat()).into_iter();
        let facts = ClusterFacts {
            topics: names.map(|name| TopicFacts::unknown(name, false)).collect(),
            ..ClusterFacts::default()
        };
        let patterns = old
            .rules
            .iter()
            .chain(&new.rules)
            .flat_map(|rule| &rule.topics);
        let in_rules = BTreeSet::from_iter(patterns.map(TopicPattern::text));
        // The families' globs only help to resolve the families.
        Self::of(old, new, &facts, |name| {
            name == "*" || !name.contains(['*', '?']) || in_rules.contains(name)
        })
    }

    fn of(
        old: &Config,
        new: &Config,
        facts: &ClusterFacts,
        is_compared: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        let (before, after) = (Comparison::new(old, facts)?, Comparison::new(new, facts)?);
        let names = BTreeSet::from_iter(facts.topics.iter().map(|topic| &topic.name));
        let mut groups: BTreeMap<(bool, String), Group> = BTreeMap::new();
        for name in names.into_iter().filter(|name| is_compared(name)) {
            let (old, new) = (Effective::of(&before, name), Effective::of(&after, name));
            let (changes, is_stricter) = (new.changes_from(&old), new.is_stricter_than(&old));
            if changes.is_empty() {
                continue;
            }
            let group = groups.entry((is_stricter, json!(changes).to_string()));
            let topics = Vec::new();
            let group = group.or_insert(Group {
                topics,
                changes,
                is_stricter,
            });
            group.topics.push(name.to_string());
        }
        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_by(|a, b| (!a.is_stricter, &a.topics).cmp(&(!b.is_stricter, &b.topics)));
        Ok(Self {
            groups,
            settings: changed_settings(old, new),
        })
    }

    /// Describes the differences in a section of their own.
    pub(super) fn text(&self) -> String {
        if self.groups.is_empty() && self.settings.is_empty() {
            return "\nNothing has changed.\n".to_owned();
        }
        let mut text = String::new();
        for Group {
            topics,
            changes,
            is_stricter,
        } in &self.groups
        {
            let kind = if *is_stricter { "stricter" } else { "changed" };
            let _ = writeln!(text, "\n{kind}: {}", counted(topics.len() as u64, "topic"));
            text += &paragraph("  topics: ", &topics.join(" "));
            for (key, change) in changes {
                let [old, new] = ["old", "new"].map(|side| value_text(change.get(side)));
                let _ = writeln!(text, "  {key}: {old} -> {new}");
            }
        }
        if self.groups.is_empty() {
            text += "\nThe rule, action and limits of the compared topics stay the same.\n";
        }
        text += "\nchanged settings:\n";
        text.extend(self.settings.iter().map(|setting| format!("  {setting}\n")));
        text
    }
}

fn value_text(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.as_u64().map_or_else(|| number.to_string(), grouped),
        _ => "none".to_owned(),
    }
}

/// Returns the gates that have a key in `limits`.
fn limit_gates() -> impl Iterator<Item = Gate> {
    [Gate::Batch, Gate::Uncompressed]
        .into_iter()
        .chain(Gate::PER_RECORD)
        .chain([Gate::Ratio])
}

impl Effective {
    fn of(comparison: &Comparison<'_>, topic: &str) -> Self {
        let policy = comparison.policy.for_topic(topic);
        let batch = comparison.batch_limit(&policy, topic);
        let sizes = batch.iter().chain(policy.inside_limits());
        let sizes = sizes.map(|limit| (limit.gate, limit.value as f64));
        let rule = comparison
            .policy
            .rule_in_effect(topic, &ClientRules::default());
        Self {
            rule: rule.map(|rule| rule.name.clone()),
            action: policy.action,
            // The ratio's own limit is rounded.
            limits: sizes
                .chain(policy.inside.ratio.map(|ratio| (Gate::Ratio, ratio)))
                .collect(),
            offload_above_bytes: policy.offload.as_ref().map(|it| it.above_bytes),
            offload_max_bytes: policy.offload_maximum.as_ref().map(|it| it.value),
        }
    }

    /// Returns each key with its value, which is null if it is not set.
    fn values(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let limit = |gate: Gate| match self.limits.get(&gate) {
            Some(limit) if limit.fract() == 0.0 => (gate.limit_key(), json!(*limit as u64)),
            limit => (gate.limit_key(), json!(limit)),
        };
        [("rule", json!(self.rule)), ("action", json!(self.action))]
            .into_iter()
            .chain(limit_gates().map(limit))
            .chain([
                ("offload.above", json!(self.offload_above_bytes)),
                (OFFLOAD_MAX_BYTES, json!(self.offload_max_bytes)),
            ])
    }

    fn changes_from(&self, old: &Self) -> Map<String, Value> {
        let changed = old
            .values()
            .zip(self.values())
            .filter(|(old, new)| old != new);
        changed
            .map(|((key, old), (_, new))| (key.to_owned(), json!({"old": old, "new": new})))
            .collect()
    }

    /// Returns whether a record that reached Kafka or the store before may now be refused or diverted.
    fn is_stricter_than(&self, old: &Self) -> bool {
        let lowers_limit = (self.limits.iter())
            .any(|(gate, new)| old.limits.get(gate).is_none_or(|old| new < old));
        let lowers_maximum = old.offload_above_bytes.is_some()
            && self.offload_max_bytes.unwrap_or(u64::MAX)
                < old.offload_max_bytes.unwrap_or(u64::MAX);
        let stops_helping = self.action != old.action
            && matches!(
                old.action,
                Action::Observe | Action::Offload | Action::Divert
            );
        self.action != Action::Observe && (lowers_limit || lowers_maximum || stops_helping)
    }
}
