//! Warns once if the brokers are so far away that a bounded receive buffer limits each consumer's rate.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of TCP connects that are timed. The fastest counts, because a busy machine or a lost packet delays single ones.
const SAMPLES: usize = 3;
/// The minimum interval between slow samples. Simultaneous connects all include the same wait for a CPU.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The round trip from which the warning is given. Availability zones of one region are about 2 ms apart.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(10);
/// The part of a receive buffer that one round trip carries, as measured in `benches/README.md`.
const WINDOW_SHARE: f64 = 0.85;

/// The end times and durations of a connector's first TCP connects, each of which takes one round trip.
#[derive(Debug, Default)]
pub(crate) struct DistanceCheck(Mutex<Vec<(Instant, Duration)>>);

impl DistanceCheck {
    /// Records a successful connect of a socket whose receive buffer has `buffer_bytes`.
    pub(crate) fn record(&self, duration: Duration, buffer_bytes: u64) {
        let mut samples = self.0.lock();
        let is_too_soon = samples
            .last()
            .is_some_and(|(at, _)| at.elapsed() < MIN_INTERVAL);
        if samples.len() == SAMPLES || is_too_soon && duration >= MIN_ROUND_TRIP {
            return;
        }
        samples.push((Instant::now(), duration));
        let round_trip = samples
            .iter()
            .map(|(_, took)| *took)
            .fold(duration, Duration::min);
        if samples.len() == SAMPLES && round_trip >= MIN_ROUND_TRIP {
            let window_bytes =
                f64::from(u32::try_from(buffer_bytes).unwrap_or(u32::MAX)) * WINDOW_SHARE;
            tracing::warn!(
                "a round trip to the brokers takes {} ms, so one consumer connection can reach only about {:.1} MB/s with the \
                 socket buffers that the memory limit bounds; for more, set memory.socket_buffer (see \
                 docs/performance.md#socket-buffers)",
                round_trip.as_millis(),
                window_bytes / round_trip.as_secs_f64() / 1e6
            );
        }
    }
}
