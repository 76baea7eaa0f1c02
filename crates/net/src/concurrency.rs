//! Limits the requests that a command has in flight to what its peer and the line can take.
//!
//! Concurrency is only an optimisation, so whatever finishes one request at a time must finish. A [`ConcurrencyLimit`] starts small, and
//! doubles with each round of quick answers. A throttled answer halves it, and a timeout resets it to the smallest.
//!
//! Invariants:
//! * Requests are admitted in their order, and one is admitted whatever its size if none is in flight.
//! * Once a single request has failed for good, none waits until the peer answers again. Otherwise each would time out in turn.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::deadline::deadline_in;

/// The time within which an answer lets the window grow.
const QUICK_ANSWER: Duration = Duration::from_secs(2);

/// The sizes of a window, in bytes or in requests.
#[derive(Debug, Clone, Copy)]
pub struct ConcurrencyBounds {
    /// The size that admits one request at a time. Every request counts for at least this much.
    pub smallest: u64,
    /// The size at the start.
    pub first: u64,
    /// The size at which growth ends.
    pub largest: u64,
}

/// The amount of work that may be in flight.
#[derive(Debug)]
pub struct ConcurrencyLimit {
    sizes: ConcurrencyBounds,
    state: Mutex<State>,
    /// Held by the next request to be admitted.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
}

#[derive(Debug)]
struct State {
    size: u64,
    in_flight: u64,
    /// The number of requests so far.
    admitted: u64,
    /// The end of the pause that the peer has asked for.
    resumes_at: Instant,
    is_down: bool,
}

/// A request's share of a window. Its holder must be polled, and must not wait for another permit of the same window.
#[derive(Debug)]
pub struct Permit<'a> {
    window: &'a ConcurrencyLimit,
    amount: u64,
    /// The request's number, if nothing else was in flight when it began.
    first_of: Option<u64>,
    began: Instant,
}

impl ConcurrencyLimit {
    /// Creates a window of the first size.
    pub fn new(sizes: ConcurrencyBounds) -> Self {
        Self {
            sizes,
            state: Mutex::new(State {
                size: sizes.first,
                in_flight: 0,
                admitted: 0,
                resumes_at: Instant::now(),
                is_down: false,
            }),
            turn: tokio::sync::Mutex::default(),
            released: Notify::new(),
        }
    }

    /// Returns the current size.
    pub fn size(&self) -> u64 {
        self.state.lock().size
    }

    /// Returns whether a single request has failed for good, and none has been answered since.
    pub fn is_down(&self) -> bool {
        self.state.lock().is_down
    }

    /// Waits until a request of this size may be sent.
    pub async fn acquire(&self, amount: u64) -> Permit<'_> {
        let _turn = self.turn.lock().await;
        loop {
            let released = self.released.notified();
            let resumes_at = self.state.lock().resumes_at;
            if resumes_at > Instant::now() {
                sleep_until(resumes_at).await;
            } else if let Some(permit) = self.admit(amount.max(self.sizes.smallest)) {
                return permit;
            } else {
                released.await;
            }
        }
    }

    fn admit(&self, amount: u64) -> Option<Permit<'_>> {
        let mut state = self.state.lock();
        let is_first = state.in_flight == 0;
        let in_flight = state.in_flight.saturating_add(amount);
        let may_start = is_first || state.is_down || in_flight <= state.size;
        if !may_start {
            return None;
        }
        state.in_flight = in_flight;
        state.admitted = state.admitted.wrapping_add(1);
        Some(Permit {
            window: self,
            amount,
            first_of: is_first.then_some(state.admitted),
            began: Instant::now(),
        })
    }
}

impl Permit<'_> {
    /// Returns whether fewer requests cannot cure a failure of this one: it has been the only one in flight, or such a one has
    /// already failed for good.
    pub fn is_conclusive(&self) -> bool {
        let state = self.window.state.lock();
        state.is_down || self.first_of == Some(state.admitted)
    }

    /// Returns the time since the request was admitted.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Reports an answer. A quick one lets the window grow, unless most of it is unused.
    pub fn answered(self) {
        let amount = self.amount;
        self.answered_with(amount);
    }

    /// Like [`Self::answered`], for an answer of this size. A small one proves little about the
    /// line, so the window grows by no more than that.
    pub fn answered_with(self, amount: u64) {
        let mut state = self.window.state.lock();
        state.is_down = false;
        if self.elapsed() < QUICK_ANSWER && state.in_flight >= state.size / 4 {
            let growth = amount.min(self.amount).min(state.size);
            let size = state.size.saturating_add(growth);
            state.size = size.min(self.window.sizes.largest);
        }
    }

    /// Reports that the peer wants less: halves the amount in flight, and admits nothing for `pause`.
    pub fn throttled(&self, pause: Duration) {
        let mut state = self.window.state.lock();
        state.size = (state.size.min(state.in_flight) / 2).max(self.window.sizes.smallest);
        state.resumes_at = state.resumes_at.max(deadline_in(pause));
    }

    /// Reports that the peer has not answered.
    pub fn timed_out(&self) {
        self.window.state.lock().size = self.window.sizes.smallest;
    }

    /// Reports that a [conclusive](Self::is_conclusive) request has failed for good.
    pub fn gave_up(self) {
        self.window.state.lock().is_down = true;
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.window.state.lock();
        state.in_flight = state.in_flight.saturating_sub(self.amount);
        self.window.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::sleep;

    use super::*;

    fn window() -> ConcurrencyLimit {
        ConcurrencyLimit::new(ConcurrencyBounds {
            smallest: 1,
            first: 4,
            largest: 12,
        })
    }

    fn fill(window: &ConcurrencyLimit) -> Vec<Permit<'_>> {
        let permits = std::iter::from_fn(|| window.acquire(1).now_or_never());
        permits.take(50).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn quick_answers_grow_the_window_up_to_its_bound_and_slow_ones_do_not() {
        let window = window();
        let slow = fill(&window);
        sleep(QUICK_ANSWER).await;
        slow.into_iter().for_each(Permit::answered);
        for size in [4, 8, 12, 12] {
            let mut quick = fill(&window);
            assert_eq!(quick.len(), size);
            for _ in 0..size {
                quick.remove(0).answered();
                quick.extend(window.acquire(1).now_or_never());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_grows_by_the_size_of_an_answer_and_not_of_its_request() {
        let window = window();
        for (answer, size) in [(0, 4), (1, 5), (100, 8)] {
            window.acquire(3).await.answered_with(answer);
            assert_eq!(window.size(), size);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttled_answer_halves_the_window_and_is_waited_out() {
        let window = window();
        let started = Instant::now();
        fill(&window)[0].throttled(Duration::from_secs(40));
        assert!(fill(&window).is_empty());
        drop(window.acquire(1).await);
        assert_eq!(started.elapsed(), Duration::from_secs(40));
        assert_eq!(fill(&window).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_timeout_one_request_goes_alone_and_nobody_waits_once_it_has_failed() {
        let window = window();
        let permits = fill(&window);
        assert!(!permits.iter().any(Permit::is_conclusive));
        permits[0].timed_out();
        drop(permits);
        let alone = window.acquire(1_000).await;
        assert!(fill(&window).is_empty() && alone.is_conclusive());
        alone.gave_up();
        let mut permits = fill(&window);
        assert!(permits.len() == 50 && permits.iter().all(Permit::is_conclusive));
        permits.remove(0).answered();
        assert!(fill(&window).is_empty());
    }
}
