//! The handler's entry points for a request that is split, or that is too large to buffer.

use bytes::Bytes;
use sizegate_protocol::wire::api::{FrameHead, PREFIX_BYTES};
use sizegate_protocol::wire::produce_response::ProduceResponse;

use super::{ProduceFlow, ProduceHandler};
use crate::pipeline::{Context, Outbox, Request};
use crate::produce::Acks;
use crate::produce::commit::{Forward, Verdict};
use crate::produce::response::{ForwardedProduce, MergedResponse};
use crate::produce::state::Unbuffered;

/// A request that has the verdict on its batch header. It is answered after its last byte.
pub(crate) struct UnbufferedProduce {
    pub head: FrameHead,
    pub(super) verdict: Verdict,
}

impl UnbufferedProduce {
    pub(crate) const fn is_forwarded(&self) -> bool {
        !matches!(self.verdict.forward, Forward::Nothing)
    }
}

impl ProduceHandler {
    /// Evaluates a request whose frame holds only the header of a batch of `records_bytes`. No
    /// request may be queued. The verdict is a [`Flow::Pass`](crate::pipeline::Flow::Pass), either
    /// now or from the queue.
    pub(crate) fn on_header(
        &mut self,
        request: Request,
        records_bytes: usize,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> ProduceFlow {
        let sizes = Unbuffered {
            request_bytes: request.head.request_bytes.into(),
            records_bytes: records_bytes as u64,
            limit_bytes: ctx
                .shared
                .budget
                .max_frame_bytes()
                .saturating_sub(PREFIX_BYTES) as u64,
        };
        self.start(request, Some(Box::new(sizes)), ctx, out)
    }

    /// Arranges the response to a request whose last byte has been forwarded or skipped.
    pub(crate) fn on_unbuffered(
        &mut self,
        request: UnbufferedProduce,
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> ProduceFlow {
        self.apply(
            &request.head,
            Bytes::new(),
            ctx.now,
            request.verdict,
            ctx,
            out,
        )
    }

    /// Counts a request that is split for the broker's limit, and logs the connection's first one.
    pub(crate) fn report_split(&mut self, head: &FrameHead, limit_bytes: u64, ctx: &Context) {
        ctx.shared.metrics.split_request("broker_limit");
        if !std::mem::replace(&mut self.has_logged_split, true) {
            tracing::warn!(
                client = %ctx.client.address,
                client_id = ctx.client.client_id_text(),
                request_bytes = head.request_bytes,
                limit_bytes,
                "a Produce request exceeded the broker's socket.request.max.bytes and was sent in parts: lower the \
                 producer's max.request.size"
            );
        }
    }

    /// Sets whether the next requests are the parts of a split one.
    pub(crate) const fn set_split(&mut self, split: Option<Acks>) {
        self.evaluator.set_split(split);
    }

    /// Returns whether the client waits for a response to the request that was evaluated last.
    pub(crate) fn client_waits(&self) -> bool {
        self.evaluator.acks().client_waits()
    }

    /// Returns whether the connection must end after the current request, because a part with
    /// `acks=0` has failed.
    pub(crate) const fn has_failed_part(&self) -> bool {
        self.has_failed_part
    }

    /// Starts collecting the responses to the parts of a request.
    pub(crate) fn start_merging(&mut self, correlation_id: i32, acks: Acks) {
        debug_assert!(
            self.merged.is_none(),
            "the parts of two requests do not interleave"
        );
        self.merged = Some((Box::new(MergedResponse::new(correlation_id)), acks));
    }

    pub(crate) const fn is_merging(&self) -> bool {
        self.merged.is_some()
    }

    /// Returns a response for the client, or keeps it if it answers a part.
    pub(crate) fn unless_merging(&mut self, frame: Bytes, version: i16) -> Option<Bytes> {
        let Some((merged, _)) = &mut self.merged else {
            return Some(frame);
        };
        // sizegate has written or parsed the frame, so this cannot fail.
        merged.add(ProduceResponse::read(&frame, version).ok()?);
        None
    }

    /// Returns the one response to all parts, if the client wants one.
    pub(crate) fn finish_merging(&mut self, version: i16) -> Option<Bytes> {
        let (merged, _) = self.merged.take().filter(|(_, acks)| acks.client_waits())?;
        Some(merged.response.encode(version).into())
    }
}
