//! `sizegate check --against`: shows which topics a change of the configuration affects, and how.
//!
//! This module chooses the topics and the clients, and [`sizegate_advice::review`] compares them.
//!
//! Invariant: if the new file refuses or diverts a record that the old one accepts, a stricter
//! group has that change, or `not_compared` says what was left out.

mod automaton;
mod examples;
mod groups;
mod text;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;
use sizegate_advice::review::{Identity, Key, Review};
use sizegate_config::families::TopicIndex;
use sizegate_config::{
    Config, FamiliesConfig, FamilyConfig, HIDDEN, MAIN, TopicPattern, changed_entries,
    changed_settings,
};
use sizegate_policy::facts::{ClusterFacts, TopicFacts};

use self::groups::{Group, Groups};
use super::families::named_topics;

const MEMORY: &str = "the batches that are too large for the new memory settings";
const COPIED_TICKETS: &str =
    "tickets that producers copy, which the new claim_check settings may not verify";
const SECRETS: &str = "secrets, which are not read from the earlier file";
const OVERLAPS: &str =
    "overlaps of the rules' patterns, which are too many; --cluster compares the existing topics";
const CLIENTS: &str = "rules with `clients`, whose patterns have too many combinations";
const FAMILIES: &str = "families that only a pattern names, except for one example each; \
                        --cluster compares the existing ones";
const MEMBER_LIMITS: &str = "the limits of family members at the broker, which are assumed to be \
                             at least Kafka's default; --cluster reads them";

/// The differences between two configurations.
#[derive(Debug, Serialize)]
pub(super) struct Differences {
    /// The groups: the stricter ones first, and then in the order of their topics.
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

impl Differences {
    /// Compares the policies of a cluster's topics.
    pub(super) fn in_cluster(
        old: &Config,
        new: &Config,
        facts: &ClusterFacts,
    ) -> Result<Self, String> {
        let mut differences = Self::without_groups(old, new);
        let clients = differences.choose_clients(old, new);
        let names = Vec::from_iter(facts.topics.iter().map(|topic| &*topic.name));
        let review = Review::new(old, new, facts, &clients)?;
        differences.set_groups(groups::of_topics(&review, &names));
        Ok(differences)
    }

    /// Compares the policies of the names in either file, of the rules' globs as if they were
    /// names, and of `*`. Every other combination of matching patterns gets two examples: an
    /// ordinary name and a name like a member's.
    pub(super) fn offline(old: &Config, new: &Config) -> Result<Self, String> {
        let mut differences = Self {
            is_offline: true,
            ..Self::without_groups(old, new)
        };
        if differences.settings.is_empty() {
            return Ok(differences);
        }
        let configs = [old, new];
        let clients = differences.choose_clients(old, new);
        let compare = |existing: &BTreeSet<Arc<str>>, names: &[&str]| {
            let facts = unknown_topics(existing);
            Review::new(old, new, &facts, &clients).map(|review| groups::of_topics(&review, names))
        };
        let named =
            BTreeSet::from_iter([named_topics(old), named_topics(new), vec!["*".into()]].concat());
        let names = without_family_globs(&named, configs);
        let mut found = compare(&named, &names)?;

        let ordinary = examples::topics(configs, &names);
        // If the ordinary examples are too many, so are those named like members.
        let like_members = match ordinary {
            Some(_) => examples::like_members(configs, &names),
            None => None,
        };
        if like_members.is_none() {
            differences.not_compared.push(OVERLAPS);
        }
        let mut existing = named.clone();
        for (examples, is_like_member) in [(ordinary, false), (like_members, true)] {
            let examples = Vec::from_iter(examples.iter().flatten().map(String::as_str));
            existing.extend(examples.iter().copied().map(Arc::from));
            for (key, mut group) in compare(&existing, &examples)? {
                group.topics.truncate(1);
                found.entry(key).or_insert(Group {
                    is_example: true,
                    is_like_member,
                    ..group
                });
            }
        }
        if applies_by_pattern(&old.families) || applies_by_pattern(&new.families) {
            differences.not_compared.push(FAMILIES);
        }
        differences.set_groups(found);
        Ok(differences)
    }

    fn without_groups(old: &Config, new: &Config) -> Self {
        let settings = changed_settings(old, new);
        // These sections can refuse a record without any rule. The groups cover only the retention.
        let retention = Key::Retention.to_string();
        let has_changed = |section: &str| {
            settings
                .iter()
                .any(|setting| setting.starts_with(section) && !setting.starts_with(&retention))
        };
        let has_secrets = |config: &Config| config.to_json().to_string().contains(HIDDEN);
        let mut not_compared = Vec::new();
        if has_changed("memory.") {
            not_compared.push(MEMORY);
        }
        if has_changed("claim_check.") {
            not_compared.push(COPIED_TICKETS);
        }
        if has_secrets(old) || has_secrets(new) {
            not_compared.push(SECRETS);
        }
        Self {
            groups: Vec::new(),
            settings,
            entries: changed_entries(old, new),
            not_compared,
            is_offline: false,
        }
    }

    /// Returns the example clients. If they are too many, it returns none and records the omission.
    fn choose_clients(&mut self, old: &Config, new: &Config) -> Vec<Identity> {
        let Some(clients) = examples::clients([old, new]) else {
            self.not_compared.push(CLIENTS);
            return Vec::new();
        };
        clients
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
}

/// Leaves out the globs that only help to resolve the families. The others are those of the rules,
/// and of the members that trust tickets.
fn without_family_globs<'a>(names: &'a BTreeSet<Arc<str>>, configs: [&Config; 2]) -> Vec<&'a str> {
    let rules = configs.iter().flat_map(|config| &config.rules);
    let mut kept = BTreeSet::from_iter(rules.flat_map(|rule| &rule.topics).map(TopicPattern::text));
    let mains = TopicIndex::new(names);
    let families = configs.iter().flat_map(|config| &config.families.members);
    for family in families.filter(|family| family.trusts_tickets) {
        for main in mains.matching(&family.main, MAIN) {
            let members = family.retry.iter().chain(&family.dead_letter);
            kept.extend(members.map(|member| member.text().replace(MAIN, main)));
        }
    }
    names
        .iter()
        .map(|name| &**name)
        .filter(|name| *name == "*" || !name.contains(['*', '?']) || kept.contains(*name))
        .collect()
}

/// Returns whether a family that is enforced or trusts tickets names a topic by a glob or a regular
/// expression.
fn applies_by_pattern(families: &FamiliesConfig) -> bool {
    let FamiliesConfig {
        members,
        // These two take effect through each topic's resolved limits.
        detect: _,
        headroom_bytes: _,
    } = families;
    members.iter().any(|family| {
        let FamilyConfig {
            main,
            retry,
            dead_letter,
            enforce,
            trusts_tickets,
            // This takes effect through the main topic's resolved limits.
            writer_max_request_size: _,
        } = family;
        let mut patterns = retry.iter().chain(dead_letter).chain([main]);
        (*enforce || *trusts_tickets) && patterns.any(|pattern| !pattern.is_exact())
    })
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
