//! Identifies a record in a batch without revealing its content.

use crate::batch::RecordSizes;

/// The index and sizes of one record of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordSummary {
    /// The zero-based index, as in the `record_errors` of a Produce response.
    pub index: u32,
    /// The encoded size of the record.
    pub record_bytes: u64,
    /// The size of the key.
    pub key_bytes: u64,
    /// The total size of the header names and values.
    pub headers_bytes: u64,
}

impl RecordSummary {
    /// Summarises the record at `index`.
    pub const fn of(index: u32, sizes: &RecordSizes) -> Self {
        Self {
            index,
            record_bytes: sizes.record_bytes,
            key_bytes: sizes.key_bytes,
            headers_bytes: sizes.headers_bytes,
        }
    }
}
