//! Assembles the response. Each partition is cut at a record, before its first unresolved ticket.
//!
//! A partition that is cut keeps either a record at or after the requested offset, or nothing. A fetch that starts
//! inside a batch receives that batch from its first record; given only the earlier records, most clients repeat the
//! request without a delay, and some stop.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::error_code::UNKNOWN_TOPIC_ID;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::fetch_response::Replacement;
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_store::Failure;
use sizegate_ticket::fallback_record::ERROR;
use sizegate_ticket::{Delivery, FailureClass, deliver, encoded_header};

use super::choose::{ChosenPartition, ChosenTicket, Resolution, TicketState};
use super::job::{INTERNAL_ERROR, Job, MAX_RESPONSE_BYTES};
use super::scan::ScannedBatch;
use crate::claims::{ClaimTopic, RecordId};
use crate::shared::Shared;

/// The maximum number of bytes that are checksummed on the connection's thread. That takes about 50 µs, which is
/// roughly the cost of handing the work to another thread.
const MAX_INLINE_BYTES: usize = 512 * 1024;

/// The value of `x-claim-error` on a ticket whose signature is not valid.
const UNVERIFIED: &str = "unverified";

/// The end of a partition's delivered records: a number of complete batches, and of records of the next batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cut {
    batches: usize,
    records: u32,
}

/// Returns the end of the selected records, or the position of the first unresolved ticket if there is one.
fn cut(partition: &ChosenPartition) -> Cut {
    let chosen = Cut {
        batches: partition.batches,
        records: partition.records,
    };
    let unresolved = partition.tickets.iter().find(|ticket| {
        !matches!(
            ticket.state,
            TicketState::Resolved(
                Resolution::Original(_)
                    | Resolution::Skipped
                    | Resolution::Explained(_)
                    | Resolution::Unverified(_)
            )
        )
    });
    match unresolved {
        None => chosen,
        Some(ticket) => Cut {
            batches: ticket.batch,
            records: ticket.record,
        },
    }
}

/// Returns the cut if it keeps a record at or after the requested offset.
fn deliverable_cut(partition: &ChosenPartition) -> Option<Cut> {
    let mut cut = cut(partition);
    if let Some(ScannedBatch::Open(batch)) = partition.opened.batches.get(cut.batches)
        && cut.records <= batch.first
    {
        // None of the kept records of this batch was requested.
        cut.records = 0;
    }
    let whole = partition.opened.batches.iter().take(cut.batches);
    let is_useful = cut.records > 0
        || whole.into_iter().any(|batch| match batch {
            ScannedBatch::Original { last_offset, .. } => *last_offset >= partition.opened.offset,
            // A batch is opened only if it contains a requested record.
            ScannedBatch::Open(_) => true,
        });
    is_useful.then_some(cut)
}

/// Returns whether a partition delivers any requested record.
pub(super) fn delivers_records(partition: &ChosenPartition) -> bool {
    deliverable_cut(partition).is_some()
}

/// Assembles the response, on a blocking thread unless there is little to checksum.
pub(super) async fn build(job: Job, chosen: Vec<ChosenPartition>) -> Result<Vec<Bytes>, Malformed> {
    if checksum_bytes(&chosen) <= MAX_INLINE_BYTES {
        return splice(&job, &chosen);
    }
    // The size of a response bounds this work, so it does not queue behind decodes.
    let built = tokio::task::spawn_blocking(move || splice(&job, &chosen));
    built.await.map_err(|_| INTERNAL_ERROR)?
}

/// Estimates the bytes to checksum: the values and the other records of their batches.
fn checksum_bytes(chosen: &[ChosenPartition]) -> usize {
    let tickets = chosen.iter().flat_map(|partition| &partition.tickets);
    let originals = tickets.map(|ticket| match &ticket.state {
        TicketState::Resolved(Resolution::Original(value)) => value.len(),
        _ => 0,
    });
    let batches = chosen
        .iter()
        .flat_map(|partition| &partition.opened.batches);
    let records = batches.map(|batch| match batch {
        ScannedBatch::Open(batch) => batch.batch.records().len(),
        ScannedBatch::Original { .. } => 0,
    });
    originals.chain(records).sum()
}

fn splice(job: &Job, chosen: &[ChosenPartition]) -> Result<Vec<Bytes>, Malformed> {
    for partition in chosen {
        report(&job.shared, partition);
    }
    let mut replaced: HashMap<usize, Replacement> = chosen
        .iter()
        .map(|partition| (partition.opened.entry, replacement(job, partition)))
        .collect();
    let Job {
        shared,
        layout,
        frame,
        ..
    } = job;
    // A value near the client's maximum response size must not be pushed over it by other partitions.
    let is_alone = replaced
        .values()
        .any(|replacement| chain_bytes(&replacement.records) as u64 > MAX_RESPONSE_BYTES);
    let replace = |entry| {
        replaced
            .remove(&entry)
            .or_else(|| is_alone.then(Replacement::default))
    };
    layout.splice(frame, replace, &shared.advertised)
}

fn replacement(job: &Job, partition: &ChosenPartition) -> Replacement {
    let Some(cut) = deliverable_cut(partition) else {
        let is_unknown = partition.opened.topic.is_none();
        return Replacement {
            records: Vec::new(),
            error_code: is_unknown.then_some(UNKNOWN_TOPIC_ID),
        };
    };
    let mut records = Vec::new();
    for (at, batch) in partition.opened.batches.iter().enumerate() {
        let kept = if at < cut.batches {
            u32::MAX
        } else if at == cut.batches {
            cut.records
        } else {
            0
        };
        if kept == 0 {
            break;
        }
        match batch {
            ScannedBatch::Original { range, .. } => {
                let part = job.frame.get(range.clone()).unwrap_or_default();
                records.push(job.frame.slice_ref(part));
            }
            ScannedBatch::Open(batch) => {
                let deliveries: Vec<(u32, Delivery)> = partition
                    .tickets
                    .iter()
                    .filter(|ticket| ticket.batch == at && ticket.record < kept)
                    .filter_map(|ticket| Some((ticket.record, delivery(ticket)?)))
                    .collect();
                match deliver(&batch.batch, kept, &deliveries) {
                    Ok(chain) => records.extend(chain),
                    // The batch would overflow its length field.
                    Err(_) => break,
                }
            }
        }
    }
    Replacement {
        records,
        error_code: None,
    }
}

fn delivery(ticket: &ChosenTicket) -> Option<Delivery> {
    let TicketState::Resolved(outcome) = &ticket.state else {
        return None;
    };
    match outcome {
        Resolution::Original(value) => Some(Delivery::Redeemed(value.clone())),
        Resolution::Skipped => Some(Delivery::LeftOut),
        Resolution::Explained(failure) => Some(Delivery::Explained(encoded_header(
            ERROR,
            failure.class.label(),
        ))),
        Resolution::Unverified(_) => Some(Delivery::Explained(encoded_header(ERROR, UNVERIFIED))),
        Resolution::Held(_) => None,
    }
}

/// Counts the delivered records, and reports the tickets that block or stop blocking their partition.
fn report(shared: &Shared, partition: &ChosenPartition) {
    let Some(topic) = &partition.opened.topic else {
        return;
    };
    let metrics = shared.metrics.claims();
    let is_any_held = metrics.is_any_held();
    let delivered = deliverable_cut(partition);
    if let Some(offset) = partition.opened.too_large_at
        && metrics.hold((Arc::clone(&topic.name), partition.opened.key.1, offset))
    {
        let text = "the batch may contain tickets and decompresses to more than a quarter of memory.budget: raise it";
        let failure = Failure::new(FailureClass::Config, "BatchTooLarge", text);
        shared.redeem_log.log_held(
            (&topic.name, partition.opened.key.1, offset),
            failure.log_fields(),
        );
    }
    for ticket in &partition.tickets {
        let at = (
            Arc::clone(&ticket.id.topic),
            ticket.id.partition,
            ticket.id.offset,
        );
        let is_delivered = delivered.is_some_and(|cut| {
            ticket.batch < cut.batches
                || (ticket.batch == cut.batches && ticket.record < cut.records)
        });
        let blocked_by = match &ticket.state {
            TicketState::Resolved(Resolution::Held(failure))
            | TicketState::Unverifiable(failure) => Some(failure.clone()),
            TicketState::Reading(waiting) => waiting.last_failure().or_else(|| {
                let fallbacks = shared.claims.as_ref()?.fallbacks();
                let error = fallbacks.last_error(&ticket.id)?;
                Some(Failure::new(
                    FailureClass::Config,
                    "FallbackNotWritten",
                    error,
                ))
            }),
            TicketState::Resolved(_) | TicketState::WritingFallback => None,
        };
        if let Some(failure) = blocked_by {
            let is_new = metrics.hold(at.clone());
            if is_new {
                shared
                    .redeem_log
                    .log_held((&at.0, at.1, at.2), failure.log_fields());
            }
        } else if is_any_held && is_delivered && metrics.release_hold(&at) {
            shared.redeem_log.log_released((&at.0, at.1, at.2));
        }
        if let (TicketState::Resolved(resolution), true) = (&ticket.state, is_delivered) {
            count_delivered(shared, topic, &ticket.id, resolution);
        }
    }
}

fn count_delivered(shared: &Shared, topic: &ClaimTopic, id: &RecordId, resolution: &Resolution) {
    match resolution {
        Resolution::Original(value) => {
            topic.counts().redeemed_records.inc();
            topic.counts().redeemed_bytes.inc_by(value.len() as u64);
        }
        Resolution::Explained(failure) | Resolution::Unverified(failure) => {
            // A lost value was counted when its read failed.
            if matches!(resolution, Resolution::Unverified(_)) {
                topic.counts().forged.inc();
            }
            let at = (&*id.topic, id.partition, id.offset);
            shared.redeem_log.log_passed(at, failure.log_fields());
        }
        Resolution::Skipped | Resolution::Held(_) => {}
    }
}
