//! Buffers the bytes that have arrived from the client, and chooses the size of each read.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sizegate_net::Stream;

use super::splitting::Splitting;
use super::state::State;
use crate::clock;
use crate::connection::buffers::{self, Borrowed, MAX_POOLED_BYTES, READ_BYTES};
use crate::connection::splice::PEEK_BYTES;
use crate::memory::budget::{Budget, Lease};
use crate::pipeline::Close;

/// A remainder up to this size is copied out of the worker's buffer at once.
const MAX_COPIED_BYTES: usize = 4096;
/// The largest mmap threshold that `sizegate run` sets for glibc. A smaller allocation may be
/// placed in the heap.
const MAX_HEAP_BYTES: usize = 2 * 1024 * 1024;

/// The client's unprocessed bytes.
pub(super) struct Input {
    /// Part of a frame, or the frames behind one that is blocked.
    pub bytes: BytesMut,
    /// The time at which the first of them was read. For the parts of a split request, it is that
    /// request's start.
    pub started: Instant,
    /// The time of the last read. Only an incomplete frame causes a read, so every frame behind the
    /// first began at that time.
    pub read_at: Instant,
    /// The size of the allocation that `bytes` is a part of.
    pub allocated_bytes: usize,
    /// The charge for the buffer while it has no reservation.
    pub lease: Lease,
    /// Whether to read only the headers of the next frame, because the last one was spliced and
    /// this one probably will be.
    pub should_peek: bool,
    /// Whether the last read was limited in that way.
    pub was_peek: bool,
    /// The size of the last frame if it exceeded one read, or 0. The next frame is likely to be as
    /// large, so it is read in one piece into a buffer that can hold it.
    pub expected_bytes: usize,
    /// Whether the socket has returned `Pending` in this poll, so that new bytes will wake the
    /// task.
    pub is_exhausted: bool,
    /// Whether the frame at the start of `bytes` is listed in the connection's trace.
    pub is_traced: bool,
    /// The request that is being split. `bytes` then receives its parts.
    pub splitting: Option<Box<Splitting>>,
}

impl Default for Input {
    fn default() -> Self {
        let now = clock::now();
        Self {
            bytes: BytesMut::new(),
            started: now,
            read_at: now,
            allocated_bytes: 0,
            lease: Lease::default(),
            should_peek: false,
            was_peek: false,
            expected_bytes: 0,
            is_exhausted: false,
            is_traced: false,
            splitting: None,
        }
    }
}

impl Input {
    /// Records the time of a read of `bytes`.
    #[inline]
    pub(super) fn on_read(&mut self, bytes: usize, now: Instant) {
        self.read_at = now;
        if self.bytes.len() <= bytes {
            self.start_next();
        }
    }

    /// Records that the frame at the front began with the last read.
    #[inline]
    pub(super) const fn start_next(&mut self) {
        if self.splitting.is_none() {
            self.started = self.read_at;
        }
    }

    /// Removes and returns up to `max_bytes`.
    pub(super) fn take(&mut self, max_bytes: usize) -> Bytes {
        let length = max_bytes.min(self.bytes.len());
        self.is_traced = false;
        self.start_next();
        self.bytes.split_to(length).freeze()
    }

    /// Removes and returns a complete frame, and remembers its size.
    pub(super) fn take_frame(&mut self, frame_bytes: usize) -> Bytes {
        self.expected_bytes = if is_pooled(frame_bytes) {
            frame_bytes
        } else {
            0
        };
        self.take(frame_bytes)
    }

    /// Reads once, no more than is useful in this state.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Stream,
        state: &State,
        is_memory_low: bool,
    ) -> Poll<Result<usize, Close>> {
        let bytes = &self.bytes;
        let reserved_bytes = state.reserved_bytes();
        self.was_peek = self.should_peek && bytes.is_empty() && matches!(state, State::Head { .. });
        let max_bytes = match reserved_bytes {
            // Stop at the end of a large frame: the next one would need as much room again, or
            // could be spliced.
            Some(frame_bytes) if frame_bytes > READ_BYTES || self.should_peek => {
                frame_bytes.saturating_sub(bytes.len())
            }
            _ if is_memory_low => buffers::read_bytes(true),
            _ if self.was_peek => PEEK_BYTES,
            _ => buffers::read_bytes(false).max(self.expected_bytes),
        };
        if reserved_bytes.is_none() && bytes.capacity() == bytes.len() {
            let buffer = if is_memory_low {
                // A broker that does not read must not keep the worker's buffer.
                buffers::allocate(bytes.len().saturating_add(max_bytes))
            } else {
                buffers::borrow(self.expected_bytes)
            };
            self.move_to(buffer);
        }
        let bytes = &mut self.bytes;
        let read = match &mut self.splitting {
            Some(splitting) => ready!(splitting.poll_read(client, cx, bytes, max_bytes))?,
            None => ready!(buffers::poll_read(client, cx, bytes, max_bytes))
                .map_err(Close::Downstream)?,
        };
        // A full peek means that more may be waiting.
        self.should_peek &= !self.was_peek || read < PEEK_BYTES;
        Poll::Ready(Ok(read))
    }

    /// Minimises the memory that is held between reads: returns an empty buffer to the worker, and
    /// moves a remainder out of a large buffer unless it is about to be used. A buffer without a
    /// reservation counts as backlog.
    pub(super) fn trim(&mut self, state: &State, budget: &Arc<Budget>, is_memory_low: bool) {
        let bytes = self.bytes.len();
        if bytes == 0 {
            if self.allocated_bytes > 0 {
                self.move_to(Borrowed::default());
            }
        } else if state.reserved_bytes().is_none() {
            let is_idle = self.is_exhausted || matches!(state, State::AwaitingMemory { .. });
            if self.allocated_bytes > bytes
                && (is_idle || is_memory_low || bytes <= MAX_COPIED_BYTES)
            {
                self.move_to(buffers::allocate(bytes));
            }
            self.lease = match self.allocated_bytes {
                ..=MAX_COPIED_BYTES => Lease::default(),
                bytes => budget.charge(bytes),
            };
        }
    }

    /// Makes room for a whole frame whose memory is reserved. Returns the charge for the rest of a
    /// larger buffer.
    pub(super) fn reserve(
        &mut self,
        frame_bytes: usize,
        reserved: &Lease,
        budget: &Arc<Budget>,
    ) -> Lease {
        self.lease = Lease::default();
        if frame_bytes < MAX_HEAP_BYTES && reserved.is_in_large_pool() {
            self.move_to(allocate_outside_heap(frame_bytes));
        } else if self.bytes.capacity() < frame_bytes || budget.is_short() {
            // Growing the worker's buffer would double it.
            self.move_to(if is_pooled(frame_bytes) && !budget.is_short() {
                buffers::borrow(frame_bytes)
            } else {
                buffers::allocate(frame_bytes)
            });
        }
        budget.charge(self.allocated_bytes.saturating_sub(frame_bytes))
    }

    /// Copies the bytes into another buffer, and returns the current one to the worker.
    #[inline]
    fn move_to(&mut self, mut other: Borrowed) {
        if !self.bytes.is_empty() {
            other.buffer.extend_from_slice(&self.bytes);
            self.bytes.clear();
        }
        std::mem::swap(&mut self.bytes, &mut other.buffer);
        std::mem::swap(&mut self.allocated_bytes, &mut other.allocated_bytes);
        if other.allocated_bytes > 0 {
            buffers::give_back(other);
        }
    }
}

/// Returns a buffer whose pages go back to the system when it is freed. In the heap, small frames
/// that once filled the large pool would stay resident next to the large frames that fill it later.
/// glibc keeps a mapped allocation mapped when it shrinks.
#[cold]
fn allocate_outside_heap(bytes: usize) -> Borrowed {
    let mut buffer = Vec::<u8>::with_capacity(MAX_HEAP_BYTES);
    buffer.shrink_to(bytes);
    Borrowed {
        buffer: Bytes::from(buffer).into(),
        allocated_bytes: bytes,
    }
}

/// Returns whether a frame exceeds one read, and fits a buffer that the worker reuses.
const fn is_pooled(frame_bytes: usize) -> bool {
    frame_bytes > READ_BYTES && frame_bytes <= MAX_POOLED_BYTES
}
