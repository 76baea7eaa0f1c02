//! The data that the steps of redeeming share: the response, its candidate batches and its deadlines.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_policy::{ClientRules, Policy};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::wire::fetch_response::FetchResponseLayout;
use sizegate_protocol::wire::{Malformed, MalformedReason};
use sizegate_ticket::SearchResult;
use tokio::time::Instant;

use super::request::TrackedFetch;
use crate::claims::{BatchId, ClaimTopic};
use crate::shared::Shared;
use crate::topics::OwnedKey;

/// The maximum response size, whatever the client allows; most clients accept 100 MB. The first record may exceed it.
pub(super) const MAX_RESPONSE_BYTES: u64 = 48 * 1024 * 1024;

/// The error for an internal failure, after which no part of the response may be sent.
pub(super) const INTERNAL_ERROR: Malformed =
    Malformed::new("records", MalformedReason::InvalidValue);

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
pub(super) struct Deadlines {
    /// The deadline for all of its values.
    pub all_values: Instant,
    /// The earliest time at which a response without records is sent.
    pub empty_response: Instant,
    /// The deadline for its first value.
    pub first_value: Instant,
}

/// A partition that may contain tickets.
#[derive(Debug)]
pub(crate) struct CandidatePartition {
    /// The index of the partition entry in the response.
    pub(super) entry: usize,
    /// The topic as the response names it, and the partition's number.
    pub(super) key: (OwnedKey, i32),
    /// `None` if the topic id is unknown.
    pub(super) topic: Option<Arc<ClaimTopic>>,
    /// The requested offset.
    pub(super) offset: i64,
    /// The client's limit for the partition.
    pub(super) max_bytes: i32,
    pub(super) batches: Vec<CandidateBatch>,
}

/// A batch in the response.
#[derive(Debug)]
pub(super) struct CandidateBatch {
    pub range: Range<usize>,
    pub header: Option<BatchHeader>,
    pub kind: TicketSign,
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
