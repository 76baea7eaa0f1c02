//! The entry points of the Produce pipeline.
//!
//! A request takes one of four routes: a batch of small requests with a known shape, a large
//! request that is accepted from its batch headers and streamed, a buffered request that is
//! evaluated in full, or a request above the frame limit.

mod responses;
mod too_large;

use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Instant;

use bytes::Bytes;
use sizegate_policy::RequestArrival;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::error_code::MESSAGE_TOO_LARGE;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::probe::WriteAccess;
use sizegate_protocol::wire::produce::RequestStart;
use sizegate_protocol::wire::{Malformed, MalformedReason, api};

pub(crate) use self::too_large::UnbufferedProduce;
use super::evaluator::Evaluator;
use super::fast_path::{AcceptedRequest, HeaderVerdict};
use super::oversized::{OversizedFrame, refuse_oversized};
use super::permissions::Permissions;
use super::queue::Queue;
use super::response::{ForwardedProduce, MergedResponse, Reply};
use super::state::{Acks, PendingProduce, Phase, Progress, Unbuffered};
use super::steps::start_step;
use crate::clock;
use crate::memory::budget::Budget;
use crate::pipeline::{
    Close, Context, Denials, Flow, Outbox, PartitionCounts, READ_BUFFER_BYTES, Request,
};

/// A queued frame up to this size is copied, which costs less than keeping the worker's read
/// buffer.
const MAX_COPIED_BYTES: usize = READ_BUFFER_BYTES / 8;

pub(crate) type ProduceFlow = Flow<Box<UnbufferedProduce>>;

/// Handles one connection's Produce requests.
pub(crate) struct ProduceHandler {
    evaluator: Evaluator,
    queue: Queue,
    permissions: Permissions,
    /// The number of requests committed since the last read. Their latency is recorded together.
    untimed_requests: u32,
    /// The throttle time of the response that is being processed.
    throttle_ms: i32,
    /// The end of the last throttle time, until which the broker does not read this connection.
    throttled_until: Option<Instant>,
    /// The responses to the parts of a split request, and the acknowledgement of those parts.
    merged: Option<(Box<MergedResponse>, Acks)>,
    has_logged_split: bool,
    /// Whether a part of a request with `acks=0` has failed for a reason other than a limit.
    has_failed_part: bool,
}

/// A request that was accepted from its batch headers, and is forwarded as it arrives.
///
/// It is committed when its last byte has arrived. A truncated request has no effect, here or at
/// the broker.
pub(crate) struct StreamedProduce {
    pub head: FrameHead,
    /// The time at which the first bytes were read.
    pub started: Instant,
    pub verdict: Box<AcceptedRequest>,
}

impl ProduceHandler {
    pub(crate) fn new(ctx: &Context) -> Self {
        Self {
            evaluator: Evaluator::new(Arc::clone(&ctx.shared), ctx.node_id),
            queue: Queue::default(),
            permissions: Permissions::default(),
            untimed_requests: 0,
            throttle_ms: 0,
            throttled_until: None,
            merged: None,
            has_logged_split: false,
            has_failed_part: false,
        }
    }

    /// Commits the requests at the start of `input` that have the previous request's shape and are
    /// within their limits. Returns their total size, which the caller forwards in one piece. The
    /// first of them began to arrive at `started`.
    #[inline]
    pub(crate) fn on_same_shape(
        &mut self,
        input: &[u8],
        started: Instant,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Option<usize> {
        if !self.allows_fast_path(started) {
            return None;
        }
        let now = ctx.now;
        let arrival = self.arrival(now, ctx, out);
        let expect = |head: &FrameHead, sent| {
            out.expect(head, now, Some(ForwardedProduce::whole(sent)));
        };
        let (count, bytes) = self
            .evaluator
            .commit_same_shape(input, ctx, arrival, expect)?;
        self.untimed_requests.increase_by(count);
        Some(bytes)
    }

    /// Returns whether a request that began at `started` may be decided from its headers. Queued
    /// requests must be committed first, and a request that has waited may have to be held.
    #[inline]
    fn allows_fast_path(&self, started: Instant) -> bool {
        let errors = &self.evaluator.broker_errors;
        self.queue.is_empty() && (errors.is_empty() || !errors.may_hold(errors.begun(started)))
    }

    /// Tries to decide a partial request from the batch headers in `prefix`. Returns `None` if that
    /// is not allowed yet.
    pub(crate) fn early_verdict(
        &mut self,
        prefix: &[u8],
        head: &FrameHead,
        started: Instant,
        ctx: &mut Context,
    ) -> Option<HeaderVerdict> {
        self.allows_fast_path(started).then(|| {
            let policy = ctx.shared.policy.load_full();
            self.evaluator.early_verdict(prefix, head, &policy, ctx)
        })
    }

    /// Accepts a partial request for which there is no memory, if it may pass unmeasured.
    pub(crate) fn accept_unmeasured(
        &self,
        prefix: &[u8],
        head: &FrameHead,
        start: &RequestStart,
        started: Instant,
        ctx: &mut Context,
    ) -> Option<Box<AcceptedRequest>> {
        if !self.allows_fast_path(started) {
            return None;
        }
        self.evaluator.accept_unmeasured(prefix, head, start, ctx)
    }

    /// Commits a streamed request whose last byte has arrived.
    pub(crate) fn on_streamed(
        &mut self,
        request: StreamedProduce,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) {
        ctx.count_unnamed_software();
        let arrival = self.arrival(request.started, ctx, out);
        let broker_responds = request.verdict.broker_responds;
        let sent = self
            .evaluator
            .commit_streamed(*request.verdict, &ctx.client, &arrival);
        let partitions = Some(sent.all().len()).filter(|count| *count > 0);
        let partitions = partitions.map(|count| PartitionCounts::all(count, true));
        out.decide(&request.head, partitions, broker_responds);
        if broker_responds {
            out.expect(&request.head, ctx.now, Some(ForwardedProduce::whole(sent)));
        }
        self.release(ctx);
        self.untimed_requests.increment();
    }

    /// Evaluates a buffered request, and commits or queues it.
    pub(crate) fn on_request(
        &mut self,
        request: Request,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> ProduceFlow {
        self.start(request, None, ctx, out)
    }

    #[inline]
    fn start(
        &mut self,
        request: Request,
        unbuffered: Option<Box<Unbuffered>>,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> ProduceFlow {
        let mut pending = PendingProduce {
            head: request.head,
            frame: request.frame,
            arrival: self.arrival(request.started, ctx, out),
            lease: request.lease,
            policy: None,
            progress: Progress::default(),
        };
        pending.progress.unbuffered = unbuffered;
        match self.evaluate(&mut pending, ctx, out.in_flight()) {
            Err(malformed) => Flow::Stop(Close::MalformedRequest(malformed)),
            Ok(Phase::Ready) if self.queue.is_empty() => self.commit(pending, ctx, out),
            Ok(phase) => {
                charge_while_queued(&mut pending, ctx);
                self.release(ctx);
                self.enqueue(self.queue.len(), phase, pending, ctx, out);
                Flow::Continue
            }
        }
    }

    /// Refuses a request above the frame limit after all of it was read. In observe mode it was
    /// forwarded, and is only reported.
    pub(crate) fn on_oversized(
        &mut self,
        request: OversizedFrame,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) {
        let head = request.head;
        let is_forwarded = request.is_forwarded;
        let contents = request.into_contents();
        ctx.client.learn_client_id(contents.client_id.as_deref());
        if !is_forwarded {
            ctx.refresh_topics();
            for batch in contents.batches(head.api_version) {
                self.evaluator.record_failed_batch(
                    &batch,
                    &mut ctx.topics,
                    MESSAGE_TOO_LARGE,
                    &ctx.client,
                );
            }
        }
        let partitions = PartitionCounts::all(contents.partitions.len(), is_forwarded);
        let refused = refuse_oversized(&ctx.shared, &ctx.client, &head, is_forwarded, contents);
        out.decide(&head, Some(partitions), refused.is_some());
        ctx.client_kind.note(refused.is_some());
        match refused {
            None => {}
            Some(_) if is_forwarded => {
                out.expect(&head, ctx.now, Some(ForwardedProduce::default()))
            }
            Some(refused) => {
                let mut reply = Reply::new(head);
                reply.refused = refused;
                out.reply(
                    &head,
                    ctx.now,
                    reply.finish().encode(head.api_version).into(),
                );
            }
        }
    }

    /// Advances the queued requests, and commits those whose turn has come. `can_send` is false
    /// while the broker has not accepted earlier bytes. Returns `Pending` if no request made
    /// progress.
    pub(crate) fn poll_queue(
        &mut self,
        cx: &mut task::Context<'_>,
        can_send: bool,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Poll<ProduceFlow> {
        self.evaluator.broker_errors.note_wait(clock::now());
        let mut index = 0;
        let mut flow = Poll::Pending;
        if self.queue.pop_sent() {
            flow = Poll::Ready(Flow::Continue);
        }
        while let Some(polled) = self.queue.poll_take(index, can_send, cx) {
            let Poll::Ready(mut pending) = polled else {
                index.increment();
                continue;
            };
            // A request that stops the connection also drops those behind it, so it is the last in
            // this loop.
            flow = Poll::Ready(match self.evaluate(&mut pending, ctx, out.in_flight()) {
                Err(malformed) => {
                    self.queue.truncate(index);
                    Flow::Stop(Close::MalformedRequest(malformed))
                }
                Ok(Phase::Ready) if index == 0 && can_send => self.commit(pending, ctx, out),
                Ok(phase) => {
                    // The next iteration polls the new step, which registers its waker.
                    self.enqueue(index, phase, pending, ctx, out);
                    Flow::Continue
                }
            });
        }
        if flow.is_ready() {
            self.release(ctx);
        }
        flow
    }

    /// Records that the requests which have begun to arrive are waiting for sizegate, and that no
    /// more are read.
    pub(crate) fn note_blocked(&mut self) {
        self.evaluator.broker_errors.note_blocked(clock::now());
    }

    /// Forgets the broker's errors that no request can overtake anymore. `arriving_since` returns
    /// the start of the request that is being read, if there is one, and `is_caught_up` whether the
    /// socket has been read to its end.
    #[inline]
    pub(crate) fn forget_errors(
        &mut self,
        arriving_since: impl FnOnce() -> Option<Instant>,
        is_caught_up: impl FnOnce() -> bool,
    ) {
        let errors = &mut self.evaluator.broker_errors;
        errors.catch_up(|| self.queue.is_empty() && is_caught_up());
        // A queued request forgets the earlier errors when it is committed.
        if !errors.is_empty() && self.queue.is_empty() {
            let begun = arriving_since().map(|read_at| errors.begun(read_at));
            errors.forget_before(begun.or(errors.unread_since()));
        }
    }

    fn arrival(
        &self,
        started: Instant,
        ctx: &Context,
        out: &impl Outbox<ForwardedProduce>,
    ) -> RequestArrival {
        RequestArrival {
            begun: started,
            ended: ctx.now,
            in_flight: total([out.in_flight(), self.queue.len()]),
        }
    }

    /// Returns a request's phase. A request that has to wait keeps the rules of its first
    /// evaluation.
    fn evaluate(
        &mut self,
        pending: &mut PendingProduce,
        ctx: &mut Context,
        in_flight: usize,
    ) -> Result<Phase, Malformed> {
        let current = ctx.shared.policy.load();
        let policy = pending.policy.as_ref().unwrap_or(&current);
        let frame = &pending.frame;
        let version = pending.head.api_version;
        let phase = loop {
            let progress = &mut pending.progress;
            match self
                .evaluator
                .evaluate(frame, version, policy, progress, ctx)?
            {
                Phase::Authorizing(mut topics) => {
                    self.permissions.grant_unchecked(
                        &mut topics,
                        progress,
                        ctx.login,
                        in_flight,
                        &self.evaluator.evaluated,
                    );
                    if !topics.is_empty() {
                        break Phase::Authorizing(topics);
                    }
                }
                phase => break phase,
            }
        };
        ctx.client_kind.note(self.evaluator.acks().client_waits());
        let waits = !matches!(phase, Phase::Ready) || !self.queue.is_empty();
        if waits && pending.policy.is_none() {
            pending.policy = Some(Arc::clone(policy));
        }
        Ok(phase)
    }

    fn enqueue(
        &mut self,
        index: usize,
        phase: Phase,
        pending: PendingProduce,
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) {
        match phase {
            Phase::Ready => self.queue.insert_ready(index, pending),
            // Copies are written in the order of their requests.
            Phase::Rewriting(batches)
                if index > 0 && batches.iter().any(|batch| batch.kind.is_ordered()) =>
            {
                self.queue.insert_ready(index, pending)
            }
            phase => {
                let running = start_step(&self.permissions, phase, pending, ctx, out);
                self.queue.insert_running(index, running);
            }
        }
    }

    /// Commits the request that was evaluated last. It must be ready and have no request ahead of
    /// it.
    fn commit(
        &mut self,
        pending: PendingProduce,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> ProduceFlow {
        let PendingProduce {
            mut head,
            frame,
            arrival,
            mut lease,
            policy,
            mut progress,
        } = pending;
        debug_assert!(
            !self.queue.is_held(),
            "no request is committed before the parts of an earlier one"
        );
        lease.end_work();
        ctx.count_unnamed_software();
        let mut verdict = self
            .evaluator
            .commit(&mut head, &frame, &mut progress, ctx, &arrival);
        // Later parts wait for responses, and later requests wait for those parts.
        if let Some(reply) = &mut verdict.reply
            && self.evaluator.acks().broker_responds()
            && reply.rewritten.iter().any(|batch| !batch.later.is_empty())
        {
            reply.lease = Some(std::mem::take(&mut lease));
            self.queue.hold();
        }
        let mut flow = if progress.unbuffered.is_some() {
            Flow::Pass(Box::new(UnbufferedProduce { head, verdict }))
        } else {
            self.apply(&head, frame, arrival.ended, verdict, ctx, out)
        };
        out.hold(lease);
        if self.evaluator.failed.has_overflowed() {
            let too_many = Malformed::new("partitions", MalformedReason::TooLong);
            flow = Flow::Stop(Close::MalformedRequest(too_many));
        } else if self.evaluator.failed.is_retry_overdue() {
            flow = Flow::Stop(Close::RetryOverdue);
        }
        self.release(ctx);
        if policy.is_none() {
            self.untimed_requests.increment();
        } else {
            let latency = ctx.shared.metrics.proxy_seconds(api::PRODUCE);
            latency.observe(clock::since(arrival.ended));
        }
        if matches!(flow, Flow::Stop(_)) {
            self.queue.truncate(0);
        }
        flow
    }

    /// Frees the scratch memory of an unusually large request.
    fn release(&mut self, ctx: &mut Context) {
        self.evaluator.release();
        ctx.topics.release();
    }

    /// Records the proxy's share of the latency of the requests in the last read: from arrival to
    /// the first write attempt.
    pub(crate) fn record_latency(&mut self, ctx: &Context) {
        let count = std::mem::take(&mut self.untimed_requests);
        if count > 0 {
            let latency = ctx.shared.metrics.proxy_seconds(api::PRODUCE);
            latency.observe_times(clock::since(ctx.now), count);
        }
    }

    /// Records the broker's response to a permission probe, and returns the denied topics.
    pub(crate) fn on_write_access(&mut self, topics: &[(&[u8], WriteAccess)]) -> Denials {
        self.permissions.learn(topics)
    }

    /// Returns whether any request is queued.
    pub(crate) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns whether the first queued request waits for sizegate, and not for the broker.
    pub(crate) fn is_working(&self) -> bool {
        self.has_queued() && !self.queue.is_held()
    }

    /// Returns whether a divided batch awaits the response to one of its parts.
    pub(crate) fn is_sending_parts(&self) -> bool {
        self.queue.is_held()
    }

    /// Returns whether others wait for the memory of a queued request.
    pub(crate) fn holds_contended_memory(&self, budget: &Budget) -> bool {
        self.queue.holds_contended_memory(budget)
    }

    /// Returns the end of the last throttle time that the broker has announced.
    pub(crate) const fn throttled_until(&self) -> Option<Instant> {
        self.throttled_until
    }

    /// Returns whether another request may start behind the queued ones. None may while memory is
    /// low.
    pub(crate) fn can_queue(&self, ctx: &Context) -> bool {
        self.queue.has_room() && !ctx.shared.budget.is_short() && !ctx.shared.budget.has_waiters()
    }

    /// Estimates the memory that is kept between requests.
    pub(crate) fn memory_bytes(&self) -> usize {
        let merged = self
            .merged
            .as_ref()
            .map_or(0, |(merged, _)| merged.memory_bytes());
        let Evaluator {
            failed,
            broker_errors,
            attempts,
            ..
        } = &self.evaluator;
        total([
            failed.memory_bytes(),
            broker_errors.memory_bytes(),
            attempts.memory_bytes(),
            merged,
        ])
    }
}

/// Charges the budget for a frame that arrived in one read and is about to be queued.
fn charge_while_queued(pending: &mut PendingProduce, ctx: &Context) {
    if !pending.lease.is_empty() {
        return;
    }
    let mut bytes = pending.frame.len();
    if bytes <= MAX_COPIED_BYTES {
        pending.frame = Bytes::copy_from_slice(&pending.frame);
    } else {
        // The frame keeps the worker's read buffer alive.
        bytes = bytes.max(READ_BUFFER_BYTES);
    }
    pending.lease = ctx.shared.budget.charge(bytes);
}
