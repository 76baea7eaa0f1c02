//! Checks that a batch with `acks=0` is stored once its client has written it completely, except in
//! these cases:
//!
//! * The batch is refused, in which case the metrics must count it.
//! * An injected fault affects the connection, or a broker closes the connection.
//! * The proxy closes the connection for a documented reason.
//! * The batch was written during a drain, it arrived more than a second into the drain, or the
//!   drain timed out.

use super::accounting::incomplete_batches;
use super::{Finding, Run, progress};
use crate::simulation::history::{Attempt, Batch};
use crate::simulation::rules::Rules;
use crate::simulation::scenario::{Exit, FaultKind, Habit, MIB, Service};
use crate::simulation::time::NEVER;

/// The largest decompressed batch size that the proxy can divert with a memory limit of 64 MiB, the
/// smallest in any scenario.
const MIN_CEILING_BYTES: usize = 3 * MIB;

/// Returns the `acks=0` batches that a client wrote but that were not completely stored. Skips
/// batches whose loss is explained by a lost connection.
pub(super) fn lost_batches<'a>(
    run: &'a Run<'_>,
) -> impl Iterator<Item = (&'a Batch, &'a Attempt, String)> {
    incomplete_batches(run).filter(|(_, attempt, _)| {
        !attempt.expects_response
            && attempt.written_at != NEVER
            && !has_lost_connection(run, attempt)
    })
}

fn finding(run: &Run<'_>, attempt: &Attempt, text: String) -> Finding {
    let at = run.session(attempt).closed_at.max(attempt.written_at);
    Finding::new(at, attempt.client, text)
}

pub(super) fn written_batches_are_stored(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (batch, attempt, text) in lost_batches(run) {
        if !may_be_refused(run, batch, attempt) {
            findings.push(finding(run, attempt, text));
        }
    }
}

/// Checks that the metrics count every refusal, because a client with `acks=0` receives no error.
pub(super) fn refusals_are_counted(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let appends = &run.history.appends;
    let is_refused_by_broker = |batch: &Batch| {
        let mut failed = appends.iter().filter(|append| append.error_code != 0);
        failed.any(|append| std::ptr::eq(&run.history.batches[append.records[0].batch], batch))
    };
    let mut refused = lost_batches(run).filter(|(batch, ..)| !is_refused_by_broker(batch));
    let count = run.history.reported_refusals;
    if let Some((_, attempt, text)) = refused.nth(count as usize) {
        findings.push(finding(
            run,
            attempt,
            format!("{text}, but the metrics count only {count} refusals"),
        ));
    }
}

fn may_be_refused(run: &Run<'_>, Batch { plan, .. }: &Batch, attempt: &Attempt) -> bool {
    let closed_at = run.session(attempt).closed_at;
    let can_divert = run.faults(None, 0..=closed_at).next().is_none()
        && !run.is_diverting_unsafe(plan.topic)
        && !run
            .pressure
            .is_short(run.pressure.peak(attempt.started_at..=closed_at));
    let may_refuse = |rules: &&Rules| {
        let fits = rules.enforced(plan.topic).allow(plan)
            && plan.max_bytes() <= plan.topic.max_message_bytes;
        rules.may_refuse_codec(plan)
            || !(fits || (rules.action(plan.topic).starts_with("divert") && can_divert))
    };
    let rules = run.rules_during(attempt.started_at..=closed_at);
    !run.scenario.is_within_limits(plan)
        && (plan.max_bytes() > MIN_CEILING_BYTES || rules.iter().any(may_refuse))
}

fn has_lost_connection(run: &Run<'_>, attempt: &Attempt) -> bool {
    let session = run.session(attempt);
    let plan = run.plan(attempt.client);
    let read_at = session.connection.proxy_read_at(attempt.frame.end);
    // A slow broker may read its last requests long after the proxy has closed.
    let is_broker_slow = plan.service != Service::Normal
        || run
            .faults(session.broker, session.period())
            .any(|fault| matches!(fault, FaultKind::Slow { .. }));
    let delay_ms = if is_broker_slow { NEVER } else { 1000 };
    let period = session.opened_at..=session.closed_at.saturating_add(delay_ms);
    let mut closes = run.history.clients[attempt.client]
        .closed_by_broker_at
        .iter();
    let is_closed_by_broker = closes.any(|at| period.contains(at));
    let has_broker_failed = run
        .faults(session.broker, period)
        .any(FaultKind::loses_connections);
    let is_aborted =
        matches!(plan.habit, Habit::Vanish { exit, .. } if exit != Exit::Close) && read_at == NEVER;
    let is_drained = run.drain_of(session).is_some_and(|drain| {
        let started_at = *drain.period.start();
        // A drain may miss bytes that are still in transit while the proxy's socket is empty. This
        // can happen only on a slow link.
        let is_late = plan.path.bytes_per_second.is_some() && read_at >= started_at + 1000;
        attempt.written_at >= started_at
            || is_late
            || session.closed_at >= started_at + drain.timeout_ms
    });
    let is_closed_with_cause = matches!(
        session.close_reason,
        "refused_without_response" | "stalled" | "head_late" | "broker_stalled" | "backlogged"
    ) && progress::is_close_reason_true(run, session);
    is_closed_by_broker || has_broker_failed || is_aborted || is_drained || is_closed_with_cause
}
