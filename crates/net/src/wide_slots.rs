//! Gives a few consumers' connections a large receive buffer, while all others keep their bounded
//! one.
//!
//! A large buffer is called wide, a bounded one narrow, and a slot is the permission to have a wide
//! one.
//!
//! A connection to a distant broker takes a slot with its first large response. It gains far more
//! from it than a near one, which therefore only borrows a slot: after its narrow buffer has
//! limited its rate, and while no broker is distant. If a broker that has never been near appears
//! later and finds no free slot, the borrowed ones are recalled, and their connections must close.
//! No slot is lent again, so that a process disconnects its consumers at most once.
//!
//! Invariant: a connection keeps its slot until it is dropped. TCP cannot withdraw a window that it
//! has offered, so a socket that was narrowed again would drop packets, and stall for up to half a
//! minute.

mod distances;

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use sizegate_config::describe_wide_slots;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

pub use self::distances::Brokers;
use self::distances::{DISTANT_ROUND_TRIP, Distances};
use crate::connector::Connector;
use crate::socket_buffers::{MAX_WIDE_BYTES, least_round_trip, widen};
use crate::stream::Stream;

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
/// The time for recalled connections to close, which takes one Fetch and at most two seconds. After
/// it, a distant connection without a slot causes the usual warning.
const RECALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The slots of a process.
#[derive(Debug)]
pub struct WideSlots {
    free: Arc<Semaphore>,
    count: usize,
    narrow_bytes: u64,
    distances: Distances,
    /// Each borrowed slot holds a clone.
    loans: Arc<()>,
    recalled_at: OnceLock<Instant>,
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
    /// Present if a near connection has borrowed the slot.
    loan: Option<Arc<()>>,
    _permit: OwnedSemaphorePermit,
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
    /// Creates `count` slots for the sockets of `connector`, whose receive buffers have
    /// `narrow_bytes`.
    pub fn new(count: u64, narrow_bytes: u64, connector: Connector) -> Self {
        let count = usize::try_from(count)
            .unwrap_or(usize::MAX)
            .min(Semaphore::MAX_PERMITS);
        Self {
            free: Arc::new(Semaphore::new(count)),
            count,
            narrow_bytes,
            distances: Distances::new(connector),
            loans: Arc::new(()),
            recalled_at: OnceLock::new(),
            warning: Once::new(),
        }
    }

    /// Returns the number of slots that are taken.
    pub fn in_use(&self) -> usize {
        self.count.saturating_sub(self.free.available_permits())
    }

    /// Learns a broker's distance from a client's new connection to it.
    pub fn on_connected(&self, node_id: i32, stream: &Stream) {
        self.distances.note_handshake(node_id, stream);
    }

    /// Returns whether a connection must close, because a distant one needs its slot.
    #[inline]
    pub fn is_recalled(&self, window: &ReceiveWindow) -> bool {
        let is_borrowed = matches!(window, ReceiveWindow::Wide(slot) if slot.loan.is_some());
        is_borrowed && self.recalled_at.get().is_some()
    }

    /// Widens a narrow socket if a response of `response_bytes` exceeds its buffer and the
    /// connection qualifies for a free slot. Calls `on_recall` if every connection must now check
    /// [`WideSlots::is_recalled`].
    #[inline]
    pub fn offer(
        &self,
        window: &mut ReceiveWindow,
        stream: &Stream,
        response_bytes: usize,
        brokers: impl FnOnce() -> Brokers,
        on_recall: impl FnOnce(),
    ) {
        let response_bytes = response_bytes as u64;
        if response_bytes <= self.narrow_bytes {
            return;
        }
        match window {
            ReceiveWindow::Narrow => {
                *window = self.decide(stream, None, response_bytes, brokers, on_recall)
            }
            ReceiveWindow::Near(sample) if !sample.is_complete() => {
                sample.bytes = sample.bytes.saturating_add(response_bytes);
                sample.responses = sample.responses.saturating_add(1);
            }
            ReceiveWindow::Near(sample) => {
                *window = self.decide(stream, Some(*sample), response_bytes, brokers, on_recall);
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
        brokers: impl FnOnce() -> Brokers,
        on_recall: impl FnOnce(),
    ) -> ReceiveWindow {
        let round_trip = match least_round_trip(stream.tcp()) {
            Some(round_trip) if round_trip >= MIN_ROUND_TRIP => round_trip,
            _ => return ReceiveWindow::Fixed,
        };
        if round_trip >= DISTANT_ROUND_TRIP {
            if let Some(node_id) = brokers().own {
                self.distances.note_distant(node_id);
                if self.needs_recall_for(node_id) {
                    self.recall_loans(round_trip, on_recall);
                    return ReceiveWindow::Narrow;
                }
            }
            return self.claim_for_distant(stream, round_trip);
        }
        if sample.is_some_and(|sample| self.has_buffer_limited(sample, round_trip))
            && self.recalled_at.get().is_none()
            && self.free.available_permits() > 0
            && self.distances.are_all_near(&brokers().live)
            && let Ok(permit) = Arc::clone(&self.free).try_acquire_owned()
        {
            let loan = Some(Arc::clone(&self.loans));
            return self
                .widen(stream, permit, loan)
                .unwrap_or(ReceiveWindow::Fixed);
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

    /// Returns whether only borrowed slots keep a connection to this distant broker from having
    /// one, and a recall can still free them.
    fn needs_recall_for(&self, node_id: i32) -> bool {
        if self
            .recalled_at
            .get()
            .is_some_and(|at| at.elapsed() >= RECALL_TIMEOUT)
        {
            return false;
        }
        let has_loans = Arc::strong_count(&self.loans) > 1;
        has_loans && self.free.available_permits() == 0 && !self.distances.was_ever_near(node_id)
    }

    fn recall_loans(&self, round_trip: Duration, on_recall: impl FnOnce()) {
        let were_recalled = self.recalled_at.set(Instant::now()).is_err();
        if were_recalled {
            return;
        }
        tracing::info!(
            "a consumer of a broker {} ms away needs a wide slot, so the consumers of near brokers that hold one must \
             reconnect unless they have used acks=0, and get none until a restart (see docs/performance.md#socket-buffers)",
            round_trip.as_millis()
        );
        on_recall();
    }

    fn claim_for_distant(&self, stream: &Stream, round_trip: Duration) -> ReceiveWindow {
        let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() else {
            self.warning.call_once(|| {
                let cause = format!("none of the {} wide slots is free", self.count);
                let slots = describe_wide_slots();
                let remedy = format!("raise the memory limit, which gives {slots}, or set");
                self.warn(round_trip, &cause, &remedy);
            });
            return ReceiveWindow::Narrow;
        };
        let Some(window) = self.widen(stream, permit, None) else {
            self.warning.call_once(|| {
                let cause = "this kernel cannot give a socket a wide slot";
                self.warn(round_trip, cause, "use Linux 5.14 or later, or set");
            });
            return ReceiveWindow::Fixed;
        };
        window
    }

    /// Grows a socket's buffer, unless the kernel cannot.
    fn widen(
        &self,
        stream: &Stream,
        permit: OwnedSemaphorePermit,
        loan: Option<Arc<()>>,
    ) -> Option<ReceiveWindow> {
        let bytes = widen(stream.tcp(), self.narrow_bytes, MAX_WIDE_BYTES)?;
        Some(ReceiveWindow::Wide(Slot {
            bytes,
            loan,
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
