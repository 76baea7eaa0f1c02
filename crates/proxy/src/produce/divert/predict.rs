//! Adapts diverting to observe mode, which takes every step except the writes.

use std::time::{Duration, Instant};

use sizegate_protocol::vocabulary::Action;

use super::split::Destination;
use crate::clock;
use crate::produce::state::{DivertError, ToDivert};
use crate::shared::Shared;

/// The longest time for which a prediction may delay a request.
const MAX_PREDICTION_TIME: Duration = Duration::from_secs(1);

fn is_observed(batch: &ToDivert) -> bool {
    batch.topic.policy.action == Action::Observe
}

/// Shortens the deadline of a request whose batches are forwarded whatever the result is.
pub(super) fn shorten(deadline: Instant, batches: &[ToDivert]) -> Instant {
    let soon = clock::now().checked_add(MAX_PREDICTION_TIME);
    let soon = soon.filter(|_| batches.iter().all(is_observed));
    soon.map_or(deadline, |soon| soon.min(deadline))
}

/// Applies the checks that the broker would make on the write, if the batch is only observed.
pub(super) async fn check_write(
    shared: &Shared,
    batch: &ToDivert,
    mut destination: Destination,
) -> Result<Destination, DivertError> {
    if is_observed(batch) {
        let facts = shared
            .side_topics
            .facts(&shared.cluster, &destination.topic)
            .await;
        if facts.is_write_denied {
            return Err(DivertError::NoLogin(destination.topic));
        }
        destination.needs_keys = facts.is_compacted;
    }
    Ok(destination)
}
