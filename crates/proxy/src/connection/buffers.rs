//! The read buffers of a worker thread.
//!
//! Each worker owns a few buffers. A session borrows one to read into, and splits off the bytes
//! that it forwards. Once all slices are dropped, the memory is reused. A session returns its
//! buffer as soon as it is empty, so an idle session holds none. A session that keeps one longer is
//! charged its size.
//!
//! Reuse matters most under a memory limit, where the allocator maps new pages for every buffer of
//! this size.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use sizegate_net::Stream;
use tokio::io::AsyncRead;
use tokio_util::io::poll_read_buf;

use crate::memory::resources::MAX_IDLE_READ_BYTES;
use crate::pipeline::READ_BUFFER_BYTES;

/// The size of one read. Larger reads save system calls: on loopback, 256 KiB takes half the CPU
/// time of 8 KiB.
pub(super) const READ_BYTES: usize = 256 * 1024;
/// The size of one read while memory is low. It is far below the size of the connection's socket
/// buffers.
const LOW_MEMORY_READ_BYTES: usize = 32 * 1024;

/// The spare capacity behind a large frame, which lets the buffer return to the pool when the frame
/// is split off.
const SLACK_BYTES: usize = 4 * 1024;

/// The unused start of a pooled buffer. A mapped allocation starts 16 bytes into its page, and at
/// that distance from the start of a socket's page, the kernel's `rep movsb` takes five times as
/// long on AMD processors.
const PADDING_BYTES: usize = 48;

/// The number of buffers that a worker keeps, including those whose slices are still in use.
const POOL_SIZE: usize = 16;
/// The largest buffer that returns to the pool after growing for a large frame.
pub(super) const MAX_POOLED_BYTES: usize = 2 * 1024 * 1024;

thread_local! {
    static BUFFERS: RefCell<Vec<Borrowed>> = const { RefCell::new(Vec::new()) };
    static MAX_IDLE_BYTES: Cell<usize> = const { Cell::new(MAX_IDLE_READ_BYTES) };
}

/// A read buffer.
#[derive(Default)]
pub(super) struct Borrowed {
    pub buffer: BytesMut,
    /// The size of the allocation. The buffer's capacity does not include the slices that were
    /// split off.
    pub allocated_bytes: usize,
}

/// Limits the idle buffers of the current thread.
pub(crate) fn limit_idle_read_bytes(bytes: usize) {
    MAX_IDLE_BYTES.set(bytes.min(MAX_IDLE_READ_BYTES));
}

/// Returns the size of one read.
pub(super) const fn read_bytes(is_memory_low: bool) -> usize {
    if is_memory_low {
        LOW_MEMORY_READ_BYTES
    } else {
        READ_BYTES
    }
}

/// Returns an empty buffer with a capacity of at least [`READ_BUFFER_BYTES`], and with room for a
/// frame of `frame_bytes`.
pub(super) fn borrow(frame_bytes: usize) -> Borrowed {
    let bytes = frame_bytes
        .saturating_add(SLACK_BYTES)
        .max(READ_BUFFER_BYTES);
    // A buffer that is much larger would cost more than its borrower is charged.
    let sizes = bytes..=bytes.saturating_add(bytes / 2);
    let padded_bytes = bytes.saturating_add(PADDING_BYTES);
    let mut borrowed = BUFFERS.with_borrow_mut(|pool| {
        let free = pool.iter_mut().rposition(|idle| {
            sizes.contains(&idle.allocated_bytes) && idle.buffer.try_reclaim(padded_bytes)
        });
        let new = || Borrowed {
            buffer: BytesMut::with_capacity(padded_bytes),
            allocated_bytes: bytes,
        };
        free.map_or_else(new, |index| pool.remove(index))
    });
    borrowed.buffer.put_slice(&[0; PADDING_BYTES]);
    borrowed.buffer.advance(PADDING_BYTES);
    borrowed
}

/// Returns a new buffer with exactly this capacity.
pub(super) fn allocate(bytes: usize) -> Borrowed {
    Borrowed {
        buffer: BytesMut::with_capacity(bytes),
        allocated_bytes: bytes,
    }
}

/// Returns an empty buffer to the pool, in place of the oldest ones. Slices of it may still be in
/// use.
pub(super) fn give_back(borrowed: Borrowed) {
    let size = borrowed.allocated_bytes;
    let max_bytes = MAX_IDLE_BYTES.get();
    if size < READ_BUFFER_BYTES
        || size > max_bytes.min(MAX_POOLED_BYTES.saturating_add(SLACK_BYTES))
    {
        return;
    }
    BUFFERS.with_borrow_mut(|pool| {
        if pool.len() == POOL_SIZE {
            pool.remove(0);
        }
        pool.push(borrowed);
        free_excess(pool, max_bytes);
    });
}

/// Applies the limit on idle buffers to those whose slices were dropped after their return. Only a
/// blocked session keeps slices that long, so a session calls this at each check of its timeouts,
/// and when it ends.
pub(super) fn trim_idle_read_buffers() {
    BUFFERS.with_borrow_mut(|pool| free_excess(pool, MAX_IDLE_BYTES.get()));
}

/// Frees the oldest idle buffers above `max_bytes`. A buffer whose slices are in use is charged to
/// their holder instead.
#[inline]
fn free_excess(pool: &mut Vec<Borrowed>, max_bytes: usize) {
    // No single buffer above the limit enters the pool.
    if pool.len() <= 1 || pool.iter().map(|idle| idle.allocated_bytes).sum::<usize>() <= max_bytes {
        return;
    }
    let mut idle_bytes = 0usize;
    pool.reverse();
    pool.retain_mut(|idle| {
        let is_reclaimed = idle.buffer.try_reclaim(idle.allocated_bytes);
        if !is_reclaimed {
            return true;
        }
        idle_bytes = idle_bytes.saturating_add(idle.allocated_bytes);
        idle_bytes <= max_bytes
    });
    pool.reverse();
}

/// Appends up to `max_bytes` to `buffer`, and yields 0 at the end of the stream.
pub(super) fn poll_read<R: AsyncRead + Unpin>(
    from: &mut R,
    cx: &mut Context<'_>,
    buffer: &mut BytesMut,
    max_bytes: usize,
) -> Poll<io::Result<usize>> {
    if buffer.capacity() == buffer.len() {
        buffer.reserve(max_bytes.min(READ_BYTES));
    }
    poll_read_buf(Pin::new(from), cx, &mut buffer.limit(max_bytes))
}

/// Reads up to `max_bytes`, and yields an empty chunk at the end of the stream.
pub(super) fn poll_read_chunk(
    from: &mut Stream,
    cx: &mut Context<'_>,
    max_bytes: usize,
) -> Poll<io::Result<Bytes>> {
    // Borrow a buffer only if there is something to read.
    ready!(from.poll_readable(cx))?;
    let mut borrowed = borrow(0);
    let read = poll_read(from, cx, &mut borrowed.buffer, max_bytes);
    let chunk = borrowed.buffer.split().freeze();
    give_back(borrowed);
    read.map_ok(|_| chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME_BYTES: usize = 1_000_000;

    /// Returns a frame in a pooled buffer. The buffer goes back to the pool while the frame still
    /// refers to it.
    fn frame() -> Bytes {
        let mut borrowed = borrow(FRAME_BYTES);
        borrowed.buffer.resize(FRAME_BYTES, 0);
        let frame = borrowed.buffer.split().freeze();
        give_back(borrowed);
        frame
    }

    fn pooled_buffers() -> usize {
        BUFFERS.with_borrow(Vec::len)
    }

    #[test]
    fn pipelined_frames_reuse_their_buffers_even_if_together_they_exceed_the_idle_limit() {
        limit_idle_read_bytes(2 * FRAME_BYTES);
        let mut in_flight = Vec::from_iter((0..5).map(|_| frame()));
        for _ in 0..20 {
            let address = in_flight.remove(0).as_ptr();
            trim_idle_read_buffers();
            assert_eq!(pooled_buffers(), 5);
            in_flight.push(frame());
            assert_eq!(in_flight[4].as_ptr(), address);
        }
    }

    #[test]
    fn the_idle_limit_applies_once_the_frames_are_dropped() {
        let size = FRAME_BYTES + SLACK_BYTES;
        for (limit, expected) in [(2 * size + 1, 2), (2 * size, 2), (2 * size - 1, 1)] {
            limit_idle_read_bytes(limit);
            drop(Vec::from_iter((0..5).map(|_| frame())));
            trim_idle_read_buffers();
            assert_eq!(pooled_buffers(), expected, "{limit}");
        }
    }
}
