//! Evaluates a batch that is too large to buffer, by its header alone.
//!
//! Invariant: the batch is refused for memory only if its contents must be read, for a limit, a
//! codec rule, diverting, offloading or tickets.

use sizegate_policy::{Limit, MEMORY_LIMIT, Size, Violation};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, within_by_header};
use sizegate_protocol::vocabulary::{Action, Gate, LimitSource};
use sizegate_protocol::wire::produce::ProduceLayout;

use super::broker_checks::{FIRST_BATCH_VERSION, is_checked_for_size};
use super::step::Batch;
use crate::produce::state::{Measured, Outcome, Unbuffered};
use crate::topics::Learned;

/// Attributes with an unassigned codec, with which a header proves nothing about the contents.
const UNKNOWN_CODEC: i16 = 7;

/// Returns the outcome for a batch of which only the start is present. With `by_rules_only`, the
/// topic's own limit is ignored.
#[cold]
pub(super) fn evaluate_unbuffered(
    sizes: &Unbuffered,
    layout: &ProduceLayout,
    &Batch { topic, bytes, .. }: &Batch<'_>,
    learned: Learned,
    by_rules_only: bool,
) -> Outcome {
    let batch = BatchHeader::read(bytes).ok().filter(|header| {
        layout.version >= FIRST_BATCH_VERSION
            && header.wire_bytes() == sizes.records_bytes
            && is_checked_for_size(layout, header)
    });
    let header = batch.unwrap_or(BatchHeader::of_message(
        sizes.records_bytes,
        0,
        UNKNOWN_CODEC,
        0,
    ));
    let mut measured = Measured::new(topic, header, learned);
    let learned = learned
        .leaving_own_to_broker(by_rules_only || batch.is_none() || header.is_transactional());
    let policy = &topic.policy;
    let would_rewrite = policy.side_topic.is_some() || policy.offload.is_some();
    if !would_rewrite && let Some(violation) = learned.judge(policy, &measured.facts) {
        return Outcome::Over(measured, violation);
    }
    let limits = ContentLimits {
        is_rewritten: topic.is_rewritten(header.codec()),
        ..policy.inside_before_offload()
    };
    let is_proven = (limits.is_none()
        || within_by_header(&header, &limits, InspectOptions::VERDICT).is_some())
        && learned.fits_alone(policy, sizes.records_bytes)
        && policy
            .codecs
            .as_ref()
            .is_none_or(|rule| rule.allows(header.codec()))
        && !topic.verifies_tickets;
    if is_proven {
        return Outcome::Within(measured);
    }
    if topic.verifies_tickets && policy.action == Action::Observe {
        return super::ticket_header::TOO_LARGE_TO_VERIFY;
    }
    measured.is_unmeasured = true;
    let limit = Limit {
        gate: Gate::Frame,
        value: sizes.limit_bytes,
        source: LimitSource::Rule,
        name: Some(MEMORY_LIMIT.into()),
        headroom_bytes: 0,
        is_room: false,
        member_limit: None,
    };
    Outcome::Over(
        measured,
        Violation {
            limit,
            size: Size::Exact(sizes.request_bytes),
            record: None,
            unreadable: None,
        },
    )
}
