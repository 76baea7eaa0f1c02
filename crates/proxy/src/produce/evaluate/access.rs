//! Answers a client that may not write to a topic as the broker would. A refusal would reveal the
//! topic's existence, limits and rule, and sizegate must not upload or divert on such a client's
//! behalf.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::produce::state::{Access, Evaluated, Outcome, Progress};

/// The error text for an unauthorised client. It names neither the rule nor the topic.
pub(crate) const UNAUTHORIZED: &str = "Authorization failed.";

/// Replaces the refusals of denied topics with the broker's error. Returns the other topics with a
/// refusal, unless the broker has been asked about them.
pub(super) fn to_authorize(outcomes: &mut [Evaluated], progress: &Progress) -> Vec<Arc<str>> {
    let mut unchecked: Option<BTreeSet<Arc<str>>> = None;
    for evaluated in outcomes {
        let Some(topic) = evaluated.outcome.refusing_topic() else {
            continue;
        };
        match progress.access(&topic.name) {
            Some(Access::Denied(error_code)) => {
                evaluated.outcome = Outcome::Error(error_code, UNAUTHORIZED)
            }
            Some(Access::Granted) => {}
            None => drop(
                unchecked
                    .get_or_insert_default()
                    .insert(Arc::clone(&topic.name)),
            ),
        }
    }
    unchecked.map_or_default(Vec::from_iter)
}
