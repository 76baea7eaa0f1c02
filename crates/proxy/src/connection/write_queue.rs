//! Queues the bytes for one peer in order, together with the budget that they hold. Spliced bytes
//! wait in a pipe.
//!
//! The queue of a client that does not read is bounded: its session stops reading requests above a
//! backlog limit, and reads no more from the broker until the queue is written. If the client
//! accepts no byte for `listener.idle_timeout`, its connection is closed. [`super::blocked`] closes
//! it earlier if memory is short.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use sizegate_net::{Pipe, Stream, lend_pipe};
use sizegate_protocol::count::Count as _;
use tokio::io::AsyncWrite as _;
use tokio::net::TcpStream;

use crate::memory::budget::Lease;

/// The maximum number of pieces in one vectored write.
const MAX_IO_SLICES: usize = 64;

/// A queue of byte slices. An empty queue holds no heap memory, pipe or budget.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    /// The spliced bytes, which precede all pieces.
    pipe: Option<Pipe>,
    pieces: VecDeque<Bytes>,
    /// The number of queued bytes, in the pipe and in the pieces.
    bytes: usize,
    /// Whether more bytes will follow the queued ones immediately.
    has_more: bool,
    /// The total number of bytes written.
    written: u64,
    /// The value of `written` once the bytes before the last [`WriteQueue::mark`] have left.
    marked: u64,
    /// Whether a TLS stream may still be buffering bytes that were written to it.
    is_flushing: bool,
    lease: Lease,
    /// The queued bytes whose memory is charged elsewhere. It is reset when the queue is empty.
    prepaid_bytes: usize,
}

impl WriteQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty() && self.pipe.is_none() && !self.is_flushing
    }

    pub(super) const fn len(&self) -> usize {
        self.bytes
    }

    /// Returns the total number of bytes written.
    pub(super) const fn written(&self) -> u64 {
        self.written
    }

    /// Returns the total number of bytes that have been queued.
    pub(super) const fn total_bytes(&self) -> u64 {
        self.written.saturating_add(self.bytes as u64)
    }

    /// Marks the bytes that are queued now.
    #[inline]
    pub(super) const fn mark(&mut self) {
        self.marked = self.total_bytes();
    }

    /// Returns whether any marked byte has not been written.
    pub(super) const fn has_marked(&self) -> bool {
        self.written < self.marked
    }

    /// Returns the number of queued bytes for which no budget is held.
    pub(super) fn uncovered_bytes(&self) -> usize {
        if self.bytes == 0 {
            return 0;
        }
        self.bytes
            .saturating_sub(self.lease.bytes())
            .saturating_sub(self.prepaid_bytes)
    }

    /// Returns whether the queue holds part of a pool for which others wait.
    pub(super) fn is_contended(&self) -> bool {
        self.lease.is_contended()
    }

    /// Returns whether any piece carries its own memory reservation.
    pub(super) const fn has_paid_pieces(&self) -> bool {
        self.prepaid_bytes > 0
    }

    /// Appends a piece.
    pub(super) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes.increase_by(piece.len());
            self.pieces.push_back(piece);
        }
    }

    /// Appends a piece that carries its own memory reservation.
    pub(super) fn push_paid(&mut self, piece: Bytes) {
        self.prepaid_bytes.increase_by(piece.len());
        self.push(piece);
    }

    /// Keeps `lease` until everything is written. It is released immediately if the queue is empty.
    pub(super) fn hold(&mut self, lease: Lease) {
        if !self.is_empty() {
            self.lease.join(lease);
        }
    }

    /// Tells the kernel whether more bytes follow immediately, so that it can send them together
    /// with the queued ones.
    pub(super) const fn set_more(&mut self, has_more: bool) {
        self.has_more = has_more;
    }

    /// Splices up to `max_bytes` from `from` into the queue, and yields 0 at the end of the stream.
    /// Returns `None` if the queue is not empty or no pipe is available.
    pub(super) fn poll_fill(
        &mut self,
        from: &TcpStream,
        max_bytes: usize,
        cx: &mut Context<'_>,
    ) -> Option<Poll<io::Result<usize>>> {
        if !self.is_empty() {
            return None;
        }
        let mut pipe = lend_pipe()?;
        let filled = pipe.poll_fill(from, max_bytes, cx);
        if pipe.is_empty() {
            pipe.give_back();
        } else {
            self.bytes.increase_by(pipe.len());
            self.pipe = Some(pipe);
        }
        Some(filled)
    }

    fn poll_drain(&mut self, to: &Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (Some(pipe), Some(to)) = (&mut self.pipe, to.plain()) else {
            return Poll::Ready(Ok(()));
        };
        let has_more = self.has_more || !self.pieces.is_empty();
        while !pipe.is_empty() {
            let written = ready!(pipe.poll_drain(to, has_more, cx))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.bytes.decrease_by(written);
            self.written.increase_by(written as u64);
        }
        if let Some(pipe) = self.pipe.take() {
            pipe.give_back();
        }
        Poll::Ready(Ok(()))
    }

    /// Writes until the queue is empty or the socket is full.
    pub(super) fn poll_write(
        &mut self,
        to: &mut Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(to, cx))?;
        while !self.pieces.is_empty() {
            let written = match self.pieces.front() {
                // Only a single piece is corked: several may include a complete message, which must
                // not be delayed.
                Some(single) if self.pieces.len() == 1 && self.has_more => {
                    ready!(to.poll_write_more(cx, single))?
                }
                Some(single) if self.pieces.len() == 1 => {
                    ready!(Pin::new(&mut *to).poll_write(cx, single))?
                }
                _ => {
                    let several = &*self.pieces.make_contiguous();
                    let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
                    let count = several.len().min(MAX_IO_SLICES);
                    for (slice, piece) in slices.iter_mut().zip(several) {
                        *slice = IoSlice::new(piece);
                    }
                    ready!(
                        Pin::new(&mut *to)
                            .poll_write_vectored(cx, slices.get(..count).unwrap_or_default())
                    )?
                }
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
            self.is_flushing = true;
        }
        ready!(Pin::new(&mut *to).poll_flush(cx))?;
        debug_assert!(self.bytes == 0, "a queue without pieces counts no bytes");
        self.is_flushing = false;
        if self.pieces.capacity() > MAX_IO_SLICES {
            self.pieces = VecDeque::new();
        }
        self.lease = Lease::default();
        self.prepaid_bytes = 0;
        Poll::Ready(Ok(()))
    }

    /// Returns the piece that is written next.
    pub(super) fn front(&self) -> Option<&Bytes> {
        self.pieces.front()
    }

    /// Removes bytes that have been written from the front of the pieces.
    pub(super) fn advance(&mut self, mut written: usize) {
        self.bytes.decrease_by(written);
        self.written.increase_by(written as u64);
        while let Some(front) = self.pieces.front_mut() {
            if written < front.len() {
                front.advance(written);
                return;
            }
            written.decrease_by(front.len());
            self.pieces.pop_front();
        }
    }
}
