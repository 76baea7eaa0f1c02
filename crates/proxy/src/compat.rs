//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::time::Instant;

use tokio::sync::OwnedSemaphorePermit;

use crate::claims::Claims;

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
