//! Bounds the time that a request spends on verification, diverting and offloading.

use std::time::{Duration, Instant};

use sizegate_policy::MAX_REWRITE_TIME;

use crate::clock;

/// Returns the deadline for a step that starts now: the request's timeout, capped at
/// [`MAX_REWRITE_TIME`]. As at a broker, the time that a request has waited for its turn does not
/// count.
pub(crate) fn deadline(timeout_ms: i32) -> Instant {
    let timeout = u64::try_from(timeout_ms).ok().filter(|millis| *millis > 0);
    after(
        timeout
            .map_or(MAX_REWRITE_TIME, Duration::from_millis)
            .min(MAX_REWRITE_TIME),
    )
}

pub(crate) fn after(wait: Duration) -> Instant {
    let now = clock::now();
    now.checked_add(wait).unwrap_or(now)
}
