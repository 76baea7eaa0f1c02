//! Reads a topic's batches and opens them.

use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{OpenBatch, OpenBatchError};
use tokio::sync::OwnedMutexGuard;

use super::{Batches, PartitionRange, ReadError, StoredBatch, TopicReader};

/// A batch that has records.
#[derive(Debug)]
pub struct ScannedBatch {
    /// The batch as the broker stores it.
    pub stored: StoredBatch,
    /// The decompressed batch.
    pub opened: Result<OpenBatch, OpenBatchError>,
}

/// A cursor over the batches of a topic. It includes aborted transactions, and skips control
/// batches. Once it has returned an opened batch, the other scans of the same
/// [`Readers`](super::Readers) cannot open one until it is used again or dropped.
pub struct TopicScan<'a> {
    /// The underlying cursor.
    pub batches: Batches<'a>,
    max_decoded_bytes: u64,
    /// Held from the opening of a batch until the next fetch.
    decoders: Option<OwnedMutexGuard<Decoders>>,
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
            decoders: None,
        }
    }
}

impl TopicScan<'_> {
    /// Returns the next batch, or `None` at the end.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<ScannedBatch>, ReadError> {
        while let Some(stored) = self.fetch().await? {
            if let Some(scanned) = self.open(stored).await {
                return Ok(Some(scanned));
            }
        }
        Ok(None)
    }

    /// Returns the next batch as it is stored, which may be a control batch.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn fetch(&mut self) -> Result<Option<StoredBatch>, ReadError> {
        self.decoders = None;
        self.batches.next().await
    }

    /// Opens a batch from [`TopicScan::fetch`]. Returns `None` if it has no records.
    pub async fn open(&mut self, stored: StoredBatch) -> Option<ScannedBatch> {
        self.decoders = None;
        let decoders = self
            .decoders
            .insert(self.batches.reader.readers.decoders().await);
        match OpenBatch::open(&stored.bytes, self.max_decoded_bytes, decoders) {
            Err(OpenBatchError::Control | OpenBatchError::NoRecords) => None,
            opened => Some(ScannedBatch { stored, opened }),
        }
    }
}
