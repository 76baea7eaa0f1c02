//! Pauses the Metadata requests without a login to a listener that keeps closing the connection
//! instead of answering them.
//!
//! A listener that requires SASL does that, and its broker logs a failed login each time.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_protocol::count::Count as _;

/// The number of consecutive closes after which an address is paused.
const MAX_CLOSES: u64 = 5;
/// The time for which the closes must continue if the cluster has answered without a login before.
/// A broker that restarts closes connections too, and a pause would then turn off the control plane
/// for minutes.
const RESTART_GRACE: Duration = Duration::from_mins(1);
/// The interval between the requests to a paused address.
const PAUSE: Duration = Duration::from_mins(5);

/// The addresses that closed the connection at their last Metadata request without a login.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Whether any address has ever answered.
    has_answered: bool,
    streaks: HashMap<HostPort, Streak>,
}

/// The consecutive closes of one address.
#[derive(Debug)]
struct Streak {
    closes: u64,
    first_at: Instant,
    last_at: Instant,
    is_paused: bool,
}

impl Rejections {
    /// Returns whether Metadata must not be sent to this address now.
    pub(crate) fn is_paused(&self, address: &HostPort, now: Instant) -> bool {
        let state = self.0.lock();
        let streak = state.streaks.get(address);
        streak.is_some_and(|streak| streak.is_paused && now.duration_since(streak.last_at) < PAUSE)
    }

    /// Records that the address closed the connection instead of answering.
    pub(crate) fn record_close(&self, address: &HostPort, now: Instant) {
        let mut state = self.0.lock();
        let has_answered = state.has_answered;
        // Brokers can change their addresses, so those that are no longer tried are forgotten.
        state
            .streaks
            .retain(|_, streak| now.duration_since(streak.last_at) < PAUSE.saturating_mul(2));
        let streak = state.streaks.entry(address.clone()).or_insert(Streak {
            closes: 0,
            first_at: now,
            last_at: now,
            is_paused: false,
        });
        streak.closes.increment();
        streak.last_at = now;
        streak.is_paused = streak.closes >= MAX_CLOSES
            && (!has_answered || now.duration_since(streak.first_at) >= RESTART_GRACE);
    }

    /// Records that the address answered.
    pub(crate) fn record_answer(&self, address: &HostPort) {
        let mut state = self.0.lock();
        state.has_answered = true;
        state.streaks.remove(address);
    }

    /// Records that the address did not even answer ApiVersions. Its broker may return with other
    /// listeners.
    pub(crate) fn record_outage(&self, address: &HostPort) {
        self.0.lock().streaks.remove(address);
    }

    /// Lets every paused address have its next request now.
    pub(crate) fn retry_now(&self) {
        for streak in self.0.lock().streaks.values_mut() {
            streak.is_paused = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> HostPort {
        HostPort {
            host: "kafka".to_owned(),
            port,
        }
    }

    /// Tries to send one request per second to a listener that always closes the connection.
    /// Returns the seconds at which the listener's address was not paused, so that a request was
    /// sent.
    fn requests_in(rejections: &Rejections, start: Instant, seconds: u64) -> Vec<u64> {
        let is_sent = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let is_sent = !rejections.is_paused(&address(1), now);
            if is_sent {
                rejections.record_close(&address(1), now);
            }
            is_sent
        };
        (0..seconds).filter(is_sent).collect()
    }

    #[test]
    fn after_five_closes_an_address_gets_one_request_in_five_minutes() {
        let rejections = Rejections::default();
        let start = Instant::now();
        let sent = requests_in(&rejections, start, 1_000);
        assert_eq!(sent, [0, 1, 2, 3, 4, 304, 604, 904]);
        assert!(!rejections.is_paused(&address(2), start));
    }

    #[test]
    fn a_cluster_that_has_answered_is_paused_only_after_a_minute_of_closes() {
        let rejections = Rejections::default();
        rejections.record_answer(&address(1));
        let sent = requests_in(&rejections, Instant::now(), 400);
        assert_eq!(sent, Vec::from_iter((0..=60).chain([360])));
    }

    #[test]
    fn a_reload_allows_one_request_and_an_outage_starts_the_count_again() {
        let rejections = Rejections::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        requests_in(&rejections, start, 10);
        rejections.retry_now();
        assert_eq!(requests_in(&rejections, after(10), 10), [0]);
        rejections.record_outage(&address(1));
        assert_eq!(requests_in(&rejections, after(20), 10), [0, 1, 2, 3, 4]);
    }
}
