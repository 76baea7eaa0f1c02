//! Redeems a Fetch response: the originals in the place of tickets, as much as fits and has come in time.
//!
//! The tickets of a response are found (`candidates`), verified (`scan`), chosen within the client's limits and ours (`choose`), waited for
//! (`resolve`), and put together (`build`). Invariants: memory for an original is taken before it is asked for, and is
//! not waited for but for the first record of a response; no response goes past a record that is neither delivered nor
//! acknowledged in the fallback topic; a response is late by [`LONGEST`] at most, and what did not come in time serves
//! the next.

mod build;
mod candidates;
mod choose;
mod resolve;
mod scan;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_cluster::{Lookup, TopicName};
use sizegate_policy::{ClientRules, Policy};
use sizegate_protocol::wire::fetch_response::Layout;
use sizegate_protocol::wire::{Malformed, Reason};
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use self::candidates::{CandidatePartition, candidates};
use super::claim_fetches::FetchAsked;
use crate::Shared;
use crate::claims::{ClaimTopic, Redemption};
use crate::topics::OwnedKey;

/// The longest that a response waits for originals: well below what clients give a request, 10 s for the most impatient.
const LONGEST: Duration = Duration::from_secs(5);
/// After this, what is here goes out.
const USUAL: Duration = Duration::from_millis(500);
/// So long a response is kept that has nothing for its client: other partitions of that client wait with it.
const HELD: Duration = Duration::from_secs(1);
/// How long the control plane is waited for to tell which topic has an id.
const ASK: Duration = Duration::from_secs(3);

/// The largest response, whatever a client says it can take: most take 100 MB. The first record may exceed it.
const RESPONSE_BYTES: u64 = 48 * 1024 * 1024;

/// Something of ours failed: nothing of the response may go out.
const FAILED: Malformed = Malformed::new("records", Reason::InvalidValue);

/// A response to be redeemed.
pub(crate) struct Job {
    /// What all sessions share.
    pub shared: Arc<Shared>,
    /// The response as it came.
    pub frame: Bytes,
    /// Where everything stands in it.
    pub layout: Layout,
    /// What was asked.
    pub asked: Box<FetchAsked>,
    /// Partitions that may bear tickets.
    pub candidates: Vec<CandidatePartition>,
    /// The entries with records of topics that are not known to hold tickets.
    pub ordinary: Vec<usize>,
    /// The rules in force, and those for the client.
    pub rules: Option<(Arc<Policy>, ClientRules)>,
}

/// Until when a response waits.
struct Times {
    /// For all of its originals.
    usual: Instant,
    /// Where it has nothing for its client.
    held: Instant,
    /// For the first.
    longest: Instant,
}

/// The response as it goes out.
///
/// # Errors
/// The broker's bytes are not the protocol.
pub(crate) async fn redeem(mut job: Job) -> Result<Vec<Bytes>, Malformed> {
    let began = Instant::now();
    let after = |time| began.checked_add(time).unwrap_or(began);
    let times = Times {
        usual: after(USUAL),
        held: after(HELD),
        longest: after(LONGEST),
    };
    candidates::search_compressed(&mut job, &times).await;
    name_topics(&mut job).await;
    let opened = scan::open(&mut job, times.longest).await;
    let mut chosen = choose::choose(&job, opened);
    resolve::resolve(&job, &mut chosen, &times).await;
    let with_tickets = chosen
        .iter()
        .map(|of| (of.of.key.clone(), build::goes_out(of)));
    job.asked.turns().record(with_tickets);
    job.asked.turns().pinned = chosen.iter().find_map(resolve::pin_next_value);
    if let Some(claims) = job.shared.claims.as_ref().filter(|_| !chosen.is_empty()) {
        claims.handle().values().trim();
    }
    build::build(job, chosen).await
}

/// Finds out which topics have the ids that nobody knew. What still has no name is looked through all the same: a
/// ticket on it is held back.
async fn name_topics(job: &mut Job) {
    let unknown = job.candidates.iter().filter(|of| of.topic.is_none());
    let mut ids: Vec<[u8; 16]> = unknown
        .filter_map(|of| match of.key.0 {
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
    let Ok(found) = tokio::time::timeout(ASK, join_all(lookups)).await else {
        return;
    };
    for (id, found) in ids.into_iter().zip(found) {
        let Lookup::Found(topic) = found else {
            continue;
        };
        let named = job.rules.as_ref().and_then(|(policy, client)| {
            let policy = policy.for_client(&topic.name, client);
            let redemption = Redemption::of(&policy, job.shared.holds_tickets(&topic.name));
            ClaimTopic::new(
                (&topic.name, Some(&topic)),
                &policy,
                redemption,
                &job.shared,
            )
        });
        let is_other = |of: &CandidatePartition| of.topic.is_some() || of.key.0 != OwnedKey::Id(id);
        match named {
            // Its tickets are not redeemed for this client.
            None => job.candidates.retain(is_other),
            Some(topic) => {
                let of_it = job.candidates.iter_mut().filter(|of| !is_other(of));
                of_it.for_each(|of| of.topic = Some(Arc::clone(&topic)));
            }
        }
    }
}
