//! Answers a client that may not write to a topic as the broker would. A refusal would reveal the topic's existence, limits
//! and rule, and sizegate must not upload or divert on such a client's behalf.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::produce::evaluator::Evaluator;
use crate::produce::state::{Access, EvaluationInputs, Outcome, Step};

/// The error text for an unauthorised client. It names neither the rule nor the topic.
pub(super) const UNAUTHORIZED: &str = "Authorization failed.";

impl Evaluator {
    /// Replaces the refusals of denied topics with the broker's error. Returns the step that asks about any other topic
    /// with a refusal, unless that has been done.
    pub(super) fn authorization_step(&mut self, inputs: &EvaluationInputs) -> Option<Step> {
        let mut unchecked: Option<BTreeSet<Arc<str>>> = None;
        for evaluated in &mut self.evaluated {
            let Some(topic) = evaluated.outcome.refusing_topic() else {
                continue;
            };
            match inputs.access(&topic.name) {
                Some(Access::Denied(error_code)) => {
                    evaluated.outcome = Outcome::Error(error_code, UNAUTHORIZED)
                }
                Some(Access::Granted | Access::Unknown) => {}
                None => drop(
                    unchecked
                        .get_or_insert_default()
                        .insert(Arc::clone(&topic.name)),
                ),
            }
        }
        unchecked.map(|topics| Step::Authorize(topics.into_iter().collect()))
    }
}
