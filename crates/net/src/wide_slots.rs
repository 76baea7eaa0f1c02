//! Gives a few connections to distant brokers a large receive buffer, while all others keep their bounded one.
//!
//! Invariant: a connection keeps its slot until it is dropped. A window that has been offered cannot be withdrawn, so a socket
//! that was narrowed again would drop packets, and stall for up to half a minute.

use std::sync::{Arc, Once};
use std::time::Duration;

use sizegate_config::WIDE_SOCKET_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::socket_buffers::{least_round_trip, widen};
use crate::stream::Stream;

/// The round trip from which a broker is distant. Availability zones of one region are about 2 ms apart.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(5);
/// The part of a narrow buffer that one round trip carries, as measured in `benches/README.md`.
const WINDOW_SHARE: f64 = 0.85;

/// The slots of a process.
#[derive(Debug)]
pub struct WideSlots {
    free: Arc<Semaphore>,
    count: usize,
    narrow_bytes: u64,
    warning: Once,
}

/// The state of one connection's receive buffer.
#[derive(Debug, Default)]
pub enum ReceiveWindow {
    /// It is narrow, and may still get a slot.
    #[default]
    Narrow,
    /// It stays narrow, because the broker is near or the kernel cannot widen it.
    Fixed,
    /// It has a slot, and holds up to this many bytes.
    Wide(usize, OwnedSemaphorePermit),
}

impl ReceiveWindow {
    /// Returns the most that the buffer holds, if it is wide.
    pub const fn wide_bytes(&self) -> Option<usize> {
        match self {
            Self::Wide(bytes, _) => Some(*bytes),
            Self::Narrow | Self::Fixed => None,
        }
    }
}

impl WideSlots {
    /// Creates `count` slots for sockets whose receive buffers have `narrow_bytes`.
    pub fn new(count: u64, narrow_bytes: u64) -> Self {
        let count = usize::try_from(count)
            .unwrap_or(usize::MAX)
            .min(Semaphore::MAX_PERMITS);
        Self {
            free: Arc::new(Semaphore::new(count)),
            count,
            narrow_bytes,
            warning: Once::new(),
        }
    }

    /// Returns the number of slots that are taken.
    pub fn in_use(&self) -> usize {
        self.count.saturating_sub(self.free.available_permits())
    }

    /// Widens a narrow socket if a response of `response_bytes` exceeds its buffer, its broker is distant and a slot is free.
    #[inline]
    pub fn offer(&self, window: &mut ReceiveWindow, stream: &Stream, response_bytes: usize) {
        if response_bytes as u64 > self.narrow_bytes && matches!(window, ReceiveWindow::Narrow) {
            *window = self.claim(stream);
        }
    }

    #[cold]
    fn claim(&self, stream: &Stream) -> ReceiveWindow {
        let Some(round_trip) =
            least_round_trip(stream.tcp()).filter(|time| *time >= MIN_ROUND_TRIP)
        else {
            return ReceiveWindow::Fixed;
        };
        let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() else {
            let remedy = "raise the memory limit, which gives 3 slots from 128MiB on and one for each 64MiB, or set";
            self.warn(
                round_trip,
                &format!("none of the {} wide slots is free", self.count),
                remedy,
            );
            return ReceiveWindow::Narrow;
        };
        let max_bytes = usize::try_from(WIDE_SOCKET_BYTES).unwrap_or(0);
        match widen(stream.tcp(), self.narrow_bytes, max_bytes) {
            Some(bytes) => ReceiveWindow::Wide(bytes, permit),
            None => {
                self.warn(
                    round_trip,
                    "this kernel cannot give a socket a wide slot",
                    "use Linux 5.14 or later, or set",
                );
                ReceiveWindow::Fixed
            }
        }
    }

    fn warn(&self, round_trip: Duration, cause: &str, remedy: &str) {
        let window_bytes =
            f64::from(u32::try_from(self.narrow_bytes).unwrap_or(u32::MAX)) * WINDOW_SHARE;
        self.warning.call_once(|| {
            tracing::warn!(
                "a round trip to a broker takes {} ms and {cause}, so a consumer's connection can reach only about {:.1} MB/s: \
                 {remedy} memory.socket_buffer (see docs/performance.md#socket-buffers)",
                round_trip.as_millis(),
                window_bytes / round_trip.as_secs_f64() / 1e6
            );
        });
    }
}
