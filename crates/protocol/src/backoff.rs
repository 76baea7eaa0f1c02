//! Exponential backoff with optional jitter. This module only computes delays; the caller does the
//! waiting.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// A sequence of retry delays that starts at an initial delay and doubles up to a maximum.
///
/// ```
/// use std::time::Duration;
///
/// use sizegate_protocol::backoff::Backoff;
///
/// let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3));
/// let seconds = [(); 4].map(|()| backoff.next_delay().as_secs());
/// assert_eq!(seconds, [1, 2, 3, 3]);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a sequence whose first delay is `initial`. Every later delay is at most `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self {
            initial,
            max,
            next: initial,
        }
    }

    /// Returns the next delay and doubles the one after it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }

    /// Returns the next delay, shortened by `jitter`. Jitter does not affect later delays.
    pub fn next_jittered(&mut self, jitter: Jitter) -> Duration {
        jitter.apply(self.next_delay())
    }

    /// Restarts the sequence at the initial delay.
    pub const fn reset(&mut self) {
        self.next = self.initial;
    }
}

/// A random shortening of a delay, which keeps many clients from retrying at the same moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jitter {
    /// Between 0 and 100 % of the delay.
    Full,
    /// Between 50 and 100 % of the delay, so a doubled delay is never shorter than the one before
    /// it.
    Half,
    /// Between 80 and 100 % of the delay.
    Fifth,
}

impl Jitter {
    /// Returns `delay` shortened by a uniformly distributed random amount.
    pub fn apply(self, delay: Duration) -> Duration {
        // Every `RandomState` has different keys, which is random enough to spread retries.
        let random = RandomState::new().hash_one(()) as u32;
        self.shorten(delay, f64::from(random) / f64::from(u32::MAX))
    }

    /// Removes `fraction` (0 to 1) of the largest amount that this jitter may remove.
    fn shorten(self, delay: Duration, fraction: f64) -> Duration {
        let range = match self {
            Self::Full => 1.0,
            Self::Half => 0.5,
            Self::Fifth => 0.2,
        };
        let removed = Duration::try_from_secs_f64(delay.as_secs_f64() * range * fraction);
        delay.saturating_sub(removed.unwrap_or(delay))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_the_maximum_and_restart_after_a_reset() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        for _ in 0..2 {
            let seconds = [(); 5].map(|()| backoff.next_delay().as_secs());
            assert_eq!(seconds, [1, 2, 4, 5, 5]);
            backoff.reset();
        }
    }

    #[test]
    fn the_maximum_does_not_shorten_the_initial_delay() {
        let mut backoff = Backoff::new(3 * SECOND, SECOND);
        assert_eq!(backoff.next_delay(), 3 * SECOND);
        assert_eq!(backoff.next_delay(), SECOND);
    }

    #[test]
    fn jitter_varies_within_its_range() {
        for (jitter, min_millis) in [(Jitter::Full, 0), (Jitter::Half, 500), (Jitter::Fifth, 800)] {
            let min = Duration::from_millis(min_millis);
            assert_eq!(jitter.shorten(SECOND, 0.0), SECOND);
            assert_eq!(jitter.shorten(SECOND, 1.0), min);
            let delays: HashSet<_> = (0..100).map(|_| jitter.apply(SECOND)).collect();
            assert!(delays.len() > 90, "{jitter:?}");
            assert!(delays.iter().all(|delay| (min..=SECOND).contains(delay)));
        }
    }

    #[test]
    fn jitter_does_not_affect_later_delays() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        backoff.next_jittered(Jitter::Full);
        assert_eq!(backoff.next_delay(), 2 * SECOND);
    }

    #[test]
    fn the_longest_delay_does_not_overflow() {
        let mut backoff = Backoff::new(Duration::MAX, Duration::MAX);
        backoff.next_jittered(Jitter::Full);
        assert_eq!(backoff.next_delay(), Duration::MAX);
        assert_eq!(Jitter::Full.shorten(Duration::MAX, 1.0), Duration::ZERO);
    }
}
