//! Isolation: the proxy adds at most a second to a healthy client's request whose brokers are healthy, unless memory is short.
//!
//! A request's time runs from its first attempt until its final answer, so a retriable error hides no delay. It starts no earlier
//! than the end of the client's previous request. Only the time in which memory is not short, and the client is not in
//! a backoff of its own, counts.

use std::ops::RangeInclusive;

use super::{Finding, Run, megabytes};
use crate::simulation::history::{Attempt, Request};
use crate::simulation::run::{CLIENTS_DEADLINE, SAMPLE_INTERVAL_MS};
use crate::simulation::scenario::{FaultKind, MIB, RequestPlan};
use crate::simulation::time::{NEVER, Time, overlap, seconds};

const MAX_ADDED_MS: u64 = 1000;
/// A healthy broker would receive this much per millisecond without a proxy, and answer at once.
const DIRECT_BYTES_PER_MS: usize = 50_000;
/// The time for which a fault can affect the proxy's own connections after its end: their timeout for a lookup, and a backoff.
const AFTERMATH_MS: u64 = 10_000;

pub(super) fn healthy_requests_are_not_delayed(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (client, plan) in run
        .scenario
        .clients
        .iter()
        .enumerate()
        .filter(|(_, plan)| plan.is_healthy())
    {
        let requests = &run.history.requests[run.history.clients[client].requests.clone()];
        let mut previous_end = 0;
        // With `acks=0`, a request that was diverted whole has no visible end, so its time counts as the next request's.
        let mut follows_oversized = false;
        for (index, (request, (_, planned))) in requests.iter().zip(&plan.requests).enumerate() {
            let is_within_limits = planned
                .batches()
                .iter()
                .all(|batch| run.scenario.is_within_limits(batch));
            let Some(period) = period_of(run, request) else {
                follows_oversized |= !is_within_limits;
                continue;
            };
            let is_ordinary = !std::mem::take(&mut follows_oversized) && is_within_limits;
            let (start, end) = (previous_end.max(*period.start()), *period.end());
            previous_end = previous_end.max(end);
            let attempts: Vec<&Attempt> = request
                .attempts
                .iter()
                .map(|id| &run.history.attempts[*id])
                .collect();
            // A larger request is checked too if it needs no rewriting, but its own bytes can make memory short.
            let is_small = attempts[0].frame.len() <= MIB;
            if (!is_small && !is_within_limits) || matches!(planned, RequestPlan::JoinGroup { .. })
            {
                continue;
            }
            // If a fault affects only the retries, the first attempt is checked alone.
            let first_end = end
                .min(attempts[0].answered_at)
                .min(run.session(attempts[0]).left_at);
            let candidates = [
                (&attempts[..], start..=end),
                (&attempts[..1], start..=first_end),
            ];
            let healthy = candidates
                .into_iter()
                .find(|(attempts, period)| are_peers_healthy(run, attempts, is_ordinary, period));
            if let Some((_, period)) = healthy
                && let Some(delay) = describe_delay(run, client, &period, planned.bytes(), is_small)
            {
                let text = format!("request {index} of {} {delay}", megabytes(planned.bytes()));
                findings.push(Finding::new(*period.end(), client, text));
            }
        }
    }
}

/// Returns a description if a request of `bytes` took too long while memory was free. A small request's own client does not
/// count.
fn describe_delay(
    run: &Run<'_>,
    client: usize,
    period: &RangeInclusive<Time>,
    bytes: usize,
    is_small: bool,
) -> Option<String> {
    let except = is_small.then_some(client);
    let backoffs = run.history.clients[client].backoffs.iter();
    let backoff_ms: u64 = backoffs
        .map(|backoff| {
            backoff
                .end
                .min(*period.end())
                .saturating_sub(backoff.start.max(*period.start()))
        })
        .sum();
    let max_ms = MAX_ADDED_MS + backoff_ms + (bytes / DIRECT_BYTES_PER_MS) as u64;
    let total_ms = period
        .end()
        .checked_sub(*period.start())
        .filter(|total_ms| *total_ms > max_ms)?;
    let needs = run.pressure.during(period.clone(), except);
    let (short, free): (Vec<usize>, Vec<usize>) =
        needs.partition(|bytes| run.pressure.is_short(*bytes));
    let free_ms = total_ms.saturating_sub(short.len() as u64 * SAMPLE_INTERVAL_MS);
    (free_ms > max_ms).then(|| {
        format!(
            "waited {}, and for {} of that, clients needed at most {} of a budget of {}",
            seconds(total_ms),
            seconds(free_ms),
            megabytes(free.into_iter().max().unwrap_or(0)),
            megabytes(run.history.budget_bytes)
        )
    })
}

/// Returns the time from a request's first attempt until its final answer, or with `acks=0`, until a broker has read it.
fn period_of(run: &Run<'_>, request: &Request) -> Option<RangeInclusive<Time>> {
    let attempt = |id: Option<&usize>| id.map(|id| &run.history.attempts[*id]);
    let (first, last) = (
        attempt(request.attempts.first())?,
        attempt(request.attempts.last())?,
    );
    if last.expects_response {
        return Some(first.started_at..=request.finished_at.min(CLIENTS_DEADLINE));
    }
    (last.forwarded_at != NEVER).then_some(first.started_at..=last.forwarded_at)
}

fn are_peers_healthy(
    run: &Run<'_>,
    attempts: &[&Attempt],
    is_within_limits: bool,
    period: &RangeInclusive<Time>,
) -> bool {
    let is_fault = |fault: FaultKind| fault != FaultKind::MoveLeaders;
    let sessions: Vec<_> = attempts
        .iter()
        .map(|attempt| run.session(attempt))
        .collect();
    let end = *period.end();
    let has_own_fault = sessions.iter().any(|session| {
        run.faults(session.broker, period.clone()).any(is_fault)
            || run
                .faults(session.broker, session.opened_at..=end)
                .any(FaultKind::loses_connections)
    });
    // A new connection starts at any broker, and a refusal or a diversion needs the proxy's own connections to other brokers.
    let needs_others = !is_within_limits
        || sessions
            .iter()
            .any(|session| session.address != sessions[0].address);
    let has_other_fault = run
        .faults(None, period.start().saturating_sub(AFTERMATH_MS)..=end)
        .any(is_fault)
        || run
            .faults(None, 0..=end)
            .any(|fault| fault == FaultKind::Silence);
    let is_restarting = run
        .history
        .drains
        .iter()
        .any(|drain| overlap(&drain.period, &(sessions[0].opened_at..=end)));
    !(has_own_fault || (needs_others && has_other_fault) || is_restarting)
}
