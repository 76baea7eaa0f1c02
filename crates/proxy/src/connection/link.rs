//! The parts of a session that both directions use: the two sockets, their queues, the handlers and the timers.

use std::task::{self, Poll};

use sizegate_net::Stream;

use super::dispatch::Handlers;
use super::outbound::Outbound;
use super::timers::Timers;
use super::upstream::Upstream;
use super::write_queue::WriteQueue;
use crate::clock;
use crate::pipeline::{Close, Context};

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

    /// Fails if the client has reset the connection, so that the work on its requests stops. An orderly close looks like a
    /// half-close until a response causes a reset. Records with `acks=0` are delivered in any case.
    pub(super) fn check_client(&self) -> Result<(), Close> {
        if self.handlers.produce.has_acks_0() {
            return Ok(());
        }
        self.client
            .tcp()
            .peer_addr()
            .map(drop)
            .map_err(Close::Downstream)
    }

    /// Returns whether the client has closed the connection, and will resend the requests that are not answered.
    pub(super) fn has_client_given_up(&self) -> bool {
        !self.handlers.produce.has_acks_0() && self.client.has_peer_closed()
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
        let queue = &mut self.out.to_broker;
        if self.upstream.stream().is_none() {
            (self.upstream).poll_connect(cx, &self.client, queue, &self.ctx)?;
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
        match self.to_client.poll_write(&mut self.client, cx) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(result) => result.map(Poll::Ready).map_err(Close::Downstream),
        }
    }
}
