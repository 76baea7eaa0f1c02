//! Selects a request's [`Phase`]: the first one that has work for it.

use std::sync::Arc;

use sizegate_policy::Policy;
use sizegate_protocol::wire::Malformed;

use super::access::to_authorize;
use super::ticket_header::to_verify;
use crate::pipeline::Context;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{FrameLimit, Phase, Progress};

impl Evaluator {
    /// Evaluates a complete frame with the results in `progress`, and returns its phase. Each phase
    /// relies on the outcomes that those before it have settled.
    pub(crate) fn evaluate(
        &mut self,
        frame: &[u8],
        version: i16,
        policy: &Arc<Policy>,
        progress: &mut Progress,
        ctx: &mut Context,
    ) -> Result<Phase, Malformed> {
        if let Some(resolving_or_decoding) = self.measure(frame, version, policy, progress, ctx)? {
            return Ok(resolving_or_decoding);
        }
        self.duplicates.find(frame, &self.layout)?;
        if self.layout.partitions.len() > 1 {
            self.duplicates.keep_last(&self.layout, &mut self.evaluated);
        }

        let topics = to_authorize(&mut self.evaluated, progress);
        if !topics.is_empty() {
            return Ok(Phase::Authorizing(topics));
        }
        if let Some(confirming_or_decoding) = self.confirmation(frame, progress) {
            return Ok(confirming_or_decoding);
        }

        // The records of an unbuffered request cannot be read.
        let is_buffered = progress.unbuffered.is_none();
        if is_buffered && !self.ticket_topics.is_empty() {
            let batches = to_verify(&self.layout, &self.ticket_topics, frame, progress);
            if !batches.is_empty() {
                return Ok(Phase::Verifying(batches));
            }
        }
        if progress.frame_limit == FrameLimit::Unread
            && progress.request_bytes(frame) > self.shared.cluster.min_frame_limit()
        {
            return Ok(Phase::ReadingFrameLimit);
        }
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        if is_buffered && outcomes.any(|outcome| outcome.violation().is_some()) {
            let batches = self.select_rewrites(frame, progress);
            if !batches.is_empty() {
                return Ok(Phase::Rewriting(batches));
            }
        }
        Ok(Phase::Ready)
    }
}
