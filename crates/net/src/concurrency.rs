//! Limits the requests that a command has in flight to what its peer and the network can handle.
//!
//! Concurrency is only an optimisation: any work that succeeds with one request at a time must also
//! succeed here. A [`ConcurrencyLimit`] starts small, and doubles with each round of quick answers.
//! A throttled answer halves it, and a timeout resets it to the minimum.
//!
//! Invariants:
//! * Requests are admitted in order. If none is in flight, the next one is admitted regardless of
//!   its size.
//! * Once a request that ran alone has failed permanently, the limit is suspended until the peer
//!   answers again. Otherwise, each waiting request would time out in turn.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::deadline::deadline_in;

/// An answer raises the limit only if it arrives within this time.
const QUICK_ANSWER: Duration = Duration::from_secs(2);

/// The bounds of a [`ConcurrencyLimit`], in bytes or in requests.
#[derive(Debug, Clone, Copy)]
pub struct ConcurrencyBounds {
    /// The size that admits one request at a time. Every request counts for at least this much.
    pub smallest: u64,
    /// The initial size.
    pub first: u64,
    /// The maximum size.
    pub largest: u64,
}

/// The amount of work that may be in flight.
#[derive(Debug)]
pub struct ConcurrencyLimit {
    bounds: ConcurrencyBounds,
    state: Mutex<State>,
    /// Held by the next request to be admitted.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
}

#[derive(Debug)]
struct State {
    size: u64,
    in_flight: u64,
    /// The number of requests that have been admitted so far.
    admitted: u64,
    /// The end of the pause that the peer has asked for.
    resumes_at: Instant,
    is_down: bool,
}

/// A request's share of a limit. Its holder must be polled, and must not wait for another permit of
/// the same limit.
#[derive(Debug)]
pub struct Permit<'a> {
    limit: &'a ConcurrencyLimit,
    amount: u64,
    /// The request's number, if nothing else was in flight when it began.
    number_if_alone: Option<u64>,
    began: Instant,
}

impl ConcurrencyLimit {
    /// Creates a limit that starts at `bounds.first`.
    pub fn new(bounds: ConcurrencyBounds) -> Self {
        Self {
            bounds,
            state: Mutex::new(State {
                size: bounds.first,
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

    /// Returns whether a request that ran alone has failed permanently, and none has been answered
    /// since.
    pub fn is_down(&self) -> bool {
        self.state.lock().is_down
    }

    /// Returns the end of the latest pause that the peer has asked for, or the time of the limit's
    /// creation.
    pub fn resumes_at(&self) -> Instant {
        self.state.lock().resumes_at
    }

    /// Waits until a request of this size may be sent.
    pub async fn acquire(&self, amount: u64) -> Permit<'_> {
        let _turn = self.turn.lock().await;
        loop {
            let released = self.released.notified();
            let resumes_at = self.resumes_at();
            if resumes_at > Instant::now() {
                sleep_until(resumes_at).await;
            } else if let Some(permit) = self.admit(amount.max(self.bounds.smallest)) {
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
            limit: self,
            amount,
            number_if_alone: is_first.then_some(state.admitted),
            began: Instant::now(),
        })
    }
}

impl Permit<'_> {
    /// Returns whether less concurrency would not help this request: it ran alone, or another
    /// request that ran alone has already failed permanently.
    pub fn is_conclusive(&self) -> bool {
        let state = self.limit.state.lock();
        state.is_down || self.number_if_alone == Some(state.admitted)
    }

    /// Returns the time since the request was admitted.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Reports an answer. A quick one raises the limit, unless most of the limit is unused.
    pub fn answered(self) {
        let amount = self.amount;
        self.answered_with(amount);
    }

    /// Like [`Self::answered`], for an answer of this size. A small answer says little about the
    /// network, so the limit grows by at most `amount`.
    pub fn answered_with(self, amount: u64) {
        let mut state = self.limit.state.lock();
        state.is_down = false;
        if self.elapsed() < QUICK_ANSWER && state.in_flight >= state.size / 4 {
            let growth = amount.min(self.amount).min(state.size);
            let size = state.size.saturating_add(growth);
            state.size = size.min(self.limit.bounds.largest);
        }
    }

    /// Reports that the peer has throttled this request. Halves the amount that may be in flight,
    /// and admits nothing for `pause`.
    pub fn throttled(&self, pause: Duration) {
        let mut state = self.limit.state.lock();
        state.size = (state.size.min(state.in_flight) / 2).max(self.limit.bounds.smallest);
        state.resumes_at = state.resumes_at.max(deadline_in(pause));
    }

    /// Reports that the peer has not answered.
    pub fn timed_out(&self) {
        self.limit.state.lock().size = self.limit.bounds.smallest;
    }

    /// Reports that a [conclusive](Self::is_conclusive) request has failed permanently.
    pub fn gave_up(self) {
        self.limit.state.lock().is_down = true;
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.limit.state.lock();
        state.in_flight = state.in_flight.saturating_sub(self.amount);
        self.limit.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::sleep;

    use super::*;

    fn limit() -> ConcurrencyLimit {
        ConcurrencyLimit::new(ConcurrencyBounds {
            smallest: 1,
            first: 4,
            largest: 12,
        })
    }

    fn fill(limit: &ConcurrencyLimit) -> Vec<Permit<'_>> {
        let permits = std::iter::from_fn(|| limit.acquire(1).now_or_never());
        permits.take(50).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn quick_answers_raise_the_limit_up_to_its_bound_and_slow_ones_do_not() {
        let limit = limit();
        let slow = fill(&limit);
        sleep(QUICK_ANSWER).await;
        slow.into_iter().for_each(Permit::answered);
        for size in [4, 8, 12, 12] {
            let mut quick = fill(&limit);
            assert_eq!(quick.len(), size);
            for _ in 0..size {
                quick.remove(0).answered();
                quick.extend(limit.acquire(1).now_or_never());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_grows_by_the_size_of_an_answer_and_not_of_its_request() {
        let limit = limit();
        for (answer, size) in [(0, 4), (1, 5), (100, 8)] {
            limit.acquire(3).await.answered_with(answer);
            assert_eq!(limit.size(), size);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttled_answer_halves_the_limit_and_is_waited_out() {
        let limit = limit();
        let started = Instant::now();
        fill(&limit)[0].throttled(Duration::from_secs(40));
        assert!(fill(&limit).is_empty());
        drop(limit.acquire(1).await);
        assert_eq!(started.elapsed(), Duration::from_secs(40));
        assert_eq!(fill(&limit).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_timeout_one_request_goes_alone_and_nobody_waits_once_it_has_failed() {
        let limit = limit();
        let permits = fill(&limit);
        assert!(!permits.iter().any(Permit::is_conclusive));
        permits[0].timed_out();
        drop(permits);
        let alone = limit.acquire(1_000).await;
        assert!(fill(&limit).is_empty() && alone.is_conclusive());
        alone.gave_up();
        let mut permits = fill(&limit);
        assert!(permits.len() == 50 && permits.iter().all(Permit::is_conclusive));
        permits.remove(0).answered();
        assert!(fill(&limit).is_empty());
    }
}
