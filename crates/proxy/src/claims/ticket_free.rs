//! Remembers compressed batches that contain no ticket, so that they are decoded once rather than once per consumer.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The number of slots, 512 KiB in total. A new entry replaces the one in its slot.
const SLOTS: usize = 65_536;

/// A fixed-size set of keyed 64-bit hashes.
pub(crate) struct TicketFreeBatches {
    hasher: RandomState,
    slots: Box<[AtomicU64]>,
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
    /// Hashes a batch's `identity`, which must include its topic, partition and offset, because a producer can choose
    /// the CRC.
    pub(crate) fn id(&self, identity: impl Hash) -> BatchId {
        BatchId(self.hasher.hash_one(identity).max(1))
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
