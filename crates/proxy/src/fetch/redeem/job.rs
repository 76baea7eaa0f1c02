//! The data that the steps of redeeming share: the candidate batches of a response, its limits and
//! its deadlines.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sizegate_policy::{ClientRules, Policy};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::wire::{Malformed, MalformedReason};
use sizegate_ticket::SearchResult;
use tokio::time::Instant;

use super::ahead::Horizon;
use super::encode::Codecs;
use super::offsets::Requested;
use super::unfinished::PartitionReads;
use crate::claims::{BatchId, ClaimTopic};
use crate::cpu::{CpuShare, expected_batch_bytes};
use crate::shared::Shared;
use crate::topics::OwnedKey;

/// The maximum response size, whatever the client allows; most clients accept 100 MB. The first
/// record may exceed it.
pub(super) const MAX_RESPONSE_BYTES: u64 = 48 * 1024 * 1024;
/// One response may use the memory for values divided by this.
const MEMORY_DIVISOR: u64 = 4;

/// The maximum wait for values. It is well below the shortest default request timeout of any
/// client, which is 10 s.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The wait after which a response is sent with the values that have arrived.
const USUAL_WAIT: Duration = Duration::from_millis(500);
/// The shortest absence after which a response waits longer. A consumer that returns sooner finds
/// its values cached.
const MIN_ABSENCE: Duration = Duration::from_secs(1);
/// A response waits for its consumer's absence divided by this.
const ABSENCE_DIVISOR: u32 = 10;
/// The maximum wait after an absence. franz-go gives up a ShareFetch five seconds after its maximum
/// wait.
const MAX_WAIT_AFTER_ABSENCE: Duration = Duration::from_secs(4);
/// The delay of a response that has no records for its client. The client's other partitions wait
/// with it.
const EMPTY_RESPONSE_DELAY: Duration = Duration::from_secs(1);

/// The error for an internal failure, after which no part of the response may be sent.
pub(super) const INTERNAL_ERROR: Malformed =
    Malformed::new("records", MalformedReason::InvalidValue);

/// A buffered response on its way to the client.
pub(crate) enum Rewrite {
    /// The pieces of the response.
    Ready(Vec<Bytes>),
    /// The response waits for the object store or the cluster.
    Pending(Redeeming),
}

/// A future that yields the pieces of a rewritten response.
pub(crate) type Redeeming = Pin<Box<dyn Future<Output = Result<Vec<Bytes>, Malformed>> + Send>>;

/// The records of a Fetch or ShareFetch response to redeem.
pub(crate) struct Job {
    pub shared: Arc<Shared>,
    pub cpu: CpuShare,
    /// The broker that has sent the response.
    pub node_id: Option<i32>,
    /// The client's own limit for the response.
    pub max_bytes: i32,
    /// The codecs that the client can read.
    pub codecs: Codecs,
    /// The partitions that may contain tickets, in the order in which they are served.
    pub candidates: Vec<CandidatePartition>,
    /// The partition entries that have records.
    pub with_records: Vec<usize>,
    /// Those of them whose topics are not known to hold tickets.
    pub ordinary: Vec<usize>,
    /// The time for which the consumer was away before its request.
    pub absence: Duration,
    /// The longest time for which records that need no read may wait for the values of others.
    pub max_delay: Duration,
    /// The current policy and the client's rules, for topics whose ids are still unknown.
    pub rules: Option<(Arc<Policy>, ClientRules)>,
}

impl Job {
    /// Returns the limit for the redeemed partitions of the response.
    pub(crate) fn response_bytes(&self) -> u64 {
        response_bytes(&self.shared, self.max_bytes)
    }
}

/// Returns the limit for the redeemed partitions of a response whose client allows `max_bytes`.
pub(crate) fn response_bytes(shared: &Shared, max_bytes: i32) -> u64 {
    let claims = shared.claims.as_ref();
    let memory_bytes = claims.map_or(0, |claims| claims.handle().values().capacity_bytes());
    u64::try_from(max_bytes)
        .unwrap_or(0)
        .min(MAX_RESPONSE_BYTES)
        .min(memory_bytes / MEMORY_DIVISOR)
}

/// The deadlines of one response.
pub(super) struct Deadlines {
    /// The deadline for all of its values.
    pub all_values: Instant,
    /// The time until which it waits for all of its values whatever other records it has, because
    /// its consumer was away.
    pub after_absence: Option<Instant>,
    /// The earliest time at which a response without records is sent.
    pub empty_response: Instant,
    /// The deadline for its first value.
    pub first_value: Instant,
}

impl Deadlines {
    /// Returns the deadlines of a response that has just arrived, for a consumer that was away for
    /// `absence`.
    pub(super) fn start(absence: Duration, max_delay: Duration) -> Self {
        let started = Instant::now();
        let after = |time| started.checked_add(time).unwrap_or(started);
        let share = absence.checked_div(ABSENCE_DIVISOR).unwrap_or_default();
        Self {
            all_values: after(USUAL_WAIT.min(max_delay)),
            after_absence: (absence >= MIN_ABSENCE)
                .then(|| after(share.min(MAX_WAIT_AFTER_ABSENCE).min(max_delay))),
            empty_response: after(EMPTY_RESPONSE_DELAY),
            first_value: after(MAX_WAIT),
        }
    }
}

/// A partition that may contain tickets.
#[derive(Debug, Clone)]
pub(crate) struct CandidatePartition {
    /// The index of the partition entry in the response.
    pub(super) entry: usize,
    /// The topic as the response names it, and the partition's number.
    pub(super) key: (OwnedKey, i32),
    /// `None` if the topic id is unknown.
    pub(super) topic: Option<Arc<ClaimTopic>>,
    pub(super) requested: Requested,
    /// The client's limit for the partition.
    pub(super) max_bytes: i32,
    /// The first offset that the client may not read yet.
    pub(super) end_offset: i64,
    pub(super) horizon: Horizon,
    pub(super) unfinished: Arc<PartitionReads>,
    /// The partition's records as the broker sent them.
    pub(super) records: Bytes,
    pub(super) batches: Vec<CandidateBatch>,
}

/// A batch in the response.
#[derive(Debug, Clone)]
pub(super) struct CandidateBatch {
    /// The batch's position in its partition's records.
    pub range: Range<usize>,
    pub header: Option<BatchHeader>,
    pub kind: TicketSign,
}

impl CandidateBatch {
    /// Estimates the bytes that opening the batch processes. `records` are its partition's.
    pub(super) fn work_bytes(&self, records: &[u8]) -> u64 {
        let decoded_bytes = match self.kind {
            TicketSign::Absent => return 0,
            TicketSign::Marked { decoded_bytes } => decoded_bytes,
            TicketSign::Unsearched(_) => {
                expected_batch_bytes(records.get(self.range.clone()).unwrap_or_default())
            }
        };
        decoded_bytes.max(self.range.len() as u64)
    }
}

/// The evidence of tickets in a batch.
#[derive(Debug, Clone, Copy)]
pub(super) enum TicketSign {
    /// The batch has no tickets, or none that the consumer will read.
    Absent,
    /// The header's name occurs in the batch, and opening it takes `decoded_bytes` of memory.
    Marked { decoded_bytes: u64 },
    /// The batch is compressed and has not been searched.
    Unsearched(BatchId),
}

impl From<SearchResult> for TicketSign {
    fn from(search: SearchResult) -> Self {
        match search {
            SearchResult::Found { decoded_bytes } => Self::Marked { decoded_bytes },
            SearchResult::Absent | SearchResult::Incomplete => Self::Absent,
        }
    }
}

impl CandidatePartition {
    pub(super) fn may_have_tickets(&self) -> bool {
        let mut kinds = self.batches.iter().map(|batch| batch.kind);
        kinds.any(|kind| !matches!(kind, TicketSign::Absent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_waits_a_tenth_of_an_absence_from_one_second_on_and_at_most_four_seconds() {
        for (absence_ms, wait_ms) in [
            (999, None),
            (1000, Some(100)),
            (39_990, Some(3999)),
            (40_000, Some(4000)),
            (u64::MAX, Some(4000)),
        ] {
            let until =
                Deadlines::start(Duration::from_millis(absence_ms), Duration::MAX).after_absence;
            let wait = until.map(|until| until - Instant::now());
            assert_eq!(wait, wait_ms.map(Duration::from_millis), "{absence_ms}");
        }
    }
}
