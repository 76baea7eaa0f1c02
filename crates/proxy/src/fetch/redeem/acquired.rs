//! Redeems the records that a share consumer has acquired, and splits them into those that a
//! response delivers and those that it withholds.
//!
//! Share groups promise no order, so an unresolved ticket withholds only its own record. A withheld
//! offset is removed from the response's acquired ranges, because the consumer would acknowledge it
//! as a gap. A record that is in the fallback topic stays in them for the same reason.
//!
//! The records are already locked and counted, so withheld tickets are kept for the next response,
//! and their partition leaves the broker's share session meanwhile. A batch whose delivery may be
//! its last is never deferred, because its plain records have no copy.

use std::sync::Arc;

use bytes::Bytes;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::share_fetch::SharePartition;
use sizegate_store::{Failure, ValuePin};
use sizegate_ticket::{Delivery, FailureClass, RewriteError, deliver};

use super::ahead::Horizon;
use super::build::{self, delivery};
use super::choose::{ChosenPartition, ChosenTicket, Resolution, TicketState};
use super::job::{CandidatePartition, INTERNAL_ERROR, Job};
use super::offsets::{AcquiredOffsets, MIN_DELIVERY_COUNT_LIMIT, Requested};
use super::scan::{ScannedBatch, TicketBatch};
use super::{candidates, encode, report, resolve, run};
use crate::claims::{ClaimTopic, Claims};
use crate::topics::OwnedKey;

/// Records of one partition that a share consumer has acquired.
#[derive(Debug, Clone)]
pub(crate) struct Acquired {
    /// The batches, which may also contain other records.
    pub records: Bytes,
    pub offsets: AcquiredOffsets,
}

impl Acquired {
    /// Returns the records as a candidate for redeeming, unless they are known to contain no
    /// tickets.
    pub(crate) fn candidate(
        &self,
        entry: usize,
        partition: SharePartition,
        topic: Option<Arc<ClaimTopic>>,
        claims: &Claims,
    ) -> Option<CandidatePartition> {
        let (topic_id, index) = partition;
        let key = (OwnedKey::Id(topic_id), index);
        let candidate = CandidatePartition {
            entry,
            // The broker does not acquire the records of aborted transactions for a
            // `read_committed` group.
            batches: candidates::batches(
                &self.records,
                &[],
                &key.0,
                key.1,
                topic.as_deref(),
                claims.ticket_free(),
            ),
            key,
            topic,
            requested: Requested::Acquired(self.offsets.clone()),
            max_bytes: i32::MAX,
            end_offset: i64::MAX,
            horizon: Horizon::default(),
            unfinished: Arc::default(),
            records: self.records.clone(),
        };
        candidate.may_have_tickets().then_some(candidate)
    }
}

/// A partition with tickets, as one response delivers it.
pub(crate) struct Split {
    /// The entry that the candidate was created with.
    pub entry: usize,
    pub records: Vec<Bytes>,
    /// The offsets that the consumer must acknowledge.
    pub offsets: AcquiredOffsets,
    pub withheld: Option<Acquired>,
    /// Whether an attempt to resolve a withheld ticket has failed, so that it may remain unresolved
    /// indefinitely.
    pub is_blocked: bool,
    /// The size of all values that the partition's tickets stand for.
    pub value_bytes: u64,
}

/// Redeems the candidates. Those without tickets are not returned, and are delivered unchanged.
///
/// # Errors
/// Fails if the response cannot be assembled.
pub(crate) async fn redeem_acquired(mut job: Job) -> Result<Vec<Split>, Malformed> {
    let chosen = run::resolve_tickets(&mut job, |_| {}).await;
    run::trim_cache(&job);
    build::run(job.cpu.clone(), chosen, move |chosen| {
        let splits = chosen.iter().map(|partition| split(&job, partition));
        splits.collect::<Option<_>>().ok_or(INTERNAL_ERROR)
    })
    .await
}

fn split(job: &Job, partition: &ChosenPartition) -> Option<Split> {
    let opened = &partition.opened;
    let Requested::Acquired(offsets) = &opened.requested else {
        return None;
    };
    let values = job.shared.claims.as_ref()?.handle().values();
    let mut records = Vec::new();
    let mut withheld = Vec::new();
    let mut spans = Vec::new();
    let mut tickets = partition.tickets.as_slice();
    for (at, batch) in opened.batches.iter().enumerate() {
        let ScannedBatch::Open(batch) = batch else {
            records.push(opened.records.slice(batch.range()));
            continue;
        };
        let own;
        (own, tickets) = tickets.split_at_checked(tickets.partition_point(|it| it.batch <= at))?;
        let (deliveries, unresolved) = plan(batch, own, &opened.requested);
        records.extend(
            encode::encode(
                &batch.batch,
                u32::MAX,
                deliveries.as_slice(),
                job.codecs,
                values,
            )
            .ok()?,
        );
        withheld.extend(only(batch, &unresolved).ok()?);
        spans.extend(unresolved.iter().map(|(_, offset)| (*offset, *offset)));
    }
    // The batches that there was no time or memory to open are withheld completely.
    let scanned_bytes = opened.batches.last().map_or(0, |batch| batch.range().end);
    let rest = opened.records.slice(scanned_bytes..);
    let rest_offset = match scanned_bytes {
        0 => Some(i64::MIN),
        _ => BatchHeader::read(&rest)
            .ok()
            .map(|header| header.base_offset),
    };
    if let Some(offset) = rest_offset {
        spans.push((offset, i64::MAX));
        withheld.push(rest);
    }
    let (delivered, withheld_offsets) = offsets.split(&spans);
    let is_delivered = |ticket: &ChosenTicket| delivery(ticket).is_some();
    report::count_deliveries(&job.shared, partition, is_delivered);
    let is_blocked = report::update_holds(&job.shared, partition, is_delivered);
    if is_blocked {
        copy_at_risk(job, partition, &withheld_offsets);
    }
    Some(Split {
        entry: opened.entry,
        records,
        offsets: delivered,
        withheld: (withheld_offsets.count() > 0).then(|| Acquired {
            // The copy releases the response and the decompressed batches.
            records: withheld.concat().into(),
            offsets: withheld_offsets,
        }),
        is_blocked,
        value_bytes: opened.value_bytes,
    })
}

/// The index and the offset of a record.
type RecordAt = (u32, i64);

/// Returns the deliveries for a batch, and its unresolved tickets. Records that were not acquired
/// are omitted.
fn plan(
    batch: &TicketBatch,
    chosen: &[ChosenTicket],
    requested: &Requested,
) -> (Vec<(u32, Delivery)>, Vec<RecordAt>) {
    let mut deliveries = Vec::new();
    let mut unresolved = Vec::new();
    let mut tickets = batch.tickets.iter().peekable();
    let mut chosen = chosen.iter().peekable();
    for (record, parts) in batch.batch.parts() {
        let offset = batch.batch.offset(&parts).unwrap_or(i64::MIN);
        if tickets.next_if(|(index, _)| *index == record).is_some() {
            let ticket = chosen.next_if(|ticket| ticket.record == record);
            let resolved = ticket.and_then(delivery);
            unresolved.extend(resolved.is_none().then_some((record, offset)));
            deliveries.push((record, resolved.unwrap_or(Delivery::LeftOut)));
        } else if !requested.contains(offset) {
            deliveries.push((record, Delivery::LeftOut));
        }
    }
    (deliveries, unresolved)
}

/// Returns an uncompressed batch with only these records, or nothing if there are none.
fn only(batch: &TicketBatch, kept: &[RecordAt]) -> Result<Vec<Bytes>, RewriteError> {
    if kept.is_empty() {
        return Ok(Vec::new());
    }
    let records = batch.batch.parts().map(|(record, _)| record);
    let others = records.filter(|record| kept.binary_search_by_key(record, |at| at.0).is_err());
    let deliveries: Vec<_> = others.map(|record| (record, Delivery::LeftOut)).collect();
    deliver(&batch.batch, u32::MAX, &deliveries)
}

/// Resolves the tickets of records that no consumer is waiting for, and copies those that are at
/// risk. If a consumer that acquired them again would receive values, returns the pins that keep
/// those values cached.
pub(crate) async fn check_acquired(mut job: Job) -> Option<Vec<ValuePin>> {
    let mut pins = Vec::new();
    let chosen = run::resolve_tickets(&mut job, |chosen| {
        let tickets = chosen.iter().flat_map(|partition| &partition.tickets);
        pins.extend(tickets.filter_map(|ticket| ticket.pending_value()?.pin()));
    })
    .await;
    run::trim_cache(&job);
    let is_resolved = |ticket: &ChosenTicket| delivery(ticket).is_some();
    let mut is_deliverable = true;
    for partition in &chosen {
        let is_blocked = report::update_holds(&job.shared, partition, is_resolved);
        is_deliverable &= !is_blocked
            && !partition.tickets.is_empty()
            && partition.tickets.iter().all(is_resolved);
        if let Requested::Acquired(offsets) = &partition.opened.requested {
            copy_at_risk(&job, partition, offsets);
        }
    }
    is_deliverable.then_some(pins)
}

/// Copies the tickets at these offsets to the fallback topic, if the broker may archive them
/// instead of delivering them again.
fn copy_at_risk(job: &Job, partition: &ChosenPartition, offsets: &AcquiredOffsets) {
    let opened = &partition.opened;
    let (Some(topic), Some(claims)) = (&opened.topic, &job.shared.claims) else {
        return;
    };
    let is_skipped = |offset: i64| {
        let at = partition
            .tickets
            .partition_point(|it| it.id.offset < offset);
        partition.tickets.get(at).is_some_and(|ticket| {
            ticket.id.offset == offset
                && matches!(ticket.state, TicketState::Resolved(Resolution::Skipped))
        })
    };
    let mut copies = Vec::new();
    for batch in &opened.batches {
        let ScannedBatch::Open(batch) = batch else {
            continue;
        };
        let mut tickets = batch.tickets.iter().peekable();
        for (record, parts) in batch.batch.parts() {
            if tickets.next_if(|(index, _)| *index == record).is_none() {
                continue;
            }
            let id = opened.id_of(batch, &parts, None);
            let count = offsets.find(id.offset, id.offset);
            let count = count.map_or(0, |range| range.delivery_count);
            if count >= MIN_DELIVERY_COUNT_LIMIT && !is_skipped(id.offset) {
                let failure = Failure::new(
                    FailureClass::Transient,
                    "ShareDeliveryLimit",
                    format_args!(
                        "the value did not reach a share consumer in time on delivery {count}, and the broker may \
                         archive the record"
                    ),
                );
                let copy = resolve::fallback_copy(topic, &batch.batch, Some(&parts), &id, &failure);
                copies.push((id, copy));
            }
        }
    }
    claims
        .fallbacks()
        .copy(topic, copies, &job.shared.share_pauses);
}
