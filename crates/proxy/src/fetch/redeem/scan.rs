//! Opens the batches in which the ticket header may occur, and verifies their tickets.

mod look_ahead;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, RecordParts};
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::count::Count as _;
use sizegate_store::{Failure, WantedValue};
use sizegate_ticket::{Digest, FailureClass, Namespace, OpenBatch, has_header_name};
use tokio::time::Instant;
use uuid::Uuid;

use super::decode::{BatchDecoder, Decoded, Reserved, Shortage};
use super::filler::last_offset;
use super::job::{CandidateBatch, CandidatePartition, Deadlines, Job, MAX_RESPONSE_BYTES};
use super::offsets::Requested;
use super::unfinished::PartitionReads;
pub(super) use crate::claims::TicketStatus;
use crate::claims::{ClaimTopic, Claims, RecordId};
use crate::cpu::Role;
use crate::shared::Shared;
use crate::topics::OwnedKey;

/// The maximum number of tickets that are verified in one batch, and after which a partition's
/// further batches are left for the next request. All tickets that a share consumer has acquired
/// are verified, and this many are selected.
pub(super) const MAX_TICKETS: usize = 2_048;

/// A partition whose tickets have been verified.
pub(super) struct OpenedPartition {
    pub entry: usize,
    /// The topic as the response names it, and the partition's number.
    pub key: (OwnedKey, i32),
    /// `None` if the topic id is unknown.
    pub topic: Option<Arc<ClaimTopic>>,
    pub requested: Requested,
    pub max_bytes: i32,
    /// The first offset that the client may not read yet.
    pub end_offset: i64,
    pub unfinished: Arc<PartitionReads>,
    /// The partition's records as the broker sent them.
    pub records: Bytes,
    /// The batches that may be delivered; any later ones are left for the next request.
    pub batches: Vec<ScannedBatch>,
    /// The offsets and values of the next tickets after those batches, which may be read ahead.
    pub upcoming: Vec<(i64, WantedValue)>,
    /// The size of the values of the batches' tickets, except those that are known to be skipped.
    pub value_bytes: u64,
    /// Whether they contain a requested record that is not a ticket.
    pub has_ordinary: bool,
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
            requested: candidate.requested.clone(),
            max_bytes: candidate.max_bytes,
            end_offset: candidate.end_offset,
            unfinished: Arc::clone(&candidate.unfinished),
            records: candidate.records.clone(),
            batches: Vec::new(),
            upcoming: Vec::new(),
            value_bytes: 0,
            has_ordinary: false,
            too_large_at: None,
        }
    }

    /// Returns the identity of the record at this offset.
    pub(super) fn record_id(&self, offset: i64, wanted: Option<&WantedValue>) -> RecordId {
        let topic = self.topic.as_ref();
        RecordId {
            topic: topic.map_or_else(|| "".into(), |topic| Arc::clone(&topic.name)),
            topic_id: topic.map_or_else(Uuid::nil, |topic| topic.id),
            partition: self.key.1,
            offset,
            sha256: wanted.map_or(Digest([0; 32]), |wanted| wanted.ticket.sha256),
        }
    }

    /// Returns the identity of a record of this batch.
    pub(super) fn id_of(
        &self,
        batch: &TicketBatch,
        parts: &RecordParts,
        wanted: Option<&WantedValue>,
    ) -> RecordId {
        self.record_id(offset_of(&batch.batch, parts), wanted)
    }

    /// Returns whether a consumer that reads in order is known to skip this value, so that it needs
    /// no room in a response.
    pub(super) fn skips(&self, claims: &Claims, offset: i64, wanted: &WantedValue) -> bool {
        let is_lost = || {
            claims
                .fallbacks()
                .is_lost(&self.record_id(offset, Some(wanted)), wanted)
        };
        self.requested.is_ordered() && (is_lost() || claims.handle().values().is_erased(wanted))
    }
}

pub(super) enum ScannedBatch {
    /// A batch that is delivered unchanged.
    Original {
        range: Range<usize>,
        /// Whether it covers a requested offset.
        is_requested: bool,
        /// Its header, if compaction has removed all of its records.
        empty: Option<BatchHeader>,
    },
    /// A batch that contains tickets.
    Open(Box<TicketBatch>),
}

impl ScannedBatch {
    /// Returns the stored batch's position in its partition's records.
    pub(super) fn range(&self) -> Range<usize> {
        match self {
            Self::Original { range, .. } => range.clone(),
            Self::Open(batch) => batch.range.clone(),
        }
    }
}

pub(super) struct TicketBatch {
    pub batch: OpenBatch,
    range: Range<usize>,
    /// The first requested record.
    pub first: u32,
    /// The number of records that may be delivered. Later ones have not been verified.
    pub records: u32,
    /// The requested tickets, by ascending record index.
    pub tickets: Vec<(u32, TicketStatus)>,
    /// The number of requested records, and their uncompressed size.
    requested: (usize, u64),
    /// The offsets of the tickets.
    offsets: Vec<i64>,
}

impl TicketBatch {
    /// Lists the requested tickets with their offsets.
    pub(super) fn tickets_by_offset(&self) -> impl Iterator<Item = (i64, &TicketStatus)> {
        let statuses = self.tickets.iter().map(|(_, status)| status);
        self.offsets.iter().copied().zip(statuses)
    }
}

fn offset_of(batch: &OpenBatch, parts: &RecordParts) -> i64 {
    batch.offset(parts).unwrap_or(batch.header().base_offset)
}

/// Opens the batches that may contain tickets. A partition ends before a batch for which there is
/// no memory or time. Only the first batch that needs memory waits for it, and so do urgent
/// batches. No wait holds any memory.
pub(super) async fn open(job: &mut Job, deadlines: &Deadlines) -> Vec<OpenedPartition> {
    let mut reserved = None;
    let mut awaited = None::<Shortage>;
    loop {
        let (opened, shortage) = open_once(job, deadlines, reserved).await;
        // Each further wait is for more of the urgent batches.
        let shortage = shortage.filter(|next| {
            awaited.is_none_or(|last| {
                next.is_urgent && next.bytes > last.bytes && Instant::now() < deadlines.first_value
            })
        });
        let (Some(left), Some(claims)) = (shortage, &job.shared.claims) else {
            return opened;
        };
        drop(opened);
        let values = claims.handle().values();
        let reserving = async {
            if left.is_urgent {
                values.reserve_urgently(left.bytes).await
            } else {
                values.reserve(left.bytes).await
            }
        };
        let permit = tokio::time::timeout_at(deadlines.first_value, reserving).await;
        reserved = permit.ok().flatten().map(|permit| Reserved {
            left,
            permit: Arc::new(permit),
        });
        awaited = shortage;
    }
}

/// The opened partitions, and the memory that the response may wait for.
type Scan = (Vec<OpenedPartition>, Option<Shortage>);

async fn open_once(job: &mut Job, deadlines: &Deadlines, mut reserved: Option<Reserved>) -> Scan {
    let is_urgent = job
        .candidates
        .iter()
        .any(|it| it.requested.may_be_last_delivery(i64::MIN));
    let stop_at = deadlines.all_values;
    let bytes = work_bytes(&job.candidates);
    let shared = Arc::clone(&job.shared);
    let candidates = job.candidates.clone();
    let opening = job.cpu.run(Role::Consumer, bytes, move |scratch| {
        let mut searched = candidates.clone();
        let scan = open_all(
            &shared,
            &mut searched,
            stop_at,
            reserved.take(),
            scratch.decoders(),
        );
        (scan, searched)
    });
    let opened = if is_urgent {
        Ok(opening.await)
    } else {
        tokio::time::timeout_at(deadlines.first_value, opening).await
    };
    let Ok(Ok((scan, searched))) = opened else {
        let withheld = job.candidates.iter().map(OpenedPartition::empty);
        return (withheld.collect(), None);
    };
    job.candidates = searched;
    scan
}

/// Estimates the bytes that opening these partitions processes.
fn work_bytes(candidates: &[CandidatePartition]) -> u64 {
    let work = candidates.iter().flat_map(|partition| {
        let batches = partition.batches.iter();
        batches.map(|batch| batch.work_bytes(&partition.records))
    });
    work.fold(0, u64::saturating_add)
}

fn open_all(
    shared: &Shared,
    candidates: &mut [CandidatePartition],
    stop_at: Instant,
    reserved: Option<Reserved>,
    decoders: &mut Decoders,
) -> Scan {
    let Some(claims) = &shared.claims else {
        return Scan::default();
    };
    let namespace = claims.namespace(&shared.cluster);
    let mut opener = Opener {
        shared,
        claims,
        namespace: namespace.as_deref(),
        decoder: BatchDecoder::new(claims, &shared.cpu, decoders, stop_at, reserved),
    };
    let partitions = candidates.iter_mut();
    let mut opened = Vec::new();
    for candidate in partitions {
        if let Some(partition) = opener.open_partition(candidate) {
            opened.push((partition, candidate));
        }
    }
    let shortage = opener.decoder.shortage;
    // This comes last, so that it takes neither time nor memory from a needed batch.
    for (partition, candidate) in &mut opened {
        partition.upcoming = opener.look_ahead(candidate, partition);
    }
    let opened = opened.into_iter().map(|(partition, _)| partition);
    (opened.collect(), shortage)
}

struct Opener<'a> {
    shared: &'a Shared,
    claims: &'a Claims,
    namespace: Option<&'a Namespace>,
    decoder: BatchDecoder<'a>,
}

impl Opener<'_> {
    /// Opens the batches of one partition. Returns `None` if it has no tickets and is delivered
    /// unchanged.
    fn open_partition(&mut self, candidate: &mut CandidatePartition) -> Option<OpenedPartition> {
        let mut opened = OpenedPartition::empty(candidate);
        let max_bytes = u64::try_from(candidate.max_bytes)
            .unwrap_or(0)
            .min(MAX_RESPONSE_BYTES);
        let mut tickets = 0usize;
        let mut record_bytes = 0u64;
        for stored in &mut candidate.batches {
            let bytes = record_bytes.saturating_add(opened.value_bytes);
            let is_full = tickets >= MAX_TICKETS || (tickets > 0 && bytes > max_bytes);
            if is_full && opened.requested.is_ordered() {
                return Some(opened);
            }
            let is_requested = is_requested(stored, &opened.requested);
            let offset = stored.header.map(|header| header.base_offset);
            let at_risk = offset.filter(|offset| opened.requested.may_be_last_delivery(*offset));
            let decoded = if is_requested {
                self.decoder
                    .decode(&opened.records, stored, at_risk.is_some())
            } else {
                Decoded::Ordinary
            };
            let with_tickets = match decoded {
                Decoded::Deferred => return Some(opened),
                Decoded::TooLarge if opened.topic.as_ref().is_none_or(|it| it.expects_tickets) => {
                    // Its records cannot be copied to the fallback topic, so only a delivery keeps
                    // them from being archived.
                    let (Some(topic), Some(offset)) = (&opened.topic, at_risk) else {
                        opened.too_large_at = offset;
                        return Some(opened);
                    };
                    self.shared
                        .redeem_log
                        .log_unopened((&topic.name, opened.key.1, offset));
                    None
                }
                Decoded::Ordinary | Decoded::TooLarge => None,
                Decoded::Open(batch) => self.with_tickets(batch, stored, &opened),
            };
            let Some(batch) = with_tickets else {
                let range = stored.range.clone();
                record_bytes.increase_by(range.len() as u64);
                opened.has_ordinary |= is_requested;
                opened.batches.push(ScannedBatch::Original {
                    range,
                    is_requested,
                    empty: stored.header.filter(|header| header.records_count == 0),
                });
                continue;
            };
            tickets.increase_by(batch.tickets.len());
            record_bytes.increase_by(batch.requested.1);
            opened.has_ordinary |= batch.requested.0 > batch.tickets.len();
            for (offset, status) in batch.tickets_by_offset() {
                // Only the values up to the limit decide whether the next batch is opened.
                if let TicketStatus::Redeemable(wanted) = status
                    && (opened.value_bytes > max_bytes
                        || !opened.skips(self.claims, offset, wanted))
                {
                    opened.value_bytes.increase_by(wanted.value_bytes());
                }
            }
            opened.batches.push(ScannedBatch::Open(Box::new(batch)));
        }
        (tickets > 0).then_some(opened)
    }

    /// Verifies the tickets of a batch. Returns `None` if none of its requested records is one.
    fn with_tickets(
        &self,
        batch: OpenBatch,
        stored: &CandidateBatch,
        opened: &OpenedPartition,
    ) -> Option<TicketBatch> {
        let mut requested = Vec::new();
        let mut requested_bytes = 0u64;
        for (record, parts) in batch.parts() {
            let offset = offset_of(&batch, &parts);
            if opened.requested.contains(offset) {
                requested.push((record, offset));
                requested_bytes.increase_by(parts.sizes.record_bytes);
            }
        }
        let first = requested.first()?.0;
        let last = requested.last()?.0;
        let offset_at = |record: u32| {
            let position = requested.binary_search_by_key(&record, |(record, _)| *record);
            Some(requested.get(position.ok()?)?.1)
        };
        let max_tickets = if opened.requested.is_ordered() {
            MAX_TICKETS
        } else {
            usize::MAX
        };
        let statuses: Box<dyn Iterator<Item = _>> = match (&opened.topic, self.namespace) {
            (Some(topic), Some(namespace)) => {
                Box::new(verify_tickets(self.shared, &batch, first, topic, namespace))
            }
            _ => Box::new(unverifiable_tickets(&batch, first)),
        };
        let mut tickets: Vec<(u32, TicketStatus)> = statuses
            .take_while(|(record, _)| *record <= last)
            .filter(|(record, status)| {
                !matches!(status, TicketStatus::NotATicket) && offset_at(*record).is_some()
            })
            .take(max_tickets.saturating_add(1))
            .collect();
        let first_excess = if tickets.len() > max_tickets {
            tickets.pop()
        } else {
            None
        };
        (!tickets.is_empty()).then(|| TicketBatch {
            offsets: tickets
                .iter()
                .filter_map(|(record, _)| offset_at(*record))
                .collect(),
            batch,
            range: stored.range.clone(),
            first,
            records: first_excess.map_or(u32::MAX, |(record, _)| record),
            tickets,
            requested: (requested.len(), requested_bytes),
        })
    }
}

/// Verifies the records with the ticket header from `first` on.
fn verify_tickets<'a>(
    shared: &'a Shared,
    batch: &'a OpenBatch,
    first: u32,
    topic: &'a ClaimTopic,
    namespace: &'a Namespace,
) -> impl Iterator<Item = (u32, TicketStatus)> + 'a {
    let verifier = &topic.rules.verifier;
    let checked = verifier.tickets(namespace.cluster(), &topic.name, batch, first);
    let mut may_be_unknown = !topic.expects_tickets || topic.rules.accepts_copies(&topic.name);
    checked.map(move |(record, checked)| {
        // A topic with copies has no marker yet, and must stay inspected if it loses its trust.
        if checked.is_ok() && std::mem::take(&mut may_be_unknown) {
            shared.learn_ticket_topic(&topic.name);
        }
        (record, TicketStatus::of(checked, topic))
    })
}

/// Returns the records that may have the ticket header, when the topic or the cluster id is
/// unknown.
fn unverifiable_tickets(
    batch: &OpenBatch,
    first: u32,
) -> impl Iterator<Item = (u32, TicketStatus)> + '_ {
    let unknown = Failure::new(
        FailureClass::Transient,
        "Unknown",
        "the topic or the cluster is not known yet",
    );
    let requested = batch.parts().skip(first as usize);
    let marked = requested.filter(|(_, parts)| {
        let record = batch.records().get(parts.headers.clone());
        record.is_some_and(has_header_name)
    });
    marked.map(move |(record, _)| (record, TicketStatus::Unverifiable(unknown.clone())))
}

/// Returns whether a batch covers a requested offset.
fn is_requested(stored: &CandidateBatch, requested: &Requested) -> bool {
    // A legacy message may wrap any number of compressed messages.
    let header = stored.header.as_ref();
    header.is_none_or(|header| requested.overlaps(header.base_offset, last_offset(header)))
}
