//! Runs the steps of redeeming in order, within the response's deadlines.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_cluster::{Lookup, TopicName};
use sizegate_protocol::wire::Malformed;
use tokio::time::Instant;
use uuid::Uuid;

use super::job::{CandidatePartition, Deadlines, Job};
use super::{build, candidates, choose, resolve, scan};
use crate::claims::{ClaimTopic, Redemption};
use crate::topics::OwnedKey;

/// The maximum wait for values. It is well below the shortest default request timeout of any client, which is 10 s.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The wait after which a response is sent with the values that have arrived.
const USUAL_WAIT: Duration = Duration::from_millis(500);
/// The delay of a response that has no records for its client. The client's other partitions wait with it.
const EMPTY_RESPONSE_DELAY: Duration = Duration::from_secs(1);
/// The timeout for resolving topic ids through the control plane.
const TOPIC_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Redeems a response and returns the pieces to send.
///
/// # Errors
/// Fails if the response is malformed.
pub(crate) async fn redeem(mut job: Job) -> Result<Vec<Bytes>, Malformed> {
    let started = Instant::now();
    let after = |time| started.checked_add(time).unwrap_or(started);
    let deadlines = Deadlines {
        all_values: after(USUAL_WAIT),
        empty_response: after(EMPTY_RESPONSE_DELAY),
        first_value: after(MAX_WAIT),
    };
    candidates::search_compressed(&mut job, &deadlines).await;
    resolve_topic_ids(&mut job).await;
    let opened = scan::open(&mut job, deadlines.first_value).await;
    let mut chosen = choose::choose(&job, opened);
    resolve::resolve(&job, &mut chosen, &deadlines).await;
    let with_tickets = chosen.iter().map(|partition| {
        (
            partition.opened.key.clone(),
            build::delivers_records(partition),
        )
    });
    job.request.queue().record(with_tickets);
    job.request.queue().pinned = chosen.iter().find_map(resolve::pin_next_value);
    if let Some(claims) = job.shared.claims.as_ref().filter(|_| !chosen.is_empty()) {
        claims.handle().values().trim();
    }
    build::build(job, chosen).await
}

/// Resolves unknown topic ids. A topic that remains unknown is still searched, and its tickets are withheld.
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
        job.shared.cluster.find_topic_at(name, None)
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
                (&topic.name, Some(&topic)),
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
                let matching = job
                    .candidates
                    .iter_mut()
                    .filter(|partition| !is_other(partition));
                matching.for_each(|partition| partition.topic = Some(Arc::clone(&topic)));
            }
        }
    }
}
