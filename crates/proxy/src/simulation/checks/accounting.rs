//! Accounting: no record is lost, duplicated or reordered without the client's knowledge.

use std::collections::BTreeMap;

use super::{Finding, Run, progress};
use crate::simulation::broker::side_topic;
use crate::simulation::history::{Attempt, Batch};
use crate::simulation::records::RecordId;
use crate::simulation::scenario::{Acks, Exit, FaultKind, Habit, Service};
use crate::simulation::time::NEVER;

/// Peers validate every message as they read it, for example that a response names exactly the requested partitions.
pub(super) fn peers_see_valid_messages(run: &Run<'_>, findings: &mut Vec<Finding>) {
    findings.extend(run.history.panics.iter().map(|(at, text)| Finding {
        at: *at,
        client: None,
        text: text.clone(),
    }));
}

/// Returns how often each record of each batch is stored, in its partition and in that partition of its side topic together.
pub(super) fn count_copies(run: &Run<'_>) -> Vec<Vec<usize>> {
    let batches = &run.history.batches;
    let mut copies: Vec<Vec<usize>> = batches
        .iter()
        .map(|batch| vec![0; batch.plan.values.len()])
        .collect();
    for ((topic, partition), log) in &run.history.logs {
        for records in log.chunk_by(|a, b| a.batch == b.batch) {
            let plan = &batches[records[0].batch].plan;
            if plan.partition == *partition
                && (topic == plan.topic.name || *topic == side_topic(plan.topic.name))
            {
                records
                    .iter()
                    .for_each(|record| copies[record.batch][record.index] += 1);
            }
        }
    }
    copies
}

/// Returns each batch that was sent and has a missing record, with its last attempt and a description.
fn incomplete_batches<'a>(
    run: &'a Run<'_>,
) -> impl Iterator<Item = (&'a Batch, &'a Attempt, String)> {
    run.history
        .batches
        .iter()
        .zip(count_copies(run))
        .filter_map(|(batch, copies)| {
            let (attempt, missing) = (
                *batch.attempts.last()?,
                copies.iter().filter(|count| **count == 0).count(),
            );
            let (topic, partition) = (batch.plan.topic.name, batch.plan.partition);
            let text = format!(
                "{missing} of the {} records of #{attempt} for {topic}-{partition} are lost",
                copies.len()
            );
            (missing > 0).then(|| (batch, &run.history.attempts[attempt], text))
        })
}

pub(super) fn acknowledged_records_are_stored(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (batch, attempt, text) in incomplete_batches(run) {
        if batch.error_code == Some(0) {
            findings.push(Finding::new(attempt.answered_at, batch.client, text));
        }
    }
}

pub(super) fn complete_requests_without_acks_are_stored(
    run: &Run<'_>,
    findings: &mut Vec<Finding>,
) {
    for (batch, attempt, text) in incomplete_batches(run) {
        if !attempt.expects_response
            && attempt.written_at != NEVER
            && !is_loss_excused(run, attempt)
        {
            findings.push(Finding::new(
                run.session(attempt).closed_at.max(attempt.written_at),
                batch.client,
                text,
            ));
        }
    }
}

/// Returns whether a refusal or an injected fault explains the loss of a request with `acks=0`.
fn is_loss_excused(run: &Run<'_>, attempt: &Attempt) -> bool {
    let session = run.session(attempt);
    let read_at = session.connection.proxy_read_at(attempt.frame.end);
    // A slow broker may read its last requests long after the proxy has closed.
    let is_broker_slow = run.plan(attempt.client).service != Service::Normal
        || run
            .faults(session.broker, session.period())
            .any(|fault| matches!(fault, FaultKind::Slow { .. }));
    let period = session.opened_at..=session.closed_at.saturating_add(if is_broker_slow {
        NEVER
    } else {
        1000
    });
    let is_rejected_by_broker = run.history.clients[attempt.client]
        .closed_by_broker_at
        .iter()
        .any(|at| period.contains(at));
    let has_broker_failed = run
        .faults(session.broker, period)
        .any(FaultKind::loses_connections);
    let is_aborted =
        matches!(run.plan(attempt.client).habit, Habit::Vanish { exit, .. } if exit != Exit::Close);
    // A client without responses cannot learn of a drain, and a drain that times out drops everything.
    let is_drained = run.drain_of(session).is_some_and(|drain| {
        read_at >= *drain.period.start()
            || session.closed_at >= drain.period.start() + drain.timeout_ms
    });
    let is_closed_with_cause = matches!(
        session.close_reason,
        "refused_without_response" | "stalled" | "head_late" | "broker_stalled"
    ) && progress::is_close_reason_true(run, session);
    is_rejected_by_broker
        || has_broker_failed
        || (is_aborted && read_at == NEVER)
        || is_drained
        || is_closed_with_cause
}

pub(super) fn only_oversized_batches_are_refused(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for batch in &run.history.batches {
        if let Some(code) = batch.error_code.filter(|code| *code != 0)
            && run.scenario.is_within_limits(&batch.plan)
        {
            let attempt = *batch.attempts.last().unwrap();
            let text = format!(
                "a batch of #{attempt} is within every limit, but failed with error {code}"
            );
            findings.push(Finding::new(
                run.history.attempts[attempt].answered_at,
                batch.client,
                text,
            ));
        }
    }
}

/// A batch with sequence numbers is stored once and in order. Any other is stored at most once per attempt, and is in order
/// unless it was retried.
pub(super) fn only_retries_duplicate_or_reorder(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let history = run.history;
    let is_idempotent = |batch: &Batch| run.plan(batch.client).acks == Acks::Idempotent;
    let mut report = |batch: &Batch, problem: String| {
        let last = &history.attempts[*batch.attempts.last().unwrap()];
        let text = format!("a record of the attempts {:?} {problem}", batch.attempts);
        findings.push(Finding::new(last.answered_at, batch.client, text));
    };
    for (batch, copies) in history.batches.iter().zip(count_copies(run)) {
        let max_copies = if is_idempotent(batch) {
            1
        } else {
            batch.attempts.len()
        };
        if let Some(copies) = copies.into_iter().find(|copies| *copies > max_copies) {
            report(batch, format!("is stored {copies} times"));
        }
    }
    for ((topic, partition), log) in &history.logs {
        let mut latest: BTreeMap<(usize, Option<usize>), RecordId> = BTreeMap::new();
        for records in log.chunk_by(|a, b| a.batch == b.batch) {
            let batch = &history.batches[records[0].batch];
            if batch.attempts.len() > 1 && !is_idempotent(batch) {
                continue;
            }
            // Without responses, a client's next connection can overtake its previous one.
            let first = &history.attempts[batch.attempts[0]];
            let stream = (
                batch.client,
                (!first.expects_response).then_some(first.session),
            );
            let previous = latest.insert(stream, records[records.len() - 1]);
            if previous.is_some_and(|previous| previous > records[0]) || !records.is_sorted() {
                report(
                    batch,
                    format!("is stored after a later one in {topic}-{partition}"),
                );
            }
        }
    }
}
