//! The single timer at which a session is checked, and the time since its last activity.
//!
//! Invariant: whenever the session waits, the timer is set no later than its timeout. The timer is
//! not reset for each message. When it fires, it is set again for the remaining time.

use std::future::Future as _;
use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use sizegate_net::deadline_in;
use tokio::time::Sleep;

use super::write_queue::WriteQueue;
use crate::clock;

/// The interval at which an incomplete head is checked, and a blocked connection in a process
/// without a memory limit.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the checks during an upload or a drain, and of a blocked connection within a
/// memory limit.
pub(super) const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The party that must act next for a session to make progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WaitingOn {
    /// Every request is answered, and no frame has started.
    #[default]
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

    /// Records the bytes that a TLS client has sent within a request. They are progress even before
    /// their record is complete.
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

    /// Returns the time since the last read, write or other activity.
    pub(super) fn inactive_for(
        &mut self,
        last_read: Instant,
        queues: [&WriteQueue; 2],
    ) -> Duration {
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
