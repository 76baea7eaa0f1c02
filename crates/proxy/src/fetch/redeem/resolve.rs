//! Waits for values, and for the fallback topic where a value is lost: until all is known, or long enough.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use sizegate_cluster::NewRecord;
use sizegate_config::Unredeemed;
use sizegate_protocol::batch::{Headers, RecordParts};
use sizegate_store::{Failure, ValuePin, Waiting, WantedValue};
use sizegate_ticket::{Class, OpenBatch, fallen};

use super::choose::{Chosen, ChosenTicket, Resolution, TicketState};
use super::scan::{Batch, Judged};
use super::{Job, Times};
use crate::Shared;
use crate::claims::ClaimTopic;
use crate::fetch::fallback::{Falling, LostAt};

/// Which ticket of which partition.
type Which = (usize, usize);

/// Resolves what can be resolved in time.
pub(super) async fn resolve(job: &Job, chosen: &mut [Chosen], times: &Times) {
    let mut waiting: FuturesUnordered<_> = chosen
        .iter()
        .enumerate()
        .flat_map(|(part, of)| {
            let tickets = of.tickets.iter().enumerate();
            tickets.filter_map(move |(at, ticket)| one(job, of, ticket, (part, at)))
        })
        .collect();
    let redeemed: HashSet<usize> = chosen.iter().map(|of| of.of.entry).collect();
    let others = others(job, &redeemed);
    // Records of topics without tickets never wait for the store. The values are ready for the next request.
    let may_wait = job.ordinary.iter().all(|entry| redeemed.contains(entry));
    let mut until = times.usual;
    while !waiting.is_empty() {
        if !may_wait || (chosen.iter().all(is_failing) && (others || goes_out(chosen))) {
            match waiting.next().now_or_never().flatten() {
                Some((which, outcome)) => put(chosen, which, outcome),
                None => break,
            }
            continue;
        }
        match tokio::time::timeout_at(until, waiting.next()).await {
            Ok(Some((which, outcome))) => put(chosen, which, outcome),
            Ok(None) => break,
            Err(_) if until == times.longest => break,
            Err(_) => until = times.longest,
        }
        let is_late = until > times.usual;
        if is_late && (others || goes_out(chosen) || chosen.iter().all(is_failing)) {
            break;
        }
    }
    drop(waiting);
    if !others && !goes_out(chosen) {
        // A client that gets nothing asks again at once.
        tokio::time::sleep_until(times.held).await;
    }
}

/// Pins the first value that a partition is still waiting for, if the partition delivers nothing and the read is not
/// failing.
pub(super) fn pin_next_value(of: &Chosen) -> Option<ValuePin> {
    let waiting = of.tickets.iter().find_map(|ticket| match &ticket.state {
        TicketState::Waits(waiting) => Some(waiting),
        _ => None,
    })?;
    (!super::build::goes_out(of) && waiting.failing().is_none()).then(|| waiting.pin())?
}

/// Partitions go out that have nothing to do with tickets.
fn others(job: &Job, redeemed: &HashSet<usize>) -> bool {
    let mut partitions = job.layout.partitions.iter().enumerate();
    partitions.any(|(entry, partition)| {
        let has_records = partition
            .records
            .as_ref()
            .is_some_and(|all| !all.is_empty());
        has_records && !redeemed.contains(&entry)
    })
}

/// What the partition waits for was tried in vain.
fn is_failing(of: &Chosen) -> bool {
    let waits = |ticket: &&ChosenTicket| match &ticket.state {
        TicketState::Waits(waiting) => waiting.failing().is_none(),
        TicketState::Falls => true,
        TicketState::Unclear(_) | TicketState::Resolved(_) => false,
    };
    !of.tickets.iter().any(|ticket| waits(&ticket))
}

fn put(chosen: &mut [Chosen], (part, at): Which, outcome: Resolution) {
    let ticket = chosen.get_mut(part).and_then(|of| of.tickets.get_mut(at));
    if let Some(ticket) = ticket {
        ticket.state = TicketState::Resolved(outcome);
    }
}

/// Some partition has something for its consumer.
fn goes_out(chosen: &[Chosen]) -> bool {
    chosen.iter().any(super::build::goes_out)
}

fn one(
    job: &Job,
    of: &Chosen,
    ticket: &ChosenTicket,
    which: Which,
) -> Option<impl Future<Output = (Which, Resolution)> + use<>> {
    let waiting = match &ticket.state {
        TicketState::Waits(waiting) => Some(waiting.clone()),
        TicketState::Falls => None,
        TicketState::Unclear(_) | TicketState::Resolved(_) => return None,
    };
    let topic = Arc::clone(of.of.topic.as_ref()?);
    let Batch::Open(batch) = of.of.batches.get(ticket.batch)? else {
        return None;
    };
    let wanted = batch
        .tickets
        .iter()
        .find_map(|(record, judged)| match judged {
            Judged::Sound(wanted) if *record == ticket.record => Some(wanted.clone()),
            _ => None,
        })?;
    let lost = Lost {
        shared: Arc::clone(&job.shared),
        topic,
        wanted,
        // Shares the records.
        batch: batch.batch.clone(),
        record: ticket.record,
        at: ticket.at.clone(),
    };
    Some(async move {
        let outcome = match waiting {
            Some(waiting) => lost.resolve(waiting).await,
            None => lost.falls().await,
        };
        (which, outcome)
    })
}

/// A record that may turn out to be lost.
struct Lost {
    shared: Arc<Shared>,
    topic: Arc<ClaimTopic>,
    wanted: WantedValue,
    batch: OpenBatch,
    record: u32,
    at: LostAt,
}

impl Lost {
    /// It is on its way; where it has come to an end meanwhile, the next response knows which.
    async fn falls(self) -> Resolution {
        let claims = self.shared.claims.as_ref();
        let under_way = claims.and_then(|claims| claims.fallbacks().under_way(&self.at));
        match under_way {
            Some(under_way) => fallen_or_held(under_way.await),
            None if claims.is_some_and(|claims| claims.fallbacks().is_written(&self.at)) => {
                Resolution::Fallen
            }
            None => std::future::pending().await,
        }
    }

    async fn resolve(self, mut waiting: Waiting) -> Resolution {
        let failure = match waiting.outcome().await {
            Ok(value) => return Resolution::Original(value),
            Err(failure) => failure,
        };
        if self.wanted.unverified.is_some() && failure.class == Class::Missing {
            return Resolution::Unverified(failure);
        }
        match self.topic.rules.on_loss(failure.class) {
            Unredeemed::Hold => Resolution::Held(failure),
            Unredeemed::Pass => Resolution::Explained(failure),
            Unredeemed::Fallback => self.fall_back(failure).await,
        }
    }

    async fn fall_back(&self, failure: Failure) -> Resolution {
        let Some(claims) = &self.shared.claims else {
            return std::future::pending().await;
        };
        let falling = Falling {
            at: self.at.clone(),
            wanted: self.wanted.clone(),
            record: self.record(&failure),
            failure,
        };
        fallen_or_held(claims.fallbacks().write(falling).await)
    }

    /// Key, ticket and headers as they are, and why they are there.
    fn record(&self, failure: &Failure) -> NewRecord {
        let records = self.batch.records();
        let found = self
            .batch
            .parts()
            .find(|(record, _)| *record == self.record);
        let (key, value, mut headers) = match found {
            Some((_, parts)) => (
                parts.key.clone().map(|range| copied(records, range)),
                parts.value.clone().map(|range| copied(records, range)),
                headers(records, &parts),
            ),
            None => (None, None, Vec::new()),
        };
        let id = Some(self.at.topic_id).filter(|id| !id.is_nil());
        let ours = [
            (fallen::ERROR, Some(failure.class.label().to_owned())),
            (fallen::ERROR_MESSAGE, Some(failure.to_string())),
            (fallen::ORIGINAL_TOPIC, Some(self.at.topic.to_string())),
            (fallen::ORIGINAL_TOPIC_ID, id.map(|id| id.to_string())),
            (
                fallen::ORIGINAL_PARTITION,
                Some(self.at.partition.to_string()),
            ),
            (fallen::ORIGINAL_OFFSET, Some(self.at.offset.to_string())),
        ];
        let ours = ours
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)));
        let ours = ours.map(|(name, value)| (name.to_owned(), Some(Bytes::from(value))));
        headers.extend(ours);
        NewRecord {
            topic: self.topic.rules.fallback_topic(&self.at.topic).into(),
            key,
            value: Some(value.unwrap_or_default()),
            headers,
        }
    }
}

fn fallen_or_held(written: Result<(), Failure>) -> Resolution {
    written.map_or_else(Resolution::Held, |()| Resolution::Fallen)
}

fn copied(records: &Bytes, range: std::ops::Range<usize>) -> Bytes {
    Bytes::copy_from_slice(records.get(range).unwrap_or_default())
}

fn headers(records: &Bytes, parts: &RecordParts) -> Vec<(String, Option<Bytes>)> {
    let all = Headers::of(parts, records);
    let own = |range: &std::ops::Range<usize>| Bytes::copy_from_slice(all.bytes(range));
    let header =
        |name: &std::ops::Range<usize>| String::from_utf8_lossy(all.bytes(name)).into_owned();
    all.clone()
        .map(|of| (header(&of.name), of.value.as_ref().map(own)))
        .collect()
}
