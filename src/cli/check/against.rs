//! `sizegate check --against`: shows a reviewer which topics a change of the configuration affects, and how.
//!
//! Invariant: if the new file refuses or diverts a record that the old one accepts, a stricter group has that change, or
//! `not_compared` says what was left out.

mod automaton;
mod effective;
mod examples;
mod implied;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use serde::Serialize;
use serde_json::{Map, Value, json};
use sizegate_advice::findings::Comparison;
use sizegate_config::families::is_named_like_member;
use sizegate_config::{Config, HIDDEN, TopicPattern, changed_entries, changed_settings};
use sizegate_policy::facts::{ClusterFacts, TopicFacts};
use sizegate_policy::{Client, ClientRules};
use sizegate_protocol::text::{counted, grouped, paragraph, printable};

use self::effective::{Effective, RETENTION, Side};
use self::examples::Identity;
use super::families::named_topics;

const SECRETS: &str = "secrets, which are not read from the earlier file";
const OVERLAPS: &str =
    "overlaps of the rules' patterns, which are too many; --cluster compares the existing topics";
const CLIENTS: &str = "rules with `clients`, whose patterns have too many combinations";
const FAMILIES: &str = "families that only a pattern names, except for one example each; --cluster compares the existing ones";
const MEMBER_LIMITS: &str = "the limits of family members at the broker, which are assumed to be at least Kafka's default; \
                             --cluster reads them";
/// The settings that can refuse a record outside of any rule.
const OTHER_SETTINGS: [(&str, &str); 2] = [
    (
        "memory.",
        "the batches that are too large for the new memory settings",
    ),
    (
        "claim_check.",
        "tickets that producers copy, which the new claim_check settings may not verify",
    ),
];

/// The differences between two configurations.
#[derive(Debug, Serialize)]
pub(super) struct Differences {
    /// The stricter groups first, and then in the order of their first topics.
    groups: Vec<Group>,
    settings: Vec<String>,
    /// The settings for the text, with only the changed entries of each list.
    #[serde(skip)]
    entries: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_compared: Vec<&'static str>,
    #[serde(skip)]
    is_offline: bool,
}

/// The topics that change in the same way.
#[derive(Debug, Serialize)]
struct Group {
    topics: Vec<String>,
    /// The old and the new value of each key that differs.
    changes: Map<String, Value>,
    is_stricter: bool,
    /// The topic is invented, and stands for all that match the same patterns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_example: bool,
    /// The example is named like a retry or dead-letter topic.
    #[serde(skip)]
    is_like_member: bool,
    /// The change is not stricter only if the members' unknown limits are large enough.
    #[serde(skip)]
    assumes_member_limits: bool,
    /// An example of the clients that the change concerns, unless it concerns those without a rule of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<Identity>,
}

/// The groups by their strictness, changes and client.
type Groups = BTreeMap<(bool, String, Option<Identity>), Group>;

impl Differences {
    /// Compares the policies of a cluster's topics.
    pub(super) fn in_cluster(
        old: &Config,
        new: &Config,
        facts: &ClusterFacts,
    ) -> Result<Self, String> {
        let mut differences = Self::without_groups(old, new);
        let clients = differences.clients(old, new);
        let names = Vec::from_iter(facts.topics.iter().map(|topic| &*topic.name));
        differences.set_groups(groups([old, new], facts, &names, &clients)?);
        Ok(differences)
    }

    /// Compares the policies of the names in either file, of the rules' globs as if they were names, of `*`, and of an example
    /// for every other combination of matching patterns, both ordinary and named like a member.
    pub(super) fn offline(old: &Config, new: &Config) -> Result<Self, String> {
        let mut differences = Self {
            is_offline: true,
            ..Self::without_groups(old, new)
        };
        if differences.settings.is_empty() {
            return Ok(differences);
        }
        let configs = [old, new];
        let clients = differences.clients(old, new);
        let named =
            BTreeSet::from_iter([named_topics(old), named_topics(new), vec!["*".into()]].concat());
        let patterns = old
            .rules
            .iter()
            .chain(&new.rules)
            .flat_map(|rule| &rule.topics);
        let in_rules = BTreeSet::from_iter(patterns.map(TopicPattern::text));
        // The families' globs only help to resolve the families.
        let mut names = Vec::from_iter(named.iter().map(|name| &**name));
        names.retain(|name| *name == "*" || !name.contains(['*', '?']) || in_rules.contains(*name));
        let mut found = groups(configs, &unknown_topics(&named), &names, &clients)?;

        let examples = examples::topics(configs, &names);
        // If those examples are too many, so are these.
        let like_members = match examples {
            Some(_) => examples::like_members(configs, &names),
            None => None,
        };
        if like_members.is_none() {
            differences.not_compared.push(OVERLAPS);
        }
        let mut existing = named.clone();
        for (examples, is_like_member) in [(examples, false), (like_members, true)] {
            let examples = Vec::from_iter(examples.iter().flatten().map(String::as_str));
            existing.extend(examples.iter().copied().map(Arc::from));
            for (key, mut group) in
                groups(configs, &unknown_topics(&existing), &examples, &clients)?
            {
                group.topics.truncate(1);
                found.entry(key).or_insert(Group {
                    is_example: true,
                    is_like_member,
                    ..group
                });
            }
        }
        let families = configs
            .iter()
            .flat_map(|config| &config.families.members)
            .filter(|family| family.enforce);
        let mut patterns =
            families.flat_map(|it| it.retry.iter().chain(&it.dead_letter).chain([&it.main]));
        differences
            .not_compared
            .extend(patterns.any(|it| !it.is_exact()).then_some(FAMILIES));
        differences.set_groups(found);
        Ok(differences)
    }

    fn without_groups(old: &Config, new: &Config) -> Self {
        let settings = changed_settings(old, new);
        let has_secrets = [old, new]
            .iter()
            .any(|config| config.to_json().to_string().contains(HIDDEN));
        let others = OTHER_SETTINGS.iter().filter(|(prefix, _)| {
            let mut changed = settings
                .iter()
                .filter(|setting| !setting.starts_with(RETENTION));
            changed.any(|setting| setting.starts_with(prefix))
        });
        Self {
            groups: Vec::new(),
            not_compared: others
                .map(|(_, what)| *what)
                .chain(has_secrets.then_some(SECRETS))
                .collect(),
            settings,
            entries: changed_entries(old, new),
            is_offline: false,
        }
    }

    fn clients(&mut self, old: &Config, new: &Config) -> Vec<Identity> {
        let clients = examples::clients([old, new]);
        self.not_compared
            .extend(clients.is_none().then_some(CLIENTS));
        clients.unwrap_or_default()
    }

    fn set_groups(&mut self, groups: Groups) {
        self.groups = Vec::from_iter(groups.into_values());
        let rank = |it: &Group| (!it.is_stricter, it.is_example, it.is_like_member);
        self.groups
            .sort_by(|a, b| (rank(a), &a.topics).cmp(&(rank(b), &b.topics)));
        if self.groups.iter().any(|it| it.assumes_member_limits) {
            self.not_compared.push(MEMBER_LIMITS);
        }
    }

    /// Describes the differences in a section of their own.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        for group in &self.groups {
            let kind = if group.is_stricter {
                "stricter"
            } else {
                "changed"
            };
            let (count, label) = if group.is_like_member {
                ("retry and dead-letter topics".to_owned(), "  example: ")
            } else if group.is_example {
                (
                    "other topics that the patterns match".to_owned(),
                    "  example: ",
                )
            } else {
                (counted(group.topics.len() as u64, "topic"), "  topics: ")
            };
            let _ = writeln!(text, "\n{kind}: {count}");
            text += &paragraph(label, &group.topics.join(" "));
            if let Some(Identity {
                client_id,
                principal,
                software,
            }) = &group.client
            {
                let parts = [
                    ("client id", client_id),
                    ("principal", principal),
                    ("software", software),
                ];
                let parts = parts
                    .iter()
                    .filter_map(|(what, name)| Some(format!("{what} {:?}", name.as_ref()?)));
                let _ = writeln!(
                    text,
                    "  for clients such as: {}",
                    Vec::from_iter(parts).join(", ")
                );
            }
            for (key, change) in &group.changes {
                let [old, new] = ["old", "new"].map(|side| value_text(change.get(side)));
                let _ = writeln!(text, "  {key}: {old} -> {new}");
            }
            if self.is_offline && group.changes.contains_key(RETENTION) {
                text += "  This may end offloading, depending on each topic's retention. --cluster shows where it does.\n";
            }
        }
        if self.settings.is_empty() {
            text += if self.not_compared.is_empty() {
                "\nNothing has changed.\n"
            } else {
                "\nNo compared setting has changed.\n"
            };
        } else {
            if self.groups.is_empty() {
                text += "\nThe policy of the compared topics stays the same.\n";
            }
            text += "\nchanged settings:\n";
            text.extend(self.entries.iter().map(|setting| format!("  {setting}\n")));
        }
        text.extend(
            self.not_compared
                .iter()
                .map(|what| paragraph("not compared: ", what)),
        );
        text.trim_start().to_owned()
    }
}

fn unknown_topics(names: &BTreeSet<Arc<str>>) -> ClusterFacts {
    ClusterFacts {
        topics: names
            .iter()
            .map(|name| TopicFacts::absent(Arc::clone(name), false))
            .collect(),
        ..ClusterFacts::default()
    }
}

/// Groups the changes of these topics, for an unidentified client and for each example that a rule treats differently.
fn groups(
    configs: [&Config; 2],
    facts: &ClusterFacts,
    names: &[&str],
    clients: &[Identity],
) -> Result<Groups, String> {
    let [old, new] = configs.map(|config| Comparison::new(config, facts).map(Side::new));
    let sides = [old?, new?];
    let mut distinct = vec![(None, [ClientRules::default(), ClientRules::default()])];
    for identity in clients.iter().filter(|it| **it != Identity::default()) {
        let client = Client {
            client_id: identity.client_id.as_deref(),
            principal: identity.principal.as_deref(),
            software: identity.software.as_deref(),
        };
        let rules = sides
            .each_ref()
            .map(|side| side.comparison.policy.client_rules(client));
        if distinct.iter().all(|(_, known)| *known != rules) {
            distinct.push((Some(identity), rules));
        }
    }
    let ([before, after], mut groups) = (&sides, Groups::new());
    for name in names {
        // A member can take its limits from its main topic's rule for some clients.
        let has_client_rules = sides
            .iter()
            .map(|side| &side.comparison.policy)
            .any(|policy| {
                policy.rules_for_some_clients(name).next().is_some()
                    || !policy.mains_of(name).is_empty()
                    || is_named_like_member(name)
            });
        let mut seen = BTreeSet::new();
        for (client, [old, new]) in
            distinct
                .iter()
                .take(if has_client_rules { usize::MAX } else { 1 })
        {
            let old = Effective::of(before, name, old);
            let new = Effective::of(after, name, new);
            let changes = new.changes_from(&old);
            let is_stricter = new.is_stricter_than(&old);
            let text = json!(changes).to_string();
            if !changes.is_empty() && seen.insert((is_stricter, text.clone())) {
                let group = groups.entry((is_stricter, text, client.cloned()));
                let group = group.or_insert(Group {
                    topics: Vec::new(),
                    changes,
                    is_stricter,
                    is_example: false,
                    is_like_member: false,
                    assumes_member_limits: !is_stricter && new.new_members(&old).next().is_some(),
                    client: client.cloned(),
                });
                group.topics.push((*name).to_owned());
            }
        }
    }
    Ok(groups)
}

fn value_text(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) => printable(text.as_bytes()),
        Some(Value::Number(number)) => number.as_u64().map_or_else(|| number.to_string(), grouped),
        None | Some(Value::Null) => "none".to_owned(),
        Some(other) => other.to_string().replace('"', ""),
    }
}
