//! Runs the server's threads. Each has its own single-threaded runtime, so a task never moves
//! between cores.

use std::io;
use std::sync::mpsc;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A group of threads that stop together, at the latest when the group is dropped.
#[derive(Default)]
pub(super) struct Threads {
    stop: CancellationToken,
    running: TaskTracker,
}

impl Threads {
    /// Starts a thread that runs `work` until it completes or the group stops. Returns the thread's
    /// runtime.
    pub(super) fn spawn(
        &self,
        name: String,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Handle> {
        #[cfg(test)]
        if crate::simulation::seam::is_active() {
            return Ok(crate::simulation::seam::spawn_thread(
                &self.running,
                &self.stop,
                work,
            ));
        }
        let stop = self.stop.clone();
        let running = self.running.token();
        let (sender, started) = mpsc::sync_channel(1);
        // The thread builds its own runtime: if spawning failed, dropping one here would panic in
        // an async caller.
        std::thread::Builder::new().name(name).spawn(move || {
            let _running = running;
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = sender.send(Ok(runtime.handle().clone()));
                    runtime.block_on(stop.run_until_cancelled(work));
                    // A decode on a blocking thread cannot be interrupted, and nothing needs its
                    // result.
                    runtime.shutdown_background();
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        })?;
        started.recv().map_err(io::Error::other)?
    }

    /// Returns the token that stops the group.
    pub(super) fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Tells the threads to drop their tasks and exit.
    pub(super) fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until all threads have finished.
    pub(super) async fn wait(&self) {
        self.running.close();
        self.running.wait().await;
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop();
    }
}
