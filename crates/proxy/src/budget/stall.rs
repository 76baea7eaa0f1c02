//! Decides when a client that holds memory for an incomplete request has stalled.
//!
//! Time is counted in checks, and a check is made only while the client is being read. Time spent waiting for sizegate or
//! for a broker therefore never counts, even if the whole process was paused.

use std::time::Duration;

use sizegate_protocol::count::Count as _;

/// The interval between two checks.
pub(crate) const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest silence: about a second, in which TCP retransmits a lost segment twice.
const MAX_SILENT_CHECKS: u32 = 8;
/// The minimum rate is 64 KiB in ten seconds. At a slower one, a few hundred KiB would outlast `request.timeout.ms`.
const MIN_PROGRESS_BYTES: usize = 64 * 1024;
const MAX_SLOW_CHECKS: u32 = 100;
/// The longest time for a request: a minute, after which its client has timed out.
const MAX_CHECKS: u32 = 600;

/// The progress of one incomplete request.
#[derive(Debug, Default)]
pub(crate) struct StallWatch {
    checks: u32,
    last_byte: Mark,
    last_progress: Mark,
}

/// A check, and the bytes that had arrived by then.
#[derive(Debug, Default, Clone, Copy)]
struct Mark {
    check: u32,
    bytes: usize,
}

impl StallWatch {
    /// Makes a check, and returns whether the client has stalled. `arrived_bytes` is a running count, which may wrap around.
    pub(crate) fn check(&mut self, arrived_bytes: usize) -> bool {
        self.checks.increment();
        let now = Mark {
            check: self.checks,
            bytes: arrived_bytes,
        };
        let checks_without = |min_bytes: usize, mark: &mut Mark| {
            if arrived_bytes.wrapping_sub(mark.bytes) >= min_bytes {
                *mark = now;
            }
            now.check.saturating_sub(mark.check)
        };
        let silent = checks_without(1, &mut self.last_byte);
        let slow = checks_without(MIN_PROGRESS_BYTES, &mut self.last_progress);
        silent >= MAX_SILENT_CHECKS || slow >= MAX_SLOW_CHECKS || self.checks >= MAX_CHECKS
    }
}
