//! Reports the state of the request side to the session's timers and accounting.

use std::time::Instant;

use super::Requests;
use super::drain::finish_reason;
use super::state::{Passed, State};
use crate::clock;
use crate::connection::blocked::Blocked;
use crate::connection::link::Link;
use crate::memory::budget::Lease;
use crate::pipeline::Close;

impl Requests {
    pub(in crate::connection) const fn is_stopped(&self) -> bool {
        matches!(self.state, State::Stopped(_))
    }

    /// Takes the reason for which no more requests are read.
    pub(in crate::connection) fn take_close(&mut self, link: &Link) -> Close {
        match std::mem::take(&mut self.state) {
            State::Stopped(close) => close,
            _ => finish_reason(link),
        }
    }

    /// Returns whether a request waits for memory, the ACLs or its handler. A login probe does not
    /// count, because it is a request in flight and has that timeout.
    pub(in crate::connection) const fn is_waiting(&self) -> bool {
        self.turns.is_waiting()
            || matches!(
                self.state,
                State::AwaitingMemory { .. } | State::AwaitingCluster(_) | State::AwaitingHandler
            )
    }

    /// Returns whether a frame has started and has not been processed to its end.
    pub(in crate::connection) fn is_inside_frame(&self) -> bool {
        !self.input.bytes.is_empty()
            || self.input.splitting.is_some()
            || matches!(self.state, State::Passing { .. } | State::Discarding(_))
    }

    /// Returns the time at which the oldest request that no handler has received began to arrive.
    pub(in crate::connection) fn arriving_since(&self) -> Option<Instant> {
        let input = &self.input;
        (!input.bytes.is_empty() || input.splitting.is_some()).then_some(input.started)
    }

    /// Returns whether a handler has received every request that has arrived.
    pub(in crate::connection) fn is_caught_up(&self) -> bool {
        self.input.is_exhausted && !self.state.is_blocked() && self.arriving_since().is_none()
    }

    /// Returns the size of the Produce request that is being streamed.
    pub(in crate::connection) const fn streamed_produce_bytes(&self) -> Option<u32> {
        match &self.state {
            State::Passing {
                frame: Passed::Streamed(request),
                ..
            } => Some(request.head.request_bytes),
            _ => None,
        }
    }

    /// Returns whether the client's next bytes would be read at once, so that only the client is to
    /// blame for a pause.
    pub(super) fn is_reading(&self, link: &Link) -> bool {
        link.out.to_broker.is_empty() && !self.state.is_blocked() && self.can_read(link)
    }

    /// Returns the memory of the frame that is being buffered.
    pub(in crate::connection) const fn lease(&self) -> Option<&Lease> {
        match &self.state {
            State::Buffering(partial) => Some(&partial.lease),
            _ => None,
        }
    }

    /// Makes a check of the frame that is arriving, and adds its state to `blocked`.
    pub(in crate::connection) fn observe(&mut self, blocked: &mut Blocked, link: &Link) {
        let is_reading = self.is_reading(link);
        blocked.is_upload_contended = self.lease().is_some_and(Lease::is_contended);
        blocked.repeatable = self.repeatable_time().unwrap_or_default();
        match &mut self.state {
            State::Head { since: Some(since) } if is_reading => blocked.head = clock::since(*since),
            State::AwaitingMemory { .. } => blocked.awaits_memory = true,
            State::Buffering(partial) if is_reading => {
                blocked.upload = partial.progress.check(match link.client.encrypted_bytes() {
                    0 => self.input.bytes.len(),
                    bytes => bytes,
                });
            }
            _ => {}
        }
    }

    /// Estimates the memory that is kept about a frame that is not buffered.
    pub(in crate::connection) fn memory_bytes(&self) -> usize {
        if let Some(splitting) = &self.input.splitting {
            return splitting.memory_bytes();
        }
        match &self.state {
            State::Discarding(oversized) => oversized.memory_bytes(),
            State::Passing {
                frame: Passed::Streamed(request),
                ..
            } => request.verdict.memory_bytes(),
            _ => 0,
        }
    }
}
