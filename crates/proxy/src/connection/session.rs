//! The life of one client connection: the poll loop, memory accounting, timeouts and the orderly close.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll};
use std::time::Duration;

use sizegate_net::Stream;
use sizegate_protocol::count::total;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::buffers::trim_idle_read_buffers;
use super::closing;
use super::dispatch::Handlers;
use super::in_flight::InFlight;
use super::link::Link;
use super::outbound::Outbound;
use super::requests::Requests;
use super::responses::Responses;
use super::stalls::{self, Stalls};
use super::timers::{CHECK_INTERVAL, Timers, WaitingOn};
use super::upstream::Upstream;
use super::write_queue::WriteQueue;
use crate::advertised::{PortWatch, Route};
use crate::budget::{Account, STALL_CHECK_INTERVAL};
use crate::client::ClientInfo;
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
    port_watch: Option<PortWatch>,
    stalls: Stalls,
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
        // One poll is enough to register this task's waker.
        if poll_fn(|cx| Poll::Ready(session.shutdown.as_mut().poll(cx).is_ready())).await {
            session.requests.drain(&session.link);
        }
        let close = poll_fn(|cx| session.poll(cx)).await;
        let close = session.refine_close(close);
        let awaits_responses = !session.link.handlers.produce.last_had_acks_0()
            && !matches!(close, Close::RefusedWithoutResponse);
        session.release(&close);
        let client = (session.link.client, &mut session.link.to_client);
        let broker = session.link.upstream.into_stream();
        let broker = broker.map(|stream| (stream, &mut session.link.out.to_broker));
        closing::finish(&close, client, awaits_responses, broker).await;
        trim_idle_read_buffers();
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
            port_watch: None,
            stalls: Stalls::default(),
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
        if self.link.ctx.shared.is_draining.load(Ordering::Relaxed) {
            self.requests.drain(&self.link);
        }
        self.requests.on_wake();
        self.responses.on_wake();
        loop {
            let progress = (self.requests)
                .poll(cx, &mut self.link)
                .and_then(|requests| Ok(self.responses.poll(cx, &mut self.link)? || requests));
            match progress {
                Err(close) => return Poll::Ready(close),
                Ok(true) => self.account(),
                Ok(false) => break,
            }
        }
        // A client that has half-closed and a drain both wait until every response is written to its last byte.
        if self.requests.is_ending(&self.link) && self.waiting_on() == WaitingOn::Nothing {
            return Poll::Ready(self.requests.take_close().unwrap_or(Close::Shutdown));
        }
        self.poll_timers(cx)
    }

    /// Charges the session's state to the budget. The topic cache only saves time, so it is dropped when memory is low.
    fn account(&mut self) {
        let link = &mut self.link;
        let (budget, topics) = (&link.ctx.shared.budget, &mut link.ctx.topics);
        if topics.memory_bytes() > Account::FREE_BYTES && budget.is_short() {
            topics.clear();
        }
        let state_bytes = total([
            topics.memory_bytes(),
            link.out.in_flight.memory_bytes(),
            self.requests.memory_bytes(),
            link.handlers.fetch.memory_bytes(),
            link.handlers.produce.memory_bytes(),
            self.responses.held_bytes(),
            link.to_client.uncovered_bytes(),
        ]);
        self.account.cover(budget, state_bytes);
    }

    /// Returns who must act next. Half-closes, drains and the idle timeout all use this one definition, so that no response
    /// is cut off between two of its pieces.
    fn waiting_on(&self) -> WaitingOn {
        let Link { out, handlers, .. } = &self.link;
        // A request behind a blocked write can wait for as long as the broker does, so the broker's timeout must apply.
        let is_working = self.requests.is_waiting() || handlers.produce.is_working();
        if (is_working && out.to_broker.is_empty()) || self.responses.is_waiting() {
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

    /// Returns whether bytes wait for a peer or for sizegate, so that a socket is not being read.
    fn is_blocked(&self) -> bool {
        !self.link.to_client.is_empty()
            || !self.link.out.to_broker.is_empty()
            || self.link.handlers.produce.has_queued()
            || self.requests.is_waiting()
            || self.responses.is_waiting()
            || stalls::is_filling(&self.link, &self.responses)
    }

    /// Returns the interval at which a blocked connection is checked. Within a limit, its sockets are measured each time.
    fn blocked_interval(&self) -> Duration {
        let limit_bytes = self.link.ctx.shared.memory.limit_bytes;
        limit_bytes.map_or(CHECK_INTERVAL, |_| STALL_CHECK_INTERVAL)
    }

    fn poll_timers(&mut self, cx: &mut task::Context<'_>) -> Poll<Close> {
        let is_blocked = self.is_blocked();
        if is_blocked {
            self.link.timers.watch(self.blocked_interval());
            self.stalls.on_blocked(&mut self.link, &self.responses);
        }
        while self.link.timers.is_due(cx) {
            if let Err(close) = self.check(cx, is_blocked) {
                return Poll::Ready(close);
            }
        }
        if self.stalls.is_evicted(cx) {
            return Poll::Ready(Close::Backlogged);
        }
        Poll::Pending
    }

    /// Checks the timeouts, and sets the timer for the next check.
    #[cold]
    fn check(&mut self, cx: &task::Context<'_>, is_blocked: bool) -> Result<(), Close> {
        trim_idle_read_buffers();
        (self.stalls).check(&mut self.link, &self.requests, &self.responses, is_blocked)?;
        let (waiting_on, blocked_interval) = (self.waiting_on(), self.blocked_interval());
        let link = &mut self.link;
        if self.requests.is_inside_frame() {
            link.timers.on_encrypted(link.client.encrypted_bytes());
        }
        let queues = [&link.to_client, &link.out.to_broker];
        let remaining = link.timers.time_left(waiting_on, link.ctx.now, queues);
        let remaining = remaining.ok_or(Close::Idle)?;
        if self.requests.is_head_late(link) {
            return Err(Close::HeadLate);
        }
        if self.requests.stop_if_stalled(link) {
            // The next poll closes the connection if no response is outstanding.
            cx.waker().wake_by_ref();
        }
        let interval = if self.requests.lease().is_some() {
            Some(STALL_CHECK_INTERVAL)
        } else if is_blocked {
            Some(blocked_interval)
        } else {
            self.requests.is_inside_frame().then_some(CHECK_INTERVAL)
        };
        link.timers.rearm(remaining, interval);
        Ok(())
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
    /// The objects of unfinished requests are counted as orphans: those on which the broker closed the connection, and
    /// those that were never forwarded, which count themselves when they are dropped.
    fn release(&mut self, close: &Close) {
        let Link {
            ctx, out, handlers, ..
        } = &mut self.link;
        handlers.fetch.on_disconnect(ctx);
        if close.is_by_broker() {
            for (topic, objects) in out.in_flight.unanswered_objects() {
                let counts = ctx.shared.metrics.claims().topic(&topic);
                counts.orphans.inc_by(objects);
            }
        }
        self.stalls = Stalls::default();
        self.requests = Requests::default();
        self.responses = Responses::default();
        *handlers = Handlers::new(ctx);
        out.in_flight = InFlight::default();
        ctx.software_gauge = None;
        ctx.topics.clear();
        self.account();
    }
}
