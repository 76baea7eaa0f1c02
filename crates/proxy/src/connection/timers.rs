//! A session's timeouts, and the single timer that checks them.
//!
//! Invariant: whenever the session waits, the timer is set no later than its timeout. The timer is not reset for each
//! message. When it fires, it is set again for the remaining time.

use std::future::Future as _;
use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use sizegate_net::deadline_in;
use tokio::time::Sleep;

use super::write_queue::WriteQueue;
use crate::clock;

/// The interval at which an incomplete head is checked, and a blocked connection in a process without a memory limit.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time allowed for a frame's first twelve bytes. They fit into one segment, and no client has a reason to split
/// them.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time that a broker has for a response or for its next part, however short the idle timeout is. It equals
/// the default `request.timeout.ms` of Kafka's clients.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The party that must act next for a session to make progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitingOn {
    /// Every request is answered, and no frame has started.
    Nothing,
    /// The client has to read its responses, or to send the rest of a frame.
    Client,
    /// The broker has to accept a request, or to finish a response.
    Broker,
    /// The proxy has to find memory, reach a verdict or redeem tickets.
    Proxy,
}

/// The timeout state of one session.
pub(super) struct Timers {
    idle_timeout: Duration,
    /// The time of the last activity other than a read. It matters only for the idle timeout.
    last_activity: Instant,
    /// The bytes that both write queues had written at the last check.
    seen_written: u64,
    /// The bytes that a TLS client had sent at the last check.
    seen_encrypted: usize,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer has this task's waker, so that it need not be polled until it has elapsed.
    is_timer_set: bool,
    /// The interval of the checks that the timer is set for, if any.
    interval: Option<Duration>,
}

impl Timers {
    pub(super) fn start(idle_timeout: Duration) -> Self {
        Self {
            idle_timeout,
            last_activity: clock::now(),
            seen_written: 0,
            seen_encrypted: 0,
            timer: Box::pin(tokio::time::sleep(idle_timeout)),
            is_timer_set: false,
            interval: None,
        }
    }

    /// Records progress that was not caused by a read.
    pub(super) fn on_activity(&mut self) {
        self.last_activity = clock::now();
    }

    /// Records the bytes that a TLS client has sent within a request. They are progress even before their record is complete.
    pub(super) fn on_encrypted(&mut self, total_bytes: usize) {
        if std::mem::replace(&mut self.seen_encrypted, total_bytes) != total_bytes {
            self.on_activity();
        }
    }

    /// Returns whether the timer has fired. Otherwise, the task is woken when it does.
    pub(super) fn is_due(&mut self, cx: &mut Context<'_>) -> bool {
        if self.is_timer_set && !self.timer.is_elapsed() {
            return false;
        }
        self.is_timer_set = true;
        self.timer.as_mut().poll(cx).is_ready()
    }

    /// Returns how much longer the session may stay inactive, or `None` if it has timed out.
    pub(super) fn time_left(
        &mut self,
        waiting_on: WaitingOn,
        last_read: Instant,
        queues: [&WriteQueue; 2],
    ) -> Option<Duration> {
        let timeout = match waiting_on {
            // Each of the proxy's own waits has its own timeout.
            WaitingOn::Proxy => Duration::MAX,
            WaitingOn::Broker => self.idle_timeout.max(RESPONSE_TIMEOUT),
            WaitingOn::Client | WaitingOn::Nothing => self.idle_timeout,
        };
        let remaining = timeout.saturating_sub(self.inactive_for(last_read, queues));
        (!remaining.is_zero()).then_some(remaining)
    }

    /// Returns the time since the last read, write or other activity.
    fn inactive_for(&mut self, last_read: Instant, queues: [&WriteQueue; 2]) -> Duration {
        let written = queues.iter().map(|queue| queue.written());
        let written = written.fold(0, u64::saturating_add);
        let has_queued = queues.iter().any(|queue| !queue.is_empty());
        if std::mem::replace(&mut self.seen_written, written) != written && has_queued {
            // The peer is reading, although slowly.
            self.on_activity();
        }
        clock::since(self.last_activity.max(last_read))
    }

    /// Sets the timer to `remaining`, or to the interval of the checks that are needed.
    pub(super) fn rearm(&mut self, remaining: Duration, interval: Option<Duration>) {
        self.interval = interval;
        self.set_timer(
            interval
                .unwrap_or(remaining)
                .min(remaining)
                .min(self.idle_timeout),
        );
    }

    /// Shortens the timer, unless it is set for checks at least this often.
    pub(super) fn watch(&mut self, interval: Duration) {
        if self.interval.is_none_or(|current| current > interval) {
            self.rearm(interval, Some(interval));
        }
    }

    fn set_timer(&mut self, after: Duration) {
        self.timer.as_mut().reset(deadline_in(after));
        self.is_timer_set = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::from_secs(20);

    /// Returns whether a session that has been inactive for this long stays open.
    fn stays_open(inactive: Duration, waiting_on: WaitingOn) -> bool {
        let mut timers = Timers::start(IDLE);
        let since = clock::now().checked_sub(inactive).unwrap();
        timers.last_activity = since;
        let (to_client, to_broker) = Default::default();
        let remaining = timers.time_left(waiting_on, since, [&to_client, &to_broker]);
        remaining.is_some()
    }

    #[tokio::test]
    async fn idle_and_broker_timeouts_apply_separately_and_proxy_work_never_times_out() {
        let second = Duration::from_secs(1);
        for (waiting_on, timeout) in [
            (WaitingOn::Nothing, IDLE),
            (WaitingOn::Client, IDLE),
            (WaitingOn::Broker, RESPONSE_TIMEOUT),
        ] {
            assert!(stays_open(timeout - second, waiting_on), "{waiting_on:?}");
            assert!(!stays_open(timeout, waiting_on), "{waiting_on:?}");
        }
        assert!(stays_open(RESPONSE_TIMEOUT * 10, WaitingOn::Proxy));
    }
}
