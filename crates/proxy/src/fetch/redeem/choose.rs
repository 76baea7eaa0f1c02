//! Selects the records of each partition that fit the client's limits, sizegate's own limit and the available memory.
//!
//! A ticket states the size of its value, so the selection is made before any value is read. As in Kafka (KIP-74), only
//! the first record of a response may exceed the limits.

use std::sync::Arc;

use sizegate_config::UnredeemedAction;
use sizegate_protocol::batch::RecordParts;
use sizegate_store::{Failure, PendingValue, ReadProgress, ValueReader, WantedValue};
use sizegate_ticket::offset_delta;
use uuid::Uuid;

use super::job::{Job, MAX_RESPONSE_BYTES};
use super::scan::{OpenedPartition, ScannedBatch, TicketBatch, TicketStatus};
use crate::claims::{FallbackWriter, RecordId};

/// One response may use the memory for values divided by this.
const MEMORY_DIVISOR: u64 = 4;

/// A partition and the records that it delivers if all of their tickets are resolved.
pub(super) struct ChosenPartition {
    pub opened: OpenedPartition,
    /// The number of batches that are selected completely.
    pub batches: usize,
    /// The number of selected records of the next batch.
    pub records: u32,
    pub tickets: Vec<ChosenTicket>,
}

/// A ticket among the selected records.
pub(super) struct ChosenTicket {
    /// The index of its batch in the partition.
    pub batch: usize,
    /// The index of its record in the batch.
    pub record: u32,
    /// The identity of its record.
    pub id: RecordId,
    pub state: TicketState,
}

pub(super) enum TicketState {
    /// The value has been requested from the store.
    Reading(PendingValue),
    /// The record is being written to the fallback topic.
    WritingFallback,
    /// The ticket cannot be verified, so its value cannot be requested.
    Unverifiable(Failure),
    /// The outcome is known.
    Resolved(Resolution),
}

pub(super) enum Resolution {
    /// The original value is delivered.
    Original(bytes::Bytes),
    /// The record is skipped, because it is in the fallback topic.
    Skipped,
    /// The ticket is delivered with an error header, because its value is lost.
    Explained(Failure),
    /// The ticket is delivered with an error header, because its signature is not valid.
    Unverified(Failure),
    /// The ticket blocks its partition.
    Held(Failure),
}

/// The remaining capacity of a response.
struct Capacity<'a> {
    values: &'a ValueReader,
    fallbacks: &'a FallbackWriter,
    response_bytes: u64,
    partition_bytes: u64,
    /// Whether a record has been selected. The limits apply only from then on.
    has_records: bool,
    /// Whether a ticket is already queued for memory. Only one per response may be.
    has_queued: bool,
}

impl Capacity<'_> {
    fn fits(&self, bytes: u64) -> bool {
        !self.has_records || bytes <= self.response_bytes.min(self.partition_bytes)
    }

    /// Returns the state of a record whose value was already found to be lost.
    fn fallback_state(&self, id: &RecordId) -> Option<TicketState> {
        if self.fallbacks.is_lost(id) {
            return Some(TicketState::Resolved(Resolution::Skipped));
        }
        self.fallbacks
            .pending_write(id)
            .map(|_| TicketState::WritingFallback)
    }

    fn spend(&mut self, bytes: u64) {
        self.response_bytes = self.response_bytes.saturating_sub(bytes);
        self.partition_bytes = self.partition_bytes.saturating_sub(bytes);
    }
}

/// Selects records from the partitions in the given order, and starts reading their values.
pub(super) fn choose(job: &Job, opened: Vec<OpenedPartition>) -> Vec<ChosenPartition> {
    let Some(claims) = &job.shared.claims else {
        return Vec::new();
    };
    let values = claims.handle().values();
    let max_bytes = u64::try_from(job.request.max_bytes).unwrap_or(0);
    let mut capacity = Capacity {
        values,
        fallbacks: claims.fallbacks(),
        response_bytes: max_bytes.min(MAX_RESPONSE_BYTES).min(
            values
                .capacity_bytes()
                .checked_div(MEMORY_DIVISOR)
                .unwrap_or(0),
        ),
        partition_bytes: 0,
        has_records: false,
        has_queued: false,
    };
    let chosen = opened
        .into_iter()
        .map(|opened| choose_partition(opened, &mut capacity));
    chosen.collect()
}

fn choose_partition(opened: OpenedPartition, capacity: &mut Capacity<'_>) -> ChosenPartition {
    capacity.partition_bytes = u64::try_from(opened.max_bytes).unwrap_or(0);
    let mut chosen = ChosenPartition {
        batches: 0,
        records: 0,
        tickets: Vec::new(),
        opened,
    };
    for (batch_index, batch) in chosen.opened.batches.iter().enumerate() {
        let (is_whole, records) = match batch {
            ScannedBatch::Original { range, last_offset } => {
                let bytes = range.len() as u64;
                let fits = capacity.fits(bytes);
                if fits {
                    capacity.spend(bytes);
                    capacity.has_records |= *last_offset >= chosen.opened.offset;
                }
                (fits, 0)
            }
            ScannedBatch::Open(batch) => {
                let mut tickets = Vec::new();
                let selected =
                    choose_records(&chosen.opened, (batch_index, batch), capacity, &mut tickets);
                chosen.tickets.append(&mut tickets);
                selected
            }
        };
        chosen.records = records;
        if !is_whole {
            break;
        }
        chosen.batches = batch_index.saturating_add(1);
        chosen.records = 0;
    }
    chosen
}

/// Selects records from one batch. Returns whether the whole batch is selected, and otherwise how many records are.
fn choose_records(
    opened: &OpenedPartition,
    (batch_index, batch): (usize, &TicketBatch),
    capacity: &mut Capacity<'_>,
    chosen: &mut Vec<ChosenTicket>,
) -> (bool, u32) {
    let mut tickets = batch.tickets.iter().peekable();
    for (record, parts) in batch.batch.parts() {
        if record >= batch.records {
            return (false, record);
        }
        let ticket = tickets.next_if(|(index, _)| *index == record);
        let bytes = parts.sizes.record_bytes;
        match ticket {
            None | Some((_, TicketStatus::NotATicket | TicketStatus::Invalid(_))) => {
                let is_requested = record >= batch.first;
                if is_requested && !capacity.fits(bytes) {
                    return (false, record);
                }
                if let Some((_, TicketStatus::Invalid(failure))) = ticket {
                    chosen.push(ChosenTicket {
                        batch: batch_index,
                        record,
                        id: record_id(opened, batch, &parts, None),
                        state: TicketState::Resolved(Resolution::Unverified(failure.clone())),
                    });
                }
                capacity.spend(bytes);
                capacity.has_records |= is_requested;
            }
            Some((_, TicketStatus::Unverifiable(failure))) => {
                chosen.push(ChosenTicket {
                    batch: batch_index,
                    record,
                    id: record_id(opened, batch, &parts, None),
                    state: TicketState::Unverifiable(failure.clone()),
                });
                return (false, record);
            }
            Some((_, TicketStatus::Redeemable(wanted))) => {
                let id = record_id(opened, batch, &parts, Some(wanted));
                if let Some(state) = capacity.fallback_state(&id) {
                    chosen.push(ChosenTicket {
                        batch: batch_index,
                        record,
                        id,
                        state,
                    });
                    continue;
                }
                let bytes = bytes.saturating_add(wanted.value_bytes());
                if !capacity.fits(bytes) {
                    return (false, record);
                }
                let may_queue = !capacity.has_records && !capacity.has_queued;
                let Some(waiting) = capacity.values.begin(wanted, may_queue) else {
                    return (false, record);
                };
                let is_blocked = may_block(opened, wanted, &waiting);
                chosen.push(ChosenTicket {
                    batch: batch_index,
                    record,
                    id,
                    state: TicketState::Reading(waiting),
                });
                if is_blocked {
                    // Later records would wait with it. Other partitions keep the response's memory and first position.
                    return (false, record.saturating_add(1));
                }
                capacity.has_queued |= may_queue;
                capacity.spend(bytes);
                capacity.has_records = true;
            }
        }
    }
    (true, 0)
}

/// Returns whether a ticket may keep its partition waiting indefinitely.
fn may_block(opened: &OpenedPartition, wanted: &WantedValue, waiting: &PendingValue) -> bool {
    match (waiting.progress(), &opened.topic) {
        (ReadProgress::Begun | ReadProgress::Here(_), _) => false,
        (ReadProgress::Lost(_), _) if wanted.unverified.is_some() => false,
        (ReadProgress::Lost(failure), Some(topic)) => {
            topic.rules.on_loss(failure.class) != UnredeemedAction::Pass
        }
        (ReadProgress::Lost(_) | ReadProgress::Again(_), _) => true,
    }
}

fn record_id(
    opened: &OpenedPartition,
    batch: &TicketBatch,
    parts: &RecordParts,
    wanted: Option<&WantedValue>,
) -> RecordId {
    let delta = offset_delta(batch.batch.records(), parts).unwrap_or(0);
    let base = batch.batch.header().base_offset;
    RecordId {
        topic: opened
            .topic
            .as_ref()
            .map_or_else(|| "".into(), |topic| Arc::clone(&topic.name)),
        topic_id: opened
            .topic
            .as_ref()
            .map_or_else(Uuid::nil, |topic| topic.id),
        partition: opened.key.1,
        offset: base.saturating_add(i64::from(delta)),
        sha256: wanted.map_or(sizegate_ticket::Digest([0; 32]), |wanted| {
            wanted.ticket.sha256
        }),
    }
}
