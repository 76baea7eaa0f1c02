//! Reads a topic's batches and opens them.

use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{OpenBatch, OpenBatchError};

use super::{Batches, PartitionRange, ReadError, StoredBatch, TopicReader};

/// A batch that has records.
#[derive(Debug)]
pub struct ScannedBatch {
    /// The batch as the broker stores it.
    pub stored: StoredBatch,
    /// The decompressed batch.
    pub opened: Result<OpenBatch, OpenBatchError>,
}

/// A cursor over the batches of a topic. It includes aborted transactions, and skips control batches.
pub struct TopicScan<'a> {
    /// The underlying cursor.
    pub batches: Batches<'a>,
    max_decoded_bytes: u64,
    decoders: Decoders,
}

impl TopicReader {
    /// Like [`TopicReader::batches`], and opens each batch.
    pub fn scan(
        &mut self,
        ranges: impl IntoIterator<Item = PartitionRange>,
        max_decoded_bytes: u64,
    ) -> TopicScan<'_> {
        TopicScan {
            batches: self.batches(ranges),
            max_decoded_bytes,
            decoders: Decoders::new(),
        }
    }
}

impl TopicScan<'_> {
    /// Returns the next batch, or `None` at the end.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<ScannedBatch>, ReadError> {
        while let Some(stored) = self.batches.next().await? {
            let opened = OpenBatch::open(&stored.bytes, self.max_decoded_bytes, &mut self.decoders);
            if !matches!(
                opened,
                Err(OpenBatchError::Control | OpenBatchError::NoRecords)
            ) {
                return Ok(Some(ScannedBatch { stored, opened }));
            }
        }
        Ok(None)
    }
}
