//! Chooses how an incomplete request continues: streamed after an early verdict, buffered in
//! reserved memory, or streamed unmeasured if there is no memory and no rule to enforce.

use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::produce::RequestStart;

use super::Requests;
use super::state::{EarlyVerdict, PartialFrame, Passed, State};
use crate::connection::blocked::Sending;
use crate::connection::dispatch::Handler;
use crate::connection::link::Link;
use crate::connection::splice::MIN_REQUEST_SPLICE_BYTES;
use crate::connection::timers::STALL_CHECK_INTERVAL;
use crate::memory::budget::{Lease, Purpose, UNRESERVED_BYTES};
use crate::pipeline::Close;
use crate::produce::{HeaderVerdict, StreamedProduce, workspace_bytes};

impl Requests {
    /// Handles an incomplete request that was planned for buffering. Returns `true` if it is not
    /// buffered after all.
    pub(super) fn on_partial(
        &mut self,
        handler: Handler,
        head: FrameHead,
        link: &mut Link,
    ) -> Result<bool, Close> {
        let frame_bytes = head.frame_bytes();
        let arrived_bytes = self.input.bytes.len();
        let remaining_bytes = frame_bytes.saturating_sub(arrived_bytes);
        let early = match self.state.early_verdict() {
            early @ EarlyVerdict::Impossible => early,
            early @ EarlyVerdict::NeedsBytes(bytes) if arrived_bytes < bytes => early,
            // A short remainder arrives soon, so the frame is buffered even if only its headers
            // were awaited so far.
            _ if handler != Handler::Produce || remaining_bytes < MIN_REQUEST_SPLICE_BYTES => {
                EarlyVerdict::Impossible
            }
            early => {
                let prefix = &self.input.bytes;
                let started = self.input.started;
                match link
                    .handlers
                    .produce
                    .early_verdict(prefix, &head, started, &mut link.ctx)
                {
                    None => early,
                    Some(HeaderVerdict::NeedsBytes(bytes)) => EarlyVerdict::NeedsBytes(bytes),
                    Some(HeaderVerdict::Buffer) => EarlyVerdict::Impossible,
                    Some(HeaderVerdict::Sample) => {
                        self.input.should_peek = self.input.was_peek;
                        EarlyVerdict::Impossible
                    }
                    Some(HeaderVerdict::Accept(verdict)) => {
                        let lease = self.state.finish_frame();
                        let request = StreamedProduce {
                            head,
                            started,
                            verdict,
                        };
                        self.start_streaming(request, remaining_bytes, lease, link);
                        return Ok(true);
                    }
                }
            }
        };
        if let State::Buffering(partial) = &mut self.state {
            partial.early = early;
            return Ok(false);
        }
        self.state = State::default();
        if arrived_bytes < UNRESERVED_BYTES {
            self.state = State::Peeking { early };
        } else if frame_bytes > link.ctx.shared.budget.max_frame_bytes() {
            return self.evaluate_header(handler, head, link).map(|()| true);
        } else {
            return Ok(self.reserve(handler, head, early, link));
        }
        Ok(false)
    }

    fn start_streaming(
        &mut self,
        request: StreamedProduce,
        remaining_bytes: usize,
        mut lease: Lease,
        link: &mut Link,
    ) {
        lease.end_work();
        let can_splice = link.can_splice() && self.input.splitting.is_none();
        self.input.expected_bytes = 0;
        self.input.should_peek = can_splice;
        link.ctx.client_kind.note(request.verdict.broker_responds);
        self.state = State::Passing {
            frame: Passed::Streamed(request),
            remaining_bytes,
        };
        let queue = &mut link.out.to_broker;
        queue.push(self.input.take(usize::MAX));
        queue.set_more(can_splice);
        queue.hold(lease);
    }

    /// Reserves memory for a whole frame, or starts waiting for it. Returns `true` if the frame is
    /// streamed instead.
    fn reserve(
        &mut self,
        handler: Handler,
        head: FrameHead,
        early: EarlyVerdict,
        link: &mut Link,
    ) -> bool {
        let frame_bytes = head.frame_bytes();
        let shared = &link.ctx.shared;
        let started = self.input.started;
        // Unidentified brokers have one share between them.
        let broker = (shared.cluster.node_count() > 1).then(|| link.node_id().unwrap_or(-1));
        let purpose = if handler.needs_login() && frame_bytes <= shared.budget.max_ordinary_bytes()
        {
            Purpose::Ordinary(broker)
        } else {
            Purpose::Large(broker)
        };
        let input = &self.input.bytes;
        let produce = &mut link.handlers.produce;
        let start = (handler == Handler::Produce).then(|| RequestStart::read(input, &head));
        let start = start.flatten();
        if let Some(start) = &start {
            link.ctx.client_kind.note(start.wants_response);
        }
        if let Some(lease) = shared.budget.try_reserve_ordinary(purpose, frame_bytes) {
            self.start_buffering(frame_bytes, early, lease, link);
            return false;
        }
        // Queued requests may still wait for the large pool, which this connection must not hold
        // meanwhile.
        if produce.has_queued() {
            self.state = State::AwaitingQueue;
            return false;
        }
        let ctx = &mut link.ctx;
        let work_bytes = start
            .as_ref()
            .map_or(0, |start| workspace_bytes(input, &head, start, ctx));
        if let Some(lease) = ctx
            .shared
            .budget
            .try_reserve(purpose, frame_bytes, work_bytes)
        {
            self.start_buffering(frame_bytes, early, lease, link);
        } else if let Some(verdict) =
            start.and_then(|start| produce.accept_unmeasured(input, &head, &start, started, ctx))
        {
            let remaining_bytes = frame_bytes.saturating_sub(input.len());
            let request = StreamedProduce {
                head,
                started,
                verdict,
            };
            self.start_streaming(request, remaining_bytes, Lease::default(), link);
            return true;
        } else {
            self.state = State::AwaitingMemory {
                frame_bytes,
                early,
                admission: ctx.shared.budget.reserve(purpose, frame_bytes, work_bytes),
            };
        }
        false
    }

    pub(super) fn start_buffering(
        &mut self,
        frame_bytes: usize,
        early: EarlyVerdict,
        mut lease: Lease,
        link: &mut Link,
    ) {
        lease.join(
            self.input
                .reserve(frame_bytes, &lease, &link.ctx.shared.budget),
        );
        self.state = State::Buffering(PartialFrame {
            frame_bytes,
            lease,
            early,
            progress: Sending::default(),
        });
        link.timers.watch(STALL_CHECK_INTERVAL);
    }
}
