//! Handles a Produce request that is too large to buffer, or too large for the broker.
//!
//! A request with several partitions is split, and the responses to its parts are merged. The parts
//! of a request with `acks=0` have responses too, which its client does not see. A single batch
//! that is too large to buffer is evaluated by its header, and then forwarded or skipped.

use sizegate_protocol::wire::api::{FrameHead, frame_client_id};
use sizegate_protocol::wire::produce::RequestStart;

use super::Requests;
use super::splitting::Splitting;
use super::state::State;
use crate::connection::dispatch::Handler;
use crate::connection::in_flight::Awaited;
use crate::connection::link::Link;
use crate::memory::budget::{Lease, UNRESERVED_BYTES};
use crate::memory::pool::to_usize;
use crate::pipeline::{Close, Context, Flow, Request};
use crate::produce::Acks;
use crate::produce::rewriting_bytes;

/// Returns whether a Produce request needs [`Requests::start_too_large`].
#[inline]
pub(super) fn may_be_too_large(head: &FrameHead, ctx: &Context) -> bool {
    let budget = &ctx.shared.budget;
    u64::from(head.request_bytes) > ctx.shared.cluster.min_frame_limit()
        || (head.frame_bytes() > UNRESERVED_BYTES
            && head
                .frame_bytes()
                .saturating_add(budget.max_rewriting_bytes())
                > budget.max_frame_bytes())
}

impl Requests {
    /// Starts splitting the request. Returns `Some(false)` if that needs more bytes,
    /// and `None` if the request takes the usual route.
    #[cold]
    pub(super) fn start_too_large(&mut self, head: FrameHead, link: &mut Link) -> Option<bool> {
        let frame_bytes = head.frame_bytes();
        let input = &self.input.bytes;
        if self.input.splitting.is_some() || matches!(self.state, State::Buffering(_)) {
            return None;
        }
        if input.len() < frame_bytes.min(UNRESERVED_BYTES) {
            let early = self.state.early_verdict();
            self.state = State::Peeking { early };
            return Some(false);
        }
        let start = RequestStart::read(input, &head).filter(|start| !start.is_single)?;
        let needed_bytes =
            frame_bytes.saturating_add(rewriting_bytes(input, &head, &start, &mut link.ctx));
        let shared = &link.ctx.shared;
        let limit_bytes = shared.cluster.cached_frame_limit(link.node_id());
        let exceeds_broker_limit = u64::from(head.request_bytes) > limit_bytes;
        if !exceeds_broker_limit && needed_bytes <= shared.budget.max_frame_bytes() {
            return None;
        }
        if link.handlers.produce.has_queued() {
            self.state = State::AwaitingQueue;
            return Some(true);
        }
        if exceeds_broker_limit {
            link.ctx.client.learn_client_id(frame_client_id(input));
            link.handlers
                .produce
                .report_split(&head, limit_bytes, &link.ctx);
        } else {
            shared.metrics.split_request("memory_limit");
        }
        let acks = Acks::of_parts(start.wants_response);
        link.ctx.client_kind.note(acks.client_waits());
        link.out
            .expect(&head, link.ctx.now, Awaited::PartsStart { acks });
        self.input.splitting = Some(Splitting::new(head, &start, input, to_usize(limit_bytes)));
        link.handlers.produce.set_split(Some(acks));
        if let Some(trace) = &mut link.out.trace {
            trace.begin_parts();
        }
        self.input.bytes.clear();
        self.input.is_traced = false;
        self.input.is_exhausted = false;
        self.state = State::default();
        Some(true)
    }

    /// Returns to the client's own bytes once the last part is committed.
    #[cold]
    pub(super) fn finish_splitting(&mut self, link: &mut Link) {
        let Some(splitting) = self
            .input
            .splitting
            .take_if(|_| !link.handlers.produce.has_queued())
        else {
            self.state = State::AwaitingQueue;
            return;
        };
        link.out
            .expect(&splitting.head, link.ctx.now, Awaited::PartsEnd);
        self.input.allocated_bytes = splitting.received.capacity();
        self.input.bytes = splitting.received;
        self.input.start_next();
        if let Some(trace) = &mut link.out.trace {
            trace.end_parts(&splitting.head, link.handlers.produce.client_waits());
        }
        link.handlers.produce.set_split(None);
    }

    /// Submits the batch header of a request that is too large to buffer.
    #[cold]
    pub(super) fn evaluate_header(
        &mut self,
        handler: Handler,
        head: FrameHead,
        link: &mut Link,
    ) -> Result<(), Close> {
        if link.handlers.produce.has_queued() {
            self.state = State::AwaitingQueue;
            return Ok(());
        }
        let input = &self.input.bytes;
        let flow = if handler == Handler::Produce
            && let Some(start) = RequestStart::read(input, &head)
            && let Some(frame) = start.without_contents(input)
        {
            let request = Request {
                head,
                frame,
                started: self.input.started,
                lease: Lease::default(),
            };
            link.handlers.produce.on_header(
                request,
                start.records.len(),
                &mut link.ctx,
                &mut link.out,
            )
        } else {
            Flow::Stop(Close::NoMemory {
                frame_bytes: head.frame_bytes(),
            })
        };
        self.follow(flow, link)
    }
}
