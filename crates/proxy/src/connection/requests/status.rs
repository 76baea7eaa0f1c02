//! Reports the state of the request side to the session's timers and accounting, and stops a request that has stalled.

use super::Requests;
use super::state::{Passed, State};
use crate::budget::Lease;
use crate::clock;
use crate::connection::link::Link;
use crate::connection::timers::HEAD_TIMEOUT;
use crate::pipeline::Close;

impl Requests {
    pub(in crate::connection) const fn is_stopped(&self) -> bool {
        matches!(self.state, State::Stopped(_))
    }

    /// Takes the reason for which no more requests are read.
    pub(in crate::connection) fn take_close(&mut self) -> Option<Close> {
        match std::mem::take(&mut self.state) {
            State::Stopped(close) => Some(close),
            _ => None,
        }
    }

    /// Returns whether a request waits for memory or for its handler. A login probe does not count, because it is a
    /// request in flight and has that timeout.
    pub(in crate::connection) const fn is_waiting(&self) -> bool {
        self.turns.is_waiting()
            || matches!(
                self.state,
                State::AwaitingMemory { .. } | State::AwaitingHandler
            )
    }

    /// Returns whether a frame has started and has not been processed to its end.
    pub(in crate::connection) fn is_inside_frame(&self) -> bool {
        !self.input.bytes.is_empty()
            || self.input.splitting.is_some()
            || matches!(self.state, State::Passing { .. } | State::Discarding(_))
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

    /// Returns whether a frame's head is overdue, and only the client is to blame.
    pub(in crate::connection) fn is_head_late(&self, link: &Link) -> bool {
        matches!(self.state, State::Head { since: Some(since) } if clock::since(since) >= HEAD_TIMEOUT)
            && link.out.to_broker.is_empty()
            && self.can_read(link)
    }

    /// Returns the memory of the frame that is being buffered.
    pub(in crate::connection) const fn lease(&self) -> Option<&Lease> {
        match &self.state {
            State::Buffering(partial) => Some(&partial.lease),
            _ => None,
        }
    }

    /// Drops an incomplete request if its client has stalled while others wait for its memory, or has given up waiting for
    /// memory itself. Returns whether it did. Earlier requests are still answered.
    pub(in crate::connection) fn stop_if_stalled(&mut self, link: &mut Link) -> bool {
        let is_reading = link.out.to_broker.is_empty() && self.can_read(link);
        let close = match &mut self.state {
            State::AwaitingMemory { .. } if link.has_client_given_up() => Close::ByClient,
            State::Buffering(partial) if is_reading => {
                let arrived_bytes = match link.client.encrypted_bytes() {
                    0 => self.input.bytes.len(),
                    bytes => bytes,
                };
                if !(partial.stall.check(arrived_bytes) && partial.lease.is_contended()) {
                    return false;
                }
                Close::Stalled
            }
            _ => return false,
        };
        self.stop(close, link);
        true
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
