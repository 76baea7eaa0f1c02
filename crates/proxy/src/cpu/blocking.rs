//! Runs a job on a blocking thread.

use tokio::runtime::Handle;
use tokio::task::JoinError;

/// Runs `job` on a blocking thread of `runtime`. A simulation has no threads, and instead takes the
/// time that processing `bytes` would.
#[cfg_attr(
    not(test),
    expect(unused_variables, reason = "only a simulation uses `bytes`")
)]
pub(crate) async fn run<T: Send + 'static>(
    runtime: &Handle,
    bytes: u64,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(test)]
    if crate::simulation::seam::is_active() {
        return Ok(crate::simulation::seam::compute(bytes, job).await);
    }
    runtime.spawn_blocking(job).await
}
