//! Samples the oldest and newest tickets of topics, within fixed limits of time and bytes.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use sizegate_advice::findings::claims::keys::SeenTicket;
use sizegate_cluster::{Cluster, PartitionRange, ReadError, Readers, TopicReader, concurrently};
use sizegate_net::deadline_in;
use sizegate_protocol::batch::RecordParts;

use sizegate_protocol::text::first_chars;
use sizegate_ticket::{
    Keys, Location, Namespace, OpenBatch, Rejection, RejectionCause, Ticket, Verifier,
};
use tokio_util::sync::CancellationToken;

use super::tickets::{key_id_of, mark_of};

/// The time limit for all topics together.
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// The time that one partition may be without a leader.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_PARTITIONS: usize = 8;
/// The number of offsets searched at either end of a partition. The smaller window usually finds
/// the newest ticket.
const WINDOWS: [i64; 2] = [16, 1_000];
/// The maximum number of bytes read per window.
const MAX_WINDOW_BYTES: u64 = 4 << 20;
const FETCH_BYTES: u32 = 256 << 10;
/// The bytes that all unlikely topics share, and the least that one of them gets.
pub(super) const SHARED_BYTES: u64 = 16 << 20;
const MIN_SHARE_BYTES: u64 = 48 << 10;
const MAX_BATCH_BYTES: u32 = 16 << 20;
/// The maximum length of a configured key id.
const MAX_KEY_ID_CHARS: usize = 32;

/// A sampled ticket.
#[derive(Clone)]
pub(super) struct Sample {
    pub seen: SeenTicket,
    pub ticket: Ticket,
    /// The location of its object, or the reason why it is not valid; `None` without a claim check.
    pub verdict: Option<Result<Location, Box<Rejection>>>,
}

/// The result of sampling.
#[derive(Default)]
pub(super) struct Samples {
    pub found: Vec<Sample>,
    /// The topics that could not be read, each with the reason.
    pub unread: Vec<(String, String)>,
    /// The number of unlikely topics for which no bytes or no time were left.
    pub unsampled: u64,
}

/// The number of bytes that may still be read from a group of topics. Requests that are in flight
/// can exceed it.
struct Budget {
    left_bytes: Cell<u64>,
    spent: CancellationToken,
}

impl Budget {
    fn new(bytes: u64) -> Self {
        Self {
            left_bytes: Cell::new(bytes),
            spent: CancellationToken::new(),
        }
    }

    fn spend(&self, bytes: u64) {
        self.left_bytes.update(|left| left.saturating_sub(bytes));
        if self.left_bytes.get() == 0 {
            self.spent.cancel();
        }
    }
}

/// Samples topics in order until the time limit is reached: first the `likely` ones, and then
/// `others`, which share [`SHARED_BYTES`].
pub(super) async fn sample(
    cluster: &Cluster,
    (likely, others): (&[String], &[String]),
    namespace: &Namespace,
    keys: Option<(&Keys, &Verifier)>,
) -> Samples {
    let readers = cluster.readers();
    let deadline = deadline_in(TIME_LIMIT);
    let share_bytes = SHARED_BYTES.checked_div(others.len() as u64);
    let share_bytes = share_bytes.unwrap_or(0).max(MIN_SHARE_BYTES);
    let unlimited = Budget::new(u64::MAX);
    let shared = Budget::new(SHARED_BYTES);
    let likely = likely.iter().map(|topic| (topic, u64::MAX, &unlimited));
    let others = others.iter().map(|topic| (topic, share_bytes, &shared));
    let reads = concurrently(likely.chain(others), async |(topic, max_bytes, budget)| {
        let sampler = Sampler {
            topic,
            namespace,
            keys,
            max_bytes,
            budget,
        };
        let mut read = None;
        if tokio::time::Instant::now() < deadline && !budget.spent.is_cancelled() {
            let timed = tokio::time::timeout_at(deadline, sampler.read(&readers)).await;
            read = timed.ok().and_then(Result::transpose);
        }
        (topic, max_bytes == u64::MAX, read)
    });
    let mut reads = pin!(reads);
    let mut samples = Samples::default();
    while let Some((topic, is_likely, read)) = reads.next().await {
        match read {
            Some(Ok(found)) => samples.found.extend(found),
            Some(Err(ReadError::NoTopic(_))) => {}
            Some(Err(error)) => samples.unread.push((topic.clone(), error.to_string())),
            None if is_likely => {
                let why = format!("the time limit of {} s was reached", TIME_LIMIT.as_secs());
                samples.unread.push((topic.clone(), why));
            }
            None => samples.unsampled = samples.unsampled.saturating_add(1),
        }
    }
    samples
}

/// The result of searching one window.
#[derive(Default)]
struct SearchResult {
    first: Option<Sample>,
    last: Option<Sample>,
    /// The offset after the last batch that was searched.
    end: Option<i64>,
}

struct Sampler<'a> {
    topic: &'a str,
    namespace: &'a Namespace,
    keys: Option<(&'a Keys, &'a Verifier)>,
    /// The bytes after which no further window of this topic is searched.
    max_bytes: u64,
    budget: &'a Budget,
}

impl Sampler<'_> {
    /// Returns the bytes of one window. A topic's share covers the three windows of at least one
    /// partition.
    fn window_bytes(&self) -> u64 {
        MAX_WINDOW_BYTES.min(self.max_bytes / 3)
    }

    /// Returns `None` if the shared bytes ran out before anything was read.
    async fn read(&self, readers: &Readers) -> Result<Option<Vec<Sample>>, ReadError> {
        let window_bytes = u32::try_from(self.window_bytes()).unwrap_or(u32::MAX);
        let mut reader = readers
            .open(self.topic)
            .await?
            .fetch_bytes(FETCH_BYTES.min(window_bytes))
            .largest_batch(MAX_BATCH_BYTES)
            .retry_time(PARTITION_TIMEOUT);
        let mut found = Vec::new();
        let searching = self.search_ends(&mut reader, &mut found);
        match self.budget.spent.run_until_cancelled(searching).await {
            None if reader.received_bytes() == 0 => Ok(None),
            None => Ok(Some(found)),
            Some(searched) => searched.map(|()| Some(found)),
        }
    }

    /// Adds the oldest and the newest ticket of the first partitions that have records.
    async fn search_ends(
        &self,
        reader: &mut TopicReader,
        found: &mut Vec<Sample>,
    ) -> Result<(), ReadError> {
        let ranges = reader.ranges(&reader.partitions()).await?;
        let filled = ranges.iter().filter(|range| !range.offsets.is_empty());
        for range in filled.take(MAX_PARTITIONS) {
            let [_, widest] = WINDOWS;
            let mut head = range.clone();
            let head_end = head.offsets.start.saturating_add(widest);
            head.offsets.end = head.offsets.end.min(head_end);
            let oldest = self.search(reader, head, true).await?;
            found.extend(oldest.first);
            if oldest.end.is_some_and(|end| end >= range.offsets.end) {
                found.extend(oldest.last);
                continue;
            }
            for window in WINDOWS {
                let newest = self.search(reader, range.newest(window), false).await?;
                if let Some(newest) = newest.last {
                    found.push(newest);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Searches a range of offsets. With `wants_first`, it stops at the first batch with a ticket.
    async fn search(
        &self,
        reader: &mut TopicReader,
        range: PartitionRange,
        wants_first: bool,
    ) -> Result<SearchResult, ReadError> {
        let partition = range.partition;
        let start = range.offsets.start;
        let before_bytes = reader.received_bytes();
        if before_bytes >= self.max_bytes || self.budget.spent.is_cancelled() {
            return Ok(SearchResult::default());
        }
        let mut scan = reader.scan([range], MAX_BATCH_BYTES.into());
        let mut found = SearchResult::default();
        let mut bytes = 0_u64;
        while !(wants_first && found.first.is_some())
            && let Some(scanned) = scan.next().await?
        {
            if let Ok(batch) = &scanned.opened {
                let parts = batch.parts();
                let samples = parts.filter_map(|(_, parts)| self.ticket(batch, &parts, partition));
                // A batch may start before the log does.
                for sample in samples.filter(|sample| sample.seen.offset >= start) {
                    found.first.get_or_insert_with(|| sample.clone());
                    found.last = Some(sample);
                }
            }
            found.end = Some(scanned.stored.last_offset.saturating_add(1));
            // The window ends before another batch of this size would exceed it.
            let batch_bytes = scanned.stored.bytes.len() as u64;
            bytes = bytes.saturating_add(batch_bytes);
            if bytes.saturating_add(batch_bytes) > self.window_bytes() {
                break;
            }
        }
        drop(scan);
        let read_bytes = reader.received_bytes().saturating_sub(before_bytes);
        self.budget.spend(read_bytes);
        Ok(found)
    }

    /// Returns a record's ticket, if it was issued for this topic or for a trusted origin. Other
    /// copies are never redeemed.
    fn ticket(&self, batch: &OpenBatch, parts: &RecordParts, partition: i32) -> Option<Sample> {
        let mark = mark_of(batch, parts)?;
        let ticket = Ticket::from_json(batch.records().get(parts.value.clone()?)?).ok()?;
        let cluster = self.namespace.cluster();
        let verdict = self.keys.map(|(_, verifier)| {
            let verified = verifier.verify_signed(cluster, self.topic, ticket.clone(), mark);
            verified.map(|verified| verified.location)
        });
        let verified = if ticket.uri.contains(&self.namespace.prefix(self.topic)) {
            self.keys
                .map(|(keys, _)| keys.verify(cluster, self.topic, &ticket, mark))
        } else {
            Some(match verdict.as_ref()? {
                Ok(_) => Ok(()),
                Err(rejection) => match rejection.cause {
                    RejectionCause::UnknownStore(_) => Ok(()),
                    RejectionCause::Signature(_) => Err(rejection.why),
                    RejectionCause::Invalid | RejectionCause::UntrustedOrigin(_) => return None,
                },
            })
        };
        let seen = SeenTicket {
            topic: self.topic.to_owned(),
            partition,
            offset: batch.offset(parts)?,
            key_id: first_chars(key_id_of(mark)?, MAX_KEY_ID_CHARS)
                .escape_default()
                .to_string(),
            verified,
        };
        Some(Sample {
            seen,
            ticket,
            verdict,
        })
    }
}
