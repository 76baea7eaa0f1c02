//! The unit that a topic reader returns.

use bytes::Bytes;

/// A record batch as the broker stores it.
#[derive(Debug, Clone)]
pub struct StoredBatch {
    /// The batch's partition.
    pub partition: i32,
    /// The offset of the first record. A legacy message has its own offset here, and a compressed
    /// one that of its last inner message.
    pub base_offset: i64,
    /// The offset of the last record, which compaction may have removed.
    pub last_offset: i64,
    /// The whole batch, including its offset and length. It shares its memory with the other
    /// batches of its response.
    pub bytes: Bytes,
}
