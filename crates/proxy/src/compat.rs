//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::sync::Arc;
use std::time::Instant;

use prometheus::IntCounter;
use sizegate_config::MemoryPools;
use tokio::sync::OwnedSemaphorePermit;

use crate::claims::Claims;
use crate::memory::budget::{Admission, Budget, Lease, Purpose};

#[doc(hidden)]
impl Budget {
    pub fn new(limit: usize, waits: IntCounter) -> Arc<Self> {
        Self::with_pools(
            MemoryPools::without_limit(limit as u64, u64::MAX),
            false,
            waits,
        )
    }

    pub fn try_admit(self: &Arc<Self>, bytes: usize) -> Option<Lease> {
        self.try_reserve(self.purpose_of(bytes), bytes, 0)
    }

    pub fn admit(self: &Arc<Self>, bytes: usize) -> Admission {
        self.reserve(self.purpose_of(bytes), bytes, 0)
    }

    fn purpose_of(&self, frame_bytes: usize) -> Purpose {
        if frame_bytes <= self.max_ordinary_bytes() {
            Purpose::Ordinary(None)
        } else {
            Purpose::Large(None)
        }
    }
}

#[doc(hidden)]
impl Claims {
    #[deprecated(note = "renamed to `offload_pool_bytes`")]
    pub fn lane_bytes(&self) -> u64 {
        self.offload_pool_bytes()
    }

    #[deprecated(note = "renamed to `reserve_offload_memory`")]
    pub async fn room(&self, bytes: u64, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        self.reserve_offload_memory(bytes, deadline).await
    }
}
