//! Provides the wall clock, jitter and threads. This crate uses them only through this module, so
//! that a simulation can replace them.
//!
//! A simulation must be reproducible, so the crate also reads Tokio's monotonic clock, and makes
//! every `select!` biased.

use std::io;
use std::time::{Duration, SystemTime};

use sizegate_protocol::backoff::{Backoff, Jitter};

#[cfg(feature = "simulation")]
use crate::simulation;

/// Returns the time of the wall clock.
pub(crate) fn wall_time() -> SystemTime {
    #[cfg(feature = "simulation")]
    if let Some(time) = simulation::wall_time() {
        return time;
    }
    SystemTime::now()
}

/// Returns the time that has passed since `earlier`, or `None` if that is in the future.
pub(crate) fn age_of(earlier: SystemTime) -> Option<Duration> {
    wall_time().duration_since(earlier).ok()
}

/// Returns the next delay of a backoff. A simulation has no jitter.
pub(crate) fn next_delay(backoff: &mut Backoff, jitter: Jitter) -> Duration {
    #[cfg(feature = "simulation")]
    if simulation::is_active() {
        return backoff.next_delay();
    }
    backoff.next_jittered(jitter)
}

/// Runs `work` on a blocking thread. A simulation runs it in place.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    #[cfg(feature = "simulation")]
    if simulation::is_active() {
        return Ok(work());
    }
    sizegate_dns::run_blocking(work).await
}

/// Prepares `work` to be spawned on the store's thread, so that it ends with that thread in a
/// simulation too.
pub(crate) fn task(work: impl Future<Output = ()>) -> impl Future<Output = ()> {
    #[cfg(feature = "simulation")]
    let work = simulation::until_thread_exits(work);
    work
}
