//! Advises `action: divert` where it keeps a producer's other records without a change to a limit or to the producer.

use sizegate_config::Decode;
use sizegate_protocol::vocabulary::Gate;

use super::case::Case;
use super::checks::{Party, Prediction};
use crate::is_diverting_advisable;
use crate::refusal::UNTIL_REDRIVEN;

/// Returns the advice for a predicted refusal, if diverting would prevent it.
pub(super) fn for_prediction(case: &Case<'_>, prediction: &Prediction) -> Option<String> {
    let (question, first) = (case.question, prediction.refusal()?);
    let is_divertible =
        first.check.by == Party::Sizegate && !matches!(first.gate?, Gate::Frame | Gate::Codec);
    let is_handled = case.policy.side_topic.is_some() || case.policy.offload.is_some();
    let is_possible = is_divertible
        && !is_handled
        && !case.is_idempotent()
        && case.facts.config.decode != Decode::Never;
    let is_compacted = case.is_compacted();
    (is_possible
        && is_diverting_advisable(
            &question.topic,
            is_compacted == Some(true),
            question.framework(),
        ))
    .then(|| {
        let rule = case.rule.map_or_else(
            || format!("a rule for {}", question.topic),
            |rule| format!("rule \"{}\"", rule.name),
        );
        let conditions = [
            case.producer
                .idempotent
                .is_none()
                .then_some("the producer is idempotent"),
            is_compacted.is_none().then_some("the topic is compacted"),
        ];
        advice(&rule, &Vec::from_iter(conditions.into_iter().flatten()))
    })
}

/// Returns the advice to divert in `rule`. `exceptions` are the obstacles that could not be ruled out.
pub(super) fn advice(rule: &str, exceptions: &[&str]) -> String {
    let unless = if exceptions.is_empty() {
        String::new()
    } else {
        format!(", unless {}", exceptions.join(" or "))
    };
    format!(
        "If the topic can do without this record for a while, use action: divert in {rule}{unless}. The producer needs no \
         change, and its other records are delivered. It is told that the diverted record was delivered too. {UNTIL_REDRIVEN} \
         sizegate check --cluster prints the command that creates the side topic."
    )
}
