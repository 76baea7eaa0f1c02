//! Sends a committed request, and turns the broker's responses into the client's.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::produce_response::{self, ProduceResponse};

use super::{ProduceFlow, ProduceHandler};
use crate::pipeline::{Close, Context, Flow, Outbox};
use crate::produce::Acks;
use crate::produce::commit::{Forward, Verdict};
use crate::produce::permissions::confirm_stored;
use crate::produce::response::{Explainer, ForwardedProduce, Reply, StoredTally, is_refusal};

/// The maximum number of partitions of unknown topics that are remembered per request to explain
/// the broker's errors. A client that invents thousands of topic names receives the broker's
/// response unchanged.
const MAX_UNKNOWN_SENT: usize = 256;

impl ProduceHandler {
    /// Forwards the partitions that the verdict keeps, and arranges a response for all partitions.
    pub(super) fn apply(
        &mut self,
        head: &FrameHead,
        frame: Bytes,
        since: Instant,
        verdict: Verdict,
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> ProduceFlow {
        let Verdict {
            forward,
            mut sent,
            reply,
            has_unreported_error,
            partitions,
        } = verdict;
        sent.forget_unknown(MAX_UNKNOWN_SENT);
        let is_forwarded = !matches!(forward, Forward::Nothing);
        match forward {
            Forward::Whole => out.send(frame),
            Forward::Spliced(pieces) => out.send_pieces(&frame, pieces),
            Forward::Nothing => {}
        }
        let acks = self.evaluator.acks();
        out.decide(head, Some(partitions), acks.client_waits());
        self.has_failed_part |= has_unreported_error && acks == Acks::NoneInParts;
        match reply {
            mut reply if !acks.broker_responds() => {
                while let Some((request, _sent)) =
                    reply.as_mut().and_then(|reply| reply.next_request())
                {
                    request.into_iter().for_each(|piece| out.send(piece));
                }
                // A refusal keeps the connection, because a close would lose the requests behind it
                // and tell the client nothing.
                if has_unreported_error {
                    return Flow::Stop(Close::RefusedWithoutResponse);
                }
                confirm_stored(&ForwardedProduce::whole(sent), ctx, out);
            }
            Some(reply) if !is_forwarded => {
                out.reply(head, since, reply.finish().encode(head.api_version).into())
            }
            reply => out.expect(head, since, Some(ForwardedProduce { sent, reply })),
        }
        Flow::Continue
    }

    /// Explains the broker's own refusals, and continues the request's [`Reply`]. Returns `None` if
    /// the client gets one response for this and later ones.
    pub(crate) fn on_response(
        &mut self,
        frame: Bytes,
        version: i16,
        mut forwarded: ForwardedProduce,
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Result<Option<Bytes>, Malformed> {
        if forwarded.is_whole()
            && !self.is_merging()
            && let Some(throttle_ms) = produce_response::plain_throttle_ms(&frame, version)?
        {
            self.throttle_ms = throttle_ms;
            StoredTally::default().take(&mut forwarded.sent);
            return Ok(Some(frame));
        }
        let mut response = ProduceResponse::read(&frame, version)?;
        self.throttle_ms = response.throttle_time_ms;
        self.evaluator
            .record_broker_errors(&response, version, ctx.now)?;
        let sent = forwarded.sent.all();
        self.permissions.note_errors(&response, version, sent)?;
        let explainer = Explainer {
            shared: &ctx.shared,
            client: &ctx.client,
            node_id: ctx.node_id,
        };
        explainer.explain_broker_refusals(&mut response, version, sent)?;
        StoredTally::default().take(&mut forwarded.sent);
        response.rewrite_addresses(&ctx.shared.advertised)?;
        if matches!(self.merged, Some((_, Acks::NoneInParts))) {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            self.has_failed_part |=
                results.any(|result| result.error_code != 0 && !is_refusal(result.error_code));
        }
        let response = match forwarded.reply {
            Some(reply) => self.continue_reply(reply, response, ctx, out),
            None => Some(response),
        };
        if let Some((merged, _)) = &mut self.merged {
            if let Some(response) = response {
                merged.add(response);
            }
            return Ok(None);
        }
        Ok(response.map(|response| response.encode(version).into()))
    }

    /// Sends the next part after a response. Returns the client's response if none remains.
    fn continue_reply(
        &mut self,
        mut reply: Box<Reply>,
        response: ProduceResponse,
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Option<ProduceResponse> {
        reply.on_response(response);
        let Some((request, sent)) = reply.next_request() else {
            if reply.lease.is_some() {
                self.queue.release();
            }
            return Some(reply.finish());
        };
        request.into_iter().for_each(|piece| out.send(piece));
        let head = reply.head;
        let reply = Some(reply);
        out.expect(&head, ctx.now, Some(ForwardedProduce { sent, reply }));
        None
    }

    /// Completes the request that was read at `since`, after its response was rewritten or
    /// generated.
    pub(crate) fn end_response(&mut self, since: Instant, ctx: &Context) {
        let throttle_ms = std::mem::take(&mut self.throttle_ms);
        self.on_acknowledged(since, throttle_ms, ctx);
    }

    /// Reports a record that lingered in the producer. The response time is needed to be certain of
    /// that.
    pub(crate) fn on_acknowledged(&mut self, since: Instant, throttle_ms: i32, ctx: &Context) {
        let throttled = Duration::from_millis(throttle_ms.max(0).unsigned_abs().into());
        if throttle_ms > 0 {
            self.throttled_until = ctx.now.checked_add(throttled);
        }
        if let Some(suspect) = self.evaluator.linger.answered(since, ctx.now, throttled) {
            ctx.shared.report_linger(suspect, &ctx.client);
        }
    }
}
