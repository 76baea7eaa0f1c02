//! Assembles a Fetch response. Each partition is cut at a record, before its first unresolved
//! ticket.
//!
//! A partition that is cut keeps either a record at or after the requested offset, or nothing. A
//! fetch that starts inside a batch receives that batch from its first record; given only the
//! earlier records, most clients repeat the request without a delay, and some stop. A rewritten
//! batch omits those earlier records.
//!
//! Invariant: a rewritten partition has no batch without records, not even one that the broker has
//! stored. If it only passes offsets, it consists of a [`filler`].

use std::collections::HashMap;

use bytes::Bytes;
use sizegate_policy::Library;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::Encoding;
use sizegate_protocol::error_code::UNKNOWN_TOPIC_ID;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::fetch_response::{FetchResponseLayout, Replacement};
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_ticket::fallback_record::ERROR;
use sizegate_ticket::{Delivery, encoded_header};

use super::choose::{ChosenPartition, ChosenTicket, Resolution, TicketState};
use super::filler::{filler, last_offset};
use super::job::{INTERNAL_ERROR, Job, MAX_RESPONSE_BYTES};
use super::offsets::Requested;
use super::queue::Served;
use super::scan::ScannedBatch;
use super::{encode, report, waiting};
use crate::cpu::{CpuShare, Role};

/// Compressing takes about this many times as long as decoding.
const COMPRESSION_COST: usize = 8;

/// The value of `x-claim-error` on a ticket whose signature is not valid.
const UNVERIFIED: &str = "unverified";

/// The end of a partition's delivered records: a number of complete batches, and of records of the
/// next batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cut {
    batches: usize,
    records: u32,
}

impl Cut {
    /// Returns how many of its first records the batch at this index keeps.
    const fn kept(self, batch: usize) -> u32 {
        if batch < self.batches {
            u32::MAX
        } else if batch == self.batches {
            self.records
        } else {
            0
        }
    }
}

/// Returns the end of the selected records, or the position of the first unresolved ticket if there
/// is one.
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

/// Returns the cut if it delivers or skips a record at or after the requested offset.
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
            ScannedBatch::Original {
                is_requested,
                empty,
                ..
            } => *is_requested && empty.is_none(),
            // A batch is opened only if it contains a requested record.
            ScannedBatch::Open(_) => true,
        });
    is_useful.then_some(cut)
}

/// Returns whether a partition delivers any requested record.
pub(super) fn delivers_records(partition: &ChosenPartition) -> bool {
    if partition.opened.requested.is_ordered() {
        deliverable_cut(partition).is_some_and(|cut| has_record(partition, cut))
    } else {
        partition.opened.has_ordinary || partition.tickets.iter().any(is_resolved)
    }
}

/// Returns whether a cut keeps a requested record that is not skipped.
fn has_record(partition: &ChosenPartition, cut: Cut) -> bool {
    let is_skipped = |ticket: &&ChosenTicket| {
        matches!(ticket.state, TicketState::Resolved(Resolution::Skipped))
            && ticket.record < cut.kept(ticket.batch)
    };
    let batches = partition.opened.batches.iter().enumerate();
    let requested = batches.map(|(at, batch)| match batch {
        ScannedBatch::Original {
            is_requested,
            empty,
            ..
        } => usize::from(*is_requested && empty.is_none() && at < cut.batches),
        ScannedBatch::Open(batch) => {
            let count = batch.batch.header().records_count.unsigned_abs();
            count.min(cut.kept(at)).saturating_sub(batch.first) as usize
        }
    });
    requested.sum::<usize>() > partition.tickets.iter().filter(is_skipped).count()
}

/// Returns whether a partition passes offsets after which its consumer can read on at once. At the
/// partition's end, and before an unresolved ticket, the consumer has to wait instead. Some clients
/// pass only one offset per response.
pub(super) fn leads_to_more(partition: &ChosenPartition) -> bool {
    if !partition.opened.requested.is_ordered() || !partition.tickets.iter().all(is_resolved) {
        return false;
    }
    let Some(cut) = deliverable_cut(partition) else {
        return false;
    };
    cut.records > 0
        || after_whole_batches(partition, cut).is_none_or(|next| next < partition.opened.end_offset)
}

/// Returns the offset after the last whole batch of a cut that has no record to deliver.
fn after_whole_batches(partition: &ChosenPartition, cut: Cut) -> Option<i64> {
    let last = match partition.opened.batches.get(cut.batches.checked_sub(1)?)? {
        ScannedBatch::Open(batch) => batch.batch.header(),
        ScannedBatch::Original { empty, .. } => empty.as_ref()?,
    };
    Some(last_offset(last).saturating_add(1))
}

/// Returns a partition's share of the response. One that only skips records counts as unlimited, so
/// that its next response reaches the record after them.
pub(super) fn served(partition: &ChosenPartition) -> Served {
    let cut = deliverable_cut(partition);
    if let (Some(cut), Requested::From(position)) = (cut, &partition.opened.requested)
        && !has_record(partition, cut)
    {
        // A negative position is an unknown one.
        let end = if *position >= 0 {
            after_whole_batches(partition, cut)
        } else {
            None
        };
        return Served {
            bytes: usize::MAX,
            skipped: end.map(|end| *position..end),
        };
    }
    let batches = cut.map_or(0, |cut| {
        cut.batches.saturating_add(usize::from(cut.records > 0))
    });
    let delivered = partition.opened.batches.iter().take(batches);
    Served {
        bytes: delivered.map(|batch| batch.range().len()).sum(),
        skipped: None,
    }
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

/// Returns the pieces of the response `frame` with the chosen partitions replaced. `may_skip` is
/// the result of [`waiting::may_skip`].
pub(super) fn splice(
    job: &Job,
    frame: &Bytes,
    layout: &FetchResponseLayout,
    chosen: &[ChosenPartition],
    may_skip: bool,
    library: Option<Library>,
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
        .map(|partition| (partition.opened.entry, replacement(job, partition, library)))
        .collect();
    // A value near the client's maximum response size must not be pushed over it by other
    // partitions.
    let is_alone = replaced
        .values()
        .any(|replacement| chain_bytes(&replacement.records) as u64 > MAX_RESPONSE_BYTES);
    let is_empty = replaced.values().all(|it| it.records.is_empty());
    let replace = |entry| {
        replaced
            .remove(&entry)
            .or_else(|| is_alone.then(Replacement::default))
    };
    let response = layout.splice(frame, replace, &job.shared.advertised)?;
    Ok(match chosen.first().map(|it| &it.opened.requested) {
        // A negative position is an unknown one.
        Some(&Requested::From(position @ 0..)) if may_skip && is_empty => {
            vec![waiting::end_at(position, layout, &response)]
        }
        _ => response,
    })
}

fn replacement(job: &Job, partition: &ChosenPartition, library: Option<Library>) -> Replacement {
    let (Some(cut), Some(claims)) = (deliverable_cut(partition), &job.shared.claims) else {
        let is_unknown = partition.opened.topic.is_none();
        return Replacement {
            records: Vec::new(),
            error_code: is_unknown.then_some(UNKNOWN_TOPIC_ID),
        };
    };
    // `passed` is the last batch that has no record left.
    let mut records = Vec::new();
    let mut passed = None;
    for (at, batch) in partition.opened.batches.iter().enumerate() {
        let kept = cut.kept(at);
        if kept == 0 {
            break;
        }
        match batch {
            ScannedBatch::Original {
                empty: Some(header),
                ..
            } => passed = Some(*header),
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
                let Ok(chain) = encode::encode(&batch.batch, kept, &deliveries, job.codecs, values)
                else {
                    // The batch would overflow its length field.
                    break;
                };
                match chain.first().and_then(|head| BatchHeader::read(head).ok()) {
                    Some(header) if header.records_count == 0 => passed = Some(header),
                    _ => records.extend(chain),
                }
            }
        }
    }
    if let (false, Some(last), Requested::From(position)) = (
        has_record(partition, cut),
        passed,
        &partition.opened.requested,
    ) {
        records = Vec::from_iter(filler(*position, &last, library));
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
