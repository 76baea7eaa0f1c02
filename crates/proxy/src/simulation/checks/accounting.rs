//! Checks that no record is lost, duplicated or reordered without the client's knowledge.

use std::collections::BTreeMap;

use super::{Finding, Run, overtaking};
use crate::simulation::broker::side_topic;
use crate::simulation::history::{Attempt, Batch};
use crate::simulation::records::RecordId;
use crate::simulation::scenario::Acks;

/// Reports every panic. Clients and brokers panic on an invalid message, such as a response that
/// does not name exactly the requested partitions.
pub(super) fn peers_see_valid_messages(run: &Run<'_>, findings: &mut Vec<Finding>) {
    findings.extend(run.history.panics.iter().map(|(at, text)| Finding {
        at: *at,
        client: None,
        text: text.clone(),
    }));
}

/// Returns how many times each record is stored, grouped by batch. The count covers the record's
/// own partition and the same partition of the side topic. Placeholders are not counted.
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
                    .filter(|record| !record.is_placeholder)
                    .for_each(|record| copies[record.batch][record.index] += 1);
            }
        }
    }
    copies
}

/// Returns the batches that were sent but not completely stored. Each comes with its last attempt
/// and a description of the loss.
pub(super) fn incomplete_batches<'a>(
    run: &'a Run<'_>,
) -> impl Iterator<Item = (&'a Batch, &'a Attempt, String)> {
    run.history
        .batches
        .iter()
        .zip(count_copies(run))
        .filter_map(|(batch, copies)| {
            let attempt = *batch.attempts.last()?;
            let missing = copies.iter().filter(|count| **count == 0).count();
            let topic = batch.plan.topic.name;
            let partition = batch.plan.partition;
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

/// Checks for duplicates and reordering:
///
/// * An idempotent batch must be stored in its topic once, and in order unless
///   [`overtaking::is_unavoidable`] holds.
/// * Other batches and diverted copies may be stored once per attempt. They may be out of order
///   only after a retry.
/// * The records of one connection must always reach the broker in the order in which they were
///   sent.
pub(super) fn only_retries_duplicate_or_reorder(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let history = run.history;
    let is_idempotent = |batch: &Batch| run.plan(batch.client).acks == Acks::Idempotent;
    let mut report = |batch: &Batch, problem: String| {
        let last = &history.attempts[*batch.attempts.last().unwrap()];
        let text = format!("a record of the attempts {:?} {problem}", batch.attempts);
        findings.push(Finding::new(last.answered_at, batch.client, text));
    };
    for (batch, copies) in history.batches.iter().zip(count_copies(run)) {
        if let Some(copies) = copies
            .into_iter()
            .find(|copies| *copies > batch.attempts.len())
        {
            report(batch, format!("is stored {copies} times"));
        }
    }
    let mut latest = BTreeMap::new();
    for append in &history.appends {
        let Some(attempt) = append.attempt else {
            continue;
        };
        let first = append.records[0];
        let last = append.records[append.records.len() - 1];
        let batch = &history.batches[first.batch];
        let stream = (
            history.attempts[attempt].session,
            batch.plan.topic,
            batch.plan.partition,
        );
        let previous = latest.insert(stream, (attempt, last));
        if previous.is_some_and(|previous| previous >= (attempt, first)) {
            report(batch, "has reached the broker after a later one".to_owned());
        }
    }
    for ((topic, partition), log) in &history.logs {
        let mut latest: BTreeMap<(usize, Option<usize>), RecordId> = BTreeMap::new();
        for records in log.chunk_by(|a, b| a.batch == b.batch) {
            let batch = &history.batches[records[0].batch];
            let is_sequenced = is_idempotent(batch) && topic == batch.plan.topic.name;
            if is_sequenced
                && !records
                    .iter()
                    .map(|record| record.index)
                    .eq(0..batch.plan.values.len())
            {
                report(
                    batch,
                    format!("is missing or repeated in {topic}-{partition}"),
                );
            }
            if batch.attempts.len() > 1 && !is_sequenced {
                continue;
            }
            // With `acks=0`, requests on a client's next connection can overtake those on its
            // previous one.
            let first = &history.attempts[batch.attempts[0]];
            let stream = (
                batch.client,
                (!first.expects_response).then_some(first.session),
            );
            let previous = latest.insert(stream, records[records.len() - 1]);
            let is_overtaken = previous.is_some_and(|previous| previous > records[0])
                && !(is_sequenced && overtaking::is_unavoidable(run, records[0].batch));
            if is_overtaken || !records.is_sorted() {
                report(
                    batch,
                    format!("is stored after a later one in {topic}-{partition}"),
                );
            }
        }
    }
}
