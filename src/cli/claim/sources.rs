//! Determines whose objects a command examines, and which topics of this cluster must be read
//! before one of those objects may be called unreferenced.

use std::collections::BTreeSet;

use sizegate_advice::findings::Comparison;
use sizegate_advice::findings::claims::redeem_settings;
use sizegate_ticket::Namespace;

use super::ClaimContext;
use super::doubt::Doubt;
use super::holders::{ClusterView, Issuers};
use crate::cli::hidden;

/// The topics whose objects a command examines, in addition to those that a rule offloads or
/// redeems.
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
    /// Existing or hidden topics whose objects may be classified once the topics in `read` have
    /// been read.
    pub owners: BTreeSet<String>,
    /// Topics that have objects and that the broker confirms do not exist.
    pub deleted: BTreeSet<String>,
    /// Existing topics that may hold tickets for the objects of `owners` and `deleted`.
    pub read: BTreeSet<String>,
    /// Reasons to believe that `read` is incomplete.
    pub doubts: Vec<Doubt>,
    /// The topics that the doubts are about.
    pub unread: BTreeSet<String>,
}

impl Sources {
    /// Finds the topics to read.
    ///
    /// # Errors
    /// A topic on the command line does not exist, or the cluster or the store cannot be read.
    pub(super) async fn find(
        selection: Selection<'_>,
        view: &ClusterView<'_>,
        namespace: &Namespace,
        context: &ClaimContext<'_>,
    ) -> Result<Self, String> {
        let stored = match selection.extent {
            Extent::Named => BTreeSet::new(),
            Extent::Deleted | Extent::Stored => context.stored_topics(namespace).await?,
        };
        let mut owners = owners(selection, view.comparison, &stored);
        if selection.topics.is_empty() {
            settle_hidden(&mut owners, view, namespace, context).await?;
        }
        let issuers = Issuers {
            cluster_id: view.id,
            topics: &owners,
        };
        let holders = view.holders(issuers, selection.also).await?;
        check_named(selection, &holders.absent, &stored)?;
        Ok(Self {
            deleted: owners.intersection(&holders.absent).cloned().collect(),
            owners: owners.difference(&holders.absent).cloned().collect(),
            read: holders.read,
            doubts: holders.doubts,
            unread: holders.unread,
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

/// Makes a hidden topic an owner exactly if it has values. This covers the hidden `owners`, and the
/// hidden topics that a rule offloads. One without values may have been deleted together with its
/// ACLs, so it causes only a warning.
async fn settle_hidden(
    owners: &mut BTreeSet<String>,
    view: &ClusterView<'_>,
    namespace: &Namespace,
    context: &ClaimContext<'_>,
) -> Result<(), String> {
    let comparison = view.comparison;
    let named = hidden::named_in(comparison.config).into_iter();
    let mut unlisted = owners.clone();
    unlisted.extend(named.filter(|topic| redeem_settings(comparison, topic).is_some()));
    unlisted.retain(|topic| comparison.topic(topic).is_none());
    for topic in hidden::among(&Vec::from_iter(unlisted), view.cluster).await? {
        if context.has_values(namespace, &topic).await? {
            owners.insert(topic);
        } else {
            eprintln!(
                "sizegate: warning: topic {topic} is hidden, but has no objects. Reading its tickets needs the Describe and \
                 Read permissions"
            );
            owners.remove(&topic);
        }
    }
    Ok(())
}

/// Rejects a topic on the command line that does not exist, unless it is a deleted one that the
/// command may examine.
fn check_named(
    selection: Selection<'_>,
    absent: &BTreeSet<String>,
    stored: &BTreeSet<String>,
) -> Result<(), String> {
    if let Some(topic) = selection.also.iter().find(|topic| absent.contains(*topic)) {
        return Err(format!(
            "--also {topic}: there is no topic {topic}. Correct the name, or leave it out if the topic was deleted"
        ));
    }
    let mut named = selection.topics.iter();
    match named.find(|topic| absent.contains(*topic) && !stored.contains(*topic)) {
        Some(topic) if selection.extent == Extent::Named => Err(format!(
            "there is no topic {topic}. Correct the name, or add --gone-topics if the topic was deleted"
        )),
        Some(topic) => Err(format!(
            "there is no topic {topic}, and the store has no objects for it"
        )),
        None => Ok(()),
    }
}
