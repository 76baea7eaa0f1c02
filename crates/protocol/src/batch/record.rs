//! Names the sizes of one record, and what can be wrong with it. Sizes only: no content is kept or copied.

use std::fmt;

/// Sizes of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecordSizes {
    /// As encoded, its length varint included.
    pub record_bytes: u64,
    /// What the Java producer would compare with `max.request.size` (`DefaultRecord.recordSizeUpperBound` + 61).
    pub estimate_bytes: u64,
    /// The key; 0 where it is null.
    pub key_bytes: u64,
    /// The value; 0 where it is null.
    pub value_bytes: u64,
    /// All header names and values, without their length varints.
    pub headers_bytes: u64,
    /// The timestamp, relative to the batch's base; of a message of magic 0 or 1 the timestamp itself.
    pub timestamp_delta: i64,
}

/// Why a record cannot be read. A fixed set: it is a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    /// The bytes end before the record, or before the declared number of records.
    Truncated,
    /// Bytes follow the last declared record.
    TrailingBytes,
    /// A varint of more bytes than its type has.
    OverlongVarint,
    /// A record, header count or header name of negative length.
    NegativeLength,
    /// The record's fields do not add up to its declared length.
    LengthMismatch,
}

impl RecordError {
    /// The metric label and log field.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Truncated => "truncated_records",
            Self::TrailingBytes => "trailing_bytes",
            Self::OverlongVarint => "overlong_varint",
            Self::NegativeLength => "negative_length",
            Self::LengthMismatch => "record_length_mismatch",
        }
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

impl std::error::Error for RecordError {}
