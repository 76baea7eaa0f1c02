//! Commits consecutive single-partition requests that have the same shape as the previous one. The
//! rules, topic and limits are resolved once for all requests of one read.
//!
//! Invariant: only a layout is cached, never a verdict, so a reload or a changed limit has nothing
//! to invalidate. Each batch is evaluated by its header, as for an early verdict. The first that is
//! not certain to pass, or that must be measured in the background, is left to
//! [`Evaluator::evaluate`].

use sizegate_policy::RequestArrival;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::api::FrameHead;

use crate::pipeline::Context;
use crate::produce::commit::{may_linger, senders};
use crate::produce::evaluator::Evaluator;
use crate::produce::response::SentBatches;
use crate::produce::sampling::needs_background;

impl Evaluator {
    /// Commits the leading frames that have the cached shape and pass unchanged, and calls `expect`
    /// for each that gets a response. Returns their number and total size.
    pub(crate) fn commit_same_shape(
        &mut self,
        input: &[u8],
        ctx: &mut Context,
        mut arrival: RequestArrival,
        mut expect: impl FnMut(&FrameHead, SentBatches),
    ) -> Option<(u32, usize)> {
        let mut next = Some(self.layout.read_same_shape(input)?);
        self.begin(input, &ctx.shared.policy.load(), ctx);
        let topic = self.fast_path_topic(input, 0, &mut ctx.topics)?;
        let client = &ctx.client;
        let learned = topic.learned();
        let max_request_bytes = self.shared.cluster.min_frame_limit();
        let max_request_bytes = max_request_bytes.min(self.shared.frame_bytes.into());
        let may_linger = may_linger(client);
        let mut count = 0u32;
        let mut bytes = 0usize;
        while let Some(request) = next
            && let request_bytes = request.head.request_bytes.into()
            && request_bytes <= max_request_bytes
            && let Some(mut measured) =
                self.accept_batch(&topic, learned, request.records, request.records.len())
            && !needs_background(self.decode, &measured, request.records)
        {
            if may_linger {
                self.linger.request(&arrival);
                self.watch_linger(&measured, &arrival, client);
            }
            self.count(&mut measured, request.records, arrival.ended);
            self.count_near(&measured, request_bytes);
            senders::note_batch(&topic.metrics, &measured, client);
            let sent = SentBatches::of(measured.sent(request.partition));
            if self.acks().broker_responds() {
                expect(&request.head, sent);
                arrival.in_flight.increment();
            }
            count.increment();
            bytes.increase_by(request.head.frame_bytes());
            next = self
                .layout
                .read_same_shape(input.get(bytes..).unwrap_or_default());
        }
        topic.metrics.forwarded.inc_by(count.into());
        (count > 0).then_some((count, bytes))
    }
}
