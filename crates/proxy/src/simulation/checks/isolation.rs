//! Checks that the proxy delays a request by at most one second. This applies only while the client
//! and its brokers are healthy and enough memory is available.
//!
//! A request's latency is measured from its first attempt to its final response, so a retriable
//! error cannot hide a delay. The measurement starts no earlier than the end of the client's
//! previous request. It excludes the client's own backoffs and any time during which memory is
//! short. A request with offloaded values may also wait for the store.

use std::ops::RangeInclusive;

use super::{Finding, Run, megabytes};
use crate::simulation::history::{Attempt, Request};
use crate::simulation::run::SAMPLE_INTERVAL_MS;
use crate::simulation::scenario::{FaultKind, MIB, RequestPlan};
use crate::simulation::time::{NEVER, Time, overlap, seconds};

const MAX_ADDED_MS: u64 = 1000;
/// The assumed throughput of a direct connection to a healthy broker that responds immediately.
const DIRECT_BYTES_PER_MS: usize = 50_000;
/// The time after the end of a fault during which the proxy's own connections may still be
/// affected. It covers one lookup timeout and one backoff.
const AFTERMATH_MS: u64 = 10_000;
/// The documented delay of a topic's first ticket.
const MARKER_MS: u64 = 3000;
/// The number of consecutive store requests that an upload may need, including those for markers.
const STORE_REQUESTS: u64 = 8;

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
        // With `acks=0`, a fully diverted request has no observable end. Any delay that it causes
        // therefore appears in the latency of the next request.
        let mut follows_oversized = false;
        for (index, (request, (_, planned))) in requests.iter().zip(&plan.requests).enumerate() {
            let is_within_limits = is_within_limits(run, planned);
            let Some(period) = period_of(run, request) else {
                follows_oversized |= !is_within_limits;
                continue;
            };
            let is_ordinary = !std::mem::take(&mut follows_oversized) && is_within_limits;
            let start = previous_end.max(*period.start());
            let end = *period.end();
            previous_end = previous_end.max(end);
            let attempts: Vec<&Attempt> = request
                .attempts
                .iter()
                .map(|id| &run.history.attempts[*id])
                .collect();
            // A large request is checked only if it needs no rewriting. Unlike a small request, it
            // may cause a memory shortage itself, which excuses its delay.
            let is_small = attempts[0].frame.len() <= MIB;
            if (!is_small && !is_within_limits) || matches!(planned, RequestPlan::JoinGroup { .. })
            {
                continue;
            }
            // If a fault or a later request affects only the retries, the first attempt is checked
            // alone.
            let first_end = end
                .min(attempts[0].answered_at)
                .min(run.session(attempts[0]).left_at);
            let candidates = [
                (&attempts[..], start..=end),
                (&attempts[..1], start..=first_end),
            ];
            let healthy = candidates
                .into_iter()
                .skip(sends_oversized(run, client, index, &(first_end..=end)).into())
                .find(|(attempts, period)| are_peers_healthy(run, attempts, is_ordinary, period));
            if let Some((_, period)) = healthy
                && let Some(store_ms) = store_wait_ms(run, planned, &period)
                && let period = (period.start() + store_ms..=*period.end())
                && let Some(delay) = describe_delay(run, client, &period, planned.bytes(), is_small)
            {
                let text = format!("request {index} of {} {delay}", megabytes(planned.bytes()));
                findings.push(Finding::new(*period.end(), client, text));
            }
        }
    }
}

/// Returns the time for which a request may wait for the store and for its topic's first marker, or
/// `None` if it has no bound.
fn store_wait_ms(
    run: &Run<'_>,
    request: &RequestPlan,
    period: &RangeInclusive<Time>,
) -> Option<u64> {
    let Some(claims) = run
        .scenario
        .claims
        .as_ref()
        .filter(|_| request.may_be_offloaded())
    else {
        return Some(0);
    };
    (run.is_memory_free() && !run.has_store_fault(period.clone()))
        .then(|| MARKER_MS + STORE_REQUESTS * claims.latency_ms.end())
}

/// Returns whether a client had an oversized request other than `request` in flight during a
/// period. A retry waits behind that request, as it would at a broker.
fn sends_oversized(
    run: &Run<'_>,
    client: usize,
    request: usize,
    period: &RangeInclusive<Time>,
) -> bool {
    let requests = &run.history.requests[run.history.clients[client].requests.clone()];
    let is_in_flight = |id: &usize| {
        let attempt = &run.history.attempts[*id];
        let end = attempt.answered_at.min(run.session(attempt).left_at);
        overlap(&(attempt.started_at..=end), period)
    };
    let mut all = requests.iter().zip(&run.plan(client).requests).enumerate();
    all.any(|(index, (other, (_, planned)))| {
        index != request
            && (!is_within_limits(run, planned) || planned.may_be_offloaded())
            && other.attempts.iter().any(is_in_flight)
    })
}

fn is_within_limits(run: &Run<'_>, request: &RequestPlan) -> bool {
    let mut batches = request.batches().iter();
    batches.all(|batch| run.scenario.is_within_limits(batch))
}

/// Returns a description of the delay if a request of `bytes` took too long while memory was
/// available. If `is_small` is true, only the memory that other clients need counts towards a
/// shortage.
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

/// Returns the period from a request's first attempt to its final response. With `acks=0`, the
/// period ends when a broker has read the request.
fn period_of(run: &Run<'_>, request: &Request) -> Option<RangeInclusive<Time>> {
    let attempt = |id: Option<&usize>| id.map(|id| &run.history.attempts[*id]);
    let first = attempt(request.attempts.first())?;
    let last = attempt(request.attempts.last())?;
    if last.expects_response {
        return Some(first.started_at..=request.finished_at.min(run.scenario.deadline()));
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
    // Faults of other brokers can matter too. A client that reconnects may bootstrap from any
    // broker, and the proxy uses its own broker connections to refuse or divert a batch.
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
