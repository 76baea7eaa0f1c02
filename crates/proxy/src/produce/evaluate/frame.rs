//! Enforces the broker's `socket.request.max.bytes` as the `frame` gate. The broker would close the connection without
//! a response, and the client would resend the request until it times out.
//!
//! The setting is static. Each request is compared with the smallest value of any broker, which takes one atomic load.
//! Only a larger request causes a lookup at the connection's own broker.

use sizegate_policy::{Limit, Size, Violation};
use sizegate_protocol::vocabulary::{Gate, LimitSource};

use crate::produce::evaluator::{Evaluator, request_bytes};
use crate::produce::state::Outcome;

impl Evaluator {
    /// Returns whether any broker would close the connection on a request of this size.
    pub(super) fn may_be_too_large(&self, frame: &[u8]) -> bool {
        request_bytes(frame) > self.shared.cluster.min_frame_limit()
    }

    /// Refuses the batches that the other gates let through, if the request is still too large for the broker.
    pub(crate) fn apply_frame_limit(&mut self, request_bytes: u64, limit_bytes: u64) {
        let refused = self
            .evaluated
            .iter()
            .filter(|evaluated| evaluated.outcome.is_refused());
        let refused_bytes: u64 = refused
            .filter_map(|evaluated| self.layout.partitions.get(evaluated.partition_entry))
            .map(|partition| partition.records.as_ref().map_or(0, ExactSizeIterator::len) as u64)
            .sum();
        let remaining_bytes = request_bytes.saturating_sub(refused_bytes);
        if remaining_bytes <= limit_bytes {
            return;
        }
        let mut reason = None;
        for evaluated in &mut self.evaluated {
            let outcome = std::mem::replace(&mut evaluated.outcome, Outcome::Pass);
            let Outcome::Within(measured) = outcome else {
                evaluated.outcome = outcome;
                continue;
            };
            let over = Outcome::Over(measured, violation(remaining_bytes, limit_bytes));
            if over.is_refused() {
                reason = Some("answered");
            } else {
                reason = reason.or(Some("observed"));
            }
            evaluated.outcome = over;
        }
        if let Some(reason) = reason {
            self.shared.metrics.frames_refused(reason);
        }
    }
}

fn violation(request_bytes: u64, limit_bytes: u64) -> Violation {
    Violation {
        limit: Limit {
            gate: Gate::Frame,
            value: limit_bytes,
            source: LimitSource::Broker,
            name: None,
            headroom_bytes: 0,
            member_limit: None,
        },
        size: Size::Exact(request_bytes),
        record: None,
        unreadable: None,
    }
}
