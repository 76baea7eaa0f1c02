//! The states of the request side.

use std::pin::Pin;
use std::time::Instant;

use crate::connection::blocked::Sending;
use crate::memory::budget::{Admission, Lease};
use crate::pipeline::Close;
use crate::produce::{OversizedFrame, StreamedProduce, UnbufferedProduce};

/// The position of the request side in the client's byte stream.
///
/// ```text
/// Head ◄─► AwaitingCluster, AwaitingLogin, AwaitingQueue
///  ├─ plan: Stream ───► Passing ─────────────────────────────────────────────────► Head
///  ├─ plan: Discard ──► Discarding ──────────────────────────────────────────────► Head
///  └─ plan: Buffer ───► Peeking ─┬─ the batch headers pass ─────► Passing ───────► Head
///                                ├─ no memory, no rule ─────────► Passing ───────► Head
///                                ├─ too large to buffer ────────► Passing ───────► Head
///                                └─► AwaitingMemory ─► Buffering ─► handler ─────► Head
///                                                                      ↕
/// any state ── end of input, error ──► Stopped            AwaitingHandler, AwaitingSasl
/// ```
///
/// `Buffering` also leads to `Passing` once the last batch header has arrived. The parts of a split
/// request pass through these states as if the client had sent them.
///
/// A frame that arrives in one read goes from `Head` directly to its handler. The client is not
/// read in any `Awaiting` state.
pub(super) enum State {
    /// The next frame has not started, or its head is incomplete.
    Head {
        /// The time at which an incomplete head was first seen.
        since: Option<Instant>,
    },
    /// The control plane is reading the ACLs that deny hosts, or the declared families, for the
    /// first time.
    AwaitingCluster(Pin<Box<dyn Future<Output = ()> + Send>>),
    /// A probe will show whether the broker has accepted the client's login, and whether it is the
    /// right broker.
    AwaitingLogin,
    /// The broker has not answered the last SASL message.
    AwaitingSasl,
    /// The frame may not start until queued Produce requests have left.
    AwaitingQueue,
    /// The rest of a frame passes without being buffered.
    Passing {
        frame: Passed,
        remaining_bytes: usize,
    },
    /// A Produce request above the frame limit is read without being kept.
    Discarding(Box<OversizedFrame>),
    /// The first bytes of a frame are arriving, which need no reservation.
    Peeking { early: EarlyVerdict },
    /// No pool has room for the frame yet.
    AwaitingMemory {
        frame_bytes: usize,
        early: EarlyVerdict,
        admission: Admission,
    },
    /// Memory is reserved, and the rest of the frame is arriving.
    Buffering(PartialFrame),
    /// A handler needs information from the cluster before the next request is read.
    AwaitingHandler,
    /// No more requests are read. Those in flight are still answered.
    Stopped(Close),
}

/// The kind of a frame that passes without being buffered.
pub(super) enum Passed {
    /// A request that no handler changes. Its response is already expected.
    Opaque,
    /// A Produce request that was accepted before its end.
    Streamed(StreamedProduce),
    /// A Produce request that is too large to buffer. It is forwarded or skipped, as its batch
    /// header has decided.
    Unbuffered(Box<UnbufferedProduce>),
}

impl Default for State {
    fn default() -> Self {
        Self::Head { since: None }
    }
}

/// A frame whose memory is reserved and whose remainder has not arrived.
pub(super) struct PartialFrame {
    pub frame_bytes: usize,
    pub lease: Lease,
    pub early: EarlyVerdict,
    pub progress: Sending,
}

/// The progress of deciding a partial frame from its batch headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlyVerdict {
    /// No attempt has been made.
    Untried,
    /// The next attempt needs this many bytes of the frame.
    NeedsBytes(usize),
    /// The frame must be complete.
    Impossible,
}

impl State {
    /// Returns whether buffered input is blocked until something other than the client acts.
    pub(super) const fn is_blocked(&self) -> bool {
        matches!(
            self,
            Self::AwaitingCluster(_)
                | Self::AwaitingLogin
                | Self::AwaitingSasl
                | Self::AwaitingQueue
                | Self::AwaitingMemory { .. }
                | Self::AwaitingHandler
        )
    }

    /// Returns the size of the frame whose memory is reserved.
    pub(super) const fn reserved_bytes(&self) -> Option<usize> {
        match self {
            Self::Buffering(partial) => Some(partial.frame_bytes),
            _ => None,
        }
    }

    /// Returns the progress of the early verdict on the current frame.
    pub(super) const fn early_verdict(&self) -> EarlyVerdict {
        match self {
            Self::Peeking { early } => *early,
            Self::Buffering(partial) => partial.early,
            _ => EarlyVerdict::Untried,
        }
    }

    /// Returns to `Head`, and yields the current frame's memory.
    pub(super) fn finish_frame(&mut self) -> Lease {
        match std::mem::take(self) {
            Self::Buffering(partial) => partial.lease,
            _ => Lease::default(),
        }
    }
}
