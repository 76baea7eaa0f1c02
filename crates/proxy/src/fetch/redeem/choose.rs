//! Selects the records of each partition that fit the client's limits, sizegate's own limit and the
//! available memory.
//!
//! A ticket states the size of its value, so the selection is made before any value is read. As in
//! Kafka (KIP-74), only the first record of a response may exceed the limits. A record that is
//! known to be skipped uses none of them.

use sizegate_config::UnredeemedAction;
use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::count::Count as _;
use sizegate_store::{Failure, PendingValue, ReadProgress, WantedValue};
use sizegate_ticket::StoreKind;

use super::encode::max_encoded_bytes;
use super::job::Job;
use super::scan::{MAX_TICKETS, OpenedPartition, ScannedBatch, TicketBatch, TicketStatus};
use crate::claims::{Claims, LOSS_TTL, RecordId};

/// The number of failing reads after which no further ticket of a share consumer's partition is
/// selected.
const MAX_BLOCKED_TICKETS: usize = 64;

/// A partition and the records that it delivers if all of their tickets are resolved. A share
/// consumer receives all ordinary records, so `batches` and `records` do not apply to it.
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
    /// An earlier read that found the value lost. Its result is older than [`LOSS_TTL`], so `state`
    /// reads the value again.
    pub old_loss: Option<PendingValue>,
}

impl ChosenTicket {
    /// Returns the read that the ticket is waiting for.
    pub(super) const fn pending_value(&self) -> Option<&PendingValue> {
        match &self.state {
            TicketState::Reading(waiting) => Some(waiting),
            _ => None,
        }
    }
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
    claims: &'a Claims,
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
    fn fallback_state(&self, id: &RecordId, wanted: &WantedValue) -> Option<TicketState> {
        let fallbacks = self.claims.fallbacks();
        if !fallbacks.is_recently_lost(id, wanted) {
            return None;
        }
        if fallbacks.is_written(id) {
            return Some(TicketState::Resolved(Resolution::Skipped));
        }
        fallbacks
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
    let mut capacity = Capacity {
        claims,
        response_bytes: job.response_bytes(),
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
    if !chosen.opened.requested.is_ordered() {
        chosen.tickets = choose_acquired(&chosen.opened, capacity);
        return chosen;
    }
    for (batch_index, batch) in chosen.opened.batches.iter().enumerate() {
        let (is_whole, records) = match batch {
            // A batch without records is not delivered.
            ScannedBatch::Original { empty: Some(_), .. } => (true, 0),
            ScannedBatch::Original {
                range,
                is_requested,
                ..
            } => {
                let bytes = range.len() as u64;
                let fits = capacity.fits(bytes);
                if fits {
                    capacity.spend(bytes);
                    capacity.has_records |= *is_requested;
                }
                (fits, 0)
            }
            ScannedBatch::Open(batch) => {
                let mut tickets = Vec::new();
                let selected =
                    choose_records(&chosen.opened, batch_index, batch, capacity, &mut tickets);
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

/// Selects records from one batch. Returns whether the whole batch is selected, and otherwise how
/// many records are.
fn choose_records(
    opened: &OpenedPartition,
    batch_index: usize,
    batch: &TicketBatch,
    capacity: &mut Capacity<'_>,
    chosen: &mut Vec<ChosenTicket>,
) -> (bool, u32) {
    let mut tickets = batch.tickets.iter().peekable();
    // The records before the requested offset are omitted.
    for (record, parts) in batch.batch.parts().skip(batch.first as usize) {
        if record >= batch.records {
            return (false, record);
        }
        let status = tickets.next_if(|(index, _)| *index == record);
        let at = RecordAt {
            batch_index,
            batch,
            record,
            parts: &parts,
        };
        match choose_record(opened, at, status.map(|(_, status)| status), capacity) {
            Choice::NoRoom => return (false, record),
            Choice::Selected(ticket) => chosen.extend(ticket),
            Choice::Blocked(ticket) => {
                // Later records would wait with it. Other partitions keep the response's memory and
                // first position.
                chosen.push(ticket);
                return (false, record.saturating_add(1));
            }
        }
    }
    (true, 0)
}

/// Selects the tickets of a share consumer's partition. A ticket that is blocked does not hold back
/// later ones.
fn choose_acquired(opened: &OpenedPartition, capacity: &mut Capacity<'_>) -> Vec<ChosenTicket> {
    let mut chosen = Vec::new();
    let mut blocked = 0usize;
    for (batch_index, batch) in opened.batches.iter().enumerate() {
        let ScannedBatch::Open(batch) = batch else {
            continue;
        };
        let mut tickets = batch.tickets.iter().peekable();
        for (record, parts) in batch.batch.parts() {
            let Some((_, status)) = tickets.next_if(|(index, _)| *index == record) else {
                continue;
            };
            let at = RecordAt {
                batch_index,
                batch,
                record,
                parts: &parts,
            };
            match choose_record(opened, at, Some(status), capacity) {
                Choice::NoRoom => return chosen,
                Choice::Selected(ticket) => chosen.extend(ticket),
                Choice::Blocked(ticket) => {
                    chosen.push(ticket);
                    blocked.increment();
                }
            }
            if blocked >= MAX_BLOCKED_TICKETS || chosen.len() >= MAX_TICKETS {
                return chosen;
            }
        }
    }
    chosen
}

/// A record, with its position in its batch and the batch's in its partition.
#[derive(Clone, Copy)]
struct RecordAt<'a> {
    batch_index: usize,
    batch: &'a TicketBatch,
    record: u32,
    parts: &'a RecordParts,
}

/// The decision about one record.
enum Choice {
    /// The record exceeds a limit, or there is no memory for its value.
    NoRoom,
    /// The record is selected. It may be a ticket.
    Selected(Option<ChosenTicket>),
    /// The record is a ticket that may remain unresolved indefinitely, so it uses none of the
    /// response's capacity.
    Blocked(ChosenTicket),
}

/// Decides about one requested record, and starts reading its value if it is a ticket.
fn choose_record(
    opened: &OpenedPartition,
    at: RecordAt<'_>,
    status: Option<&TicketStatus>,
    capacity: &mut Capacity<'_>,
) -> Choice {
    let RecordAt {
        batch_index,
        batch,
        record,
        parts,
    } = at;
    let ticket = |id, state| ChosenTicket {
        batch: batch_index,
        record,
        id,
        state,
        old_loss: None,
    };
    let id = |wanted| opened.id_of(batch, parts, wanted);
    let values = capacity.claims.handle().values();
    let mut known_loss = None;
    let mut old_loss = None;
    let value_bytes = match status {
        Some(TicketStatus::Unverifiable(failure)) => {
            return Choice::Blocked(ticket(id(None), TicketState::Unverifiable(failure.clone())));
        }
        Some(TicketStatus::Redeemable(wanted)) => {
            let id = id(Some(wanted));
            if let Some(state) = capacity.fallback_state(&id, wanted) {
                return Choice::Selected(Some(ticket(id, state)));
            }
            let mut finding = opened.unfinished.loss(&id);
            if finding.is_some() && values.is_cached(wanted) {
                finding = None;
            }
            old_loss =
                finding.take_if(|it| it.lost_at().is_some_and(|at| at.elapsed() >= LOSS_TTL));
            known_loss = finding.or_else(|| values.find_loss(wanted));
            let claims = capacity.claims;
            if let Some(lost) =
                known_loss.take_if(|lost| is_skipped(claims, opened, &id, wanted, lost))
            {
                return Choice::Selected(Some(ticket(id, TicketState::Reading(lost))));
            }
            wanted.value_bytes()
        }
        None | Some(TicketStatus::NotATicket | TicketStatus::Invalid(_)) => 0,
    };
    let bytes = parts.sizes.record_bytes.saturating_add(value_bytes);
    let bytes = max_encoded_bytes(&batch.batch, bytes);
    if !capacity.fits(bytes) {
        return Choice::NoRoom;
    }
    let selected = match status {
        Some(TicketStatus::Redeemable(wanted)) => {
            let may_queue = !capacity.has_records && !capacity.has_queued;
            let Some(waiting) = known_loss.or_else(|| values.begin(wanted, may_queue)) else {
                return Choice::NoRoom;
            };
            let is_blocked = may_block(opened, wanted, &waiting);
            let reading = ChosenTicket {
                old_loss,
                ..ticket(id(Some(wanted)), TicketState::Reading(waiting))
            };
            if is_blocked {
                return Choice::Blocked(reading);
            }
            capacity.has_queued |= may_queue;
            Some(reading)
        }
        Some(TicketStatus::Invalid(failure)) => {
            let resolution = Resolution::Unverified(failure.clone());
            Some(ticket(id(None), TicketState::Resolved(resolution)))
        }
        None | Some(TicketStatus::NotATicket | TicketStatus::Unverifiable(_)) => None,
    };
    capacity.spend(bytes);
    capacity.has_records = true;
    Choice::Selected(selected)
}

/// Returns whether a consumer that reads in order is expected to skip a record whose value is lost.
fn is_skipped(
    claims: &Claims,
    opened: &OpenedPartition,
    id: &RecordId,
    wanted: &WantedValue,
    lost: &PendingValue,
) -> bool {
    let (ReadProgress::Lost(failure), Some(topic)) = (lost.progress(), &opened.topic) else {
        return false;
    };
    let falls_back = || {
        wanted.unverified.is_none()
            && topic.rules.on_loss(failure.class) == UnredeemedAction::Fallback
            && claims.fallbacks().is_likely_to_accept(
                id,
                topic.may_be_compacted(|| wanted.store == StoreKind::Reference),
            )
    };
    opened.requested.is_ordered() && (failure.is_erased() || falls_back())
}

/// Returns whether a ticket may keep its partition waiting indefinitely.
fn may_block(opened: &OpenedPartition, wanted: &WantedValue, waiting: &PendingValue) -> bool {
    match (waiting.progress(), &opened.topic) {
        (ReadProgress::Begun | ReadProgress::Here(_), _) => false,
        (ReadProgress::Lost(_), _) if wanted.unverified.is_some() => false,
        (ReadProgress::Lost(failure), Some(topic)) => {
            // A share group waits for the fallback copy of an erased record, even with `pass`.
            (failure.is_erased() && !opened.requested.is_ordered())
                || topic.rules.on_loss(failure.class) != UnredeemedAction::Pass
        }
        (ReadProgress::Lost(_) | ReadProgress::Again(_), _) => true,
    }
}
