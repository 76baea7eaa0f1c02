//! Reads a Produce request from the client, and yields its parts in its place.

use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use sizegate_net::Stream;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::produce::{RequestStart, Splitter};

use crate::connection::buffers;
use crate::memory::budget::UNRESERVED_BYTES;
use crate::pipeline::Close;

/// A request that is being split.
pub(super) struct Splitting {
    pub head: FrameHead,
    splitter: Splitter,
    /// The client's bytes that the splitter has not consumed. In the end, they belong to the next
    /// requests.
    pub received: BytesMut,
    /// The splitter's output that has not been read.
    ready: Bytes,
}

impl Splitting {
    /// Starts with the request at the front of `input`.
    pub(super) fn new(
        head: FrameHead,
        start: &RequestStart,
        input: &[u8],
        max_request_bytes: usize,
    ) -> Box<Self> {
        let mut received = BytesMut::from(input);
        let mut splitter = Splitter::new(start, &mut received, max_request_bytes);
        if !start.wants_response {
            splitter.request_responses();
        }
        Box::new(Self {
            head,
            splitter,
            received,
            ready: Bytes::new(),
        })
    }

    /// Returns whether all parts have been read.
    pub(super) fn is_finished(&self) -> bool {
        self.ready.is_empty() && self.splitter.is_finished()
    }

    /// Estimates the memory in use.
    pub(super) fn memory_bytes(&self) -> usize {
        self.received.capacity().saturating_add(UNRESERVED_BYTES)
    }

    /// Appends up to `max_bytes` of the parts to `buffer` without growing it. Yields 0 after the
    /// last part, or at the end of the stream.
    pub(super) fn poll_read(
        &mut self,
        client: &mut Stream,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
        max_bytes: usize,
    ) -> Poll<Result<usize, Close>> {
        while self.ready.is_empty() {
            if let Some(bytes) = self
                .splitter
                .next_bytes(&mut self.received)
                .map_err(Close::MalformedRequest)?
            {
                self.ready = bytes;
            } else if self.splitter.is_finished()
                || ready!(buffers::poll_read(
                    client,
                    cx,
                    &mut self.received,
                    UNRESERVED_BYTES
                ))
                .map_err(Close::Downstream)?
                    == 0
            {
                return Poll::Ready(Ok(0));
            }
        }
        let room_bytes = buffer.capacity().saturating_sub(buffer.len());
        let bytes = self.ready.len().min(max_bytes).min(room_bytes);
        buffer.extend_from_slice(&self.ready.split_to(bytes));
        Poll::Ready(Ok(bytes))
    }
}
