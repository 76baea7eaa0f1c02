//! A fixed amount of memory from which work reserves all that it needs at once, in FIFO order.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of bytes per permit.
const UNIT_BYTES: u64 = 1024;

/// A pool of memory. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    units: u32,
}

impl Pool {
    pub(crate) fn new(bytes: u64) -> Self {
        let units = u32::try_from(bytes / UNIT_BYTES)
            .unwrap_or(u32::MAX)
            .clamp(1, u32::MAX / 8);
        Self {
            free: Arc::new(Semaphore::new(units as usize)),
            units,
        }
    }

    pub(crate) fn capacity_bytes(&self) -> u64 {
        u64::from(self.units).saturating_mul(UNIT_BYTES)
    }

    /// Reserves memory. A request for more than the pool reserves the whole pool. Returns `None` if the deadline passes
    /// first.
    pub(crate) async fn reserve(
        &self,
        bytes: u64,
        deadline: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.free).acquire_many_owned(units.min(self.units));
        tokio::time::timeout_at(deadline.into(), room)
            .await
            .ok()?
            .ok()
    }
}
