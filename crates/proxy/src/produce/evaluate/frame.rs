//! Enforces the broker's `socket.request.max.bytes` as the `frame` gate. The broker would close the
//! connection without a response, and the client would resend the request until it times out. A
//! request with several partitions has been split before it gets here, so this refuses a batch that
//! does not fit alone. If the limit was learned only while such a request arrived, its batches get
//! a retriable error instead, and the retry is split.
//!
//! The setting is static. Each request is compared with the smallest value of any broker, which
//! takes one atomic load. Only a larger request causes a lookup at the connection's own broker.

use sizegate_policy::{Limit, Size, Violation};
use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;
use sizegate_protocol::vocabulary::{Gate, LimitSource};
use sizegate_protocol::wire::produce::ProduceLayout;

use crate::produce::state::{Acks, Evaluated, Outcome};

const NOT_SPLIT: Outcome = Outcome::Error(
    NOT_ENOUGH_REPLICAS,
    "sizegate: the request exceeds the broker's socket.request.max.bytes; retry it, and it will be sent in parts",
);

/// Refuses the batches that the other gates let through, if the request is still too large for the
/// broker. Returns the label under which the request is counted.
pub(crate) fn apply_frame_limit(
    layout: &ProduceLayout,
    acks: Acks,
    outcomes: &mut [Evaluated],
    request_bytes: u64,
    limit_bytes: u64,
) -> Option<&'static str> {
    let refused = outcomes
        .iter()
        .filter(|evaluated| evaluated.outcome.is_refused());
    let refused_bytes: u64 = refused
        .filter_map(|evaluated| layout.partitions.get(evaluated.partition_entry))
        .map(|partition| partition.records.as_ref().map_or(0, ExactSizeIterator::len) as u64)
        .sum();
    let remaining_bytes = request_bytes.saturating_sub(refused_bytes);
    if remaining_bytes <= limit_bytes {
        return None;
    }
    let mut reason = None;
    for evaluated in outcomes {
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
        let can_retry = over.is_refused() && layout.partitions.len() > 1 && acks.client_waits();
        evaluated.outcome = if can_retry { NOT_SPLIT } else { over };
    }
    reason
}

fn violation(request_bytes: u64, limit_bytes: u64) -> Violation {
    Violation {
        limit: Limit {
            gate: Gate::Frame,
            value: limit_bytes,
            source: LimitSource::Broker,
            name: None,
            headroom_bytes: 0,
            is_room: false,
            member_limit: None,
        },
        size: Size::Exact(request_bytes),
        record: None,
        unreadable: None,
    }
}
