//! Spawns the tasks that outlive the request or the connection that needs them.

use tokio::task::JoinHandle;

/// Runs `work` as a task of the current thread. Use this instead of [`tokio::spawn`], so that the
/// task also ends with its thread in a simulation.
pub(crate) fn spawn<F>(work: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    #[cfg(test)]
    let work = crate::simulation::seam::abandoned_when_threads_stop(work);
    tokio::spawn(work)
}
