//! Checks that every client finishes, every reported close reason is correct, and forwarded
//! requests are answered.

use super::{Finding, Run, megabytes};
use crate::simulation::history::{Attempt, Session};
use crate::simulation::run::SAMPLE_INTERVAL_MS;
use crate::simulation::scenario::{Acks, FaultKind, Habit, Service};
use crate::simulation::time::{NEVER, Time, seconds};

/// The default `listener.idle_timeout`.
const IDLE_TIMEOUT_MS: u64 = 600_000;
/// The maximum delay between the proxy's decision to close a connection and its report of the
/// close.
const REPORT_DELAY_MS: u64 = 11_000;
/// The documented maximum time that the process needs to exit after `--drain-timeout`.
const EXIT_MS: u64 = 5000;
/// The time for which a drain may wait for a consumer: the documented 2 s, plus a margin for
/// periodic checks and network delay.
const CONSUMER_DRAIN_MS: u64 = 2000 + 300;
/// The documented maximum time for which a response waits for its values.
const VALUE_WAIT_MS: u64 = 5000;
/// The time after which a broker that accepts no bytes counts as stalled. An announced throttle
/// time extends it.
const BROKER_TIMEOUT_MS: u64 = 30_000;

pub(super) fn every_client_finishes(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (index, client) in run.history.clients.iter().enumerate() {
        if client.finished_at == NEVER {
            findings.push(Finding::new(
                run.scenario.deadline(),
                index,
                "the client has not finished".to_owned(),
            ));
        }
    }
}

pub(super) fn close_reasons_are_true(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (index, session) in run.history.sessions.iter().enumerate() {
        if session.closed_at != NEVER && !is_close_reason_true(run, session) {
            let text = format!(
                "the history does not support the reason `{}` for closing connection {index}; clients needed at most {} of a \
                 budget of {}",
                session.close_reason,
                megabytes(peak_before_close(run, session)),
                megabytes(run.history.budget_bytes)
            );
            findings.push(Finding::new(session.closed_at, session.client, text));
        }
    }
}

fn peak_before_close(run: &Run<'_>, session: &Session) -> usize {
    let from = session
        .opened_at
        .max(session.closed_at.saturating_sub(REPORT_DELAY_MS));
    // Include the first sample after the close, because memory can fill up and cause a close
    // between two samples.
    let sampled_bytes = run
        .pressure
        .peak(from..=session.closed_at.saturating_add(SAMPLE_INTERVAL_MS));
    sampled_bytes.max(run.pressure.peak_of_frames(from..=session.closed_at))
}

pub(super) fn is_close_reason_true(run: &Run<'_>, session: &Session) -> bool {
    let plan = run.plan(session.client);
    let is_memory_short = || run.pressure.is_short(peak_before_close(run, session));
    let has_any_fault = || run.faults(None, 0..=session.closed_at).next().is_some();
    let has_broker_fault = |kind| {
        run.faults(session.broker, session.period())
            .any(|fault| fault == kind)
    };
    let attempts = || {
        run.history
            .attempts
            .iter()
            .filter(|attempt| attempt.client == session.client)
    };
    match session.close_reason {
        "client_closed" | "client_error" => {
            session.left_at <= session.closed_at && !session.was_disconnected
        }
        "broker_closed" | "broker_error" => {
            has_broker_fault(FaultKind::Kill)
                || has_broker_fault(FaultKind::Silence)
                || run.was_rejected_by_broker(session)
        }
        // To the proxy, a broker that dies before its first response looks like one that requires a
        // login.
        "unauthenticated" => has_broker_fault(FaultKind::Kill),
        "broker_unreachable" => run.has_lost_broker(session),
        // A new proxy that cannot reach the cluster learns the brokers' addresses through its
        // clients.
        "address_learned" => has_any_fault(),
        "shutdown" => run.drain_of(session).is_some(),
        "idle" => {
            let decided_at = session.closed_at.saturating_sub(REPORT_DELAY_MS);
            let last_read_at = session
                .connection
                .last_proxy_read_before(decided_at)
                .max(session.opened_at);
            session.closed_at - last_read_at >= IDLE_TIMEOUT_MS
        }
        "head_late" => run.was_client_slow(session),
        "stalled" => run.was_client_slow(session) && is_memory_short(),
        "backlogged" => {
            let is_broker_slow = plan.service != Service::Normal
                || run
                    .faults(session.broker, session.period())
                    .next()
                    .is_some();
            (run.was_client_slow(session) || is_broker_slow) && is_memory_short()
        }
        "broker_stalled" => {
            // With `acks=0`, a broker cannot announce its throttle time.
            let is_muted = attempts().any(|attempt| {
                !attempt.expects_response && attempt.throttle_ms >= BROKER_TIMEOUT_MS
            });
            (has_broker_fault(FaultKind::Silence) || is_muted) && is_memory_short()
        }
        // With `acks=0`, the proxy closes the connection only after an error that would make a
        // broker close it too. Refusing a batch for its size does not justify a close.
        "refused_without_response" => plan.acks == Acks::None && has_any_fault(),
        "retry_overdue" => {
            plan.acks == Acks::Idempotent && attempts().any(|attempt| attempt.has_error)
        }
        // No other reason can be true, because no simulated peer sends malformed data, speaks
        // another protocol, needs a login or exceeds a connection limit.
        _ => false,
    }
}

/// Checks that the proxy delivers the outstanding responses before it closes a connection, provided
/// that the client is reading and the broker is responding.
pub(super) fn forwarded_requests_are_answered(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (id, attempt) in run.history.attempts.iter().enumerate() {
        let session = run.session(attempt);
        if !attempt.expects_response
            || attempt.forwarded_at == NEVER
            || attempt.answered_at != NEVER
            || !session.was_disconnected
        {
            continue;
        }
        let plan = run.plan(attempt.client);
        let broker = session
            .broker
            .filter(|_| run.stays_within_limits(attempt.client));
        let is_broker_healthy = run
            .faults(broker, session.period())
            .all(|fault| fault == FaultKind::MoveLeaders)
            && !run.was_rejected_by_broker(session)
            && !matches!(plan.service, Service::Quota { .. });
        let is_reading = !matches!(
            plan.habit,
            Habit::StopReading { .. } | Habit::Prefetch { .. }
        ) && plan.path.bytes_per_second.is_none();
        // A split request may be only partly forwarded, because the client can stall after its
        // first parts have been sent on.
        let is_complete =
            attempt.forwarded_bytes >= attempt.frame.len() || !run.was_client_slow(session);
        // A broker or a store that is slow enough makes any drain time out.
        let has_time = run.drain_of(session).is_none_or(|drain| {
            let is_abandoned =
                !attempt.is_produce && session.closed_at >= drain.period.start() + 2000;
            let may_wait_for_store = run.scenario.claims.is_some()
                && session.closed_at >= drain.period.start() + drain.timeout_ms;
            !is_abandoned
                && !may_wait_for_store
                && backlog_ms(run, attempt.client) < drain.timeout_ms / 2
        });
        if is_broker_healthy && is_reading && is_complete && has_time {
            let text = format!(
                "#{id} was forwarded, but its connection closed without a response: {}",
                session.close_reason
            );
            findings.push(Finding::new(
                session.closed_at.max(session.left_at),
                attempt.client,
                text,
            ));
        }
    }
}

/// Returns the maximum time that the broker needs to process a full pipeline of this client's
/// requests.
fn backlog_ms(run: &Run<'_>, client: usize) -> Time {
    let plan = run.plan(client);
    let Service::Slow { bytes_per_second } = plan.service else {
        return 0;
    };
    let largest_bytes = plan
        .requests
        .iter()
        .map(|(_, request)| request.bytes())
        .max()
        .unwrap_or(0);
    (largest_bytes * plan.max_in_flight.min(plan.requests.len()) * 1000 / bytes_per_second) as Time
}

/// Checks that a drain ends in time, and that the proxy forwards no request that starts more than
/// one second into the drain. The second check skips producers with `acks=0`, because the proxy
/// reads ahead on their connections.
pub(super) fn drains_stop_between_requests(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for drain in &run.history.drains {
        let started_at = *drain.period.start();
        let ended_at = *drain.period.end();
        if ended_at - started_at > drain.timeout_ms + EXIT_MS {
            findings.push(Finding {
                at: ended_at,
                client: None,
                text: format!("the drain took {}", seconds(ended_at - started_at)),
            });
        }
        for (id, attempt) in run.history.attempts.iter().enumerate() {
            let is_late = run.session(attempt).opened_at <= started_at
                && attempt.started_at > started_at + 1000;
            if is_late && attempt.forwarded_at != NEVER && !is_without_acks(run, attempt) {
                let text = format!(
                    "#{id} began {} into a drain, and was forwarded",
                    seconds(attempt.started_at - started_at)
                );
                findings.push(Finding::new(attempt.forwarded_at, attempt.client, text));
            }
        }
    }
}

fn is_without_acks(run: &Run<'_>, attempt: &Attempt) -> bool {
    let plan = run.plan(attempt.client);
    plan.acks == Acks::None
        && plan
            .requests
            .iter()
            .any(|(_, request)| request.is_produce())
}

/// Checks that a drain waits only briefly for Fetch and JoinGroup requests, which a consumer
/// retries on its next connection.
pub(super) fn drains_do_not_wait_for_consumers(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for attempt in &run.history.attempts {
        let session = run.session(attempt);
        let requests = &run.plan(attempt.client).requests;
        if let Some(drain) = run.drain_of(session)
            && !requests.iter().any(|(_, request)| request.is_produce())
            && attempt.forwarded_at < *drain.period.start()
            && let waited_ms @ CONSUMER_DRAIN_MS.. = session.closed_at - drain.period.start()
            && !may_await_acknowledgements(run, session, waited_ms)
            // Skip clients that pause, because the proxy cannot know a request's API until its
            // first bytes have arrived.
            && !matches!(run.plan(attempt.client).habit, Habit::Pause { .. })
        {
            let text = format!(
                "a drain has waited {} for its connection",
                seconds(waited_ms)
            );
            findings.push(Finding::new(session.closed_at, attempt.client, text));
        }
    }
}

/// Returns whether a drain may have waited this long to answer a share consumer's acknowledgements,
/// which cannot be repeated.
fn may_await_acknowledgements(run: &Run<'_>, session: &Session, waited_ms: u64) -> bool {
    let consumer = run.plan(session.client).consumer.as_ref();
    consumer.is_some_and(|consumer| consumer.share_group().is_some())
        && (waited_ms < CONSUMER_DRAIN_MS + VALUE_WAIT_MS
            || run
                .faults(session.broker, session.period())
                .next()
                .is_some())
}
