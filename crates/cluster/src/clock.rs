//! Reads Tokio's clock, which is the system's monotonic clock unless a test has paused it.
//!
//! Use these functions instead of [`Instant::now`] and [`Instant::elapsed`], so that the code also
//! runs in simulated time.

use std::time::{Duration, Instant};

/// Returns the current time.
#[inline]
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the time that has passed since `earlier`.
#[inline]
pub(crate) fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}
