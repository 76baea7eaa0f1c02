//! Converts timeouts into deadlines, and divides a timeout among attempts.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

/// The longest timeout. The configuration accepts no duration above a year.
const MAX_TIMEOUT: Duration = Duration::from_hours(366 * 24);

/// Returns the instant at which `timeout` expires if it starts now.
#[inline]
pub fn deadline_in(timeout: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(timeout.min(MAX_TIMEOUT)).unwrap_or(now)
}

/// Returns an equal share of the `remaining` time for each of the `untried` attempts.
pub fn time_per_attempt(remaining: Duration, untried: usize) -> Duration {
    let untried = u32::try_from(untried).unwrap_or(u32::MAX);
    remaining.checked_div(untried).unwrap_or(remaining)
}

/// Returns the error for an expired deadline.
pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "timed out")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_divided_evenly_among_the_remaining_attempts() {
        let remaining = Duration::from_secs(9);
        assert_eq!(time_per_attempt(remaining, 3), Duration::from_secs(3));
        assert_eq!(time_per_attempt(remaining, 1), remaining);
        assert_eq!(time_per_attempt(remaining, 0), remaining);
    }

    #[test]
    fn the_maximum_timeout_does_not_overflow_the_deadline() {
        assert!(deadline_in(Duration::MAX) > Instant::now());
    }
}
