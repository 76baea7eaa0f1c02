//! Decides whether the proxy could have kept an idempotent producer's batch from overtaking one
//! that a broker had failed.
//!
//! A broker accepts any sequence number from a producer that it does not know, so a direct
//! connection has this race too. The proxy must not widen it.

use sizegate_protocol::error_code::{NOT_ENOUGH_REPLICAS, is_retriable};

use super::Run;
use crate::simulation::history::{Append, BatchError, History};

/// Returns whether a broker's error has caused the batch `overtaken` to be stored after a later
/// one, and the first such batch followed no held one. That batch must also not have waited in the
/// proxy or its socket when the error came back.
pub(super) fn is_unavoidable(run: &Run<'_>, overtaken: usize) -> bool {
    let history = run.history;
    let stream = |batch: usize| {
        let batch = &history.batches[batch];
        (batch.client, batch.plan.topic, batch.plan.partition)
    };
    let appends = history.appends.iter().filter_map(|append| {
        let is_own = stream(append.records[0].batch) == stream(overtaken);
        Some((append.attempt.filter(|_| is_own)?, append))
    });
    let is_overtaking =
        |(_, append): &(usize, &Append)| append.is_stored && append.records[0].batch > overtaken;
    let Some((id, later)) = appends.clone().find(is_overtaking) else {
        return false;
    };
    let attempt = &history.attempts[id];
    let is_earlier =
        |other: usize| other < id && history.attempts[other].session == attempt.session;
    let failed: Vec<(usize, &Append)> = appends
        .filter(|(other, append)| is_earlier(*other) && is_retriable(append.error_code))
        .collect();
    let has_failed = |attempt: usize| failed.iter().any(|(other, _)| *other == attempt);
    let held: Vec<&BatchError> = history
        .errors
        .iter()
        .filter(|error| is_earlier(error.attempt) && stream(error.batch) == stream(overtaken))
        .filter(|error| !has_failed(error.attempt) && may_be_hold(error))
        .collect();
    let attempts = history.batches[overtaken].attempts.iter();
    let is_caused_by_broker = attempts.rev().find(|it| **it < id).is_some_and(|last| {
        has_failed(*last) || (!failed.is_empty() && held.iter().any(|it| it.attempt == *last))
    });

    let client = &run.session(attempt).connection;
    // The proxy cannot tell a retry from a batch that was still on the network when the error
    // passed it.
    let begun_at = client.proxy_received_at(attempt.frame.start + 1);
    let forwarded_at = later.exchange.forwarded_at();
    // A broker that reads slowly delays the requests on a direct connection as much, unless the
    // proxy has delayed one of them.
    let burst = burst_until(history, id);
    let is_delayed_by_proxy = history.appends.iter().any(|append| {
        let own = append.attempt.filter(|it| burst.contains(it));
        own.is_some_and(|own| {
            let received_at = client.proxy_received_at(history.attempts[own].frame.end);
            append.exchange.forwarded_at() > received_at.max(append.exchange.unblocked_at())
        })
    });
    let has_waited =
        is_delayed_by_proxy && forwarded_at > client.proxy_received_at(attempt.frame.end);
    let has_seen_error = failed
        .iter()
        .any(|(_, append)| (begun_at + 1..forwarded_at).contains(&append.exchange.returned_at()));
    let is_behind_hold = held.iter().any(|hold| {
        hold.batch < later.records[0].batch
            && attempt.started_at <= history.attempts[hold.attempt].answered_at
    });
    is_caused_by_broker && !(is_behind_hold || (has_waited && has_seen_error))
}

/// Returns the attempts up to `id` that its connection has sent since it last had none in flight.
/// The delay of an earlier attempt cannot have made `id` wait.
fn burst_until(history: &History, id: usize) -> Vec<usize> {
    let session = history.attempts[id].session;
    let mut burst = Vec::new();
    let mut idle_at = 0;
    for (other, attempt) in history.attempts[..=id].iter().enumerate() {
        if attempt.session != session {
            continue;
        }
        if attempt.started_at >= idle_at {
            burst.clear();
        }
        burst.push(other);
        idle_at = idle_at.max(attempt.answered_at);
    }
    burst
}

/// Returns whether an error may be the proxy's demand to retry an earlier batch first. Old versions
/// have no message.
fn may_be_hold(error: &BatchError) -> bool {
    error.code == NOT_ENOUGH_REPLICAS
        && (error.message.is_empty() || error.message.contains("must be retried first"))
}
