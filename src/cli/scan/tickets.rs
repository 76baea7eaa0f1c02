//! Detects tickets in stored batches. Their sizes say nothing about the values that producers sent.

use bytes::Bytes;
use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{OpenBatch, OpenBatchError};

use crate::cli::claim::tickets::mark_of;

/// The most that one worker decompresses into memory.
const MAX_OPENED_BYTES: u64 = 16 << 20;

/// Returns whether a batch in which the name of the ticket header occurs has a record with that header. The name can also be part
/// of a key or a value. A batch that is too large to open counts as having one.
pub(super) fn has_ticket(batch: &Bytes, decoders: &mut Decoders) -> bool {
    match OpenBatch::open(batch, MAX_OPENED_BYTES, decoders) {
        Ok(open) => open
            .parts()
            .any(|(_, parts)| mark_of(&open, &parts).is_some()),
        Err(error) => error == OpenBatchError::TooLarge,
    }
}
