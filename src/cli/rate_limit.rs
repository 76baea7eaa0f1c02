//! Paces the reads of the commands that take `--max-rate`.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// A limit on the average rate at which a command reads.
pub(super) struct RateLimit {
    max_bytes_per_second: Option<u64>,
    started: Instant,
    bytes: Cell<u64>,
}

impl RateLimit {
    pub(super) fn new(max_bytes_per_second: Option<u64>) -> Self {
        Self {
            max_bytes_per_second,
            started: Instant::now(),
            bytes: Cell::new(0),
        }
    }

    /// Counts bytes that were read, and waits until the average is within the limit.
    pub(super) async fn pace(&self, bytes: usize) {
        self.bytes
            .set(self.bytes.get().saturating_add(bytes as u64));
        if let Some(rate) = self.max_bytes_per_second {
            let due = Duration::try_from_secs_f64(self.bytes.get() as f64 / rate as f64);
            sleep(
                due.unwrap_or(Duration::MAX)
                    .saturating_sub(self.started.elapsed()),
            )
            .await;
        }
    }

    /// Returns the average rate so far.
    pub(super) fn bytes_per_second(&self) -> f64 {
        self.bytes.get() as f64 / self.started.elapsed().as_secs_f64().max(0.001)
    }
}
