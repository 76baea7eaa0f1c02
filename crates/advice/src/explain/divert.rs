//! Advises `action: divert` where it keeps a producer's other records without a change to a limit
//! or to the producer.

use sizegate_config::Decode;
use sizegate_protocol::vocabulary::Gate;

use super::case::Case;
use super::checks::{Party, Prediction};
use sizegate_policy::Library;
use sizegate_policy::refusal::{PLACEHOLDER_CONDITION, UNTIL_REDRIVEN, is_diverting_advisable};

/// The condition of every statement about diverting. sizegate never diverts from a transaction, and
/// an error rarely reveals one.
pub(super) const NO_TRANSACTIONS: &str = "unless the producer uses transactions";

/// Returns the advice for a predicted refusal, if diverting would prevent it.
pub(super) fn for_prediction(case: &Case<'_>, prediction: &Prediction) -> Option<String> {
    if case.question.producer.has_old_format {
        return None;
    }
    let question = case.question;
    let first = prediction.refusal()?;
    let is_divertible =
        first.check.by == Party::Sizegate && !matches!(first.gate?, Gate::Frame | Gate::Codec);
    let is_handled = case.policy.side_topic.is_some() || case.placement.is_some();
    let is_possible = is_divertible
        && !is_handled
        // The Java client resends the other records, so it gains nothing from a placeholder.
        && !(case.is_idempotent() && question.library() == Library::Java)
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
        advice(
            &rule,
            Doubts {
                may_be_idempotent: case.question.producer.idempotent != Some(false),
                may_be_compacted: is_compacted.is_none(),
            },
        )
    })
}

/// The obstacles to diverting that could not be ruled out.
#[derive(Clone, Copy, Default)]
pub(super) struct Doubts {
    pub may_be_idempotent: bool,
    pub may_be_compacted: bool,
}

/// Returns the advice to divert in `rule`.
pub(super) fn advice(rule: &str, doubts: Doubts) -> String {
    let or_compacted = if doubts.may_be_compacted {
        " or the topic is compacted"
    } else {
        ""
    };
    let placeholder = if doubts.may_be_idempotent {
        format!(
            " An idempotent producer also needs divert.placeholder, which is safe {PLACEHOLDER_CONDITION}."
        )
    } else {
        String::new()
    };
    format!(
        "If the topic can do without this record for a while, use action: divert in {rule}, {NO_TRANSACTIONS}{or_compacted}.\
         {placeholder} The producer needs no change, and its other records are delivered. It is told that the diverted record \
         was delivered too. {UNTIL_REDRIVEN} sizegate check --cluster prints the command that creates the side topic."
    )
}
