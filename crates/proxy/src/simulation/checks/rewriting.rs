//! Checks that a batch is either rewritten completely or refused in its original form.

use std::collections::BTreeSet;

use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS};

use super::accounting::count_copies;
use super::{Finding, Run};
use crate::simulation::history::{Append, BatchError};

fn finding(run: &Run<'_>, error: &BatchError, problem: &str) -> Finding {
    let (attempt, BatchError { code, message, .. }) = (&run.history.attempts[error.attempt], error);
    let text = format!(
        "a batch of #{} got error {code} {problem}: {message}",
        error.attempt
    );
    Finding::new(attempt.answered_at, attempt.client, text)
}

/// Checks that a refused attempt writes no records. An earlier attempt that failed for another
/// reason may have written some.
pub(super) fn refused_batches_write_nothing(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let copies = count_copies(run);
    for error in &run.history.errors {
        let batch = &run.history.batches[error.batch];
        let is_refused = batch.error_code == Some(error.code);
        if is_refused
            && copies[error.batch]
                .iter()
                .any(|count| *count >= batch.attempts.len())
        {
            findings.push(finding(run, error, "although it was written in part"));
        }
    }
}

pub(super) fn refusals_describe_the_clients_batch(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for error in &run.history.errors {
        let batch = &run.history.batches[error.batch];
        let tail = error.message.rsplit_once('[').map_or("", |(_, tail)| tail);
        let is_wrong = |field: &str| match field.split_once('=') {
            Some(("records", count)) => count != batch.plan.values.len().to_string(),
            Some(("batch_bytes", bytes)) => bytes != batch.wire_bytes.to_string(),
            _ => false,
        };
        if tail.split([' ', ']']).any(is_wrong) {
            let sent = format!(
                "for {} records in {} bytes",
                batch.plan.values.len(),
                batch.wire_bytes
            );
            findings.push(finding(run, error, &sent));
        }
    }
}

pub(super) fn brokers_accept_the_size_of_every_part(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let appends = run.history.appends.iter();
    for Append { at, records, .. } in
        appends.filter(|append| append.error_code == MESSAGE_TOO_LARGE)
    {
        let batch = &run.history.batches[records[0].batch];
        let count = records.len();
        let total = batch.plan.values.len();
        if count < total {
            let text = format!(
                "a broker refused a part with {count} of the {total} records for {}",
                batch.plan.topic.name
            );
            findings.push(Finding::new(*at, batch.client, text));
        }
    }
}

/// Checks that a placeholder reaches a broker only after the write of the original record to the
/// side topic has been acknowledged.
pub(super) fn placeholders_follow_their_copies(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let mut copied = BTreeSet::new();
    for append in &run.history.appends {
        let mut ids = append
            .records
            .iter()
            .map(|record| (record.batch, record.index, record.is_placeholder));
        if append.attempt.is_none() && append.error_code == 0 {
            copied.extend(ids.map(|(batch, index, _)| (batch, index)));
        } else if let Some((batch, index, _)) = ids.find(|(batch, index, is_placeholder)| {
            *is_placeholder && !copied.contains(&(*batch, *index))
        }) {
            let text = format!(
                "the placeholder of record {index} has reached a broker before its copy was acknowledged"
            );
            findings.push(Finding::new(
                append.at,
                run.history.batches[batch].client,
                text,
            ));
        }
    }
}

/// Checks that no part of a batch is sent after an earlier part has failed, which would leave a gap
/// in the partition.
pub(super) fn no_part_follows_a_failed_one(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let mut failed = BTreeSet::new();
    for append in &run.history.appends {
        let (Some(attempt), batch) = (append.attempt, append.records[0].batch) else {
            continue;
        };
        if failed.contains(&(attempt, batch)) {
            let text = format!("a part of #{attempt} was sent after an earlier part had failed");
            findings.push(Finding::new(
                append.at,
                run.history.batches[batch].client,
                text,
            ));
        }
        if append.error_code != 0 {
            failed.insert((attempt, batch));
        }
    }
}

/// Checks that the proxy returns `NOT_ENOUGH_REPLICAS (19)` only after a fault or a memory
/// shortage. In particular, a request must not time out merely because it waited behind earlier
/// requests of the same client.
pub(super) fn only_faults_cause_retriable_errors(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for error in run
        .history
        .errors
        .iter()
        .filter(|error| error.code == NOT_ENOUGH_REPLICAS)
    {
        let period = 0..=run.history.attempts[error.attempt].answered_at;
        if run.faults(None, period.clone()).next().is_none()
            && !run.has_store_fault(period.clone())
            && !run.pressure.is_short(run.pressure.peak(period))
        {
            findings.push(finding(run, error, "from a healthy cluster"));
        }
    }
}
