//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use sizegate_ticket::ObjectKey;
use tokio::sync::OwnedSemaphorePermit;

use crate::{Failure, ObjectInfo, PendingValue, RetryPolicy, Store, ValueReader};

#[doc(hidden)]
impl Failure {
    #[deprecated(note = "renamed to `log_fields`")]
    pub fn told(&self) -> (&str, &str, &str) {
        self.log_fields()
    }
}

#[doc(hidden)]
impl Store {
    #[deprecated(note = "renamed to `with_retry_policy`")]
    pub fn with_patience(self, patience: RetryPolicy) -> Self {
        self.with_retry_policy(patience)
    }

    #[deprecated(note = "renamed to `locate`")]
    pub async fn look(&self, key: &ObjectKey) -> Result<Option<ObjectInfo>, Failure> {
        self.locate(key).await
    }
}

#[doc(hidden)]
impl ValueReader {
    #[deprecated(note = "renamed to `try_reserve`")]
    pub fn try_room(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.try_reserve(bytes)
    }

    #[deprecated(note = "renamed to `reserve`")]
    pub async fn room(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.reserve(bytes).await
    }

    #[deprecated(note = "renamed to `capacity_bytes`")]
    pub fn room_bytes(&self) -> u64 {
        self.capacity_bytes()
    }
}

#[doc(hidden)]
impl PendingValue {
    #[deprecated(note = "renamed to `last_failure`")]
    pub fn failing(&self) -> Option<Failure> {
        self.last_failure()
    }
}
