//! Counts the records that a response delivers, and reports the tickets that block or stop blocking
//! their partition.

use std::sync::Arc;

use sizegate_store::Failure;
use sizegate_ticket::FailureClass;

use super::choose::{ChosenPartition, ChosenTicket, Resolution, TicketState};
use crate::claims::{ClaimTopic, RecordId};
use crate::shared::Shared;

/// Records which tickets block their partition. Returns whether any ticket or batch does.
pub(super) fn update_holds(
    shared: &Shared,
    partition: &ChosenPartition,
    is_delivered: impl Fn(&ChosenTicket) -> bool,
) -> bool {
    let Some(topic) = &partition.opened.topic else {
        return false;
    };
    let metrics = shared.metrics.claims();
    let is_any_held = metrics.is_any_held();
    let mut is_blocked = partition.opened.too_large_at.is_some();
    if let Some(offset) = partition.opened.too_large_at {
        let at = (Arc::clone(&topic.name), partition.opened.key.1, offset);
        let text = "the batch may contain tickets and decompresses to more than a quarter of memory.budget: raise it";
        let failure = Failure::new(FailureClass::Config, "BatchTooLarge", text);
        report_hold(shared, &at, &Obstacle::lasting(failure));
    }
    for ticket in &partition.tickets {
        let at = (
            Arc::clone(&ticket.id.topic),
            ticket.id.partition,
            ticket.id.offset,
        );
        if let Some(obstacle) = blocked_by(shared, ticket) {
            is_blocked = true;
            report_hold(shared, &at, &obstacle);
        } else if is_any_held && is_delivered(ticket) && metrics.release_hold(&at) {
            shared.redeem_log.log_released((&at.0, at.1, at.2));
        }
    }
    is_blocked
}

/// The reason why a record cannot be delivered.
struct Obstacle {
    failure: Failure,
    /// Whether waiting will not remove it.
    is_lasting: bool,
}

impl Obstacle {
    const fn lasting(failure: Failure) -> Self {
        Self {
            failure,
            is_lasting: true,
        }
    }

    const fn passing(failure: Failure) -> Self {
        Self {
            failure,
            is_lasting: false,
        }
    }
}

fn report_hold(shared: &Shared, at: &(Arc<str>, i32, i64), obstacle: &Obstacle) {
    let metrics = shared.metrics.claims();
    let failure = &obstacle.failure;
    if metrics.hold_because(at.clone(), &failure.code) {
        let position = (&*at.0, at.1, at.2);
        shared.redeem_log.log_held(position, failure.log_fields());
    }
    if obstacle.is_lasting {
        metrics.mark_lasting(at, &failure.without_urls());
    }
}

fn blocked_by(shared: &Shared, ticket: &ChosenTicket) -> Option<Obstacle> {
    match &ticket.state {
        TicketState::Resolved(Resolution::Held(failure)) => {
            Some(Obstacle::lasting(failure.clone()))
        }
        TicketState::Unverifiable(failure) => Some(Obstacle::passing(failure.clone())),
        TicketState::Reading(waiting) => {
            if let Some(failure) = waiting.last_failure() {
                return Some(Obstacle::passing(failure));
            }
            let error = shared.claims.as_ref()?.fallbacks().last_error(&ticket.id)?;
            let failure = Failure::new(FailureClass::Config, "FallbackNotWritten", error);
            Some(Obstacle::lasting(failure))
        }
        TicketState::Resolved(_) | TicketState::WritingFallback => None,
    }
}

/// Counts and logs the delivered tickets.
pub(super) fn count_deliveries(
    shared: &Shared,
    partition: &ChosenPartition,
    is_delivered: impl Fn(&ChosenTicket) -> bool,
) {
    let Some(topic) = &partition.opened.topic else {
        return;
    };
    for ticket in &partition.tickets {
        if let (TicketState::Resolved(resolution), true) = (&ticket.state, is_delivered(ticket)) {
            count_delivered(shared, topic, &ticket.id, resolution);
        }
    }
}

fn count_delivered(shared: &Shared, topic: &ClaimTopic, id: &RecordId, resolution: &Resolution) {
    match resolution {
        Resolution::Original(value) => {
            topic.counts().redeemed_records.inc();
            topic.counts().redeemed_bytes.inc_by(value.len() as u64);
        }
        Resolution::Explained(failure) | Resolution::Unverified(failure) => {
            // A lost value was counted when its read failed.
            if matches!(resolution, Resolution::Unverified(_)) {
                topic.counts().forged.inc();
            }
            let at = (&*id.topic, id.partition, id.offset);
            shared.redeem_log.log_passed(at, failure.log_fields());
        }
        Resolution::Skipped | Resolution::Held(_) => {}
    }
}
