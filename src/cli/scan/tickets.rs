//! Finds the tickets in stored batches. A ticket states the size of the value that its producer
//! sent.

use bytes::Bytes;
use sizegate_protocol::codec::Decoders;
use sizegate_ticket::{OpenBatch, OpenBatchError, Ticket};

use crate::cli::claim::tickets::mark_of;

/// The most that one worker decompresses into memory.
const MAX_OPENED_BYTES: u64 = 16 << 20;

/// Returns the size of the largest offloaded value in a batch that contains the ticket header's
/// name. Returns `None` if no record has that header, because the name can also be part of a key or
/// a value. The size is 0 if the tickets cannot be read.
pub(super) fn largest_value_bytes(batch: &Bytes, decoders: &mut Decoders) -> Option<u64> {
    let open = match OpenBatch::open(batch, MAX_OPENED_BYTES, decoders) {
        Ok(open) => open,
        Err(error) => return (error == OpenBatchError::TooLarge).then_some(0),
    };
    let marked = open
        .parts()
        .filter(|(_, parts)| mark_of(&open, parts).is_some());
    let tickets =
        marked.map(|(_, parts)| Ticket::from_json(open.records().get(parts.value?)?).ok());
    tickets
        .map(|ticket| ticket.map_or(0, |ticket| ticket.size))
        .max()
}
