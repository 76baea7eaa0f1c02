//! Judges requests that have the shape of the one before, all of one read together: rules, topic and limits are looked at once.
//!
//! Invariant: no verdict is remembered, only a layout. Each batch is judged by its head as in `foresee.rs`; the first that
//! is not certain to pass is left to [`Judge::evaluate`].

use sizegate_policy::Arrival;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::inspect::Proof;
use sizegate_protocol::wire::api::FrameHead;

use super::evaluate::FIRST_BATCH_VERSION;
use super::{Judge, Outcome, SentBatches};
use crate::pipeline::Context;

impl Judge {
    /// Keeps the shape of the request last evaluated if its head decided: else the next one's most likely will not either.
    pub(super) fn keep_shape(&mut self, frame: &[u8]) {
        if self.layout.version >= FIRST_BATCH_VERSION
            && let [only] = self.evaluated.as_slice()
            && let Outcome::Within(measured) = &only.outcome
            && measured.topic.may_go_by_heads()
            && measured.proof.is_none_or(|proof| proof == Proof::Header)
        {
            self.layout.keep_shape(frame);
        }
    }

    /// Commits the frames at the front of `here` that have that shape and pass as they are; `expect` is told of each that gets
    /// a response. Tells how many they are, and their bytes.
    pub(crate) fn commit_same_shape(
        &mut self,
        here: &[u8],
        ctx: &mut Context,
        mut arrival: Arrival,
        mut expect: impl FnMut(&FrameHead, SentBatches),
    ) -> Option<(u32, usize)> {
        let mut next = Some(self.layout.read_same_shape(here)?);
        self.begin(here, &ctx.shared.policy.load(), ctx);
        let topic = self.foresee_topic(here, 0, &mut ctx.topics)?;
        let client = &ctx.client;
        let learned = topic.learned();
        let longest_bytes = self.shared.cluster.least_frame_limit();
        let longest_bytes = longest_bytes.min(self.shared.frame_bytes.into());
        let may_linger = client.may_linger();
        let (mut count, mut bytes) = (0u32, 0usize);
        while let Some(request) = next
            && let request_bytes = request.head.request_bytes.into()
            && request_bytes <= longest_bytes
            && let Some(mut measured) =
                self.foresee_batch(&topic, learned, request.records, request.records.len())
        {
            if may_linger {
                self.linger.request(&arrival);
                self.watch_linger(&measured, client);
            }
            self.count(&mut measured, request.records, arrival.ended);
            self.count_near(&measured, request_bytes);
            let sent = SentBatches::of(measured.sent(request.partition));
            if self.layout.acks != 0 {
                expect(&request.head, sent);
                arrival.in_flight.increment();
            }
            count.increment();
            bytes.increase_by(request.head.frame_bytes());
            next = self
                .layout
                .read_same_shape(here.get(bytes..).unwrap_or_default());
        }
        topic.metrics.forwarded.inc_by(count.into());
        (count > 0).then_some((count, bytes))
    }
}
