//! One client connection with its one upstream connection: a state machine that is driven by one task.
//!
//! `requests` is the way from the client to the broker, `responses` the way back; both are polled in turn and
//! share the list of requests in flight without a lock. Bytes are read into a buffer that belongs to the worker thread, and leave
//! it as slices: an idle session holds no buffer.
//!
//! What one part can do with its own fields and little more is a method of that part. A method of `Session` needs several.

pub(crate) mod bootstrap;
pub(crate) mod buffers;
pub(crate) mod close_report;
pub(crate) mod closing;
pub(crate) mod in_flight;
pub(crate) mod requests;
pub(crate) mod responses;
pub(crate) mod splice;
pub(crate) mod timers;
pub(crate) mod upstream;
pub(crate) mod write_queue;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use sizegate_net::Stream;
use sizegate_protocol::count::total;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub(crate) use self::closing::Close;
use self::in_flight::InFlight;
use self::requests::Requests;
use self::responses::Responses;
pub(crate) use self::splice::RESPONSE_RUN_BYTES;
use self::timers::Clock;
use self::upstream::Upstream;
use self::write_queue::WriteQueue;
use crate::budget::Account;
use crate::fetch::consumer::Consumer;
use crate::handshake::advertised::Route;
use crate::handshake::login::Login;
use crate::produce::explain::Explainer;
pub(crate) use crate::produce::lookups::confirm;
use crate::produce::offload::permissions::Permissions;
pub(crate) use crate::produce::offload::upload::{plan_one, rebuilt};
use crate::produce::verdict::Judge;
use crate::{ClientInfo, Shared};

/// Bytes that wait for a client before its requests are no longer read.
pub(crate) const BACKLOG_BYTES: usize = 64 * 1024;

/// What a session is in the middle of, by who must act next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnderWay {
    /// Everything is answered, and nothing has begun.
    Nothing,
    /// The client has yet to read what is here for it, or to send the rest of a frame.
    Clients,
    /// The broker has yet to take a request, or to answer one to its last byte.
    Brokers,
    /// We have yet to find memory for a frame, or to come to a verdict.
    Ours,
}

/// A session in progress.
pub(crate) struct Session {
    pub(crate) shared: Arc<Shared>,
    pub(crate) who: ClientInfo,
    pub(crate) client: Stream,
    pub(crate) upstream: Upstream,
    pub(crate) login: Login,
    pub(crate) permissions: Permissions,
    pub(crate) requests: Requests,
    pub(crate) responses: Responses,
    pub(crate) in_flight: InFlight,
    pub(crate) judge: Judge,
    pub(crate) consumer: Consumer,
    pub(crate) to_upstream: WriteQueue,
    pub(crate) to_client: WriteQueue,
    /// What is remembered beyond frames and write queue.
    remembered: Account,
    /// Responses that are held or wait for the client, beyond what the write queue has paid for.
    unread: Account,
    pub(crate) clock: Clock,
    /// Only wakes this task; whether it is time is in [`Shared::is_draining`].
    shutdown: Pin<Box<WaitForCancellationFutureOwned>>,
    is_draining: bool,
}

impl Session {
    /// Serves a client until one side is done, and tells why.
    pub(crate) async fn serve(
        shared: Arc<Shared>,
        client: Stream,
        who: ClientInfo,
        route: Route,
        shutdown: CancellationToken,
    ) -> (ClientInfo, Close) {
        let mut session = Session {
            who,
            client,
            upstream: Upstream::new(route),
            login: Login::default(),
            permissions: Permissions::default(),
            requests: Requests::default(),
            responses: Responses::default(),
            in_flight: InFlight::default(),
            judge: Judge::new(Arc::clone(&shared), route.node_id()),
            consumer: Consumer::default(),
            to_upstream: WriteQueue::default(),
            to_client: WriteQueue::default(),
            remembered: Account::default(),
            unread: Account::for_responses(),
            clock: Clock::start(shared.idle_timeout),
            shutdown: Box::pin(shutdown.cancelled_owned()),
            is_draining: false,
            shared,
        };
        std::future::poll_fn(|cx| {
            // Once is enough: its waker is this task's.
            session.is_draining = session.shutdown.as_mut().poll(cx).is_ready();
            Poll::Ready(())
        })
        .await;
        let close = std::future::poll_fn(|cx| session.poll(cx)).await;
        session.consumer.leave(&session.shared);
        let close = session.closed_on_large(session.login.explain(close));
        session.count_abandoned_objects(&close);
        let awaits_responses =
            !session.requests.is_unacknowledged && !matches!(close, Close::RefusedWithoutResponse);
        session.give_up();
        let client = (session.client, &mut session.to_client);
        let broker = session.upstream.stream();
        let broker = broker.map(|stream| (stream, &mut session.to_upstream));
        closing::finish(&close, client, awaits_responses, broker).await;
        (session.who, close)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Close> {
        self.is_draining |= self.shared.is_draining.load(Ordering::Relaxed);
        (self.requests.is_read, self.responses.is_read) = (false, false);
        loop {
            let step = self
                .poll_requests(cx)
                .and_then(|requests| Ok(self.poll_responses(cx)? || requests));
            match step {
                Err(close) => return Poll::Ready(close),
                Ok(true) => self.account(),
                Ok(false) => break,
            }
        }
        if let Some(close) = self.is_finished() {
            return Poll::Ready(close);
        }
        self.poll_timer(cx)
    }

    /// Writes what this client is told beyond verdicts.
    pub(crate) fn explainer(&self) -> Explainer<'_> {
        Explainer {
            shared: &self.shared,
            who: &self.who,
            node_id: self.upstream.node_id(),
        }
    }

    /// Charges to the budget what this session remembers. What it remembers only to be faster goes when others need
    /// the memory.
    fn account(&mut self) {
        let budget = &self.shared.budget;
        let topics = &mut self.judge.topics;
        if topics.remembered_bytes() > Account::FREE_BYTES && budget.is_short() {
            topics.forget();
        }
        let bytes = total([
            topics.remembered_bytes(),
            self.in_flight.remembered_bytes(),
            self.requests.remembered_bytes(),
            self.consumer.remembered_bytes(),
            self.judge.failed.remembered_bytes(),
        ]);
        self.remembered.cover(budget, bytes);
        let unread = total([
            self.responses.held_bytes(),
            self.to_client.uncovered_bytes(),
        ]);
        self.unread.cover(budget, unread);
    }

    /// What this session is in the middle of. The one place that tells: a client that has half-closed, a drain and the
    /// idle timeout all go by it.
    fn under_way(&self) -> UnderWay {
        let is_broker_due =
            !self.in_flight.is_empty() || self.responses.is_busy() || !self.to_upstream.is_empty();
        if self.requests.is_waiting() || self.responses.is_redeeming() {
            UnderWay::Ours
        } else if !self.to_client.is_empty() {
            UnderWay::Clients
        } else if is_broker_due {
            UnderWay::Brokers
        } else if self.requests.is_half_here() {
            UnderWay::Clients
        } else {
            UnderWay::Nothing
        }
    }

    /// Everything that was asked is answered to its last byte, and no more will be asked.
    fn is_finished(&mut self) -> Option<Close> {
        let may_end = self.requests.ended.is_some() || self.is_draining;
        if !may_end || self.under_way() != UnderWay::Nothing {
            return None;
        }
        self.requests.ended.take().or(Some(Close::Shutdown))
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>) -> Poll<Close> {
        while self.clock.is_due(cx) {
            let queues = [&self.to_client, &self.to_upstream];
            let Some(left) = self.clock.patience_left(self.under_way(), queues) else {
                return Poll::Ready(Close::Idle);
            };
            if self.requests.is_head_late() && self.reads_requests() {
                return Poll::Ready(Close::HeadLate);
            }
            if self.requests.has_stalled() && self.shared.budget.has_waiters() {
                return Poll::Ready(Close::Stalled);
            }
            self.clock.look_again(left, self.requests.is_half_here());
        }
        Poll::Pending
    }

    /// Why it ended, told more exactly where the broker closed instead of answering a large Produce. Where the broker's
    /// limit is known, that was looked at before.
    fn closed_on_large(&self, close: Close) -> Close {
        let cluster = &self.shared.cluster;
        if cluster.knows_frame_limit(self.upstream.node_id()) {
            return close;
        }
        let passing_bytes = || {
            let passing_bytes = self.requests.passing_bytes();
            passing_bytes.filter(|_| self.in_flight.is_empty())
        };
        let unanswered_bytes = self.in_flight.unanswered_produce_bytes();
        close.on_large(unanswered_bytes.or_else(passing_bytes))
    }

    /// What is half here is given up, and its memory with it.
    fn give_up(&mut self) {
        self.requests = Requests::default();
        self.responses = Responses::default();
        self.in_flight = InFlight::default();
        self.consumer = Consumer::default();
        self.judge.topics.forget();
        self.account();
    }
}
