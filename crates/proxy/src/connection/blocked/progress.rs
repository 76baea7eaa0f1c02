//! Measures for how long a peer has made no progress.

use std::time::Duration;

use sizegate_protocol::count::Count as _;
use tokio::time::Instant;

use super::verdict::Upload;
use crate::connection::timers::STALL_CHECK_INTERVAL;

/// A peer that resumes after a pause of this length reads in bursts. A steady reader can look like
/// that too, because TCP reopens its window in steps: on loopback, one that reads 32 kB/s accepts
/// nothing for up to twelve seconds.
const BURST_PAUSE: Duration = Duration::from_millis(1_500);

/// The progress of a peer that has bytes to read.
#[derive(Default)]
pub(super) struct Reading {
    /// While the peer blocks the connection: a count of bytes, and the check at which it was first
    /// seen.
    blocked: Option<(u64, Instant)>,
    /// Whether the peer has ever resumed after [`BURST_PAUSE`].
    pub has_bursts: bool,
}

impl Reading {
    /// Returns the time since which the peer has made no progress, if it has made none since the
    /// last check.
    pub(super) fn stalled_since(
        &mut self,
        is_blocking: bool,
        bytes: u64,
        now: Instant,
    ) -> Option<Instant> {
        let mut unchanged = self.blocked;
        if let Some((_, since)) = unchanged.take_if(|(seen, _)| !is_blocking || *seen != bytes) {
            self.has_bursts |= now.saturating_duration_since(since) >= BURST_PAUSE;
        }
        self.blocked = is_blocking.then(|| unchanged.unwrap_or((bytes, now)));
        unchanged.map(|(_, since)| since)
    }
}

/// The progress of one incomplete request.
///
/// Time is counted in checks, and a check is made only while the client is being read. Time spent
/// waiting for sizegate or for a broker therefore never counts, even if the whole process was
/// paused.
#[derive(Debug, Default)]
pub(in crate::connection) struct Sending {
    checks: u32,
    last_byte: Mark,
    last_64_kib: Mark,
}

/// A check, and the bytes that had arrived by then.
#[derive(Debug, Default, Clone, Copy)]
struct Mark {
    check: u32,
    bytes: usize,
}

impl Sending {
    /// Makes a check. `arrived_bytes` is a running count, which may wrap around.
    pub(in crate::connection) fn check(&mut self, arrived_bytes: usize) -> Upload {
        self.checks.increment();
        let now = Mark {
            check: self.checks,
            bytes: arrived_bytes,
        };
        let time_without = |min_bytes: usize, mark: &mut Mark| {
            if arrived_bytes.wrapping_sub(mark.bytes) >= min_bytes {
                *mark = now;
            }
            STALL_CHECK_INTERVAL.saturating_mul(now.check.saturating_sub(mark.check))
        };
        Upload {
            since_last_byte: time_without(1, &mut self.last_byte),
            since_last_64_kib: time_without(64 * 1024, &mut self.last_64_kib),
            total: STALL_CHECK_INTERVAL.saturating_mul(self.checks),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a client's progress every 100 ms, and returns whether the client counts as reading in
    /// bursts. `reads` lists the checks at which the client has accepted more bytes.
    fn has_bursts(reads: &[u32]) -> bool {
        let mut progress = Reading::default();
        let start = Instant::now();
        let mut bytes = 0;
        for check in 0..100 {
            bytes += u64::from(reads.contains(&check));
            progress.stalled_since(true, bytes, start + Duration::from_millis(100) * check);
        }
        progress.has_bursts
    }

    #[test]
    fn only_a_client_that_has_resumed_after_a_pause_reads_in_bursts() {
        assert!(!has_bursts(&[]));
        assert!(!has_bursts(&[1, 2, 16]));
        assert!(has_bursts(&[1, 2, 17]));
    }

    #[test]
    fn an_upload_is_timed_since_its_last_byte_its_last_64_kib_and_its_start() {
        let mut sending = Sending::default();
        let checks = [65_536, 65_537, 65_537, 131_071, 131_071, 131_072].map(|bytes| {
            let upload = sending.check(bytes);
            [
                upload.since_last_byte,
                upload.since_last_64_kib,
                upload.total,
            ]
            .map(|time| time.as_millis())
        });
        let expected = [
            [0, 0, 100],
            [0, 100, 200],
            [100, 200, 300],
            [0, 300, 400],
            [100, 400, 500],
            [0, 0, 600],
        ];
        assert_eq!(checks, expected);
    }
}
