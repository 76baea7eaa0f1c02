//! Retries store operations with backoff, and times out attempts that stall.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use sizegate_net::{ConcurrencyBounds, ConcurrencyLimit};
use sizegate_protocol::backoff::{Backoff, Jitter};
use sizegate_ticket::FailureClass;
use tokio::time::sleep;

use crate::failure::Failure;
use crate::system;
use crate::transport::Attempt;

/// The maximum number of requests that a command has in flight to one store.
pub const MAX_COMMAND_REQUESTS: usize = 32;

/// The bounds of a command's concurrency limit for one store, in requests.
pub(crate) const CONCURRENCY_BOUNDS: ConcurrencyBounds = ConcurrencyBounds {
    smallest: 1,
    first: 8,
    largest: MAX_COMMAND_REQUESTS as u64,
};

/// The retry policy and timeouts of a store operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The maximum number of attempts. At least one is always made.
    pub attempts: u32,
    /// The maximum delay after the first attempt, which doubles after each further one. The actual
    /// delay is drawn uniformly from zero to that maximum (full jitter), so that a recovering store
    /// is not hit by all clients at once.
    pub first_pause: Duration,
    /// The upper bound for any delay.
    pub longest_pause: Duration,
    /// An attempt times out when it makes no progress for this long.
    pub attempt: Duration,
    /// The rate in bytes per second that is assumed for data whose progress cannot be observed,
    /// such as the part of an upload that waits in socket buffers.
    pub least_rate_bytes: u32,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            attempts: 5,
            first_pause: Duration::from_millis(100),
            longest_pause: Duration::from_secs(5),
            attempt: Duration::from_secs(8),
            least_rate_bytes: 256 * 1024,
        }
    }
}

impl RetryPolicy {
    /// Returns how long an attempt may go without progress while `bytes` are being transferred
    /// unobserved.
    fn stall_timeout(&self, bytes: usize) -> Duration {
        let millis = (bytes as u64).saturating_mul(1_000);
        let millis = millis
            .checked_div(u64::from(self.least_rate_bytes))
            .unwrap_or(millis);
        self.attempt.saturating_add(Duration::from_millis(millis))
    }

    /// Runs an operation and retries transient failures with backoff. `bytes` is the amount of data
    /// whose progress cannot be observed.
    pub(crate) async fn run<T, F>(
        &self,
        bytes: usize,
        mut operation: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut backoff = Backoff::new(self.first_pause, self.longest_pause);
        let mut left = self.attempts.max(1);
        loop {
            left = left.saturating_sub(1);
            let failure = match self.attempt(bytes, operation()).await {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            if left == 0 || failure.class != FailureClass::Transient {
                return Err(failure);
            }
            sleep(system::next_delay(&mut backoff, Jitter::Full)).await;
        }
    }

    /// Like [`Self::run`], within a concurrency limit. Only the first attempt and those that ran
    /// alone count towards `attempts`, so that concurrent requests cannot make the operation fail.
    /// Once another operation has used up its attempts in that way, all attempts count until the
    /// store answers again.
    pub(crate) async fn run_within<T, F>(
        &self,
        limit: &ConcurrencyLimit,
        bytes: usize,
        mut operation: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // There is no jitter, so that the pauses are long enough for a store's per-second rate
        // limit to reset.
        let mut backoff = Backoff::new(self.first_pause, self.longest_pause);
        let mut attempts = 0_u32;
        let mut counted = 0_u32;
        let mut permit = limit.acquire(1).await;
        loop {
            let failure = match self.attempt(bytes, operation()).await {
                Err(failure) if failure.class == FailureClass::Transient => failure,
                answer => {
                    permit.answered_with(1);
                    return answer;
                }
            };
            let is_first = attempts == 0;
            attempts = attempts.saturating_add(1);
            if failure == Failure::timeout() {
                permit.timed_out();
            } else if is_first {
                // Only the first failure lowers the limit, because a repeated one may affect only
                // this object.
                permit.throttled(Duration::ZERO);
            }
            let is_conclusive = permit.is_conclusive();
            let mut pause = self.first_pause;
            if is_conclusive || is_first {
                counted = counted.saturating_add(1);
                pause = backoff.next_delay();
            }
            let is_last =
                counted >= self.attempts || (limit.is_down() && attempts >= self.attempts);
            if is_conclusive && is_last {
                permit.gave_up();
                return Err(failure);
            }
            if is_conclusive {
                sleep(pause).await;
                continue;
            }
            drop(permit);
            sleep(pause).await;
            // The last attempts take the whole limit to run alone. Operations that keep failing
            // would otherwise overlap forever.
            let needs_whole_limit = attempts.saturating_add(1) >= self.attempts;
            let amount = if needs_whole_limit {
                CONCURRENCY_BOUNDS.largest
            } else {
                1
            };
            permit = limit.acquire(amount).await;
        }
    }

    async fn attempt<T>(
        &self,
        bytes: usize,
        operation: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        // Tokio panics if it cannot start a thread for a file operation, which must not end a
        // periodic task.
        let attempt = AssertUnwindSafe(operation).catch_unwind();
        match Attempt::run(self.stall_timeout(bytes), attempt).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(Failure::stopped("the operation panicked: see the log")),
            None => Err(Failure::timeout()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::{StreamExt as _, stream};
    use tokio::time::Instant;

    use super::*;

    /// Requests 400 objects from a store that is 2 ms away, and returns those that have failed.
    async fn request_all(is_refused: impl Fn(u32) -> bool) -> Vec<u32> {
        let limit = ConcurrencyLimit::new(CONCURRENCY_BOUNDS);
        let policy = RetryPolicy::default();
        let request = async |object| {
            let attempt = || async {
                let is_refused = is_refused(object);
                sleep(Duration::from_millis(2)).await;
                if is_refused {
                    return Err(Failure::new(FailureClass::Transient, "SlowDown", ""));
                }
                Ok(())
            };
            let result = policy.run_within(&limit, 0, attempt).await;
            result.err().map(|_| object)
        };
        let requests = stream::iter(0..400).map(request);
        let results = requests.buffer_unordered(MAX_COMMAND_REQUESTS);
        let results: Vec<_> = results.collect().await;
        results.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn objects_that_always_fail_do_not_each_wait_for_their_own_turn() {
        let started = Instant::now();
        let mut failed = request_all(|object| object % 4 == 0).await;
        failed.sort_unstable();
        assert_eq!(failed, Vec::from_iter((0..400).step_by(4)));
        let elapsed = started.elapsed();
        assert!(elapsed < Duration::from_secs(20), "{elapsed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_per_second_rate_limit_fails_no_operation() {
        let started = Instant::now();
        let second = Cell::new(0);
        let requests = Cell::new(0);
        let failed = request_all(|_| {
            let now = started.elapsed().as_secs();
            if second.replace(now) != now {
                requests.set(0);
            }
            requests.update(|count| count + 1);
            requests.get() > 20
        });
        assert_eq!(failed.await, [0; 0]);
    }
}
