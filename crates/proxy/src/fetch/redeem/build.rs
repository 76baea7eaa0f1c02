//! Assembles a Fetch response. Each partition is cut at a record, before its first unresolved ticket.
//!
//! A partition that is cut keeps either a record at or after the requested offset, or nothing. A fetch that starts
//! inside a batch receives that batch from its first record; given only the earlier records, most clients repeat the
//! request without a delay, and some stop. A rewritten batch omits those earlier records.

use std::collections::HashMap;

use bytes::Bytes;
use sizegate_protocol::codec::Encoding;
use sizegate_protocol::error_code::UNKNOWN_TOPIC_ID;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::fetch_response::{FetchResponseLayout, Replacement};
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_ticket::fallback_record::ERROR;
use sizegate_ticket::{Delivery, encoded_header};

use super::choose::{ChosenPartition, ChosenTicket, Resolution, TicketState};
use super::job::{INTERNAL_ERROR, Job, MAX_RESPONSE_BYTES};
use super::scan::ScannedBatch;
use super::{encode, report};
use crate::cpu::{CpuShare, Role};

/// Compressing takes about this many times as long as decoding.
const COMPRESSION_COST: usize = 8;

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
    let unresolved = partition.tickets.iter().find(|ticket| !is_resolved(ticket));
    match unresolved {
        None => chosen,
        Some(ticket) => Cut {
            batches: ticket.batch,
            records: ticket.record,
        },
    }
}

const fn is_resolved(ticket: &ChosenTicket) -> bool {
    matches!(
        ticket.state,
        TicketState::Resolved(
            Resolution::Original(_)
                | Resolution::Skipped
                | Resolution::Explained(_)
                | Resolution::Unverified(_)
        )
    )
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
            ScannedBatch::Original { is_requested, .. } => *is_requested,
            // A batch is opened only if it contains a requested record.
            ScannedBatch::Open(_) => true,
        });
    is_useful.then_some(cut)
}

/// Returns whether a partition delivers any requested record.
pub(super) fn delivers_records(partition: &ChosenPartition) -> bool {
    if partition.opened.requested.is_ordered() {
        deliverable_cut(partition).is_some()
    } else {
        partition.opened.has_ordinary || partition.tickets.iter().any(is_resolved)
    }
}

/// Returns the stored size of the batches from which a partition delivers records.
pub(super) fn delivered_bytes(partition: &ChosenPartition) -> usize {
    let batches = deliverable_cut(partition).map_or(0, |cut| {
        cut.batches.saturating_add(usize::from(cut.records > 0))
    });
    let delivered = partition.opened.batches.iter().take(batches);
    delivered.map(|batch| batch.range().len()).sum()
}

/// Runs `assemble` within the connection's share of the CPU.
pub(super) async fn run<T: Send + 'static>(
    cpu: CpuShare,
    chosen: Vec<ChosenPartition>,
    assemble: impl FnOnce(&[ChosenPartition]) -> Result<T, Malformed> + Send + 'static,
) -> Result<T, Malformed> {
    let bytes = chosen.iter().map(work_bytes).fold(0, usize::saturating_add);
    let built = cpu.run_once(Role::Consumer, bytes as u64, move || assemble(&chosen));
    built.await.ok_or(INTERNAL_ERROR)?
}

/// Returns the bytes to checksum for a partition, weighted by the cost of compressing them.
fn work_bytes(partition: &ChosenPartition) -> usize {
    let originals = partition.tickets.iter().map(|ticket| match &ticket.state {
        TicketState::Resolved(Resolution::Original(value)) => value.len(),
        _ => 0,
    });
    let opened = partition
        .opened
        .batches
        .iter()
        .filter_map(|batch| match batch {
            ScannedBatch::Open(open) => Some(&open.batch),
            ScannedBatch::Original { .. } => None,
        });
    let is_compressed = opened
        .clone()
        .any(|batch| batch.encoding() != Encoding::None);
    let bytes = originals
        .chain(opened.map(|batch| batch.records().len()))
        .fold(0, usize::saturating_add);
    bytes.saturating_mul(if is_compressed { COMPRESSION_COST } else { 1 })
}

/// Returns the pieces of the response `frame` with the chosen partitions replaced.
pub(super) fn splice(
    job: &Job,
    frame: &Bytes,
    layout: &FetchResponseLayout,
    chosen: &[ChosenPartition],
) -> Result<Vec<Bytes>, Malformed> {
    for partition in chosen {
        let cut = deliverable_cut(partition);
        let is_delivered = |ticket: &ChosenTicket| {
            cut.is_some_and(|cut| (ticket.batch, ticket.record) < (cut.batches, cut.records))
        };
        report::update_holds(&job.shared, partition, is_delivered);
        report::count_deliveries(&job.shared, partition, is_delivered);
    }
    let mut replaced: HashMap<usize, Replacement> = chosen
        .iter()
        .map(|partition| (partition.opened.entry, replacement(job, partition)))
        .collect();
    // A value near the client's maximum response size must not be pushed over it by other partitions.
    let is_alone = replaced
        .values()
        .any(|replacement| chain_bytes(&replacement.records) as u64 > MAX_RESPONSE_BYTES);
    let replace = |entry| {
        replaced
            .remove(&entry)
            .or_else(|| is_alone.then(Replacement::default))
    };
    layout.splice(frame, replace, &job.shared.advertised)
}

fn replacement(job: &Job, partition: &ChosenPartition) -> Replacement {
    let (Some(cut), Some(claims)) = (deliverable_cut(partition), &job.shared.claims) else {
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
                records.push(partition.opened.records.slice(range.clone()));
            }
            ScannedBatch::Open(batch) => {
                let earlier = (0..batch.first).map(|record| (record, Delivery::LeftOut));
                let tickets = partition
                    .tickets
                    .iter()
                    .filter(|ticket| ticket.batch == at && ticket.record < kept)
                    .filter_map(|ticket| Some((ticket.record, delivery(ticket)?)));
                let deliveries: Vec<(u32, Delivery)> = earlier.chain(tickets).collect();
                let values = claims.handle().values();
                match encode::encode(&batch.batch, kept, &deliveries, job.codecs, values) {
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

/// Returns how a ticket is delivered, or `None` if it is not resolved.
pub(super) fn delivery(ticket: &ChosenTicket) -> Option<Delivery> {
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
