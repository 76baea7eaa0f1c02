//! Keeps a session's time: when something last happened, how long it may be quiet, and the timer that looks again.
//!
//! Invariant: the timer is set whenever the session waits, no later than its patience ends. It is not set again for every
//! message: once it is over, it is set for what is left.

use std::future::Future as _;
use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use sizegate_net::deadline_in;
use tokio::time::Sleep;

use super::UnderWay;
use crate::connection::write_queue::WriteQueue;

/// A frame of which less than [`STALL_BYTES`] has come in this time is given up when others wait for its memory.
pub(crate) const STALL: Duration = Duration::from_secs(10);
/// How often a frame that is half here is looked at.
const STALL_CHECK: Duration = Duration::from_secs(1);
/// Slower than this a frame of more than some hundred KiB never comes to its end before its client gives up
/// (`request.timeout.ms`, 30 s).
pub(crate) const STALL_BYTES: usize = 64 * 1024;
/// A frame that takes longer than this is given up when others wait for its memory: its client has given up too.
pub(crate) const LONGEST_GATHERING: Duration = Duration::from_secs(60);
/// How long a frame's first twelve bytes may take: they fit into one segment, and nobody has a reason to split them.
pub(crate) const HEAD: Duration = Duration::from_secs(5);
/// A broker is given this long for a response, or for more of one, however short the idle timeout: what Kafka's clients
/// give it (`request.timeout.ms`).
const RESPONSE: Duration = Duration::from_secs(30);

/// The time of one session.
pub(crate) struct Clock {
    idle_timeout: Duration,
    /// When something was last read.
    pub read_at: Instant,
    /// When something else was last done: it counts for the idle timeout only.
    acted_at: Instant,
    /// What both write queues had written when the timer last looked.
    seen_written: u64,
    timer: Pin<Box<Sleep>>,
    /// The timer's waker is this task's: it need not be polled again until it has elapsed.
    is_timer_set: bool,
    /// The timer looks after half a frame.
    is_watching: bool,
}

impl Clock {
    /// A session begins.
    pub(crate) fn start(idle_timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            idle_timeout,
            read_at: now,
            acted_at: now,
            seen_written: 0,
            timer: Box::pin(tokio::time::sleep(idle_timeout)),
            is_timer_set: false,
            is_watching: false,
        }
    }

    /// Something was read.
    pub(crate) fn on_read(&mut self) {
        self.read_at = Instant::now();
    }

    /// Something was done that nobody sent.
    pub(crate) fn on_act(&mut self) {
        self.acted_at = Instant::now();
    }

    /// It is time to look. Else this task is woken when it is.
    pub(crate) fn is_due(&mut self, cx: &mut Context<'_>) -> bool {
        if self.is_timer_set && !self.timer.is_elapsed() {
            return false;
        }
        self.is_timer_set = true;
        self.timer.as_mut().poll(cx).is_ready()
    }

    /// How much longer nothing may come, leave or be done here. `None`: the session has been idle for too long.
    pub(crate) fn patience_left(
        &mut self,
        under_way: UnderWay,
        queues: [&WriteQueue; 2],
    ) -> Option<Duration> {
        let patience = match under_way {
            // Each of these waits has an end of its own.
            UnderWay::Ours => Duration::MAX,
            UnderWay::Brokers => self.idle_timeout.max(RESPONSE),
            UnderWay::Clients | UnderWay::Nothing => self.idle_timeout,
        };
        let left = patience.saturating_sub(self.quiet_for(queues));
        (!left.is_zero()).then_some(left)
    }

    /// For how long nothing came, nothing left and nothing was done here.
    fn quiet_for(&mut self, queues: [&WriteQueue; 2]) -> Duration {
        let written = queues.iter().map(|queue| queue.written());
        let written = written.fold(0, u64::saturating_add);
        let waits = queues.iter().any(|queue| !queue.is_empty());
        if std::mem::replace(&mut self.seen_written, written) != written && waits {
            // Whoever it waits for reads, if slowly.
            self.on_act();
        }
        self.acted_at.max(self.read_at).elapsed()
    }

    /// Looks again when this much patience has ended, or sooner.
    pub(crate) fn look_again(&mut self, left: Duration, is_half_here: bool) {
        self.is_watching = is_half_here;
        let left = left.min(self.idle_timeout);
        self.set_timer(if is_half_here {
            STALL_CHECK.min(left)
        } else {
            left
        });
    }

    /// Part of a frame is here: look after it sooner than after an idle connection.
    pub(crate) fn watch_for_stall(&mut self) {
        if !self.is_watching {
            self.is_watching = true;
            self.set_timer(STALL_CHECK.min(self.idle_timeout));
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

    /// Whether a session that has been quiet for so long may go on.
    fn may_go_on(quiet: Duration, under_way: UnderWay) -> bool {
        let mut clock = Clock::start(IDLE);
        let since = Instant::now().checked_sub(quiet).unwrap();
        (clock.read_at, clock.acted_at) = (since, since);
        let (to_client, to_upstream) = Default::default();
        let left = clock.patience_left(under_way, [&to_client, &to_upstream]);
        left.is_some()
    }

    #[tokio::test]
    async fn a_broker_is_given_longer_than_an_idle_client_and_our_own_work_has_no_end_here() {
        let second = Duration::from_secs(1);
        for (under_way, patience) in [
            (UnderWay::Nothing, IDLE),
            (UnderWay::Clients, IDLE),
            (UnderWay::Brokers, RESPONSE),
        ] {
            assert!(may_go_on(patience - second, under_way), "{under_way:?}");
            assert!(!may_go_on(patience, under_way), "{under_way:?}");
        }
        assert!(may_go_on(RESPONSE * 10, UnderWay::Ours));
    }
}
