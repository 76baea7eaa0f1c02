//! Gives a few consumers' connections a large receive buffer, while all others keep their bounded
//! one.
//!
//! A large buffer is called wide, a bounded one narrow, and a slot is the permission to have a wide
//! one.
//!
//! A connection to a distant broker takes any free slot with its first large response. A near one
//! gains far less. It takes a slot only after its narrow buffer has limited its rate, and while
//! more than half of the slots, rounded down, are free.
//!
//! Invariant: a connection keeps its slot until it is dropped. TCP cannot withdraw a window that it
//! has offered, so a socket that was narrowed again would drop packets, and stall for up to half a
//! minute.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use sizegate_config::describe_wide_slots;
use tokio::time::Instant;

use crate::socket_buffers::{MAX_WIDE_BYTES, least_round_trip, widen};
use crate::stream::Stream;

/// The round trip from which a broker is distant. Availability zones of one region are about 2 ms
/// apart.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(5);
/// The round trip below which a connection needs no slot, as on loopback: a narrow buffer then
/// carries over 700 MB/s.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(250);
/// The minimum total size of the large responses over which a near connection's rate is measured.
const SAMPLE_BYTES: u64 = 6 << 20;
/// The minimum number of those responses. A Java consumer requests its second response before it
/// has processed the first.
const SAMPLE_RESPONSES: u32 = 2;
/// The fraction of a narrow buffer that one round trip carries, as measured in `benches/README.md`.
const WINDOW_SHARE: f64 = 0.85;

/// The slots of a process.
#[derive(Debug)]
pub struct WideSlots {
    free: Arc<AtomicUsize>,
    count: usize,
    narrow_bytes: u64,
    warning: Once,
}

/// The state of one connection's receive buffer.
#[derive(Debug, Default)]
pub enum ReceiveWindow {
    /// It is narrow, and may get a slot with its next large response.
    #[default]
    Narrow,
    /// It is narrow and its broker is near, so its rate is being measured.
    Near(Sample),
    /// It stays narrow, because the round trip is too short to matter or the kernel cannot widen
    /// it.
    Fixed,
    /// It has a slot.
    Wide(Slot),
}

/// A slot that a connection holds.
#[derive(Debug)]
pub struct Slot {
    /// The buffer's maximum size.
    bytes: usize,
    _permit: Permit,
}

/// The right to one slot, which is freed on drop.
#[derive(Debug)]
struct Permit {
    free: Arc<AtomicUsize>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.free.fetch_add(1, Ordering::Relaxed);
    }
}

/// The large responses that a connection has started to read since a point in time.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    since: Instant,
    bytes: u64,
    responses: u32,
}

impl Sample {
    const fn is_complete(self) -> bool {
        self.bytes >= SAMPLE_BYTES && self.responses >= SAMPLE_RESPONSES
    }
}

impl ReceiveWindow {
    /// Returns the buffer's maximum size, if it is wide.
    pub const fn wide_bytes(&self) -> Option<usize> {
        match self {
            Self::Wide(slot) => Some(slot.bytes),
            Self::Narrow | Self::Near(_) | Self::Fixed => None,
        }
    }
}

impl WideSlots {
    /// Creates `count` slots for sockets whose receive buffers have `narrow_bytes`.
    pub fn new(count: u64, narrow_bytes: u64) -> Self {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        Self {
            free: Arc::new(AtomicUsize::new(count)),
            count,
            narrow_bytes,
            warning: Once::new(),
        }
    }

    /// Returns the number of slots that are taken.
    pub fn in_use(&self) -> usize {
        self.count.saturating_sub(self.free.load(Ordering::Relaxed))
    }

    /// Widens a narrow socket if a response of `response_bytes` exceeds its buffer and the
    /// connection qualifies for a free slot.
    #[inline]
    pub fn offer(&self, window: &mut ReceiveWindow, stream: &Stream, response_bytes: usize) {
        let response_bytes = response_bytes as u64;
        if response_bytes <= self.narrow_bytes {
            return;
        }
        match window {
            ReceiveWindow::Narrow => *window = self.decide(stream, None, response_bytes),
            ReceiveWindow::Near(sample) if !sample.is_complete() => {
                sample.bytes = sample.bytes.saturating_add(response_bytes);
                sample.responses = sample.responses.saturating_add(1);
            }
            ReceiveWindow::Near(sample) => {
                *window = self.decide(stream, Some(*sample), response_bytes);
            }
            ReceiveWindow::Fixed | ReceiveWindow::Wide(..) => {}
        }
    }

    /// Returns the next state of a narrow socket that is about to read a response of
    /// `response_bytes`. `sample` is the completed measurement of its rate, if there is one.
    #[cold]
    fn decide(
        &self,
        stream: &Stream,
        sample: Option<Sample>,
        response_bytes: u64,
    ) -> ReceiveWindow {
        let round_trip = match least_round_trip(stream.tcp()) {
            Some(round_trip) if round_trip >= MIN_ROUND_TRIP => round_trip,
            _ => return ReceiveWindow::Fixed,
        };
        if round_trip >= DISTANT_ROUND_TRIP {
            return self.claim_for_distant(stream, round_trip);
        }
        if sample.is_some_and(|sample| self.has_buffer_limited(sample, round_trip))
            && let Some(permit) = self.take_slot(self.count / 2)
        {
            return self.widen(stream, permit).unwrap_or(ReceiveWindow::Fixed);
        }
        ReceiveWindow::Near(Sample {
            since: Instant::now(),
            bytes: response_bytes,
            responses: 1,
        })
    }

    /// Returns whether the narrow buffer has limited the rate: the round trips that it needs for
    /// the sample's bytes account for at least half of the elapsed time.
    fn has_buffer_limited(&self, sample: Sample, round_trip: Duration) -> bool {
        let min_seconds = to_f64(sample.bytes) / self.narrow_bytes_per_second(round_trip);
        sample.since.elapsed().as_secs_f64() <= 2.0 * min_seconds
    }

    /// Takes a slot if more than `reserved` are free.
    fn take_slot(&self, reserved: usize) -> Option<Permit> {
        let take = |free: usize| free.checked_sub(1).filter(|left| *left >= reserved);
        let taken = self
            .free
            .try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        taken.is_ok().then(|| Permit {
            free: Arc::clone(&self.free),
        })
    }

    fn claim_for_distant(&self, stream: &Stream, round_trip: Duration) -> ReceiveWindow {
        let Some(permit) = self.take_slot(0) else {
            self.warning.call_once(|| {
                let cause = format!("none of the {} wide slots is free", self.count);
                let slots = describe_wide_slots();
                let remedy = format!("raise the memory limit, which gives {slots}, or set");
                self.warn(round_trip, &cause, &remedy);
            });
            return ReceiveWindow::Narrow;
        };
        let Some(window) = self.widen(stream, permit) else {
            self.warning.call_once(|| {
                let cause = "this kernel cannot give a socket a wide slot";
                self.warn(round_trip, cause, "use Linux 5.14 or later, or set");
            });
            return ReceiveWindow::Fixed;
        };
        window
    }

    /// Grows a socket's buffer, unless the kernel cannot.
    fn widen(&self, stream: &Stream, permit: Permit) -> Option<ReceiveWindow> {
        let bytes = widen(stream.tcp(), self.narrow_bytes, MAX_WIDE_BYTES)?;
        Some(ReceiveWindow::Wide(Slot {
            bytes,
            _permit: permit,
        }))
    }

    /// Returns the highest rate that a narrow buffer allows.
    fn narrow_bytes_per_second(&self, round_trip: Duration) -> f64 {
        to_f64(self.narrow_bytes) * WINDOW_SHARE / round_trip.as_secs_f64()
    }

    fn warn(&self, round_trip: Duration, cause: &str, remedy: &str) {
        tracing::warn!(
            "a round trip to a broker takes {} ms and {cause}, so a consumer's connection can reach only about {:.1} MB/s: \
             {remedy} memory.socket_buffer (see docs/performance.md#socket-buffers)",
            round_trip.as_millis(),
            self.narrow_bytes_per_second(round_trip) / 1e6
        );
    }
}

/// Converts the size of a buffer or a sample, neither of which reaches 4 GiB.
fn to_f64(bytes: u64) -> f64 {
    f64::from(u32::try_from(bytes).unwrap_or(u32::MAX))
}
