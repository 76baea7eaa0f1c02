//! Verifies the records that have the ticket header in the batches of one partition, on a blocking thread.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use sizegate_protocol::batch::{Prefix, prefix};
use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{Keys, OpenBatch, Refuted, Search, search, tickets};

use super::Claims;
use crate::Shared;

/// The result of verifying a partition's batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Verified {
    /// At least one record is a valid ticket.
    pub has_valid: bool,
    /// The first record that has the header and is not a valid ticket.
    pub first_invalid: Option<(u32, Refuted)>,
}

/// The reason why batches could not be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VerifyError {
    /// A batch that may contain the header is too large to be decompressed.
    TooLarge,
    /// The cluster id or the memory was not available in time.
    Unavailable,
}

/// Iterates over the whole batches at the front of `records`.
pub(crate) fn whole_batches(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let Prefix::Whole { bytes, .. } = prefix(records) else {
            return None;
        };
        let (batch, rest) = records.split_at_checked(bytes)?;
        records = rest;
        Some(batch)
    })
}

impl Claims {
    /// Verifies `records` for a topic, and subtracts the bytes that it searches from `budget_bytes`.
    pub(crate) async fn verify(
        &self,
        shared: &Shared,
        records: Bytes,
        (topic, keys): (&Arc<str>, &Arc<Keys>),
        budget_bytes: &mut u64,
        deadline: Instant,
    ) -> Result<Verified, VerifyError> {
        let mut budget = *budget_bytes;
        let searching =
            shared.run_blocking(move || (marked_batches(&records, &mut budget), budget));
        let (marked_batches, budget) = searching.await.ok_or(VerifyError::Unavailable)?;
        *budget_bytes = budget;
        let mut verified = Verified::default();
        for (batch, decoded_bytes) in marked_batches? {
            if decoded_bytes > self.max_opened_bytes() {
                return Err(VerifyError::TooLarge);
            }
            let namespace = self.namespace(&shared.cluster);
            let namespace = namespace.ok_or(VerifyError::Unavailable)?;
            let room = self.room(decoded_bytes, deadline).await;
            let room = room.ok_or(VerifyError::Unavailable)?;
            let (topic, keys) = (Arc::clone(topic), Arc::clone(keys));
            let checking = shared.run_blocking(move || {
                // A batch that cannot be opened is delivered unchanged, so it cannot block consumers.
                if let Ok(batch) = OpenBatch::open(&batch, u64::MAX, &mut Decoders::new()) {
                    for marked in tickets(&batch, &topic, &namespace, &keys) {
                        verified.has_valid |= marked.ticket.is_ok();
                        let invalid = marked.ticket.err().map(|why| (marked.record, why));
                        verified.first_invalid = verified.first_invalid.or(invalid);
                    }
                }
                drop(room);
                verified
            });
            verified = checking.await.ok_or(VerifyError::Unavailable)?;
        }
        Ok(verified)
    }
}

/// Returns the batches in which the header's name occurs, each with its decompressed size.
fn marked_batches(
    records: &Bytes,
    budget_bytes: &mut u64,
) -> Result<Vec<(Bytes, u64)>, VerifyError> {
    let mut decoders = Decoders::new();
    let mut marked_batches = Vec::new();
    for batch in whole_batches(records) {
        match search(batch, budget_bytes, &mut decoders) {
            Search::Absent => {}
            Search::Found { decoded_bytes } => {
                marked_batches.push((records.slice_ref(batch), decoded_bytes));
            }
            Search::Incomplete => return Err(VerifyError::TooLarge),
        }
    }
    Ok(marked_batches)
}
