//! Puts the response together: each partition as far as its tickets are resolved, cut at a record.
//!
//! Invariant: a partition that is cut keeps a record at or past the offset asked for, or nothing at all: with less, most
//! clients ask again without pause.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::error_code::UNKNOWN_TOPIC_ID;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::fetch_response::Replacement;
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_store::Failure;
use sizegate_ticket::fallen::ERROR;
use sizegate_ticket::{Class, Delivery, deliver, encoded_header};

use super::choose::{Chosen, ChosenTicket, Resolution, TicketState};
use super::scan::Batch;
use super::{FAILED, Job, RESPONSE_BYTES};
use crate::Shared;
use crate::claims::ClaimTopic;
use crate::fetch::fallback::LostAt;

/// The checksum of so many bytes takes some fifty microseconds: about what it takes to have another thread do it.
const MOST_AT_ONCE: usize = 512 * 1024;

/// The value of `x-claim-error` on a ticket whose signature is not valid.
const UNVERIFIED: &str = "unverified";

/// How far a partition goes: whole batches, and records of the one behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cut {
    batches: usize,
    records: u32,
}

/// As chosen, and not past a ticket that is not resolved.
fn cut(of: &Chosen) -> Cut {
    let chosen = Cut {
        batches: of.batches,
        records: of.records,
    };
    let unresolved = of.tickets.iter().find(|ticket| {
        !matches!(
            ticket.state,
            TicketState::Resolved(
                Resolution::Original(_)
                    | Resolution::Fallen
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

/// The cut, if something at or past the offset asked for is before it.
fn useful(of: &Chosen) -> Option<Cut> {
    let mut cut = cut(of);
    if let Some(Batch::Open(batch)) = of.of.batches.get(cut.batches)
        && cut.records <= batch.first
    {
        // Of this batch nothing that is asked for.
        cut.records = 0;
    }
    let whole = of.of.batches.iter().take(cut.batches);
    let is_useful = cut.records > 0
        || whole.into_iter().any(|batch| match batch {
            Batch::Original { last_offset, .. } => *last_offset >= of.of.offset,
            // It was opened because something in it is asked for.
            Batch::Open(_) => true,
        });
    is_useful.then_some(cut)
}

/// The partition has something for its consumer.
pub(super) fn goes_out(of: &Chosen) -> bool {
    useful(of).is_some()
}

/// The whole response, spliced: at once where little is to be summed, else away from the session's thread.
pub(super) async fn build(job: Job, chosen: Vec<Chosen>) -> Result<Vec<Bytes>, Malformed> {
    if summed_bytes(&chosen) <= MOST_AT_ONCE {
        return splice(&job, &chosen);
    }
    // The size of a response bounds this work, so it does not queue behind decodes.
    let built = tokio::task::spawn_blocking(move || splice(&job, &chosen));
    built.await.map_err(|_| FAILED)?
}

/// About the bytes that go into checksums: originals, and the records that these stand between.
fn summed_bytes(chosen: &[Chosen]) -> usize {
    let tickets = chosen.iter().flat_map(|of| &of.tickets);
    let originals = tickets.map(|ticket| match &ticket.state {
        TicketState::Resolved(Resolution::Original(value)) => value.len(),
        _ => 0,
    });
    let batches = chosen.iter().flat_map(|of| &of.of.batches);
    let records = batches.map(|batch| match batch {
        Batch::Open(batch) => batch.batch.records().len(),
        Batch::Original { .. } => 0,
    });
    originals.chain(records).sum()
}

fn splice(job: &Job, chosen: &[Chosen]) -> Result<Vec<Bytes>, Malformed> {
    for of in chosen {
        tell(&job.shared, of);
    }
    let mut replaced: HashMap<usize, Replacement> = chosen
        .iter()
        .map(|of| (of.of.entry, replacement(job, of)))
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
        .any(|of| chain_bytes(&of.records) as u64 > RESPONSE_BYTES);
    let replace = |entry| {
        replaced
            .remove(&entry)
            .or_else(|| is_alone.then(Replacement::default))
    };
    layout.splice(frame, replace, &shared.advertised)
}

fn replacement(job: &Job, of: &Chosen) -> Replacement {
    let Some(cut) = useful(of) else {
        let is_unknown = of.of.topic.is_none();
        return Replacement {
            records: Vec::new(),
            error_code: is_unknown.then_some(UNKNOWN_TOPIC_ID),
        };
    };
    let mut records = Vec::new();
    for (at, batch) in of.of.batches.iter().enumerate() {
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
            Batch::Original { range, .. } => {
                let part = job.frame.get(range.clone()).unwrap_or_default();
                records.push(job.frame.slice_ref(part));
            }
            Batch::Open(batch) => {
                let fates: Vec<(u32, Delivery)> = of
                    .tickets
                    .iter()
                    .filter(|ticket| ticket.batch == at && ticket.record < kept)
                    .filter_map(|ticket| Some((ticket.record, fate(ticket)?)))
                    .collect();
                match deliver(&batch.batch, kept, &fates) {
                    Ok(chain) => records.extend(chain),
                    // A batch beyond what its length can say.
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

fn fate(ticket: &ChosenTicket) -> Option<Delivery> {
    let TicketState::Resolved(outcome) = &ticket.state else {
        return None;
    };
    match outcome {
        Resolution::Original(value) => Some(Delivery::Redeemed(value.clone())),
        Resolution::Fallen => Some(Delivery::LeftOut),
        Resolution::Explained(failure) => Some(Delivery::Explained(encoded_header(
            ERROR,
            failure.class.label(),
        ))),
        Resolution::Unverified(_) => Some(Delivery::Explained(encoded_header(ERROR, UNVERIFIED))),
        Resolution::Held(_) => None,
    }
}

/// Counts what goes out, and says who waits.
fn tell(shared: &Shared, of: &Chosen) {
    let Some(topic) = &of.of.topic else {
        return;
    };
    let metrics = shared.metrics.claims();
    let is_any_held = metrics.is_any_held();
    let went = useful(of);
    if let Some(offset) = of.of.too_large_at
        && metrics.hold((Arc::clone(&topic.name), of.of.key.1, offset))
    {
        let text = "the batch may contain tickets and decompresses to more than a quarter of memory.budget: raise it";
        let failure = Failure::new(Class::Config, "BatchTooLarge", text);
        shared
            .redeem_log
            .log_held((&topic.name, of.of.key.1, offset), failure.told());
    }
    for ticket in &of.tickets {
        let at = (
            Arc::clone(&ticket.at.topic),
            ticket.at.partition,
            ticket.at.offset,
        );
        let is_before = went.is_some_and(|cut| {
            ticket.batch < cut.batches
                || (ticket.batch == cut.batches && ticket.record < cut.records)
        });
        let waits_for = match &ticket.state {
            TicketState::Resolved(Resolution::Held(failure)) | TicketState::Unclear(failure) => {
                Some(failure.clone())
            }
            TicketState::Waits(waiting) => waiting.failing().or_else(|| {
                let fallbacks = shared.claims.as_ref()?.fallbacks();
                let why = fallbacks.failing(&ticket.at)?;
                Some(Failure::new(Class::Config, "FallbackNotWritten", why))
            }),
            TicketState::Resolved(_) | TicketState::Falls => None,
        };
        if let Some(failure) = waits_for {
            let is_new = metrics.hold(at.clone());
            if is_new {
                shared
                    .redeem_log
                    .log_held((&at.0, at.1, at.2), failure.told());
            }
        } else if is_any_held && is_before && metrics.let_go(&at) {
            shared.redeem_log.log_let_go((&at.0, at.1, at.2));
        }
        if let (TicketState::Resolved(resolution), true) = (&ticket.state, is_before) {
            count_delivered(shared, topic, &ticket.at, resolution);
        }
    }
}

fn count_delivered(shared: &Shared, topic: &ClaimTopic, at: &LostAt, resolution: &Resolution) {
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
            let at = (&*at.topic, at.partition, at.offset);
            shared.redeem_log.log_passed(at, failure.told());
        }
        Resolution::Fallen | Resolution::Held(_) => {}
    }
}
