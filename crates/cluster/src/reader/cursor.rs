//! The position in one partition, and the batches that have been fetched from there.

use std::collections::VecDeque;
use std::ops::Range;

use super::response::FetchedPartition;
use super::{PartitionRange, StoredBatch};

/// The state of one partition.
pub(super) struct Cursor {
    pub(super) partition: i32,
    /// The offsets that remain to be read.
    pub(super) offsets: Range<i64>,
    pub(super) buffered: VecDeque<StoredBatch>,
    /// The size of the records that were read ahead, or `None` while a request may still include
    /// the partition.
    pub(super) ahead_bytes: Option<usize>,
    /// The average number of bytes per offset in the last batch that was returned.
    offset_bytes: u64,
}

impl Cursor {
    pub(super) fn new(range: PartitionRange) -> Self {
        Self {
            partition: range.partition,
            offsets: range.offsets,
            buffered: VecDeque::new(),
            ahead_bytes: None,
            offset_bytes: 0,
        }
    }

    /// Returns the next buffered batch that is in the range.
    pub(super) fn pop(&mut self) -> Option<StoredBatch> {
        let batch = self.buffered.pop_front()?;
        if self.offsets.is_empty() || batch.base_offset >= self.offsets.end {
            self.offsets.start = self.offsets.end;
            return None;
        }
        self.offsets.start = batch.last_offset.saturating_add(1);
        let offsets = self.offsets.start.abs_diff(batch.base_offset);
        self.offset_bytes = (batch.bytes.len() as u64).checked_div(offsets).unwrap_or(0);
        Some(batch)
    }

    /// Estimates the size of the remaining offsets. Returns 0 before the first batch.
    pub(super) const fn remaining_bytes(&self) -> u64 {
        let offsets = self.offsets.end.abs_diff(self.offsets.start);
        offsets.saturating_mul(self.offset_bytes)
    }

    /// Keeps the batches that were read ahead. They are copied, so that they do not keep the whole
    /// response in memory.
    pub(super) fn keep_ahead(&mut self, fetched: &FetchedPartition) {
        self.ahead_bytes = Some(fetched.records_bytes());
        if fetched.error_code == 0 {
            let batches = fetched.copied().batches(self.offsets.start);
            self.buffered = batches.unwrap_or_default();
        }
    }
}
