//! Stops reading requests when the proxy shuts down, or the session's broker has changed its
//! address.
//!
//! Invariant: a request that has started is completed, and no other one starts. The exception is a
//! producer with `acks=0`, which will not send its requests again. Those that it has written may
//! still be in its own socket, so the drain reads ahead.

use std::time::{Duration, Instant};

use sizegate_protocol::count::{Count as _, total};

use super::Requests;
use crate::clock;
use crate::connection::link::Link;
use crate::memory::budget::UNRESERVED_BYTES;
use crate::pipeline::{ClientKind, Close};

/// The most that is read beyond the bytes that had arrived. It is twice Linux's largest default
/// send buffer (`tcp_wmem`).
const READ_AHEAD_BYTES: usize = 8 * 1024 * 1024;
/// The number of checks that must find the socket empty, which take a second. One is not enough,
/// because a socket is also empty for a round trip after its window has reopened.
const MAX_EMPTY_CHECKS: u32 = 10;

/// The progress of a drain on one connection.
pub(super) struct Drain {
    /// The bytes that may still be read for a producer with `acks=0`.
    left_bytes: usize,
    empty_checks: u32,
    /// Whether that producer has had its share of bytes or of time.
    is_over: bool,
    /// The last time at which the client waited for something that it cannot repeat, or else the
    /// start of the drain.
    needed_at: Instant,
}

impl Drain {
    pub(super) fn on_read(&mut self, bytes: usize) {
        self.is_over |= self.left_bytes == 0;
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
    }
}

impl Requests {
    /// Starts the drain, unless it has started.
    #[cold]
    pub(in crate::connection) fn drain(&mut self, link: &Link) {
        self.drain.get_or_insert_with(|| Drain {
            // TLS has read some bytes ahead.
            left_bytes: total([
                link.client.unread_bytes(),
                UNRESERVED_BYTES,
                READ_AHEAD_BYTES,
            ]),
            empty_checks: 0,
            is_over: false,
            needed_at: clock::now(),
        });
    }

    pub(in crate::connection) const fn is_draining(&self) -> bool {
        self.drain.is_some()
    }

    /// Makes a check of a drain. `is_needed` tells whether the client waits for something that it
    /// cannot repeat.
    pub(in crate::connection) fn check_drain(&mut self, link: &Link, is_needed: bool) {
        // Without a Produce request so far, no bytes can be held back for a slow broker.
        let is_starved = self.is_reading(link)
            || (link.ctx.client_kind == ClientKind::Unknown && !self.is_inside_frame());
        let Some(drain) = &mut self.drain else {
            return;
        };
        if is_starved && link.client.unread_bytes() == 0 {
            drain.empty_checks.increment();
            drain.is_over |= drain.empty_checks >= MAX_EMPTY_CHECKS;
        }
        if is_needed {
            drain.needed_at = clock::now();
        }
    }

    /// Returns the time for which a drain has waited only for requests that the client can repeat.
    pub(in crate::connection) fn repeatable_time(&self) -> Option<Duration> {
        self.drain
            .as_ref()
            .map(|drain| clock::since(drain.needed_at))
    }

    /// Returns whether the next request may not start, because of a drain or of a failure that only
    /// a close can report.
    #[inline]
    pub(super) fn is_finished(&self, link: &Link) -> bool {
        let is_drained =
            |drain: &Drain| drain.is_over || link.ctx.client_kind == ClientKind::Waiting;
        (self.drain.as_ref().is_some_and(is_drained) || link.handlers.produce.has_failed_part())
            && self.input.splitting.is_none()
    }

    /// Returns whether no further request will be read between two frames.
    #[inline]
    pub(in crate::connection) fn is_ending(&self, link: &Link) -> bool {
        self.is_stopped() || self.is_finished(link)
    }
}

/// Returns the reason for closing a connection that [`Requests::is_finished`].
pub(super) const fn finish_reason(link: &Link) -> Close {
    if link.handlers.produce.has_failed_part() {
        Close::RefusedWithoutResponse
    } else {
        Close::Shutdown
    }
}
