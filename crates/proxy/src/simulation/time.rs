//! The simulated time of a run, in the resolution of Tokio's timers.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// A point in time, in milliseconds since the start of the run.
pub(super) type Time = u64;

/// The time of an event that has not happened.
pub(super) const NEVER: Time = u64::MAX;

/// The clock of one run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock(Instant);

impl Clock {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn now(self) -> Time {
        self.0.elapsed().as_millis() as Time
    }

    pub(super) async fn sleep_until(self, time: Time) {
        if time == NEVER {
            return std::future::pending().await;
        }
        tokio::time::sleep_until(self.0 + Duration::from_millis(time)).await;
    }
}

pub(super) async fn sleep(duration_ms: u64) {
    tokio::time::sleep(Duration::from_millis(duration_ms)).await;
}

pub(super) fn overlap(a: &RangeInclusive<Time>, b: &RangeInclusive<Time>) -> bool {
    a.start() <= b.end() && b.start() <= a.end()
}

/// Formats a time or a duration in seconds.
pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{:03} s", ms / 1000, ms % 1000)
}
