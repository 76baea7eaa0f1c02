//! The states of the response side.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes};
use sizegate_net::Stream;
use sizegate_ticket::attach_permit;
use tokio_util::io::poll_read_buf;

use crate::connection::buffers::READ_BYTES;
use crate::connection::in_flight::Expected;
use crate::fetch::{Redeeming, ResponseStream};
use crate::handshake::metadata::MetadataTap;
use crate::memory::budget::{Admission, Budget, Lease, Purpose};
use crate::memory::large_buffers::{Buffer, LARGE_BUFFERS};
use crate::pipeline::Close;

/// The position of the response side in the broker's byte stream.
///
/// ```text
/// Head ─┬─ plan: Stream ────────────────────────────────► Forwarding ──► Head
///       ├─ plan: BufferBrokers ──► BufferingBrokers ────► Forwarding ──► Head
///       ├─ plan: Walk ───────────► Walking ────────────────────────────► Head
///       └─ plan: Buffer ─────────► Buffering ──► handler ──┬───────────► Head
///                                                          └► Redeeming ──► Head
/// ```
///
/// A response that arrives in one read goes from `Head` directly to its handler.
pub(super) enum State {
    /// The next response has not started, or only these bytes of its head have arrived.
    Head(Vec<u8>),
    /// A response is forwarded as it arrives.
    Forwarding {
        expected: Expected,
        remaining_bytes: usize,
        /// Reads the topics of a Metadata response as they pass.
        metadata_tap: Option<Box<MetadataTap>>,
    },
    /// A Fetch or ShareFetch response is forwarded through the fetch handler as it arrives.
    Walking {
        expected: Expected,
        remaining_bytes: usize,
        stream: ResponseStream,
    },
    /// A Metadata response is buffered until its broker list and cluster id are complete.
    BufferingBrokers(PartialResponse),
    /// A response is buffered until it is complete. A large Fetch response first waits for its
    /// memory.
    Buffering(PartialResponse),
    /// A response waits for its original values. The broker is not read meanwhile, which keeps
    /// responses in order.
    Redeeming {
        expected: Expected,
        redeeming: Redeeming,
    },
}

impl Default for State {
    fn default() -> Self {
        Self::Head(Vec::new())
    }
}

/// A response that is being buffered.
pub(super) struct PartialResponse {
    pub expected: Expected,
    /// The bytes so far. The buffer grows as they arrive, because the declared length is not
    /// trusted.
    pub frame: Buffer,
    pub frame_bytes: usize,
    pub memory: Memory,
}

/// The reservation for a response that is being buffered.
pub(super) enum Memory {
    /// The response is charged as it grows.
    Unreserved,
    /// The response needs a reservation before more of it is read.
    Needed,
    Waiting(Admission),
    Reserved(Lease),
}

impl PartialResponse {
    pub(super) fn new(expected: Expected, frame_bytes: usize) -> Self {
        Self {
            expected,
            frame: Buffer::default(),
            frame_bytes,
            memory: Memory::Unreserved,
        }
    }

    /// Completes once more of the response may be read.
    pub(super) fn poll_memory(
        &mut self,
        budget: &Arc<Budget>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Close>> {
        let frame_bytes = self.frame_bytes;
        if let Memory::Needed = self.memory {
            if frame_bytes > budget.max_frame_bytes() {
                return Poll::Ready(Err(Close::NoMemory { frame_bytes }));
            }
            self.memory = Memory::Waiting(budget.reserve(Purpose::Response, frame_bytes, 0));
        }
        if let Memory::Waiting(admission) = &mut self.memory {
            self.memory = Memory::Reserved(ready!(Pin::new(admission).poll(cx)));
            // Growing the buffer would copy the records a second time.
            let mut frame = LARGE_BUFFERS.take(frame_bytes, frame_bytes);
            frame.extend_from_slice(&self.frame);
            self.frame = frame;
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the memory that is in use without a reservation.
    pub(super) fn unreserved_bytes(&self) -> usize {
        match self.memory {
            Memory::Reserved(_) => 0,
            _ => self.frame.capacity(),
        }
    }

    /// Returns the complete response. A large one stays charged until its last slice is dropped.
    pub(super) fn finish(self, budget: &Arc<Budget>) -> (Bytes, Expected) {
        let frame = self.frame.freeze();
        let frame = match self.memory {
            Memory::Unreserved => frame,
            Memory::Reserved(lease) => attach_permit(frame, lease),
            Memory::Needed | Memory::Waiting(_) => {
                attach_permit(frame, budget.charge(self.frame_bytes))
            }
        };
        (frame, self.expected)
    }

    /// Reads once, at most to the end of the response. Yields 0 at the end of the stream.
    pub(super) fn poll_read(
        &mut self,
        upstream: &mut Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let missing_bytes = self.missing_bytes();
        let frame = &mut *self.frame;
        if frame.capacity() == frame.len() {
            frame.reserve(missing_bytes.min(READ_BYTES));
        }
        poll_read_buf(Pin::new(upstream), cx, &mut frame.limit(missing_bytes))
    }

    pub(super) fn missing_bytes(&self) -> usize {
        self.frame_bytes.saturating_sub(self.frame.len())
    }
}
