//! The errors of parsing a record.

use std::fmt;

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
