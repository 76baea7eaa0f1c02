//! Runs the steps that Fetch and ShareFetch responses share, within the response's deadlines.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sizegate_cluster::{Lookup, TopicName};
use uuid::Uuid;

use super::choose::ChosenPartition;
use super::job::{CandidatePartition, Deadlines, Job};
use super::{choose, resolve, scan};
use crate::claims::{ClaimTopic, Redemption};
use crate::topics::OwnedKey;

/// The timeout for resolving topic ids through the control plane.
const TOPIC_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds the tickets of a response, and resolves those that fit. Partitions without tickets are not
/// returned. `on_chosen` runs once their reads have started.
pub(super) async fn resolve_tickets(
    job: &mut Job,
    on_chosen: impl FnOnce(&[ChosenPartition]),
) -> Vec<ChosenPartition> {
    let deadlines = Deadlines::start(job.absence, job.max_delay);
    let mut opened = scan::open(job, &deadlines).await;
    if opened.iter().any(|partition| partition.topic.is_none()) {
        opened.clear();
        resolve_topic_ids(job).await;
        opened = scan::open(job, &deadlines).await;
    }
    if opened.is_empty() {
        return Vec::new();
    }
    let mut chosen = choose::choose(job, opened);
    on_chosen(&chosen);
    resolve::resolve(job, &mut chosen, &deadlines).await;
    chosen
}

/// Evicts surplus values from the cache, once a response has collected its own.
pub(super) fn trim_cache(job: &Job) {
    if let Some(claims) = &job.shared.claims {
        claims.handle().values().trim();
    }
}

/// Resolves unknown topic ids. A topic that remains unknown is still searched, and its tickets are
/// withheld.
async fn resolve_topic_ids(job: &mut Job) {
    let unknown = job
        .candidates
        .iter()
        .filter(|partition| partition.topic.is_none());
    let mut ids: Vec<[u8; 16]> = unknown
        .filter_map(|partition| match partition.key.0 {
            OwnedKey::Id(id) => Some(id),
            OwnedKey::Name(_) => None,
        })
        .collect();
    ids.sort_unstable();
    ids.dedup();
    if ids.is_empty() {
        return;
    }
    let lookups = ids.iter().map(|id| {
        let name = TopicName::Id(Uuid::from_bytes(*id));
        job.shared.cluster.find_topic_at(name, job.node_id)
    });
    let Ok(found) = tokio::time::timeout(TOPIC_LOOKUP_TIMEOUT, join_all(lookups)).await else {
        return;
    };
    for (id, found) in ids.into_iter().zip(found) {
        let Lookup::Found(topic) = found else {
            continue;
        };
        let claim_topic = job.rules.as_ref().and_then(|(policy, client)| {
            let policy = policy.for_client(&topic.name, client);
            let redemption = Redemption::of(&policy, job.shared.holds_tickets(&topic.name));
            ClaimTopic::new(
                &topic.name,
                Some(&topic),
                &policy,
                redemption,
                job.shared.metrics.claims(),
            )
        });
        let is_other = |partition: &CandidatePartition| {
            partition.topic.is_some() || partition.key.0 != OwnedKey::Id(id)
        };
        match claim_topic {
            // The topic's tickets are not redeemed for this client.
            None => job.candidates.retain(is_other),
            Some(topic) => {
                for partition in &mut job.candidates {
                    if !is_other(partition) {
                        partition.topic = Some(Arc::clone(&topic));
                    }
                }
            }
        }
    }
}
