//! Reads from the cluster what a decision depends on: the value behind a deleted override, the
//! defaults that a new topic inherits, and the configs of a topic's family.
//!
//! The cluster is read afresh for each request, so nothing is refused because of an earlier
//! request's lookup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sizegate_cluster::{CallError, TopicSelection};
use sizegate_policy::Policy;
use sizegate_policy::commands::Commands;
use sizegate_policy::facts::ClusterFacts;

use sizegate_protocol::wire::config_requests::{ConfigApi, ConfigRequestLayout};

use crate::shared::Shared;
use crate::shared::family_lock::FamilyGuard;

/// The timeout for reading the cluster. After it, the request is decided without the cluster's
/// settings.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// The timeout for listing all topics, which takes seconds with a million partitions.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster's settings as read for one request.
#[derive(Debug)]
pub(crate) struct LookupResult {
    /// The policy with the families that would exist after the request.
    pub(super) policy: Arc<Policy>,
    /// `None` if the cluster did not answer.
    pub(super) cluster: Option<ClusterFacts>,
    /// The number of lookups made for the request so far.
    pub(super) lookups: usize,
    guard: Option<FamilyGuard>,
}

impl LookupResult {
    /// Returns the request's hold on the family lock, which it keeps until the broker has answered.
    pub(crate) fn guard(&self) -> Option<FamilyGuard> {
        self.guard.clone()
    }

    /// Returns the topics of configured families that a request creates.
    pub(super) fn new_family_topics(
        &self,
        layout: &ConfigRequestLayout,
        kept: &[usize],
        frame: &[u8],
    ) -> Vec<Arc<str>> {
        if layout.kind != ConfigApi::Create || layout.is_dry_run || !self.policy.names_families() {
            return Vec::new();
        }
        let names = kept
            .iter()
            .filter_map(|index| frame.get(layout.resources.get(*index)?.name.clone()));
        let names = names.filter_map(|name| std::str::from_utf8(name).ok());
        names
            .filter(|name| self.policy.families().contains(name))
            .map(Arc::from)
            .collect()
    }
}

/// The parameters of one lookup.
#[derive(Debug)]
pub(crate) struct ConfigLookup {
    /// The topics that the request changes or creates.
    pub(super) topics: Vec<Arc<str>>,
    /// The time to wait before reading.
    pub(super) delay: Duration,
    pub(super) lookups: usize,
    pub(super) guard: Option<FamilyGuard>,
}

/// Reads the settings that a decision needs. If families are configured, it first takes the family
/// lock.
pub(crate) async fn look_up(shared: Arc<Shared>, mut lookup: ConfigLookup) -> LookupResult {
    let needs_lock = lookup.lookups == 0 && shared.policy.load().names_families();
    if !needs_lock {
        return read(&shared, &mut lookup).await;
    }
    // Start with the shared lock: only a lookup shows which topics belong to families.
    lookup.guard = shared.family_turns.shared().await;
    let facts = read(&shared, &mut lookup).await;
    if facts.guard.is_none()
        || !lookup
            .topics
            .iter()
            .any(|topic| facts.policy.families().contains(topic))
    {
        return facts;
    }
    drop(facts);
    lookup.guard = shared.family_turns.exclusive().await;
    read(&shared, &mut lookup).await
}

/// Reads the cluster once. The result takes over the hold on the lock.
async fn read(shared: &Shared, lookup: &mut ConfigLookup) -> LookupResult {
    tokio::time::sleep(lookup.delay).await;
    let policy = shared.policy.load_full();
    let lookups = lookup.lookups.saturating_add(1);
    let read = async {
        let _permit = shared.governing.acquire().await.ok()?;
        let (extended, names) = related_topics(shared, &policy, lookup.topics.clone()).await?;
        let commands = Commands::default();
        let survey = async {
            let mut facts = shared
                .cluster
                .survey(TopicSelection::Named(&names), &commands)
                .await?;
            let mut new = facts.absent.clone();
            new.retain(|name| {
                lookup.topics.iter().any(|it| **it == **name)
                    && extended.expiring_tickets(name).is_some()
            });
            facts.unreadable = shared.cluster.unreadable_once_created(&new).await?;
            Ok::<_, CallError>(facts)
        };
        let cluster = survey.await;
        let log_error = |error| {
            tracing::debug!(
                %error,
                "could not read the cluster's settings to evaluate a config request"
            )
        };
        Some((extended, cluster.map_err(log_error).ok()))
    };
    let (policy, cluster) = tokio::time::timeout(LOOKUP_TIMEOUT, read)
        .await
        .ok()
        .flatten()
        .unwrap_or((policy, None));
    LookupResult {
        policy,
        cluster,
        lookups,
        guard: lookup.guard.take(),
    }
}

/// Returns the policy with the families that would exist after the request, and the topics whose
/// configs matter.
async fn related_topics(
    shared: &Shared,
    policy: &Arc<Policy>,
    topics: Vec<Arc<str>>,
) -> Option<(Arc<Policy>, Vec<String>)> {
    let mut names: BTreeSet<String> = topics.iter().map(ToString::to_string).collect();
    if !policy.names_families() {
        return Some((Arc::clone(policy), names.into_iter().collect()));
    }
    let mut all = known_topics(shared).await;
    // The request's topics may be too new to be listed.
    all.extend(topics.iter().cloned());
    let policy = Arc::clone(policy);
    // Matching family patterns against 10,000 topics is too slow for a worker thread.
    let work = sizegate_net::run_blocking(move || {
        let extended = policy.with_families_among(&all);
        let policy = extended.map_or(policy, Arc::new);
        let families = policy.families();
        for topic in &topics {
            let of_main = families.of_main(topic).into_iter();
            for family in of_main.chain(families.of_member(topic)) {
                names.insert(family.main.to_string());
                names.extend(family.members.iter().map(|member| member.topic.to_string()));
            }
        }
        (policy, names.into_iter().collect())
    });
    work.await.ok()
}

/// Lists the cluster's topics, or returns the cached list if the cluster does not answer in time.
async fn known_topics(shared: &Shared) -> Vec<Arc<str>> {
    let listed = tokio::time::timeout(LIST_TIMEOUT, shared.cluster.list_topics()).await;
    if let Ok(Ok(topics)) = listed {
        return topics;
    }
    let known = shared.cluster.topics();
    let known = known.iter().filter(|topic| !topic.is_internal);
    known.map(|topic| Arc::clone(&topic.name)).collect()
}
