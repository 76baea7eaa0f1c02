//! Moves bytes that no handler needs to see from one plain socket to the other through a pipe,
//! without copying them into this process. Over TLS, and on systems other than Linux, they are
//! copied instead.
//!
//! Such spans are known from length fields: the rest of a Produce request after its verdict, and
//! the records of a Fetch response that the walker skips. A wrong CRC in them is the broker's to
//! reject, as it is for any batch without a limit on its contents.
//!
//! Invariant: a pipe is filled only while its [`WriteQueue`] is empty, and later bytes leave after
//! it.

use std::io;
use std::task::{Context, Poll};

use sizegate_net::Stream;

use super::write_queue::WriteQueue;

/// The smallest part of a request that is spliced. Below this size, the two additional system calls
/// cost as much as a copy.
pub(super) const MIN_REQUEST_SPLICE_BYTES: usize = 64 * 1024;

/// The size of a read that is probably followed by a spliced span. It covers the headers of a
/// request or response, and copying the few bytes beyond them costs almost nothing.
pub(super) const PEEK_BYTES: usize = 512;

/// The size of a splice while memory is low: the smallest that is worth its system calls.
const LOW_MEMORY_SPLICE_BYTES: usize = 64 * 1024;

/// Returns whether bytes can be spliced between these streams.
pub(super) const fn can_splice(from: &Stream, to: &Stream) -> bool {
    cfg!(target_os = "linux") && from.plain().is_some() && to.plain().is_some()
}

/// Splices up to `max_bytes` from a stream into an empty queue, and yields 0 at the end of the
/// stream. Returns `None` if the bytes must be copied instead.
pub(super) fn poll_fill(
    from: &Stream,
    queue: &mut WriteQueue,
    max_bytes: usize,
    is_memory_low: bool,
    cx: &mut Context<'_>,
) -> Option<Poll<io::Result<usize>>> {
    let max_bytes = if is_memory_low {
        max_bytes.min(LOW_MEMORY_SPLICE_BYTES)
    } else {
        max_bytes
    };
    queue.poll_fill(from.plain()?, max_bytes, cx)
}
