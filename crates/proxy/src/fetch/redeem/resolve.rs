//! Waits for values, and for the fallback topic if a value is lost, until all tickets are resolved
//! or a deadline passes.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use sizegate_cluster::NewRecord;
use sizegate_config::UnredeemedAction;
use sizegate_protocol::batch::RecordParts;
use sizegate_store::{Failure, PendingValue, ReadProgress, ValuePin, WantedValue};
use sizegate_ticket::{FailureClass, OpenBatch, StoreKind, fallback_record};
use tokio::time::Instant;

use super::build::leads_to_more;
use super::choose::{ChosenPartition, ChosenTicket, Resolution, TicketState};
use super::job::{Deadlines, Job};
use super::scan::{ScannedBatch, TicketStatus};
use crate::claims::{ClaimTopic, FallbackWrite, RecordId};
use crate::shared::Shared;

/// The index of a partition, and of a ticket in that partition.
#[derive(Clone, Copy)]
struct TicketIndex {
    partition: usize,
    ticket: usize,
}

/// Resolves as many tickets as the deadlines allow.
pub(super) async fn resolve(job: &Job, chosen: &mut [ChosenPartition], deadlines: &Deadlines) {
    recheck_old_losses(chosen, deadlines.all_values).await;
    let mut waiting: FuturesUnordered<_> = chosen
        .iter()
        .enumerate()
        .flat_map(|(partition_index, partition)| {
            let tickets = partition.tickets.iter().enumerate();
            tickets.filter_map(move |(ticket_index, ticket)| {
                let index = TicketIndex {
                    partition: partition_index,
                    ticket: ticket_index,
                };
                resolve_ticket(job, partition, ticket, index)
            })
        })
        .collect();
    let redeemed: HashSet<usize> = chosen
        .iter()
        .map(|partition| partition.opened.entry)
        .collect();
    let has_other_records = has_other_records(job, &redeemed);
    // A prompt consumer's records of topics without tickets never wait for the store. The values
    // are ready for its next request.
    let may_wait = job.ordinary.iter().all(|entry| redeemed.contains(entry));
    let mut until = deadlines.all_values;
    while !waiting.is_empty() {
        if !may_wait
            || (chosen.iter().all(is_failing) && (has_other_records || delivers_records(chosen)))
        {
            match waiting.next().now_or_never().flatten() {
                Some((index, outcome)) => set_resolution(chosen, index, outcome),
                None => break,
            }
            continue;
        }
        match tokio::time::timeout_at(until, waiting.next()).await {
            Ok(Some((index, outcome))) => set_resolution(chosen, index, outcome),
            Ok(None) => break,
            Err(_) if until == deadlines.first_value => break,
            Err(_) => until = deadlines.first_value,
        }
        let is_late = until > deadlines.all_values;
        if is_late
            && (has_other_records || delivers_records(chosen) || chosen.iter().all(is_failing))
        {
            break;
        }
    }
    // A consumer that was away for long would return only after its values have left the cache, or
    // their locks have expired.
    while let Some(until) = deadlines.after_absence
        && !chosen.iter().all(is_failing)
        && let Ok(Some((index, outcome))) = tokio::time::timeout_at(until, waiting.next()).await
    {
        set_resolution(chosen, index, outcome);
    }
    drop(waiting);
    if !has_other_records && !delivers_records(chosen) && !chosen.iter().any(leads_to_more) {
        // A client that receives no record would repeat its request immediately.
        tokio::time::sleep_until(deadlines.empty_response).await;
    }
}

/// Waits for the reads that recheck a value that was found lost earlier, even if the response has
/// other records to deliver.
///
/// If such a read has no result by the deadline, the earlier result applies. Otherwise a slow
/// consumer would be stuck at this value until its backlog ends.
async fn recheck_old_losses(chosen: &mut [ChosenPartition], deadline: Instant) {
    for ticket in chosen.iter_mut().flat_map(|it| &mut it.tickets) {
        if let (Some(old_loss), TicketState::Reading(read)) =
            (ticket.old_loss.take(), &mut ticket.state)
        {
            let _ = tokio::time::timeout_at(deadline, read.first_attempt()).await;
            if matches!(
                read.progress(),
                ReadProgress::Begun | ReadProgress::Again(_)
            ) {
                *read = old_loss;
            }
        }
    }
}

/// Pins the first value that a partition is still waiting for, if the partition delivers nothing
/// and the read is not failing.
pub(super) fn pin_next_value(partition: &ChosenPartition) -> Option<ValuePin> {
    let waiting = partition
        .tickets
        .iter()
        .find_map(ChosenTicket::pending_value)?;
    if super::build::delivers_records(partition) || waiting.last_failure().is_some() {
        return None;
    }
    waiting.pin()
}

/// Returns whether the response has records in partitions without tickets.
fn has_other_records(job: &Job, redeemed: &HashSet<usize>) -> bool {
    let mut entries = job.with_records.iter();
    entries.any(|entry| !redeemed.contains(entry))
}

/// Returns whether every pending read of a partition has already failed.
fn is_failing(partition: &ChosenPartition) -> bool {
    let is_pending = |ticket: &&ChosenTicket| match &ticket.state {
        TicketState::Reading(waiting) => waiting.last_failure().is_none(),
        TicketState::WritingFallback => true,
        TicketState::Unverifiable(_) | TicketState::Resolved(_) => false,
    };
    !partition.tickets.iter().any(|ticket| is_pending(&ticket))
}

fn set_resolution(chosen: &mut [ChosenPartition], index: TicketIndex, outcome: Resolution) {
    let ticket = chosen
        .get_mut(index.partition)
        .and_then(|partition| partition.tickets.get_mut(index.ticket));
    if let Some(ticket) = ticket {
        ticket.state = TicketState::Resolved(outcome);
    }
}

/// Returns whether any partition delivers a requested record.
fn delivers_records(chosen: &[ChosenPartition]) -> bool {
    chosen.iter().any(super::build::delivers_records)
}

fn resolve_ticket(
    job: &Job,
    partition: &ChosenPartition,
    ticket: &ChosenTicket,
    index: TicketIndex,
) -> Option<impl Future<Output = (TicketIndex, Resolution)> + use<>> {
    let waiting = match &ticket.state {
        TicketState::Reading(waiting) => Some(waiting.clone()),
        TicketState::WritingFallback => None,
        TicketState::Unverifiable(_) | TicketState::Resolved(_) => return None,
    };
    let topic = Arc::clone(partition.opened.topic.as_ref()?);
    let ScannedBatch::Open(batch) = partition.opened.batches.get(ticket.batch)? else {
        return None;
    };
    let wanted = batch
        .tickets
        .iter()
        .find_map(|(record, status)| match status {
            TicketStatus::Redeemable(wanted) if *record == ticket.record => Some(wanted.clone()),
            _ => None,
        })?;
    let pending = PendingTicket {
        shared: Arc::clone(&job.shared),
        topic,
        wanted,
        // The clone shares the records.
        batch: batch.batch.clone(),
        record: ticket.record,
        id: ticket.id.clone(),
        is_for_share_group: !partition.opened.requested.is_ordered(),
    };
    Some(async move {
        let outcome = match waiting {
            Some(waiting) => pending.resolve(waiting).await,
            None => pending.await_fallback().await,
        };
        (index, outcome)
    })
}

/// A ticket to resolve, with the data needed for the fallback topic in case its value is lost.
struct PendingTicket {
    shared: Arc<Shared>,
    topic: Arc<ClaimTopic>,
    wanted: WantedValue,
    batch: OpenBatch,
    record: u32,
    id: RecordId,
    is_for_share_group: bool,
}

impl PendingTicket {
    /// Waits for the record's pending write to the fallback topic. If that write has failed
    /// meanwhile, this never completes, and the next response handles the record.
    async fn await_fallback(self) -> Resolution {
        let claims = self.shared.claims.as_ref();
        let pending_write = claims.and_then(|claims| claims.fallbacks().pending_write(&self.id));
        match pending_write {
            Some(pending_write) => fallback_resolution(pending_write.await),
            None if claims.is_some_and(|claims| claims.fallbacks().is_written(&self.id)) => {
                Resolution::Skipped
            }
            None => std::future::pending().await,
        }
    }

    async fn resolve(self, waiting: PendingValue) -> Resolution {
        let failure = match waiting.outcome().await {
            Ok(value) => return Resolution::Original(value),
            Err(failure) => failure,
        };
        let lost_at = waiting.lost_at().unwrap_or_else(Instant::now);
        if self.wanted.unverified.is_some()
            && matches!(failure.class, FailureClass::Missing | FailureClass::Erased)
        {
            return Resolution::Unverified(failure);
        }
        match self.topic.rules.on_loss(failure.class) {
            _ if failure.is_erased() => self.fall_back(failure, lost_at).await,
            UnredeemedAction::Hold => Resolution::Held(failure),
            UnredeemedAction::Pass => Resolution::Explained(failure),
            UnredeemedAction::Fallback => self.fall_back(failure, lost_at).await,
        }
    }

    async fn fall_back(&self, failure: Failure, lost_at: Instant) -> Resolution {
        let Some(claims) = &self.shared.claims else {
            return std::future::pending().await;
        };
        let write = FallbackWrite {
            id: self.id.clone(),
            wanted: self.wanted.clone(),
            record: self.record(&failure),
            is_for_share_group: self.is_for_share_group,
            may_be_compacted: self
                .topic
                .may_be_compacted(|| self.wanted.store == StoreKind::Reference),
            failure,
            lost_at,
        };
        fallback_resolution(claims.fallbacks().write(write).await)
    }

    fn record(&self, failure: &Failure) -> NewRecord {
        let found = self.batch.parts().nth(self.record as usize);
        let parts = found.as_ref().map(|(_, parts)| parts);
        fallback_copy(&self.topic, &self.batch, parts, &self.id, failure)
    }
}

/// Builds the fallback record: the original key, ticket and headers, followed by headers with the
/// origin and the error.
pub(super) fn fallback_copy(
    topic: &ClaimTopic,
    batch: &OpenBatch,
    parts: Option<&RecordParts>,
    id: &RecordId,
    failure: &Failure,
) -> NewRecord {
    let records = batch.records();
    let (key, value, mut headers) = match parts {
        Some(parts) => (
            parts.key.clone().map(|range| copied(records, range)),
            parts.value.clone().map(|range| copied(records, range)),
            fallback_record::headers(batch, parts),
        ),
        None => (None, None, Vec::new()),
    };
    let topic_id = Some(id.topic_id).filter(|id| !id.is_nil());
    let added = [
        (
            fallback_record::ERROR,
            Some(failure.class.label().to_owned()),
        ),
        (fallback_record::ERROR_MESSAGE, Some(failure.to_string())),
        (fallback_record::ORIGINAL_TOPIC, Some(id.topic.to_string())),
        (
            fallback_record::ORIGINAL_TOPIC_ID,
            topic_id.map(|id| id.to_string()),
        ),
        (
            fallback_record::ORIGINAL_PARTITION,
            Some(id.partition.to_string()),
        ),
        (
            fallback_record::ORIGINAL_OFFSET,
            Some(id.offset.to_string()),
        ),
    ];
    let added = added
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    let added = added.map(|(name, value)| (name.to_owned(), Some(Bytes::from(value))));
    headers.extend(added);
    NewRecord {
        topic: topic.rules.fallback_topic(&id.topic).into(),
        key,
        value: Some(value.unwrap_or_default()),
        headers,
    }
}

fn fallback_resolution(written: Result<(), Failure>) -> Resolution {
    written.map_or_else(Resolution::Held, |()| Resolution::Skipped)
}

fn copied(records: &Bytes, range: std::ops::Range<usize>) -> Bytes {
    Bytes::copy_from_slice(records.get(range).unwrap_or_default())
}
