//! Retries store operations with backoff, and times out attempts that stall.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use sizegate_net::{Window, WindowSizes};
use sizegate_protocol::backoff::{Backoff, Jitter};
use sizegate_ticket::FailureClass;
use tokio::time::sleep;

use crate::failure::Failure;
use crate::system;
use crate::transport::Attempt;

/// The most requests that a command has in flight to one store.
pub const MAX_COMMAND_REQUESTS: usize = 32;

/// The sizes of a command's window for one store, in requests.
pub(crate) const WINDOW_SIZES: WindowSizes = WindowSizes {
    smallest: 1,
    first: 8,
    largest: MAX_COMMAND_REQUESTS as u64,
};

/// The retry policy and timeouts of a store operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The maximum number of attempts. At least one is always made.
    pub attempts: u32,
    /// The maximum delay after the first attempt, which doubles after each further one. The actual delay is drawn
    /// uniformly from zero to that maximum (full jitter), so that a recovering store is not hit by all clients at once.
    pub first_pause: Duration,
    /// The upper bound for any delay.
    pub longest_pause: Duration,
    /// An attempt times out when it makes no progress for this long.
    pub attempt: Duration,
    /// The rate in bytes per second that is assumed for data whose progress cannot be observed, such as the part of an
    /// upload that waits in socket buffers.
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
    /// Returns how long an attempt may go without progress while `bytes` are being transferred unobserved.
    fn stall_timeout(&self, bytes: usize) -> Duration {
        let millis = (bytes as u64).saturating_mul(1_000);
        let millis = millis
            .checked_div(u64::from(self.least_rate_bytes))
            .unwrap_or(millis);
        self.attempt.saturating_add(Duration::from_millis(millis))
    }

    /// Runs an operation and retries transient failures with backoff. `bytes` is the amount of data whose progress
    /// cannot be observed.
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

    /// Like [`Self::run`], within a window. Only the first attempt, and those that had the store to themselves, count.
    pub(crate) async fn run_within<T, F>(
        &self,
        window: &Window,
        bytes: usize,
        mut operation: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // Without jitter, the pauses outlast a store that counts its requests by the second.
        let mut backoff = Backoff::new(self.first_pause, self.longest_pause);
        let (mut failed, mut permit) = (0_u32, window.acquire(1).await);
        loop {
            let failure = match self.attempt(bytes, operation()).await {
                Err(failure) if failure.class == FailureClass::Transient => failure,
                answer => {
                    permit.answered();
                    return answer;
                }
            };
            if failure == Failure::timeout() {
                permit.timed_out();
            } else {
                permit.throttled(Duration::ZERO);
            }
            let is_conclusive = permit.is_conclusive();
            let mut pause = self.first_pause;
            if is_conclusive || failed == 0 {
                (failed, pause) = (failed.saturating_add(1), backoff.next_delay());
            }
            if !is_conclusive {
                drop(permit);
                sleep(pause).await;
                permit = window.acquire(1).await;
            } else if failed < self.attempts {
                sleep(pause).await;
            } else {
                permit.gave_up();
                return Err(failure);
            }
        }
    }

    async fn attempt<T>(
        &self,
        bytes: usize,
        operation: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        // Tokio panics if it cannot start a thread for a file operation, which must not end a periodic task.
        let attempt = AssertUnwindSafe(operation).catch_unwind();
        match Attempt::run(self.stall_timeout(bytes), attempt).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(Failure::stopped("the operation panicked: see the log")),
            None => Err(Failure::timeout()),
        }
    }
}
