//! A fixed amount of memory from which work reserves all that it needs at once, in FIFO order.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of bytes per permit.
const UNIT_BYTES: usize = 1024;

/// A pool of memory. Clones share it. Work that is larger than the pool takes all of it, and so
/// runs alone.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    units: u32,
}

impl Pool {
    pub(crate) fn new(bytes: usize) -> Self {
        let units = u32::try_from(bytes / UNIT_BYTES)
            .unwrap_or(u32::MAX)
            .clamp(1, u32::MAX / 8);
        Self {
            free: Arc::new(Semaphore::new(units as usize)),
            units,
        }
    }

    pub(crate) const fn capacity_bytes(&self) -> usize {
        (self.units as usize).saturating_mul(UNIT_BYTES)
    }

    /// Waits for memory. The semaphore is never closed, so this always yields a permit.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free)
            .acquire_many_owned(self.units_for(bytes))
            .await
            .ok()
    }

    fn units_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT_BYTES))
            .unwrap_or(u32::MAX)
            .min(self.units)
    }
}

/// Converts a size, saturating on a 32-bit system.
pub(crate) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
