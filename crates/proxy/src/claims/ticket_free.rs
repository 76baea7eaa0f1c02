//! Remembers compressed batches that contain no ticket, so that a replica decodes them only for
//! their first consumer.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use sizegate_protocol::batch::BatchHeader;

/// The number of slots, 512 KiB in total. A new entry replaces the one in its slot.
const SLOTS: usize = 65_536;

/// A fixed-size set of keyed 64-bit hashes.
pub(crate) struct TicketFreeBatches {
    hasher: RandomState,
    slots: Box<[AtomicU64]>,
}

/// The identity of a stored batch. It includes the batch's position, because a producer can choose
/// its fingerprint.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) struct StoredBatch<'a> {
    /// The topic's name, or its id if the name is unknown.
    pub topic: &'a [u8],
    pub partition: i32,
    pub base_offset: i64,
    pub fingerprint: Fingerprint,
}

/// The header fields that distinguish batches, and that the broker keeps unless it rewrites the
/// batch.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) struct Fingerprint {
    crc: u32,
    batch_length: i32,
    max_timestamp_ms: i64,
}

impl Fingerprint {
    pub(crate) const fn of(header: &BatchHeader) -> Self {
        Self {
            crc: header.crc,
            batch_length: header.batch_length,
            max_timestamp_ms: header.max_timestamp_ms,
        }
    }
}

/// The hash of a stored batch's identity. It is never 0, the value of an empty slot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchId(u64);

impl Default for TicketFreeBatches {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl TicketFreeBatches {
    pub(crate) fn id(&self, batch: StoredBatch<'_>) -> BatchId {
        BatchId(self.hasher.hash_one(batch).max(1))
    }

    pub(crate) fn contains(&self, id: BatchId) -> bool {
        self.slot(id).is_some_and(|slot| slot.load(Relaxed) == id.0)
    }

    pub(crate) fn insert(&self, id: BatchId) {
        if let Some(slot) = self.slot(id) {
            slot.store(id.0, Relaxed);
        }
    }

    fn slot(&self, BatchId(hash): BatchId) -> Option<&AtomicU64> {
        self.slots
            .get(usize::try_from(hash.checked_rem(SLOTS as u64)?).ok()?)
    }
}
