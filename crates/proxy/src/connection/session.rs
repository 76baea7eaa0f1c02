//! The life of one client connection: the poll loop, memory accounting, timeouts and the orderly
//! close.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll};
use std::time::Duration;

use sizegate_net::Stream;
use sizegate_protocol::count::total;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::blocked::{self, Blocked, Peers, REPEATABLE_TIMEOUT, verdict};
use super::buffers::trim_idle_read_buffers;
use super::closing;
use super::dispatch::Handlers;
use super::in_flight::InFlight;
use super::link::Link;
use super::outbound::Outbound;
use super::requests::Requests;
use super::responses::Responses;
use super::route_watch::RouteWatch;
use super::timers::{CHECK_INTERVAL, STALL_CHECK_INTERVAL, Timers, WaitingOn};
use super::upstream::Upstream;
use super::write_queue::WriteQueue;
use crate::advertised::Route;
use crate::client::ClientInfo;
use crate::handshake::login;
use crate::memory::budget::Account;
use crate::pipeline::{ClientKind, Close, Context, Flow};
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
    route_watch: RouteWatch,
    /// Whether the session is draining because its broker has changed its address.
    is_at_old_address: bool,
    peers: Peers,
}

impl Session {
    /// Serves a client until either side is done. `route` is the broker that `port` stood for when
    /// the client connected. Returns the client's identity and the reason for the close.
    pub(crate) async fn serve(
        shared: Arc<Shared>,
        stream: Stream,
        client: ClientInfo,
        port: Route,
        route: Route,
        shutdown: CancellationToken,
    ) -> (ClientInfo, Close) {
        let mut session = Self::new(shared, stream, client, port, route, shutdown);
        // One poll is enough to register this task's waker.
        if poll_fn(|cx| Poll::Ready(session.shutdown.as_mut().poll(cx).is_ready())).await {
            session.requests.drain(&session.link);
        }
        let close = poll_fn(|cx| session.poll(cx)).await;
        let close = session.refine_close(close);
        let awaits_responses = session.link.ctx.client_kind != ClientKind::NotWaiting;
        let linger = match session.requests.repeatable_time() {
            Some(time) if awaits_responses => REPEATABLE_TIMEOUT.saturating_sub(time),
            _ => closing::LINGER,
        };
        session.close_trace();
        session.release(&close);
        let client = closing::Side {
            stream: session.link.client,
            queue: &mut session.link.to_client,
        };
        let broker = session.link.upstream.take_stream();
        let broker = broker.map(|stream| closing::Side {
            stream,
            queue: &mut session.link.out.to_broker,
        });
        closing::finish(&close, client, awaits_responses, linger, broker).await;
        trim_idle_read_buffers();
        (session.link.ctx.client, close)
    }

    fn new(
        shared: Arc<Shared>,
        stream: Stream,
        client: ClientInfo,
        port: Route,
        route: Route,
        shutdown: CancellationToken,
    ) -> Self {
        let route_watch = RouteWatch::new(port, route.node_id());
        let ctx = Context::new(shared, client, route.node_id());
        Self {
            link: Link {
                client: stream,
                upstream: Upstream::new(route, &ctx.shared),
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
            route_watch,
            is_at_old_address: false,
            peers: Peers::default(),
        }
    }

    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Close> {
        if self.route_watch.has_changed()
            && let Err(close) = self.check_route(cx)
        {
            return Poll::Ready(close);
        }
        if self.link.ctx.shared.is_draining.load(Ordering::Relaxed) {
            self.requests.drain(&self.link);
        }
        self.requests.on_wake();
        self.responses.on_wake();
        loop {
            let progress = self
                .requests
                .poll(cx, &mut self.link)
                .and_then(|requests| Ok(self.responses.poll(cx, &mut self.link)? || requests));
            if self.link.out.trace.is_some() {
                self.link.log_trace();
            }
            match progress {
                Err(close) => return Poll::Ready(close),
                Ok(true) => self.account(),
                Ok(false) => break,
            }
        }
        // A client that has half-closed and a drain both wait until every response is written to
        // its last byte.
        if self.requests.is_ending(&self.link) && self.waiting_on() == WaitingOn::Nothing {
            return Poll::Ready(self.requests.take_close(&self.link));
        }
        self.poll_timers(cx)
    }

    /// Ends the session if it no longer leads to the broker that its client has addressed, or an
    /// ACL now denies the client.
    #[cold]
    fn check_route(&mut self, cx: &mut task::Context<'_>) -> Result<(), Close> {
        let change = self.link.ctx.shared.cluster.next_change();
        self.route_watch.rearm(change, cx);
        self.link.upstream.check_cluster()?;
        self.requests.screen_again(&self.link)?;
        let shared = &self.link.ctx.shared;
        if self.route_watch.is_reassigned(shared) {
            return Err(Close::PortReassigned);
        }
        if self.link.upstream.is_at_old_address(shared) {
            // The old address may still lead to the broker, which then answers the requests in
            // flight.
            self.is_at_old_address = true;
            self.requests.drain(&self.link);
        }
        Ok(())
    }

    /// Charges the session's state to the budget. The topic cache only saves time, so it is dropped
    /// when memory is low.
    fn account(&mut self) {
        let link = &mut self.link;
        link.handlers.produce.forget_errors(
            || self.requests.arriving_since(),
            || self.requests.is_caught_up(),
        );
        let budget = &link.ctx.shared.budget;
        let topics = &mut link.ctx.topics;
        if topics.memory_bytes() > Account::FREE_BYTES && budget.is_short() {
            topics.clear();
        }
        let state_bytes = total([
            topics.memory_bytes(),
            link.out.memory_bytes(),
            self.requests.memory_bytes(),
            link.handlers.fetch.memory_bytes(),
            link.handlers.produce.memory_bytes(),
            self.responses.held_bytes(),
            link.to_client.uncovered_bytes(),
        ]);
        self.account.cover(budget, state_bytes);
    }

    /// Returns who must act next. Half-closes, drains and the idle timeout all use this one
    /// definition, so that no response is cut off between two of its pieces.
    fn waiting_on(&self) -> WaitingOn {
        let Link { out, handlers, .. } = &self.link;
        // A request behind a blocked write or a probe can wait for as long as the broker does, so
        // the broker's timeout must apply.
        let is_working = self.requests.is_waiting() || handlers.produce.is_working();
        if (is_working && out.to_broker.is_empty() && !out.in_flight.has_probe())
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

    /// Returns whether bytes wait for a peer or for sizegate, so that a socket is not being read.
    fn is_blocked(&self) -> bool {
        !self.link.to_client.is_empty()
            || !self.link.out.to_broker.is_empty()
            || self.link.handlers.produce.has_queued()
            || self.requests.is_waiting()
            || self.responses.is_waiting()
            || blocked::is_filling(&self.link, &self.responses)
    }

    /// Returns the interval at which a blocked connection is checked. Within a limit, its sockets
    /// are measured each time.
    fn blocked_interval(&self) -> Duration {
        let limit_bytes = self.link.ctx.shared.memory.limit_bytes;
        limit_bytes.map_or(CHECK_INTERVAL, |_| STALL_CHECK_INTERVAL)
    }

    /// Returns whether closing now could cost the client more than repeating a request.
    fn is_needed(&self) -> bool {
        self.link.ctx.client_kind == ClientKind::NotWaiting
            || self.requests.is_inside_frame()
            || self.requests.is_waiting()
            || self.link.handlers.produce.has_queued()
            || !self.responses.are_repeatable(&self.link)
    }

    fn poll_timers(&mut self, cx: &mut task::Context<'_>) -> Poll<Close> {
        let is_blocked = self.is_blocked();
        if is_blocked {
            self.link.timers.watch(self.blocked_interval());
            self.peers
                .on_blocked(&mut self.link, &self.requests, &self.responses);
        }
        if self.requests.is_draining() {
            self.link.timers.watch(STALL_CHECK_INTERVAL);
        }
        while self.link.timers.is_due(cx) || self.peers.is_evicted(cx) {
            if let Err(close) = self.check(cx, is_blocked) {
                return Poll::Ready(close);
            }
        }
        Poll::Pending
    }

    /// Observes the connection, follows the verdict, and sets the timer for the next check.
    #[cold]
    fn check(&mut self, cx: &mut task::Context<'_>, is_blocked: bool) -> Result<(), Close> {
        trim_idle_read_buffers();
        let blocked = self.observe(cx, is_blocked);
        let idle_timeout = self.link.ctx.shared.idle_timeout;
        let flow = verdict(&blocked, idle_timeout);
        if !matches!(flow, Flow::Continue) || self.requests.is_draining() {
            // The next poll closes the connection if it is ending and no response is outstanding.
            cx.waker().wake_by_ref();
        }
        self.requests.follow(flow.widen(), &mut self.link)?;
        let interval = if self.requests.lease().is_some() || self.requests.is_draining() {
            Some(STALL_CHECK_INTERVAL)
        } else if is_blocked {
            Some(self.blocked_interval())
        } else {
            self.requests.is_inside_frame().then_some(CHECK_INTERVAL)
        };
        self.link
            .timers
            .rearm(blocked.idle_time_left(idle_timeout), interval);
        Ok(())
    }

    fn observe(&mut self, cx: &mut task::Context<'_>, is_blocked: bool) -> Blocked {
        let mut blocked = Blocked {
            waiting_on: self.waiting_on(),
            is_evicted: self.peers.is_evicted(cx),
            is_at_old_address: self.is_at_old_address,
            ..Blocked::default()
        };
        if self.requests.is_draining() {
            self.requests.check_drain(&self.link, self.is_needed());
        }
        let link = &mut self.link;
        if self.requests.is_inside_frame() {
            link.timers.on_encrypted(link.client.encrypted_bytes());
        }
        let queues = [&link.to_client, &link.out.to_broker];
        blocked.inactive = link.timers.inactive_for(link.ctx.now, queues);
        self.requests.observe(&mut blocked, link);
        self.peers.observe(
            &mut blocked,
            link,
            &self.requests,
            &self.responses,
            is_blocked,
        );
        blocked
    }

    /// Names the likely cause if the broker closed the connection: a missing login, or a large
    /// Produce request. If the broker's request limit is known, that limit was already enforced and
    /// is not the cause.
    fn refine_close(&self, close: Close) -> Close {
        let Link { ctx, out, .. } = &self.link;
        let close = match close {
            Close::Shutdown if self.is_at_old_address => Close::PortReassigned,
            close => login::refine_close(ctx.login, close),
        };
        if ctx.shared.cluster.knows_frame_limit(ctx.node_id) {
            return close;
        }
        let streamed_bytes = if out.in_flight.is_empty() {
            self.requests.streamed_produce_bytes()
        } else {
            None
        };
        close.blame_large_request(out.in_flight.unanswered_produce_bytes().or(streamed_bytes))
    }

    /// Logs the requests that stay unanswered.
    fn close_trace(&mut self) {
        self.requests.trace_unstarted(&mut self.link);
        if let Some(trace) = &mut self.link.out.trace {
            trace.close();
            self.link.log_trace();
        }
    }

    /// Drops all unfinished work and frees its memory, before the last bytes are flushed.
    ///
    /// The objects of unfinished requests are counted as orphans: those on which the broker closed
    /// the connection, and those that were never forwarded, which count themselves when they are
    /// dropped.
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
        self.peers = Peers::default();
        self.requests = Requests::default();
        self.responses = Responses::default();
        *handlers = Handlers::new(ctx);
        out.in_flight = InFlight::default();
        ctx.software_gauge = None;
        ctx.topics.clear();
        self.account();
    }
}
