//! The states of the response side.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BufMut as _;
use sizegate_net::Stream;
use tokio_util::io::poll_read_buf;

use crate::connection::buffers::READ_BYTES;
use crate::connection::in_flight::Expected;
use crate::fetch::{Redeeming, ResponseStream};
use crate::handshake::metadata::MetadataTap;
use crate::large_buffers::{Buffer, LARGE_BUFFERS};

/// The maximum that is allocated for a buffered Fetch response before its bytes arrive.
const MAX_PREALLOCATED_BYTES: usize = 9 * 1024 * 1024;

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
    /// A Metadata response is buffered until its broker list is complete.
    BufferingBrokers(PartialResponse),
    /// A response is buffered until it is complete.
    Buffering(PartialResponse),
    /// A response waits for its original values. The broker is not read meanwhile, which keeps responses in order.
    Redeeming {
        expected: Expected,
        frame_bytes: usize,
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
    /// The bytes so far. The buffer grows as they arrive, because the declared length is not trusted.
    pub frame: Buffer,
    pub frame_bytes: usize,
}

impl PartialResponse {
    pub(super) fn new(expected: Expected, frame_bytes: usize) -> Self {
        Self {
            expected,
            frame: Buffer::default(),
            frame_bytes,
        }
    }

    /// Allocates for a Fetch response in advance, because growing the buffer would copy the records a second time.
    pub(super) fn preallocate(&mut self) {
        self.frame = LARGE_BUFFERS.take(self.frame_bytes, MAX_PREALLOCATED_BYTES);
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
