//! Stops reading requests when the proxy shuts down.
//!
//! Invariant: a request that has started is completed, and no other one starts. The exception is a request with `acks=0`
//! that has already arrived, because its producer will not send it again.

use super::Requests;
use crate::budget::UNRESERVED_BYTES;
use crate::connection::link::Link;

/// The position of a drain in the client's byte stream.
pub(super) struct Drain {
    /// The bytes that had arrived when the drain began, and have not been read.
    unread_bytes: usize,
    /// Whether the last read returned only later bytes.
    is_past: bool,
}

impl Drain {
    pub(super) fn on_read(&mut self, bytes: usize) {
        self.is_past = self.unread_bytes == 0;
        self.unread_bytes = self.unread_bytes.saturating_sub(bytes);
    }
}

impl Requests {
    /// Starts the drain, unless it has started.
    #[cold]
    pub(in crate::connection) fn drain(&mut self, link: &Link) {
        self.drain.get_or_insert_with(|| Drain {
            // TLS has read some bytes ahead.
            unread_bytes: (link.client.socket_bytes(false)).saturating_add(UNRESERVED_BYTES),
            is_past: false,
        });
    }

    /// Returns whether the drain keeps the next request from starting.
    #[inline]
    pub(super) fn is_drained(&self, link: &Link) -> bool {
        self.drain.as_ref().is_some_and(|drain| {
            self.input.splitting.is_none() && (drain.is_past || !link.handlers.produce.has_acks_0())
        })
    }

    /// Returns whether no further request will be read between two frames.
    #[inline]
    pub(in crate::connection) fn is_ending(&self, link: &Link) -> bool {
        self.is_stopped()
            || (self.drain.is_some()
                && (self.is_drained(link) || link.client.socket_bytes(false) == 0))
    }
}
