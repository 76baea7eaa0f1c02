//! Finds the batches of a partition that may contain tickets, and describes the result of verifying
//! them.

use bytes::Bytes;
use sizegate_protocol::batch::{BatchPrefix, prefix};
use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{SearchResult, TicketVerifyError, search};

use crate::memory::budget::NoMemory;

/// The result of verifying a partition's batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Verified {
    /// At least one record is a valid ticket.
    pub has_valid: bool,
    /// The first record that has the header and is not a valid ticket.
    pub first_invalid: Option<(u32, TicketVerifyError)>,
}

/// The reason why batches could not be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VerifyError {
    /// A batch that may contain the header is too large to be decompressed.
    TooLarge,
    /// The cluster id or the memory was not available in time.
    Unavailable,
}

impl From<NoMemory> for VerifyError {
    fn from(error: NoMemory) -> Self {
        match error {
            NoMemory::NeverFits => Self::TooLarge,
            NoMemory::Unavailable => Self::Unavailable,
        }
    }
}

/// Iterates over the whole batches at the front of `records`.
pub(crate) fn whole_batches(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let BatchPrefix::Whole { bytes, .. } = prefix(records) else {
            return None;
        };
        let (batch, rest) = records.split_at_checked(bytes)?;
        records = rest;
        Some(batch)
    })
}

/// Returns the batches in which the header's name occurs, each with its decompressed size.
pub(crate) fn marked_batches(
    records: &Bytes,
    budget_bytes: &mut u64,
    decoders: &mut Decoders,
) -> Result<Vec<(Bytes, u64)>, VerifyError> {
    let mut marked_batches = Vec::new();
    for batch in whole_batches(records) {
        match search(batch, budget_bytes, decoders) {
            SearchResult::Absent => {}
            SearchResult::Found { decoded_bytes } => {
                marked_batches.push((records.slice_ref(batch), decoded_bytes));
            }
            SearchResult::Incomplete => return Err(VerifyError::TooLarge),
        }
    }
    Ok(marked_batches)
}
