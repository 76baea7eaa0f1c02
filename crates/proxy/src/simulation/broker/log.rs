//! Keeps the batches of each partition, and reads them as Kafka's `ReplicaManager.readFromLog`
//! does.
//!
//! Unlike Kafka's, a log has one segment, never deletes a record, and is replicated instantly.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::simulation::history::claims::Partition;

pub(super) struct StoredBatch {
    pub offsets: Range<i64>,
    /// The batch with its base offset, or nothing if no consumer of the run can read it.
    pub bytes: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Logs(BTreeMap<Partition, Vec<StoredBatch>>);

impl Logs {
    pub(super) fn end(&self, partition: &Partition) -> i64 {
        self.from(partition, 0)
            .last()
            .map_or(0, |batch| batch.offsets.end)
    }

    /// Appends a batch of `count` records, and keeps its `bytes` if they are given.
    pub(super) fn append(&mut self, partition: &Partition, count: i32, bytes: Option<&Bytes>) {
        let start = self.end(partition);
        let bytes = bytes.map_or(Vec::new(), |bytes| {
            [&start.to_be_bytes(), &bytes[8..]].concat()
        });
        let batch = StoredBatch {
            offsets: start..start + i64::from(count),
            bytes,
        };
        self.0.entry(partition.clone()).or_default().push(batch);
    }

    /// Returns the batches from the one that contains `offset`.
    pub(super) fn from(&self, partition: &Partition, offset: i64) -> &[StoredBatch] {
        let batches = self.0.get(partition).map_or(&[][..], Vec::as_slice);
        &batches[batches.partition_point(|batch| batch.offsets.end <= offset)..]
    }
}

/// The room that is left in a response.
pub(super) struct Room {
    bytes: usize,
    is_empty: bool,
}

impl Room {
    pub(super) const fn new(max_bytes: i32) -> Self {
        Self {
            bytes: max_bytes as usize,
            is_empty: true,
        }
    }

    /// Returns the number of bytes that the response takes from `batches`. They may end within a
    /// batch, but not within the first. Only the first batch of a response may exceed the limits.
    pub(super) fn take(&mut self, batches: &[StoredBatch], partition_max_bytes: usize) -> usize {
        let first_bytes = batches.first().map_or(0, |batch| batch.bytes.len());
        let limit = partition_max_bytes.min(self.bytes);
        let taken = if first_bytes <= limit {
            limit.min(batches.iter().map(|batch| batch.bytes.len()).sum())
        } else if self.is_empty {
            first_bytes
        } else {
            0
        };
        self.bytes = self.bytes.saturating_sub(taken);
        self.is_empty &= taken == 0;
        taken
    }
}

/// Returns the first `bytes` of these batches.
pub(super) fn slice(batches: &[StoredBatch], bytes: usize) -> Bytes {
    let mut records = Vec::with_capacity(bytes);
    for batch in batches {
        records.extend_from_slice(&batch.bytes[..batch.bytes.len().min(bytes - records.len())]);
    }
    records.into()
}
