//! Work on a connection's own worker, which keeps the data in its cache and saves two wake-ups.
//!
//! A connection that has done a slice of such work waits for its turn before it does more. The
//! worker grants one turn at a time and polls its sockets before each, so a small request waits for
//! one turn however many connections are busy.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use sizegate_protocol::codec::DecodeAllowance;
use sizegate_protocol::inspect::Scratch;

use crate::memory::resources::INLINE_MEMORY_BYTES;

/// The most that is decoded inline for one request or response: about half a millisecond of lz4. It
/// covers a batch of Kafka's default maximum size.
pub(crate) const MAX_INLINE_BYTES: u64 = 1280 * 1024;

/// The work that a connection may start without a turn.
const SLICE_BYTES: u64 = 256 * 1024;

/// Decoders that several workers share if the memory limit does not allow one set for each.
pub(crate) type SharedScratch = Arc<Mutex<Scratch>>;

thread_local! {
    static SCRATCH: RefCell<SharedScratch> = RefCell::default();
    /// The inline work on this thread so far.
    static WORK_BYTES: Cell<u64> = const { Cell::new(0) };
    static TURN: Arc<tokio::sync::Mutex<()>> = Arc::default();
}

/// Makes the current thread use these decoders.
pub(crate) fn use_scratch(scratch: SharedScratch) {
    SCRATCH.set(scratch);
}

/// Runs `work` with this thread's decoders. A decode that needs more than [`INLINE_MEMORY_BYTES`]
/// is given up.
pub(crate) fn with_scratch<T>(work: impl FnOnce(&mut Scratch) -> T) -> T {
    SCRATCH.with_borrow(|scratch| {
        let mut scratch = scratch.lock();
        scratch
            .decoders()
            .allow(DecodeAllowance::new(INLINE_MEMORY_BYTES, u64::MAX));
        let before = scratch.decoders().produced_bytes();
        let result = work(&mut scratch);
        count_inline_work(scratch.decoders().produced_bytes().saturating_sub(before));
        result
    })
}

/// Counts work other than decoding, as the size of a decode that takes equally long.
pub(crate) fn count_inline_work(bytes: u64) {
    WORK_BYTES.set(WORK_BYTES.get().wrapping_add(bytes));
}

/// Runs `work` inline, unless it is or turns out to be too large.
pub(super) async fn try_run<T>(bytes: u64, work: &mut impl FnMut(&mut Scratch) -> T) -> Option<T> {
    if bytes > MAX_INLINE_BYTES {
        return None;
    }
    if bytes > SLICE_BYTES {
        next_turn().await;
    }
    with_inline_allowance(work)
}

/// Runs `work` with this thread's decoders. Returns `None` if it decodes more than
/// [`MAX_INLINE_BYTES`].
pub(crate) fn with_inline_allowance<T>(work: impl FnOnce(&mut Scratch) -> T) -> Option<T> {
    with_scratch(|scratch| {
        scratch
            .decoders()
            .allow(DecodeAllowance::new(INLINE_MEMORY_BYTES, MAX_INLINE_BYTES));
        let result = work(scratch);
        scratch.decoders().shortage().is_none().then_some(result)
    })
}

/// Waits until the earlier turns are over, and the worker has served its other connections.
async fn next_turn() {
    let _turn = TURN.with(Arc::clone).lock_owned().await;
    tokio::task::yield_now().await;
}

/// The inline work of one connection since its last turn.
#[derive(Default)]
pub(crate) struct Turns {
    spent_bytes: u64,
    waiting: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Turns {
    /// Runs `work`, and charges the inline work that it does to this connection.
    #[inline]
    pub(crate) fn charge<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let before = WORK_BYTES.get();
        let result = work();
        let bytes = WORK_BYTES.get().wrapping_sub(before);
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        result
    }

    /// Returns whether the connection may start more work. If not, it now waits for its turn.
    #[inline]
    pub(crate) fn may_start(&mut self) -> bool {
        if self.spent_bytes > SLICE_BYTES && self.waiting.is_none() {
            self.waiting = Some(Box::pin(next_turn()));
        }
        self.waiting.is_none()
    }

    #[inline]
    pub(crate) const fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Completes when the connection's turn has come. It must be polled whenever the connection is,
    /// because the other connections' turns follow it.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(waiting) = &mut self.waiting {
            ready!(waiting.as_mut().poll(cx));
        }
        *self = Self::default();
        Poll::Ready(())
    }
}
