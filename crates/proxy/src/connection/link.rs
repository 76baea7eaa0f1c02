//! The parts of a session that both directions use: the two sockets, their queues, the handlers and
//! the timers.

use std::task::{self, Poll};

use sizegate_net::Stream;

use super::dispatch::Handlers;
use super::outbound::Outbound;
use super::timers::Timers;
use super::upstream::Upstream;
use super::write_queue::WriteQueue;
use crate::clock;
use crate::handshake::metadata::MetadataHead;
use crate::pipeline::{ClientKind, Close, Context};

/// Whether the client has given up its connection. An orderly close looks like a half-close until a
/// response causes a reset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ClientState {
    #[default]
    Open,
    Closed,
    Reset,
}

/// A client connection paired with its broker connection.
pub(super) struct Link {
    pub client: Stream,
    pub upstream: Upstream,
    pub out: Outbound,
    pub to_client: WriteQueue,
    pub ctx: Context,
    pub handlers: Handlers,
    pub timers: Timers,
}

impl Link {
    /// Records that bytes have arrived on either socket.
    pub(super) fn on_read(&mut self) {
        self.ctx.now = clock::now();
    }

    /// Returns the id of the broker, if it is known.
    pub(super) fn node_id(&self) -> Option<i32> {
        self.ctx
            .node_id
            .or_else(|| self.upstream.node_id(&self.ctx.shared))
    }

    /// Tells the trace that a response is queued to its last byte.
    #[inline]
    pub(super) fn trace_response(&mut self, correlation_id: Option<i32>) {
        if let Some(trace) = &mut self.out.trace {
            trace.end_response(correlation_id, self.to_client.total_bytes());
        }
    }

    /// Logs the traced requests that have ended.
    #[cold]
    pub(super) fn log_trace(&mut self) {
        let node_id = self.node_id();
        if let Some(trace) = &mut self.out.trace {
            trace.log(&self.ctx.client, node_id, self.upstream.address());
        }
    }

    /// Learns the cluster and its brokers from a Metadata response, unless it belongs to another
    /// cluster.
    pub(super) fn learn(&mut self, head: MetadataHead) -> Result<(), Close> {
        self.upstream.learn(head, !self.handlers.sasl.is_used())
    }

    /// Returns the state of the client's connection. It counts as open while it may hold requests
    /// with `acks=0`, which are delivered in any case. `has_input` tells whether bytes have been
    /// read and not processed.
    pub(super) fn client_state(&self, has_input: bool) -> ClientState {
        let may_hold_records = match self.ctx.client_kind {
            ClientKind::Unknown => has_input || self.client.unread_bytes() > 0,
            ClientKind::Waiting => false,
            ClientKind::NotWaiting => true,
        };
        if may_hold_records {
            ClientState::Open
        } else if self.client.tcp().peer_addr().is_err() {
            ClientState::Reset
        } else if self.client.has_peer_closed() {
            ClientState::Closed
        } else {
            ClientState::Open
        }
    }

    /// Returns whether bytes can be spliced between the two sockets.
    pub(super) const fn can_splice(&self) -> bool {
        self.upstream.can_splice(&self.client)
    }

    /// Writes the queued bytes to the broker, connecting first if necessary.
    pub(super) fn poll_write_broker(
        &mut self,
        cx: &mut task::Context<'_>,
    ) -> Result<Poll<()>, Close> {
        self.upstream.check_cluster()?;
        let queue = &mut self.out.to_broker;
        if self.upstream.stream().is_none() {
            self.upstream
                .poll_connect(cx, &self.client, queue, &self.ctx)?;
        }
        let Some(stream) = self.upstream.stream() else {
            return Ok(Poll::Pending);
        };
        match queue.poll_write(stream, cx) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(result) => result.map(Poll::Ready).map_err(Close::Upstream),
        }
    }

    /// Writes the queued bytes to the client.
    pub(super) fn poll_write_client(
        &mut self,
        cx: &mut task::Context<'_>,
    ) -> Result<Poll<()>, Close> {
        self.upstream.check_cluster()?;
        match self.to_client.poll_write(&mut self.client, cx) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(result) => result.map(Poll::Ready).map_err(Close::Downstream),
        }
    }
}
