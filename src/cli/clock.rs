//! Converts the system's time to Kafka's timestamps.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the current time in milliseconds since the Unix epoch.
pub(super) fn now_ms() -> i64 {
    epoch_ms(SystemTime::now())
}

/// Returns a time in milliseconds since the Unix epoch.
pub(super) fn epoch_ms(time: SystemTime) -> i64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}
