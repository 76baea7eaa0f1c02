//! Reads the records that are already in a fallback topic, so that those written by the previous process are not
//! written again.
//!
//! Only the last records of each partition are read, up to a total limit. Records without the id of their original
//! topic are ignored.

use std::collections::HashSet;
use std::time::Duration;

use sizegate_cluster::{Cluster, ReadError};
use sizegate_protocol::codec::Decoders;
use sizegate_ticket::OpenBatch;
use sizegate_ticket::fallback_record::FallbackOrigin;

use super::RecordId;

/// The maximum uncompressed size of a batch that sizegate writes.
const MAX_BATCH_BYTES: u64 = 16 << 20;

/// Runs [`read`] on its own runtime, with a timeout.
pub(super) fn read_blocking(
    cluster: &Cluster,
    topic: &str,
    max_records: usize,
    timeout: Duration,
) -> Result<HashSet<RecordId>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let reading = async { tokio::time::timeout(timeout, read(cluster, topic, max_records)).await };
    let read = runtime.block_on(reading);
    read.unwrap_or_else(|_| Err(format!("reading timed out after {} s", timeout.as_secs())))
}

/// Reads at most the last `max_records` records of a topic.
async fn read(
    cluster: &Cluster,
    topic: &str,
    max_records: usize,
) -> Result<HashSet<RecordId>, String> {
    let to_text = |error: ReadError| error.to_string();
    let mut reader = cluster.reader(topic).await.map_err(to_text)?;
    let partitions = reader.partitions();
    let per_partition = max_records.checked_div(partitions.len()).unwrap_or(0);
    let per_partition = i64::try_from(per_partition).unwrap_or(i64::MAX);
    let mut decoders = Decoders::new();
    let mut found = HashSet::new();
    for partition in partitions {
        let (start, end) = reader.start_and_end(partition).await.map_err(to_text)?;
        let from = start.max(end.saturating_sub(per_partition));
        let mut batches = reader.batches(partition, from, end);
        while let Some(stored) = batches.next().await.map_err(to_text)? {
            // A batch that cannot be opened was not written by sizegate.
            if let Ok(batch) = OpenBatch::open(&stored.bytes, MAX_BATCH_BYTES, &mut decoders) {
                collect_ids(&batch, &mut found);
            }
        }
    }
    Ok(found)
}

fn collect_ids(batch: &OpenBatch, found: &mut HashSet<RecordId>) {
    let origins = batch
        .parts()
        .filter_map(|(_, parts)| FallbackOrigin::read(batch, &parts));
    found.extend(
        origins
            .filter(|origin| !origin.topic_id.is_nil())
            .map(|origin| RecordId {
                topic: origin.topic.into(),
                topic_id: origin.topic_id,
                partition: origin.partition,
                offset: origin.offset,
                sha256: origin.sha256,
            }),
    );
}
