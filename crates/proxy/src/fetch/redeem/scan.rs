//! Opens the batches in which the ticket header may occur, and verifies their tickets.
//!
//! A batch that cannot be opened is passed on unchanged: sizegate offloads only from batches that it can open.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use memchr::memmem;
use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::count::Count as _;
use sizegate_store::Failure;
use sizegate_ticket::{FailureClass, Namespace, OpenBatch, TICKET_HEADER, offset_delta};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::job::{CandidateBatch, CandidatePartition, Job, MAX_RESPONSE_BYTES, TicketSign};
pub(super) use crate::claims::TicketStatus;
use crate::claims::{ClaimTopic, Claims};
use crate::shared::Shared;
use crate::topics::OwnedKey;

/// The maximum number of bytes of a response that are opened on the connection's thread.
const MAX_INLINE_BYTES: u64 = 128 * 1024;
/// The maximum number of bytes of a response that are decompressed without a reservation, so that small batches never
/// wait behind large values.
const MAX_UNRESERVED_BYTES: u64 = 1024 * 1024;

/// The maximum number of tickets that are verified in one batch, and after which a partition's further batches are left
/// for the next request.
const MAX_TICKETS: usize = 2_048;

/// A partition whose tickets have been verified.
pub(super) struct OpenedPartition {
    pub entry: usize,
    /// The topic as the response names it, and the partition's number.
    pub key: (OwnedKey, i32),
    /// `None` if the topic id is unknown.
    pub topic: Option<Arc<ClaimTopic>>,
    pub offset: i64,
    pub max_bytes: i32,
    /// The batches that may be delivered; any later ones are left for the next request.
    pub batches: Vec<ScannedBatch>,
    /// The offset of the next batch, if that is too large to be opened.
    pub too_large_at: Option<i64>,
}

impl OpenedPartition {
    /// Returns the partition without any batches.
    fn empty(candidate: &CandidatePartition) -> Self {
        Self {
            entry: candidate.entry,
            key: candidate.key.clone(),
            topic: candidate.topic.clone(),
            offset: candidate.offset,
            max_bytes: candidate.max_bytes,
            batches: Vec::new(),
            too_large_at: None,
        }
    }
}

pub(super) enum ScannedBatch {
    /// A batch that is delivered unchanged.
    Original {
        range: Range<usize>,
        last_offset: i64,
    },
    /// A batch that contains tickets.
    Open(Box<TicketBatch>),
}

pub(super) struct TicketBatch {
    pub batch: OpenBatch,
    /// The first record at or after the requested offset.
    pub first: u32,
    /// The number of records that may be delivered. Later ones have not been verified.
    pub records: u32,
    /// The tickets from the first requested record on, by ascending record index.
    pub tickets: Vec<(u32, TicketStatus)>,
}

/// Opens the batches that may contain tickets. A partition ends before a batch for which there is no memory or time.
pub(super) async fn open(job: &mut Job, deadline: Instant) -> Vec<OpenedPartition> {
    let candidates = std::mem::take(&mut job.candidates);
    let Some(claims) = &job.shared.claims else {
        return Vec::new();
    };
    let batches = candidates.iter().flat_map(|candidate| &candidate.batches);
    let work_bytes = batches.fold(0u64, |sum, batch| match batch.kind {
        TicketSign::Marked { decoded_bytes } => {
            sum.saturating_add(decoded_bytes.max(batch.range.len() as u64))
        }
        TicketSign::Absent | TicketSign::Unsearched(_) => sum,
    });
    let memory = reserve(claims, &candidates, deadline).await;
    if work_bytes <= MAX_INLINE_BYTES {
        return open_all(&job.shared, &job.frame, candidates, memory);
    }
    let withheld = candidates.iter().map(OpenedPartition::empty).collect();
    let (shared, frame) = (Arc::clone(&job.shared), job.frame.clone());
    let opening = claims.decode(deadline, move || {
        open_all(&shared, &frame, candidates, memory)
    });
    opening.await.unwrap_or(withheld)
}

/// The memory for opening one batch.
enum Memory {
    /// The batch may be opened, with this reservation if it needs one.
    Granted(Option<OwnedSemaphorePermit>),
    /// No memory is available at the moment.
    Unavailable,
    /// The batch needs more than the budget allows.
    Exceeded,
}

/// Reserves memory for each batch of each partition. Only the first reservation of a response waits.
async fn reserve(
    claims: &Claims,
    candidates: &[CandidatePartition],
    deadline: Instant,
) -> Vec<Vec<Memory>> {
    let values = claims.handle().values();
    let (mut unreserved_bytes, mut may_wait) = (MAX_UNRESERVED_BYTES, true);
    let mut memory = Vec::new();
    for partition in candidates {
        let mut partition_memory = Vec::new();
        for batch in &partition.batches {
            let bytes = match batch.kind {
                TicketSign::Marked { decoded_bytes } => decoded_bytes,
                TicketSign::Absent | TicketSign::Unsearched(_) => 0,
            };
            partition_memory.push(if bytes <= unreserved_bytes {
                may_wait &= bytes == 0;
                unreserved_bytes.decrease_by(bytes);
                Memory::Granted(None)
            } else if bytes > claims.max_opened_bytes() {
                Memory::Exceeded
            } else {
                let permit = match std::mem::take(&mut may_wait) {
                    true => tokio::time::timeout_at(deadline, values.reserve(bytes)).await,
                    false => Ok(values.try_reserve(bytes)),
                };
                let permit = permit.ok().flatten();
                permit.map_or(Memory::Unavailable, |permit| Memory::Granted(Some(permit)))
            });
        }
        memory.push(partition_memory);
    }
    memory
}

fn open_all(
    shared: &Shared,
    frame: &Bytes,
    candidates: Vec<CandidatePartition>,
    memory: Vec<Vec<Memory>>,
) -> Vec<OpenedPartition> {
    let claims = shared.claims.as_ref();
    let namespace = claims.and_then(|claims| claims.namespace(&shared.cluster));
    let mut opener = Opener {
        shared,
        frame,
        namespace: namespace.as_deref(),
        decoders: Decoders::new(),
    };
    let partitions = candidates.into_iter().zip(memory);
    partitions
        .filter_map(|(candidate, memory)| opener.open_partition(candidate, memory))
        .collect()
}

struct Opener<'a> {
    shared: &'a Shared,
    frame: &'a Bytes,
    namespace: Option<&'a Namespace>,
    decoders: Decoders,
}

impl Opener<'_> {
    /// Opens the batches of one partition. Returns `None` if it has no tickets and is delivered unchanged.
    fn open_partition(
        &mut self,
        candidate: CandidatePartition,
        memory: Vec<Memory>,
    ) -> Option<OpenedPartition> {
        let mut opened = OpenedPartition::empty(&candidate);
        let max_bytes = u64::try_from(candidate.max_bytes)
            .unwrap_or(0)
            .min(MAX_RESPONSE_BYTES);
        let (mut tickets, mut value_bytes) = (0usize, 0u64);
        for (stored, memory) in candidate.batches.into_iter().zip(memory) {
            let with_tickets = match (stored.kind, memory) {
                // No further batch would fit into the response.
                _ if tickets >= MAX_TICKETS || value_bytes > max_bytes => return Some(opened),
                (TicketSign::Absent, _) => None,
                (TicketSign::Unsearched(_), _) | (_, Memory::Unavailable) => return Some(opened),
                (_, Memory::Exceeded) => {
                    let is_expected = candidate
                        .topic
                        .as_ref()
                        .is_none_or(|topic| topic.expects_tickets);
                    if is_expected {
                        opened.too_large_at = stored.header.map(|header| header.base_offset);
                        return Some(opened);
                    }
                    None
                }
                (TicketSign::Marked { .. }, Memory::Granted(permit)) => {
                    let bytes = self.frame.slice(stored.range.clone());
                    let batch = OpenBatch::open(&bytes, u64::MAX, &mut self.decoders).ok();
                    batch.and_then(|batch| self.with_tickets(batch.with_permit(permit), &opened))
                }
            };
            opened.batches.push(match with_tickets {
                Some(batch) => {
                    tickets.increase_by(batch.tickets.len());
                    for (_, status) in &batch.tickets {
                        if let TicketStatus::Redeemable(wanted) = status {
                            value_bytes.increase_by(wanted.value_bytes());
                        }
                    }
                    ScannedBatch::Open(Box::new(batch))
                }
                None => ScannedBatch::Original {
                    last_offset: last_offset(&stored),
                    range: stored.range,
                },
            });
        }
        (tickets > 0).then_some(opened)
    }

    /// Verifies the tickets of a batch. Returns `None` if it has none from the requested offset on.
    fn with_tickets(&self, batch: OpenBatch, opened: &OpenedPartition) -> Option<TicketBatch> {
        let base_offset = batch.header().base_offset;
        let is_requested = |parts: &RecordParts| {
            let delta = offset_delta(batch.records(), parts).unwrap_or(0);
            base_offset.saturating_add(i64::from(delta)) >= opened.offset
        };
        let (first, _) = batch.parts().find(|(_, parts)| is_requested(parts))?;
        let mut tickets = match (&opened.topic, self.namespace) {
            (Some(topic), Some(namespace)) => self.verify_tickets(&batch, first, topic, namespace),
            _ => unverifiable_tickets(&batch, first),
        };
        let first_excess = (tickets.len() > MAX_TICKETS)
            .then(|| tickets.pop())
            .flatten();
        let records = first_excess.map_or(u32::MAX, |(record, _)| record);
        (!tickets.is_empty()).then(|| TicketBatch {
            batch,
            first,
            records,
            tickets,
        })
    }

    fn verify_tickets(
        &self,
        batch: &OpenBatch,
        first: u32,
        topic: &ClaimTopic,
        namespace: &Namespace,
    ) -> Vec<(u32, TicketStatus)> {
        let verifier = &topic.rules.verifier;
        let checked = verifier.tickets(namespace.cluster(), &topic.name, batch, first);
        let status = checked.map(|(record, checked)| {
            if checked.is_ok() && !topic.expects_tickets {
                self.shared.learn_ticket_topic(&topic.name);
            }
            (record, TicketStatus::of(checked, topic))
        });
        let tickets = status.filter(|(_, status)| !matches!(status, TicketStatus::NotATicket));
        tickets.take(MAX_TICKETS + 1).collect()
    }
}

/// Returns the records that may have the ticket header, when the topic or the cluster id is unknown.
fn unverifiable_tickets(batch: &OpenBatch, first: u32) -> Vec<(u32, TicketStatus)> {
    let unknown = Failure::new(
        FailureClass::Transient,
        "Unknown",
        "the topic or the cluster is not known yet",
    );
    let requested = batch.parts().filter(|(record, _)| *record >= first);
    let marked = requested.filter(|(_, parts)| {
        let record = batch.records().get(parts.headers.clone());
        record.is_some_and(|headers| memmem::find(headers, TICKET_HEADER.as_bytes()).is_some())
    });
    marked
        .map(|(record, _)| (record, TicketStatus::Unverifiable(unknown.clone())))
        .take(MAX_TICKETS + 1)
        .collect()
}

fn last_offset(stored: &CandidateBatch) -> i64 {
    // A legacy message may wrap any number of compressed messages.
    stored.header.map_or(i64::MAX, |header| {
        let delta = i64::from(header.last_offset_delta);
        header.base_offset.saturating_add(delta)
    })
}
