//! Samples the oldest and newest tickets of topics, within fixed limits of time and bytes.

use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use sizegate_cluster::{Cluster, ReadError, TopicReader};
use sizegate_net::deadline_in;
use sizegate_policy::findings::claims::keys::SeenTicket;
use sizegate_protocol::batch::RecordParts;

use sizegate_protocol::text::first_chars;
use sizegate_ticket::{
    Keys, Location, Namespace, OpenBatch, Rejection, RejectionCause, Ticket, Verifier,
};

use super::tickets::{key_id_of, mark_of};

/// The time limit for all topics together.
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// The time that one partition may be without a leader.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_TOPICS: usize = 8;
const MAX_PARTITIONS: usize = 8;
/// The number of offsets searched at either end of a partition. The smaller window usually finds the newest ticket.
const WINDOWS: [i64; 2] = [16, 1_000];
/// The maximum number of bytes read per window.
const MAX_WINDOW_BYTES: usize = 4 << 20;
const FETCH_BYTES: u32 = 256 << 10;
const MAX_BATCH_BYTES: u32 = 16 << 20;
/// The maximum length of a configured key id.
const MAX_KEY_ID_CHARS: usize = 32;

/// A sampled ticket.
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
}

/// Samples these topics in order until the time limit is reached.
pub(super) async fn sample(
    cluster: &Cluster,
    topics: &[String],
    namespace: &Namespace,
    keys: Option<(&Keys, &Verifier)>,
) -> Samples {
    let deadline = deadline_in(TIME_LIMIT);
    let reads = stream::iter(topics).map(|topic| async move {
        let sampler = Sampler {
            topic,
            namespace,
            keys,
        };
        let read = if tokio::time::Instant::now() < deadline {
            tokio::time::timeout_at(deadline, sampler.read(cluster))
                .await
                .ok()
        } else {
            None
        };
        (topic, read)
    });
    let mut reads = reads.buffered(CONCURRENT_TOPICS);
    let mut samples = Samples::default();
    while let Some((topic, read)) = reads.next().await {
        match read {
            Some(Ok(found)) => samples.found.extend(found),
            Some(Err(ReadError::NoTopic(_))) => {}
            Some(Err(error)) => samples.unread.push((topic.clone(), error.to_string())),
            None => {
                let why = format!("the time limit of {} s was reached", TIME_LIMIT.as_secs());
                samples.unread.push((topic.clone(), why));
            }
        }
    }
    samples
}

struct Sampler<'a> {
    topic: &'a str,
    namespace: &'a Namespace,
    keys: Option<(&'a Keys, &'a Verifier)>,
}

impl Sampler<'_> {
    async fn read(&self, cluster: &Cluster) -> Result<Vec<Sample>, ReadError> {
        let reader = cluster.reader(self.topic).await?;
        let mut reader = reader
            .fetch_bytes(FETCH_BYTES)
            .largest_batch(MAX_BATCH_BYTES)
            .stall_timeout(PARTITION_TIMEOUT);
        let mut found = Vec::new();
        let mut sampled = 0_usize;
        for partition in reader.partitions() {
            let (start, end) = reader.start_and_end(partition).await?;
            if start >= end {
                continue;
            }
            let [_, widest] = WINDOWS;
            let head = start..end.min(start.saturating_add(widest));
            found.extend(self.search(&mut reader, partition, head, true).await?);
            for window in WINDOWS {
                let tail = start.max(end.saturating_sub(window))..end;
                if let Some(newest) = self.search(&mut reader, partition, tail, false).await? {
                    found.push(newest);
                    break;
                }
            }
            sampled = sampled.saturating_add(1);
            if sampled >= MAX_PARTITIONS {
                break;
            }
        }
        Ok(found)
    }

    /// Returns the first or the last ticket in a range of offsets.
    async fn search(
        &self,
        reader: &mut TopicReader,
        partition: i32,
        offsets: Range<i64>,
        wants_first: bool,
    ) -> Result<Option<Sample>, ReadError> {
        let mut scan = reader.scan_range(partition, offsets.clone(), MAX_BATCH_BYTES.into());
        let (mut last, mut bytes) = (None, 0_usize);
        while bytes < MAX_WINDOW_BYTES
            && let Some(scanned) = scan.next().await?
        {
            bytes = bytes.saturating_add(scanned.stored.bytes.len());
            let Ok(batch) = scanned.opened else { continue };
            let samples = batch
                .parts()
                .filter_map(|(_, parts)| self.ticket(&batch, &parts, partition));
            // A batch may start before the log does.
            for sample in samples.filter(|sample| sample.seen.offset >= offsets.start) {
                if wants_first {
                    return Ok(Some(sample));
                }
                last = Some(sample);
            }
        }
        Ok(last)
    }

    /// Returns a record's ticket, if it was issued for this topic or for a trusted origin. Other copies are never
    /// redeemed.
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
