//! Bounds the time that a request spends on verification, diverting and offloading.

use std::time::{Duration, Instant};

/// The maximum time that a client waits for an offload. It is below the 30 s request timeout of most clients.
const MAX_OFFLOAD_TIME: Duration = Duration::from_secs(24);

/// Returns the deadline for an offload: the request's timeout, capped at [`MAX_OFFLOAD_TIME`].
pub(crate) fn deadline(arrived: Instant, timeout_ms: i32) -> Instant {
    let timeout = u64::try_from(timeout_ms).ok().filter(|millis| *millis > 0);
    let wait = timeout
        .map_or(MAX_OFFLOAD_TIME, Duration::from_millis)
        .min(MAX_OFFLOAD_TIME);
    arrived.checked_add(wait).unwrap_or(arrived)
}
