//! The prefix common to all batch and message formats: offset, length and magic are always at the
//! same positions.

use crate::wire::record_batch::{BATCH_LENGTH_AT, LOG_OVERHEAD_BYTES, MAGIC_AT, MIN_LENGTH};
use crate::wire::{Malformed, MalformedReason};

/// The result of looking for a batch, as a broker does (`ByteBufferLogInputStream.nextBatch`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchPrefix {
    /// The input ends before the batch does.
    Cut,
    /// A complete batch or message.
    Whole {
        /// The format version: 0, 1 or 2.
        magic: i8,
        /// The total size, including the offset and length fields.
        bytes: usize,
    },
    /// The length or magic is invalid.
    Broken(Malformed),
    /// The length overflows a Java `int`. The broker does not expect this and fails the whole
    /// request.
    Overflowing,
}

/// Looks for a batch at the start of `bytes`.
#[inline]
pub fn prefix(bytes: &[u8]) -> BatchPrefix {
    let Some(length) = bytes.get(BATCH_LENGTH_AT..).and_then(<[u8]>::first_chunk) else {
        return BatchPrefix::Cut;
    };
    let length = i32::from_be_bytes(*length);
    if length < MIN_LENGTH {
        return BatchPrefix::Broken(Malformed::new(
            "message_size",
            MalformedReason::InvalidValue,
        ));
    }
    let Some(&[magic]) = bytes.get(MAGIC_AT..).and_then(<[u8]>::first_chunk) else {
        return BatchPrefix::Cut;
    };
    if !matches!(magic, 0..=2) {
        return BatchPrefix::Broken(Malformed::new("magic", MalformedReason::InvalidValue));
    }
    let whole = length
        .checked_add(LOG_OVERHEAD_BYTES as i32)
        .and_then(|whole| usize::try_from(whole).ok());
    match whole {
        None => BatchPrefix::Overflowing,
        Some(whole) if whole > bytes.len() => BatchPrefix::Cut,
        Some(whole) => BatchPrefix::Whole {
            magic: i8::from_be_bytes([magic]),
            bytes: whole,
        },
    }
}
