//! Reads every record of some topics, for the commands that search for the references to objects.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::StreamExt as _;
use memchr::memmem::Finder;
use sizegate_cluster::{Cluster, PartitionRange, ReadError, Readers, TopicReader, concurrently};
use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::count::Count as _;
use sizegate_ticket::{OpenBatch, Ticket};
use tokio::time::Instant;

use super::progress::ProgressLine;
use super::tickets::MAX_DECODED_BATCH_BYTES;

/// An upper bound on the length of an object key, which consists of a cluster id, a topic name, a
/// date and a digest.
const MAX_KEY_BYTES: usize = 1024;

/// The maximum age of a topic's offset ranges when its reader gets its turn to fetch. Older ranges
/// are read again: records may be copied and deleted at any time, so recent end offsets cover more
/// of the copies.
const MAX_RANGE_AGE: Duration = Duration::from_secs(1);

/// A record that has a value.
pub(super) struct ScannedRecord<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub batch: &'a OpenBatch,
    pub parts: &'a RecordParts,
    pub value: &'a [u8],
    /// The value as a ticket, if it has that form. It is not verified.
    pub ticket: Option<Ticket>,
}

impl ScannedRecord<'_> {
    /// Returns every run of key characters in the value that starts with a cluster's root.
    ///
    /// Searching the bytes also finds tickets of later versions and tickets inside a dead letter's
    /// envelope. Parsing also finds those that were written again with escaped slashes.
    pub(super) fn keys<'a>(&'a self, root: &'a Finder<'_>) -> impl Iterator<Item = &'a [u8]> {
        let text = self.ticket.as_ref();
        let text = text.map_or(self.value, |ticket| ticket.uri.as_bytes());
        let is_key_byte = |byte: &&u8| byte.is_ascii_alphanumeric() || b"._-=/".contains(byte);
        root.find_iter(text).filter_map(move |start| {
            let rest = text.get(start..)?;
            let key = rest.iter().take(MAX_KEY_BYTES).take_while(is_key_byte);
            rest.get(..key.count())
        })
    }
}

/// Reads several topics at a time: every record that the partitions' leaders have when a topic's
/// turn comes. That includes aborted transactions, and the overwritten records that the log cleaner
/// has not removed yet. Returns the topics in their order, each with its number of unreadable
/// batches.
pub(super) async fn scan_topics<'a>(
    cluster: &Cluster,
    cluster_id: &str,
    topics: impl IntoIterator<Item = &'a str>,
    progress: &mut ProgressLine,
    visit: impl FnMut(&ScannedRecord<'_>),
) -> Vec<(&'a str, Result<u64, ReadError>)> {
    let readers = cluster.readers();
    let progress = RefCell::new(progress);
    let visit = RefCell::new(visit);
    let scans = concurrently(topics, async |topic| {
        (
            topic,
            scan_topic(&readers, cluster_id, topic, &progress, &visit).await,
        )
    });
    scans.collect().await
}

async fn scan_topic(
    readers: &Readers,
    cluster_id: &str,
    topic: &str,
    progress: &RefCell<&mut ProgressLine>,
    visit: &RefCell<impl FnMut(&ScannedRecord<'_>)>,
) -> Result<u64, ReadError> {
    let stuck = |why: String| ReadError::Stuck {
        place: topic.to_owned(),
        why,
    };
    let mut reader = readers.open(topic).await?;
    let partitions = reader.partitions();
    if partitions.is_empty() {
        return Err(stuck(
            "the broker lists no partitions for the topic".to_owned(),
        ));
    }
    if let Some(other) = reader.cluster_id().filter(|id| *id != cluster_id) {
        return Err(stuck(format!(
            "the bootstrap servers belong to two clusters, {cluster_id} and {other}"
        )));
    }
    let log_ends = reader.await_replication(&partitions).await?;
    require_ends(topic, &partitions, log_ends)?;
    let mut ranges = known_ranges(&mut reader, topic, &partitions).await?;
    if ranges.iter().any(|range| !range.offsets.is_empty()) {
        let read_at = Instant::now();
        reader.take_turn().await;
        if read_at.elapsed() > MAX_RANGE_AGE {
            ranges = known_ranges(&mut reader, topic, &partitions).await?;
        }
    }
    let mut scan = reader.scan(ranges, MAX_DECODED_BATCH_BYTES);
    let mut unreadable_batches = 0u64;
    while let Some(batch) = scan.next().await? {
        match &batch.opened {
            Ok(opened) => visit_batch(
                topic,
                batch.stored.partition,
                opened,
                &mut *visit.borrow_mut(),
            ),
            Err(_) => unreadable_batches.increment(),
        }
        progress.borrow_mut().update(|| scan.batches.progress());
    }
    Ok(unreadable_batches)
}

/// Returns the partitions' ranges, whose ends are all known.
async fn known_ranges(
    reader: &mut TopicReader,
    topic: &str,
    partitions: &[i32],
) -> Result<Vec<PartitionRange>, ReadError> {
    let ranges = reader.ranges(partitions).await?;
    require_ends(topic, partitions, ranges.iter().map(|it| it.offsets.end))?;
    Ok(ranges)
}

/// Fails if a partition's end is negative. It is then unknown, and must not pass for an empty log.
fn require_ends(
    topic: &str,
    partitions: &[i32],
    ends: impl IntoIterator<Item = i64>,
) -> Result<(), ReadError> {
    match partitions.iter().zip(ends).find(|(_, end)| *end < 0) {
        Some((partition, _)) => Err(ReadError::Stuck {
            place: format!("{topic}-{partition}"),
            why: "the broker reports no end offset".to_owned(),
        }),
        None => Ok(()),
    }
}

fn visit_batch(
    topic: &str,
    partition: i32,
    batch: &OpenBatch,
    visit: &mut impl FnMut(&ScannedRecord<'_>),
) {
    for (_, parts) in batch.parts() {
        let value = parts.value.clone();
        if let Some(value) = value.and_then(|range| batch.records().get(range)) {
            visit(&ScannedRecord {
                topic,
                partition,
                batch,
                parts: &parts,
                value,
                ticket: Ticket::from_json(value).ok(),
            });
        }
    }
}
