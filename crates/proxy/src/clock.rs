//! Reads Tokio's clock, which is the system's monotonic clock unless a test has paused it.
//!
//! Use these functions instead of [`Instant::now`] and [`Instant::elapsed`], so that the code also
//! runs in simulated time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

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

/// Returns the Unix time of `earlier` in milliseconds. Only the store's wall clock is simulated, so
/// no verdict may depend on this one.
pub(crate) fn unix_ms(earlier: Instant) -> i64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(now.saturating_sub(since(earlier)).as_millis()).unwrap_or(i64::MAX)
}
