//! The life of one client connection: the poll loop, memory accounting, timeouts and the orderly close.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll};
use std::time::Instant;

use sizegate_net::Stream;
use sizegate_protocol::count::total;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::closing;
use super::dispatch::Handlers;
use super::in_flight::InFlight;
use super::link::Link;
use super::outbound::Outbound;
use super::requests::Requests;
use super::responses::Responses;
use super::timers::{CHECK_INTERVAL, Timers, UNREAD_TIMEOUT, WaitingOn};
use super::upstream::Upstream;
use super::write_queue::WriteQueue;
use crate::advertised::{PortWatch, Route};
use crate::budget::{Account, Purpose, STALL_CHECK_INTERVAL};
use crate::client::ClientInfo;
use crate::clock;
use crate::handshake::login;
use crate::pipeline::{Close, Context};
use crate::shared::Shared;

/// A client connection that is being served.
pub(crate) struct Session {
    link: Link,
    requests: Requests,
    responses: Responses,
    /// The charge for the memory that has no lease of its own.
    account: Account,
    /// Wakes this task at shutdown. [`Shared::is_draining`] is the flag that is read.
    shutdown: Pin<Box<WaitForCancellationFutureOwned>>,
    is_draining: bool,
    port_watch: Option<PortWatch>,
    /// While the client's socket is full: the bytes written to it, and since when that number has not changed.
    unread: Option<(u64, Instant)>,
}

impl Session {
    /// Serves a client until either side is done. Returns the client's identity and the reason for the close.
    pub(crate) async fn serve(
        shared: Arc<Shared>,
        stream: Stream,
        client: ClientInfo,
        (route, port_watch): (Route, Option<PortWatch>),
        shutdown: CancellationToken,
    ) -> (ClientInfo, Close) {
        let mut session = Self::new(shared, stream, client, route, shutdown);
        session.port_watch = port_watch;
        poll_fn(|cx| {
            // One poll is enough to register this task's waker.
            session.is_draining = session.shutdown.as_mut().poll(cx).is_ready();
            Poll::Ready(())
        })
        .await;
        let close = poll_fn(|cx| session.poll(cx)).await;
        let close = session.refine_close(close);
        let awaits_responses = !session.link.handlers.produce.is_unacknowledged()
            && !matches!(close, Close::RefusedWithoutResponse);
        session.release(&close);
        let client = (session.link.client, &mut session.link.to_client);
        let broker = session.link.upstream.stream();
        let broker = broker.map(|stream| (stream, &mut session.link.out.to_broker));
        closing::finish(&close, client, awaits_responses, broker).await;
        (session.link.ctx.client, close)
    }

    fn new(
        shared: Arc<Shared>,
        stream: Stream,
        client: ClientInfo,
        route: Route,
        shutdown: CancellationToken,
    ) -> Self {
        let ctx = Context::new(shared, client, route.node_id());
        Self {
            link: Link {
                client: stream,
                upstream: Upstream::new(route),
                out: Outbound::default(),
                to_client: WriteQueue::default(),
                handlers: Handlers::new(&ctx),
                timers: Timers::start(ctx.shared.idle_timeout),
                ctx,
            },
            requests: Requests::default(),
            responses: Responses::default(),
            account: Account::default(),
            shutdown: Box::pin(shutdown.cancelled_owned()),
            is_draining: false,
            port_watch: None,
            unread: None,
        }
    }

    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Close> {
        if self
            .port_watch
            .as_ref()
            .is_some_and(PortWatch::is_reassigned)
        {
            return Poll::Ready(Close::PortReassigned);
        }
        self.is_draining |= self.link.ctx.shared.is_draining.load(Ordering::Relaxed);
        self.requests.on_wake();
        self.responses.on_wake();
        loop {
            let progress = (self.requests)
                .poll(cx, &mut self.link, self.is_draining)
                .and_then(|requests| Ok(self.responses.poll(cx, &mut self.link)? || requests));
            match progress {
                Err(close) => return Poll::Ready(close),
                Ok(true) => self.account(),
                Ok(false) => break,
            }
        }
        // A client that has half-closed and a drain both wait until every response is written to its last byte.
        let is_ending = self.requests.is_stopped() || self.is_draining;
        if is_ending && self.waiting_on() == WaitingOn::Nothing {
            return Poll::Ready(self.requests.take_close().unwrap_or(Close::Shutdown));
        }
        self.poll_timers(cx)
    }

    /// Charges the session's state to the budget. The topic cache only saves time, so it is dropped when memory is low.
    fn account(&mut self) {
        let link = &mut self.link;
        let (budget, topics) = (&link.ctx.shared.budget, &mut link.ctx.topics);
        if topics.remembered_bytes() > Account::FREE_BYTES && budget.is_short() {
            topics.clear();
        }
        let state_bytes = total([
            topics.remembered_bytes(),
            link.out.in_flight.remembered_bytes(),
            self.requests.remembered_bytes(),
            link.handlers.fetch.remembered_bytes(),
            link.handlers.produce.remembered_bytes(),
            self.responses.held_bytes(),
            link.to_client.uncovered_bytes(),
        ]);
        self.account.cover(budget, state_bytes);
    }

    /// Returns who must act next. Half-closes, drains and the idle timeout all use this one definition, so that no response
    /// is cut off between two of its pieces.
    fn waiting_on(&self) -> WaitingOn {
        let Link { out, handlers, .. } = &self.link;
        if self.requests.is_waiting()
            || handlers.produce.is_working()
            || self.responses.is_waiting()
        {
            WaitingOn::Proxy
        } else if !self.link.to_client.is_empty() {
            WaitingOn::Client
        } else if !out.in_flight.is_empty() || self.responses.is_busy() || !out.to_broker.is_empty()
        {
            WaitingOn::Broker
        } else if self.requests.is_inside_frame() {
            WaitingOn::Client
        } else {
            WaitingOn::Nothing
        }
    }

    fn poll_timers(&mut self, cx: &mut task::Context<'_>) -> Poll<Close> {
        let holds_unread = !self.link.to_client.is_empty();
        let has_queued = self.link.handlers.produce.has_queued();
        if holds_unread || has_queued {
            self.link.timers.watch(CHECK_INTERVAL);
        }
        while self.link.timers.is_due(cx) {
            if self.has_stopped_reading(holds_unread) && self.holds_contended_memory() {
                return Poll::Ready(Close::Stalled);
            }
            if has_queued && let Err(close) = self.link.check_client() {
                return Poll::Ready(close);
            }
            let waiting_on = self.waiting_on();
            let link = &mut self.link;
            let queues = [&link.to_client, &link.out.to_broker];
            let Some(remaining) = link.timers.time_left(waiting_on, link.ctx.now, queues) else {
                return Poll::Ready(Close::Idle);
            };
            if self.requests.is_head_late(link, self.is_draining) {
                return Poll::Ready(Close::HeadLate);
            }
            if self.requests.has_stalled(link, self.is_draining) {
                return Poll::Ready(Close::Stalled);
            }
            let needs_checks = self.requests.is_inside_frame() || holds_unread || has_queued;
            let interval = self.requests.lease().map(|_| STALL_CHECK_INTERVAL);
            link.timers.rearm(
                remaining,
                interval.or(needs_checks.then_some(CHECK_INTERVAL)),
            );
        }
        Poll::Pending
    }

    /// Returns whether others wait for memory that this connection cannot release until its client reads.
    fn holds_contended_memory(&self) -> bool {
        let Link {
            ctx,
            out,
            handlers,
            to_client,
            ..
        } = &self.link;
        (to_client.has_paid_pieces() && ctx.shared.budget.is_contended(Purpose::Response))
            || (handlers.produce.has_queued() && ctx.shared.budget.has_waiters())
            || out.to_broker.is_contended()
            || self
                .requests
                .lease()
                .is_some_and(|lease| lease.is_contended())
    }

    /// Returns whether the client has read nothing for a long time, although a response waits for it.
    fn has_stopped_reading(&mut self, holds_unread: bool) -> bool {
        let written = self.link.to_client.written();
        let unchanged = self.unread.filter(|(seen, _)| *seen == written);
        self.unread = holds_unread.then(|| unchanged.unwrap_or_else(|| (written, clock::now())));
        self.unread
            .is_some_and(|(_, since)| clock::since(since) >= UNREAD_TIMEOUT)
    }

    /// Names the likely cause if the broker closed the connection: a missing login, or a large Produce request. If the
    /// broker's request limit is known, that limit was already enforced and is not the cause.
    fn refine_close(&self, close: Close) -> Close {
        let Link { ctx, out, .. } = &self.link;
        let close = login::refine_close(ctx.login, close);
        if ctx.shared.cluster.knows_frame_limit(ctx.node_id) {
            return close;
        }
        let streamed_bytes = self.requests.streamed_produce_bytes();
        let streamed_bytes = streamed_bytes.filter(|_| out.in_flight.is_empty());
        close.blame_large_request(out.in_flight.unanswered_produce_bytes().or(streamed_bytes))
    }

    /// Drops all unfinished work and frees its memory, before the last bytes are flushed.
    ///
    /// The objects of unfinished requests are counted as orphans: those that were never forwarded, and those on which the
    /// broker closed the connection.
    fn release(&mut self, close: &Close) {
        let Link {
            ctx, out, handlers, ..
        } = &mut self.link;
        handlers.fetch.on_disconnect(ctx);
        let mut orphans = handlers.produce.queued_objects();
        if close.is_by_broker() {
            orphans.extend(out.in_flight.unanswered_objects());
        }
        for (topic, objects) in orphans {
            let counts = ctx.shared.metrics.claims().topic(&topic);
            counts.orphans.inc_by(objects);
        }
        self.requests = Requests::default();
        self.responses = Responses::default();
        *handlers = Handlers::new(ctx);
        out.in_flight = InFlight::default();
        ctx.software_gauge = None;
        ctx.topics.clear();
        self.account();
    }
}
