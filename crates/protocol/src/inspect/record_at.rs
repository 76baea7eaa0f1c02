//! Identifies a record in a batch without revealing its content.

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
