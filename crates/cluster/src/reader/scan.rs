//! Reads a topic's batches and opens them.

use std::collections::VecDeque;
use std::ops::Range;

use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{OpenBatch, OpenBatchError};

use super::{Batches, ReadError, StoredBatch, TopicReader};

/// A batch that has records.
#[derive(Debug)]
pub struct ScannedBatch {
    /// The batch's partition.
    pub partition: i32,
    /// The batch as the broker stores it.
    pub stored: StoredBatch,
    /// The decompressed batch.
    pub opened: Result<OpenBatch, OpenBatchError>,
}

/// A cursor over the batches of a topic. It includes aborted transactions, and skips control batches.
pub struct TopicScan<'a> {
    batches: Batches<'a>,
    /// The partitions that have not been started.
    partitions: VecDeque<i32>,
    /// The number of offsets to read before each partition's end.
    max_offsets: i64,
    max_decoded_bytes: u64,
    decoders: Decoders,
}

impl TopicReader {
    /// Scans each partition up to the end offset that it has when its scan starts.
    pub fn scan(&mut self, max_decoded_bytes: u64) -> TopicScan<'_> {
        let partitions = self.partitions().into();
        TopicScan {
            partitions,
            ..self.scan_range(0, 0..0, max_decoded_bytes)
        }
    }

    /// Scans the batches of one partition that contain these offsets.
    pub fn scan_range(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        max_decoded_bytes: u64,
    ) -> TopicScan<'_> {
        TopicScan {
            batches: self.batches(partition, offsets.start, offsets.end),
            partitions: VecDeque::new(),
            max_offsets: i64::MAX,
            max_decoded_bytes,
            decoders: Decoders::new(),
        }
    }
}

impl TopicScan<'_> {
    /// Limits the scan to this many offsets in total, at the ends of the partitions.
    #[must_use]
    pub fn newest(mut self, offsets: usize) -> Self {
        let each = offsets.checked_div(self.partitions.len()).unwrap_or(0);
        self.max_offsets = i64::try_from(each).unwrap_or(i64::MAX);
        self
    }

    /// Returns the next batch, or `None` at the end.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<ScannedBatch>, ReadError> {
        let batches = &mut self.batches;
        loop {
            if let Some(stored) = batches.next().await? {
                let opened =
                    OpenBatch::open(&stored.bytes, self.max_decoded_bytes, &mut self.decoders);
                if !matches!(
                    opened,
                    Err(OpenBatchError::Control | OpenBatchError::NoRecords)
                ) {
                    return Ok(Some(ScannedBatch {
                        partition: batches.partition,
                        stored,
                        opened,
                    }));
                }
                continue;
            }
            let Some(partition) = self.partitions.pop_front() else {
                return Ok(None);
            };
            let (start, end) = batches.reader.start_and_end(partition).await?;
            (batches.partition, batches.end) = (partition, end);
            batches.next = start.max(end.saturating_sub(self.max_offsets));
        }
    }

    /// Describes how far the scan has come.
    pub fn progress(&self) -> String {
        let Batches {
            reader,
            partition,
            next,
            end,
            ..
        } = &self.batches;
        format!("{} of {end}", reader.place(*partition, Some(*next)))
    }
}
