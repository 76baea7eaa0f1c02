//! Replaces the tickets in a Fetch response with their original values, as far as these fit and arrive in time.
//!
//! `request` decides whether a response is inspected at all. If it is, the steps are:
//!
//! 1. `candidates` finds the batches that may contain tickets.
//! 2. `scan` opens them and verifies the tickets.
//! 3. `choose` selects the records that fit the client's limits and the available memory.
//! 4. `resolve` waits for the values, or for the fallback topic if a value is lost.
//! 5. `build` assembles the response.
//!
//! Invariants:
//!
//! * Memory for a value is reserved before the value is requested. Only the first value of a response waits for memory,
//!   and it holds none while it waits. A holder waits only for the store or for its own client, so there is no
//!   deadlock. Records without memory are cut off, and the client requests them again.
//! * A response never advances past a record that is neither delivered nor acknowledged in the fallback topic.
//! * A response is delayed by at most [`MAX_WAIT`]. Values that arrive later serve the next request.

mod build;
mod candidates;
mod choose;
mod queue;
mod request;
mod resolve;
mod scan;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_cluster::{Lookup, TopicName};
use sizegate_policy::{ClientRules, Policy};
use sizegate_protocol::wire::fetch_response::FetchResponseLayout;
use sizegate_protocol::wire::{Malformed, MalformedReason};
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use self::candidates::{CandidatePartition, candidates};
pub(super) use self::request::RedeemState;
pub(crate) use self::request::TrackedFetch;
use crate::claims::{ClaimTopic, Redemption};
use crate::shared::Shared;
use crate::topics::OwnedKey;

/// The maximum wait for values. It is well below the shortest default request timeout of any client, which is 10 s.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The wait after which a response is sent with the values that have arrived.
const USUAL_WAIT: Duration = Duration::from_millis(500);
/// The delay of a response that has no records for its client. The client's other partitions wait with it.
const EMPTY_RESPONSE_DELAY: Duration = Duration::from_secs(1);
/// The timeout for resolving topic ids through the control plane.
const TOPIC_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum response size, whatever the client allows; most clients accept 100 MB. The first record may exceed it.
const MAX_RESPONSE_BYTES: u64 = 48 * 1024 * 1024;

/// The error for an internal failure, after which no part of the response may be sent.
const INTERNAL_ERROR: Malformed = Malformed::new("records", MalformedReason::InvalidValue);

/// A response to redeem.
pub(crate) struct Job {
    pub shared: Arc<Shared>,
    /// The response as received from the broker.
    pub frame: Bytes,
    /// The parsed form of `frame`.
    pub layout: FetchResponseLayout,
    /// The request that the response answers.
    pub request: Box<TrackedFetch>,
    /// The partitions that may contain tickets.
    pub candidates: Vec<CandidatePartition>,
    /// The partition entries that have records and whose topics are not known to hold tickets.
    pub ordinary: Vec<usize>,
    /// The current policy and the client's rules.
    pub rules: Option<(Arc<Policy>, ClientRules)>,
}

/// The deadlines of one response.
struct Deadlines {
    /// The deadline for all of its values.
    all_values: Instant,
    /// The earliest time at which a response without records is sent.
    empty_response: Instant,
    /// The deadline for its first value.
    first_value: Instant,
}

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
