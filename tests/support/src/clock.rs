//! Stops Tokio's clock, so that no timeout expires in a test with real sockets.

use std::sync::mpsc;

use tokio::time::Instant;

use crate::HANG_TIMEOUT;

/// A guard that stops the current runtime's clock.
///
/// A paused clock alone jumps to the next timer whenever the runtime waits for a socket. It does
/// not jump while a blocking task is running.
///
/// The clock runs again after [`HANG_TIMEOUT`] of real time, so that a test that waits for a timer
/// fails instead of hanging.
pub struct StoppedClock {
    stopped_at: Instant,
    _blocking_task: mpsc::Sender<()>,
}

impl StoppedClock {
    /// Stops the clock until the guard is dropped.
    pub fn stop() -> Self {
        tokio::time::pause();
        let (sender, dropped) = mpsc::channel();
        tokio::task::spawn_blocking(move || dropped.recv_timeout(HANG_TIMEOUT));
        Self {
            stopped_at: Instant::now(),
            _blocking_task: sender,
        }
    }
}

impl Drop for StoppedClock {
    fn drop(&mut self) {
        let has_stood_still = self.stopped_at.elapsed().is_zero();
        tokio::time::resume();
        assert!(
            has_stood_still || std::thread::panicking(),
            "the test waited for a timer"
        );
    }
}
