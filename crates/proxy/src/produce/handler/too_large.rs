//! The handler's entry points for a request that is split, or that is too large to buffer.

use bytes::Bytes;
use sizegate_protocol::wire::api::{FrameHead, PREFIX_BYTES};
use sizegate_protocol::wire::produce_response::ProduceResponse;

use super::{ProduceFlow, ProduceHandler};
use crate::pipeline::{Close, Context, Flow, Outbox, Request};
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
    /// Evaluates a request whose frame holds only the header of a batch of `records_bytes`. No request may be queued.
    /// The verdict is a [`Flow::Pass`], either now or from the queue.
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
                target: "sizegate::proxy::split",
                client = %ctx.client.address,
                client_id = ctx.client.client_id_text(),
                request_bytes = head.request_bytes,
                limit_bytes,
                "a Produce request exceeded the broker's socket.request.max.bytes and was sent in parts: lower the \
                 producer's max.request.size"
            );
        }
    }

    /// Notes that the next requests are the parts of one, so that refusing one of them does not lose the others.
    pub(crate) const fn start_split(&mut self) {
        self.is_part_refused = Some(false);
    }

    /// Ends [`ProduceHandler::start_split`] after the last part is committed.
    pub(crate) const fn end_split(&mut self) -> ProduceFlow {
        match self.is_part_refused.take() {
            Some(true) => Flow::Stop(Close::RefusedWithoutResponse),
            _ => Flow::Continue,
        }
    }

    /// Starts collecting the responses to the parts of a request.
    pub(crate) fn start_merging(&mut self, correlation_id: i32) {
        self.merged = Some(Box::new(MergedResponse::new(correlation_id)));
    }

    pub(crate) const fn is_merging(&self) -> bool {
        self.merged.is_some()
    }

    /// Returns a response for the client, or keeps it if it answers a part.
    pub(crate) fn unless_merging(&mut self, frame: Bytes, version: i16) -> Option<Bytes> {
        let Some(merged) = &mut self.merged else {
            return Some(frame);
        };
        // sizegate has written or parsed the frame, so this cannot fail.
        merged.add(ProduceResponse::read(&frame, version).ok()?);
        None
    }

    /// Returns the one response to all parts.
    pub(crate) fn finish_merging(&mut self, version: i16) -> Option<Bytes> {
        Some(self.merged.take()?.response.encode(version).into())
    }
}
