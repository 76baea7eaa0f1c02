//! Determines which topics must be read before an object may be called unreferenced.
//!
//! A topic that is missing from the cluster's list may only be hidden from our credentials. It counts as absent only if
//! the broker answers a request for its name with `UNKNOWN_TOPIC_OR_PARTITION (3)`.

use std::collections::BTreeSet;
use std::sync::Arc;

use sizegate_cluster::{Cluster, TopicSelection};
use sizegate_config::families::Families;
use sizegate_config::patterns::MAIN;
use sizegate_config::{Redeem, TopicPattern};
use sizegate_policy::findings::claims::{fallback_names, redeem_settings};
use sizegate_policy::findings::{AclResource, ClusterFacts, Commands, Comparison};
use sizegate_ticket::Namespace;

use super::ClaimContext;
use super::doubt::Doubt;

/// Common names of retry and dead-letter topics. If one is hidden, the list of topics may lack others too.
const USUAL_MEMBERS: [&str; 6] = [
    "{main}-dlt",
    "{main}.DLT",
    "{main}-dlq",
    "{main}-retry",
    "{main}-retry-0",
    "dlq.{main}",
];

/// The topics whose objects a command examines, in addition to those that a rule offloads or redeems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Only the topics named on the command line.
    Named,
    /// Also topics that have objects and no longer exist.
    Deleted,
    /// Every topic that has objects.
    Stored,
}

/// The topics that the user asked about.
#[derive(Debug, Clone, Copy)]
pub(super) struct Selection<'a> {
    /// Topics whose objects are examined; empty for all.
    pub topics: &'a [String],
    /// Further topics that hold tickets.
    pub also: &'a [String],
    pub extent: Extent,
}

/// The topics to read.
pub(super) struct Sources {
    /// Existing topics whose objects may be classified once the topics in `read` have been read.
    pub owners: BTreeSet<String>,
    /// Topics that have objects and that the broker confirms do not exist.
    pub deleted: BTreeSet<String>,
    /// Existing topics that may hold tickets for the objects of `owners` and `deleted`.
    pub read: BTreeSet<String>,
    /// Reasons to believe that `read` is incomplete.
    pub doubts: Vec<Doubt>,
}

impl Sources {
    /// Finds the topics to read.
    ///
    /// # Errors
    /// A topic on the command line does not exist, or the cluster or the store cannot be read.
    pub(super) async fn find(
        selection: Selection<'_>,
        comparison: &Comparison<'_>,
        namespace: &Namespace,
        context: &ClaimContext<'_>,
        cluster: &Cluster,
    ) -> Result<Self, String> {
        let exists = |topic: &String| comparison.topic(topic).is_some();
        let stored = match selection.extent {
            Extent::Named => BTreeSet::new(),
            Extent::Deleted | Extent::Stored => {
                let stored = context.store.ticket_topics(namespace).await;
                stored.map_err(|failure| format!("object store error: {failure}"))?
            }
        };
        let owners = owners(selection, comparison, &stored);
        let mut candidates = holders(&owners, comparison, context);
        candidates.extend(selection.also.iter().cloned());
        let (read, unlisted): (BTreeSet<String>, BTreeSet<String>) =
            candidates.into_iter().partition(exists);

        let samples = member_samples(&owners, comparison, context);
        let requested: Vec<String> = unlisted
            .iter()
            .chain(samples.difference(&unlisted))
            .cloned()
            .collect();
        let commands = comparison.commands();
        let answers = cluster
            .survey(TopicSelection::Named(&requested), commands)
            .await;
        let answers = answers.map_err(|error| format!("the cluster could not be read: {error}"))?;
        let absent: BTreeSet<&String> = answers.absent.iter().collect();
        check_named(selection, &absent, &stored)?;
        let unconfirmed = unlisted.iter().filter(|topic| !absent.contains(topic));
        // The doubt about a topic that has objects is the most useful one to show first.
        let (first, rest): (Vec<_>, Vec<_>) =
            unconfirmed.partition(|topic| owners.contains(*topic));
        let doubts = first
            .into_iter()
            .chain(rest)
            .map(|topic| doubt(topic, &answers, commands));
        let mut hidden = answers.hidden.iter();
        let hidden_members =
            hidden
                .find(|name| !unlisted.contains(*name))
                .map(|name| Doubt::HiddenMembers {
                    example: name.clone(),
                    grant: commands.allow(&["Describe"], AclResource::Topic("*")),
                });
        Ok(Self {
            doubts: doubts.chain(hidden_members).collect(),
            deleted: owners
                .iter()
                .filter(|topic| absent.contains(topic))
                .cloned()
                .collect(),
            owners: owners.into_iter().filter(exists).collect(),
            read,
        })
    }
}

/// Returns the topics whose objects are examined, whether or not they exist.
fn owners(
    selection: Selection<'_>,
    comparison: &Comparison<'_>,
    stored: &BTreeSet<String>,
) -> BTreeSet<String> {
    let listed = comparison.facts.topics.iter().map(|topic| &*topic.name);
    let ruled = listed.filter(|topic| redeem_settings(comparison, topic).is_some());
    let stored = stored.iter().filter(|topic| {
        selection.topics.is_empty()
            && (selection.extent == Extent::Stored || comparison.topic(topic).is_none())
    });
    let others = stored.chain(selection.topics).map(String::as_str);
    ruled.chain(others).map(str::to_owned).collect()
}

/// Returns every name under which a topic with tickets for these owners' objects may exist.
fn holders(
    owners: &BTreeSet<String>,
    comparison: &Comparison<'_>,
    context: &ClaimContext<'_>,
) -> BTreeSet<String> {
    // A deleted topic's retry and dead-letter topics outlive it, so it takes part in the search for families.
    let listed = comparison
        .facts
        .topics
        .iter()
        .filter(|topic| !topic.is_internal);
    let names: Vec<Arc<str>> = listed
        .map(|topic| Arc::clone(&topic.name))
        .chain(owners.iter().map(|owner| owner.as_str().into()))
        .collect();
    let families = context.config.families.among(&names);
    let mut all = owners.clone();
    for owner in owners {
        all.extend(fallback_names(context.claim, owner));
        all.extend(relatives(&families, owner));
    }
    all
}

/// Returns the retry and dead-letter topics that a record of this topic can reach, over any number of steps.
fn relatives(families: &Families, topic: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    // A record that fails in a retry topic moves on to the other members of the same family.
    let mut open: Vec<_> = families
        .of_main(topic)
        .into_iter()
        .chain(families.of_member(topic))
        .collect();
    while let Some(family) = open.pop() {
        found.extend(family.absent.iter().cloned());
        for member in &family.members {
            if found.insert(member.topic.to_string()) {
                open.extend(families.of_main(&member.topic));
            }
        }
    }
    found
}

/// Returns names that test whether the members of these topics' families would be visible. Members hold tickets only
/// if some consumer receives tickets, which is unknown for a topic without a rule.
fn member_samples(
    owners: &BTreeSet<String>,
    comparison: &Comparison<'_>,
    context: &ClaimContext<'_>,
) -> BTreeSet<String> {
    let may_be_copied = |owner: &&String| {
        redeem_settings(comparison, owner).is_none_or(|offload| offload.redeem != Redeem::All)
    };
    let copied = owners.iter().filter(may_be_copied);
    copied
        .flat_map(|owner| possible_members(context, owner))
        .collect()
}

/// Returns one name for each pattern by which a topic's members are found.
fn possible_members(context: &ClaimContext<'_>, main: &str) -> Vec<String> {
    let families = &context.config.families;
    let declared = families
        .members
        .iter()
        .filter(|family| family.main.matches(main));
    let mut is_open_ended = families.detect;
    let mut names = Vec::new();
    for pattern in declared.flat_map(|family| family.retry.iter().chain(&family.dead_letter)) {
        match pattern {
            TopicPattern::Exact(name) | TopicPattern::Glob(name) => {
                names.push(name.replace(['*', '?'], "0"));
            }
            TopicPattern::Regex(_) => is_open_ended = true,
        }
    }
    if is_open_ended {
        names.extend(USUAL_MEMBERS.map(str::to_owned));
    }
    names.iter().map(|name| name.replace(MAIN, main)).collect()
}

/// Rejects a topic on the command line that does not exist, unless it is a deleted one that the command may examine.
fn check_named(
    selection: Selection<'_>,
    absent: &BTreeSet<&String>,
    stored: &BTreeSet<String>,
) -> Result<(), String> {
    if let Some(topic) = selection.also.iter().find(|topic| absent.contains(topic)) {
        return Err(format!(
            "--also {topic}: there is no topic {topic}. Correct the name, or leave it out if the topic was deleted"
        ));
    }
    let mut named = selection.topics.iter();
    match named.find(|topic| absent.contains(topic) && !stored.contains(*topic)) {
        Some(topic) if selection.extent == Extent::Named => Err(format!(
            "there is no topic {topic}. Correct the name, or add --gone-topics if the topic was deleted"
        )),
        Some(topic) => Err(format!(
            "there is no topic {topic}, and the store has no objects for it"
        )),
        None => Ok(()),
    }
}

fn doubt(topic: &String, answers: &ClusterFacts, commands: &Commands) -> Doubt {
    if answers.hidden.contains(topic) {
        Doubt::HiddenTopic {
            topic: topic.clone(),
            grant: commands.allow(&["Describe", "Read"], AclResource::Topic(topic)),
        }
    } else {
        Doubt::UnconfirmedTopic(topic.clone())
    }
}
