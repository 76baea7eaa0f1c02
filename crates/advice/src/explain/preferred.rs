//! Words the remedies that are better than raising a limit. They precede the changes.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, Limit};

use super::case::Case;
use super::checks::{CheckOutcome, Party, Prediction, predict};
use super::{Question, SizeBasis};

/// Returns a sentence for each such remedy of a refused record.
pub(super) fn for_prediction(case: &Case<'_>, prediction: &Prediction) -> Vec<String> {
    let refuses = |limit: &&Limit| {
        let mut refusals = prediction.with(CheckOutcome::Refuses);
        refusals.any(|row| {
            row.check.by == Party::Sizegate
                && row.gate == Some(limit.gate)
                && row.check.limit_bytes == Some(limit.value)
        })
    };
    let mut room = case.policy.configured().filter(|limit| limit.is_room);
    let declaration = room
        .find(refuses)
        .map(|limit| declaration(&case.question.topic, limit));
    let headers = is_refused_for_headers(case, prediction)
        .then(|| fewer_headers(prediction.record.headers_bytes));
    headers.into_iter().chain(declaration).collect()
}

/// Says where a topic's room for dead letters comes from, and advises declaring its family.
pub(super) fn declaration(topic: &str, limit: &Limit) -> String {
    format!(
        "{topic} is named like a retry or dead-letter topic, so its {} is {}. If it receives dead letters, declare it in \
         families.members instead of raising that limit, because a new largest limit applies to every such topic.",
        limit.gate.limit_key(),
        limit.room_origin(),
    )
}

/// Advises shortening the headers of a record that would pass without them.
pub(super) fn fewer_headers(headers_bytes: u64) -> String {
    format!(
        "The record fits without its {} bytes of headers, so send fewer or shorter headers instead of raising a limit. Remove \
         those that an error handler has added before you send a dead letter back.",
        grouped(headers_bytes)
    )
}

/// Returns whether a record passes without its headers, although no limit on headers refuses it.
fn is_refused_for_headers(case: &Case<'_>, prediction: &Prediction) -> bool {
    let mut refusals = prediction.with(CheckOutcome::Refuses);
    if prediction.record.headers_bytes == 0
        || prediction.record.records > 1
        || case.question.basis == Some(SizeBasis::LowerBound)
        || refusals.any(|row| row.gate == Some(Gate::Headers))
    {
        return false;
    }
    let question = Question {
        headers_bytes: None,
        headers: None,
        ..case.question.clone()
    };
    let without_headers = predict(&Case::new(&question, case.facts));
    without_headers.refusal().is_none()
}
