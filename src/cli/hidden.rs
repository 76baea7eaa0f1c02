//! Finds the topics of the configuration that are hidden from the login.
//!
//! A broker lists only the topics that the login may describe. A request for a name tells the
//! others from absent ones, because a hidden name is answered with
//! `TOPIC_AUTHORIZATION_FAILED (29)`, whether or not it exists. A pattern therefore cannot reveal a
//! hidden topic.

use std::collections::BTreeSet;

use sizegate_advice::findings::Comparison;
use sizegate_cluster::Cluster;
use sizegate_config::{Config, MAIN, TopicPattern};
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_policy::facts::{ClusterFacts, TopicFacts, UnreadFact};

/// Returns the topics that the rules and families name exactly.
pub(super) fn named_in(config: &Config) -> Vec<String> {
    let rules = config.rules.iter().flat_map(|rule| &rule.topics);
    exact_names(rules.chain(family_patterns(config)))
}

/// Returns the topics that the families name exactly.
pub(super) fn named_in_families(config: &Config) -> Vec<String> {
    exact_names(family_patterns(config))
}

fn family_patterns(config: &Config) -> impl Iterator<Item = &TopicPattern> {
    config.families.members.iter().flat_map(|family| {
        std::iter::once(&family.main)
            .chain(&family.retry)
            .chain(&family.dead_letter)
    })
}

fn exact_names<'a>(patterns: impl Iterator<Item = &'a TopicPattern>) -> Vec<String> {
    let names = patterns.filter_map(|pattern| match pattern {
        TopicPattern::Exact(name) if !name.contains(MAIN) => Some(name.clone()),
        _ => None,
    });
    Vec::from_iter(BTreeSet::from_iter(names))
}

/// Returns the hidden topics among those that the configuration names, and among the members and
/// fallback topics that it derives from them.
pub(super) async fn find(
    comparison: &Comparison<'_>,
    cluster: &Cluster,
) -> Result<Vec<String>, String> {
    let mut names = comparison.unlisted_relatives();
    let named = named_in(comparison.config).into_iter();
    names.extend(named.filter(|name| comparison.topic(name).is_none()));
    among(&Vec::from_iter(names), cluster).await
}

/// Returns the hidden topics among these.
pub(super) async fn among(names: &[String], cluster: &Cluster) -> Result<Vec<String>, String> {
    let hidden = cluster.hidden_topics(names).await;
    hidden.map_err(|error| format!("the cluster could not be read: {error}"))
}

/// Returns the cluster as it would be if these topics existed, which shows the part that the
/// configuration gives them.
pub(super) fn assume_present(facts: &ClusterFacts, hidden: &[String]) -> ClusterFacts {
    let mut facts = facts.clone();
    let assumed = hidden.iter().map(|name| name.as_str().into());
    facts
        .topics
        .extend(assumed.map(|name| TopicFacts::absent(name, false)));
    facts.topics.sort_by(|a, b| a.name.cmp(&b.name));
    facts
}

/// Describes a hidden topic, with the command that grants Describe and the other operation that the
/// caller needs.
pub(super) fn unread(topic: &str, operation: &str, commands: &Commands) -> UnreadFact {
    UnreadFact {
        what: format!("topic {topic} is hidden, so it was not checked and may not exist"),
        grant: Some(commands.allow(&["Describe", operation], AclResource::Topic(topic))),
    }
}

/// Returns a note for each hidden member of these topics' families. If visible, such a member could
/// lower its main topic's limits.
pub(super) async fn member_notes(
    topics: &[String],
    policy: &sizegate_policy::Policy,
    cluster: &Cluster,
) -> Result<Vec<String>, String> {
    let families = policy.families();
    let families = topics.iter().filter_map(|topic| families.of_main(topic));
    let absent = BTreeSet::from_iter(families.flat_map(|family| &family.absent).cloned());
    let hidden = among(&Vec::from_iter(absent), cluster).await?;
    let note = |member: &String| {
        format!(
            "the family member {member} is hidden, so its limits were not checked; that needs the Describe and \
             DescribeConfigs permissions"
        )
    };
    Ok(hidden.iter().map(note).collect())
}
