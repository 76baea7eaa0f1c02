//! The sizes of a record and the errors of parsing one. Record content is never kept or copied.

use std::fmt;

/// The sizes of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecordSizes {
    /// The encoded size, including the length varint.
    pub record_bytes: u64,
    /// The size that the Java producer compares with `max.request.size` (`DefaultRecord.recordSizeUpperBound` + 61).
    pub estimate_bytes: u64,
    /// The size of the key; 0 if it is null.
    pub key_bytes: u64,
    /// The size of the value; 0 if it is null.
    pub value_bytes: u64,
    /// The total size of the header names and values, excluding their length varints.
    pub headers_bytes: u64,
    /// The timestamp relative to the batch's base timestamp. For a magic 0 or 1 message, the absolute timestamp.
    pub timestamp_delta: i64,
}

/// The reason why a record cannot be parsed. The set is fixed because it is used as a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    /// The input ends inside a record, or before the declared number of records.
    Truncated,
    /// Bytes follow the last declared record.
    TrailingBytes,
    /// A varint is longer than its type allows.
    OverlongVarint,
    /// A record length, header count or header name length is negative.
    NegativeLength,
    /// The record's fields do not add up to its declared length.
    LengthMismatch,
}

impl RecordError {
    /// Returns the name used in metric labels and log fields.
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
