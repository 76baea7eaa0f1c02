//! Checks the recorded history of a run. To add a property, write a function like those in
//! [`CHECKS`] and list it there.
//!
//! A check accepts a delay or a loss only if the scenario or the peers' observations explain it.
//! The proxy's own reports are verified, never trusted.

mod accounting;
mod bounds;
mod enforcement;
mod fairness;
mod isolation;
mod lifetimes;
mod overtaking;
mod pressure;
mod progress;
mod redeeming;
mod rewriting;
mod sharing;
mod without_acks;

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use self::pressure::Pressure;
use super::history::{Attempt, Drain, History, Session};
use super::rules::Rules;
use super::scenario::{ClientPlan, FaultKind, Scenario};
use super::time::{Time, overlap};

/// A function that checks one property and reports each violation.
type Check = fn(&Run<'_>, &mut Vec<Finding>);

const CHECKS: [(&str, Check); 33] = [
    ("accounting: protocol", accounting::peers_see_valid_messages),
    (
        "accounting: acknowledged",
        accounting::acknowledged_records_are_stored,
    ),
    (
        "accounting: acks=0",
        without_acks::written_batches_are_stored,
    ),
    ("accounting: unreported", without_acks::refusals_are_counted),
    (
        "accounting: refusals",
        accounting::only_oversized_batches_are_refused,
    ),
    (
        "accounting: order",
        accounting::only_retries_duplicate_or_reorder,
    ),
    (
        "enforcement",
        enforcement::stored_batches_keep_the_enforced_limits,
    ),
    (
        "rewriting: placeholders",
        rewriting::placeholders_follow_their_copies,
    ),
    ("rewriting: gaps", rewriting::no_part_follows_a_failed_one),
    (
        "rewriting: refusals write nothing",
        rewriting::refused_batches_write_nothing,
    ),
    (
        "rewriting: messages",
        rewriting::refusals_describe_the_clients_batch,
    ),
    (
        "rewriting: parts fit",
        rewriting::brokers_accept_the_size_of_every_part,
    ),
    (
        "rewriting: retries",
        rewriting::only_faults_cause_retriable_errors,
    ),
    ("lifetimes: objects", lifetimes::no_object_expires_early),
    (
        "lifetimes: diverting",
        lifetimes::no_compacted_record_is_diverted,
    ),
    ("lifetimes: members", lifetimes::members_are_not_refused),
    ("lifetimes: refusals", lifetimes::safe_values_are_offloaded),
    ("isolation", isolation::healthy_requests_are_not_delayed),
    (
        "isolation: consumers",
        fairness::prompt_consumers_do_not_wait_for_the_store,
    ),
    ("storing", redeeming::tickets_follow_their_objects),
    ("delivering", redeeming::consumers_receive_each_value),
    ("erasing", redeeming::erased_values_are_not_served),
    ("sharing", sharing::missed_records_reach_the_fallback_topic),
    (
        "sharing: repeats",
        sharing::an_only_member_receives_plain_records_once,
    ),
    ("fairness: Fetch", fairness::offloaded_partitions_advance),
    (
        "fairness: ShareFetch",
        sharing::an_only_member_misses_no_record,
    ),
    ("bounds: limit", bounds::memory_stays_within_the_limit),
    ("bounds: release", bounds::memory_is_released),
    ("progress: clients", progress::every_client_finishes),
    ("progress: close reason", progress::close_reasons_are_true),
    (
        "progress: responses",
        progress::forwarded_requests_are_answered,
    ),
    ("progress: drain", progress::drains_stop_between_requests),
    (
        "progress: consumers in a drain",
        progress::drains_do_not_wait_for_consumers,
    ),
];

/// The maximum number of a client's events that a report shows.
const TIMELINE_LINES: usize = 16;

/// A violation of one property.
#[derive(Debug)]
pub(super) struct Finding {
    pub at: Time,
    pub client: Option<usize>,
    pub text: String,
}

impl Finding {
    const fn new(at: Time, client: usize, text: String) -> Self {
        Self {
            at,
            client: Some(client),
            text,
        }
    }
}

/// Returns `None` if all properties hold. Otherwise, returns a report that shows the first
/// violation of each property and the events that led to it.
pub(super) fn check(scenario: &Scenario, history: &History) -> Option<String> {
    let run = Run {
        scenario,
        history,
        pressure: Pressure::new(history),
    };
    let mut report = String::new();
    for (name, check) in CHECKS {
        let mut findings = Vec::new();
        check(&run, &mut findings);
        if let Some(first) = findings.iter().min_by_key(|finding| finding.at) {
            let client = first
                .client
                .map_or(String::new(), |client| format!("client {client}: "));
            writeln!(
                report,
                "[{name}] {client}{} (the first of {})",
                first.text,
                findings.len()
            )
            .unwrap();
            report += &timeline(history, first);
        }
    }
    (!report.is_empty()).then(|| format!("{report}{scenario}"))
}

/// Lists the events before a finding: all faults and operations, and the latest events of the
/// affected client.
fn timeline(history: &History, finding: &Finding) -> String {
    let earlier = history
        .timeline
        .iter()
        .rev()
        .filter(|event| event.at <= finding.at);
    let mut own_lines = 0;
    let shown = earlier.filter(|event| {
        own_lines += usize::from(event.client.is_some() && event.client == finding.client);
        event.client.is_none() || (event.client == finding.client && own_lines <= TIMELINE_LINES)
    });
    let lines: Vec<String> = shown.map(|event| format!("    {event}\n")).collect();
    lines.into_iter().rev().collect()
}

/// A finished run, with the queries that several checks share.
struct Run<'a> {
    scenario: &'a Scenario,
    history: &'a History,
    pressure: Pressure<'a>,
}

impl Run<'_> {
    fn plan(&self, client: usize) -> &ClientPlan {
        &self.scenario.clients[client]
    }

    fn session(&self, attempt: &Attempt) -> &Session {
        &self.history.sessions[attempt.session]
    }

    /// Returns the faults that a broker had during a period. If `broker` is `None`, returns those
    /// of all brokers.
    fn faults(
        &self,
        broker: Option<usize>,
        period: RangeInclusive<Time>,
    ) -> impl Iterator<Item = FaultKind> {
        let faults = self.scenario.faults.iter().filter(move |fault| {
            // Extend a slow period by its delay, because a request that is read just before the
            // fault ends is delayed in full.
            let end = match fault.kind {
                FaultKind::Slow { delay_ms } | FaultKind::SlowConfigs { delay_ms } => {
                    fault.period.end() + delay_ms
                }
                _ => *fault.period.end(),
            };
            broker.is_none_or(|broker| broker == fault.broker)
                && overlap(&(*fault.period.start()..=end), &period)
        });
        faults.map(|fault| fault.kind)
    }

    /// Returns whether a session's broker connection may have been closed, lost or never
    /// established.
    fn has_lost_broker(&self, session: &Session) -> bool {
        let mut faults = self.faults(session.broker, session.period());
        faults.any(|fault| {
            matches!(
                fault,
                FaultKind::Refuse | FaultKind::Kill | FaultKind::Silence
            )
        })
    }

    /// Returns whether a session's client was slow, or stopped writing or reading.
    fn was_client_slow(&self, session: &Session) -> bool {
        let mut lapses = self.history.clients[session.client].lapses.iter();
        self.plan(session.client).path.bytes_per_second.is_some()
            || lapses.any(|lapse| overlap(lapse, &session.period()))
    }

    /// Returns the rules that were in force at any time of a period.
    fn rules_during(&self, period: RangeInclusive<Time>) -> Vec<&Rules> {
        let reloads = &self.history.reloads;
        let first = reloads.partition_point(|at| at < period.start());
        let last = reloads.partition_point(|at| at <= period.end());
        self.scenario
            .all_rules()
            .take(last + 1)
            .skip(first)
            .collect()
    }

    /// Returns the drain during which a session was open.
    fn drain_of(&self, session: &Session) -> Option<&Drain> {
        self.history.drains.iter().find(|drain| {
            (session.opened_at < *drain.period.end() || session.closed_at == *drain.period.end())
                && *drain.period.start() <= session.closed_at
        })
    }

    /// Returns whether every batch of a client is certainly within the limits.
    fn stays_within_limits(&self, client: usize) -> bool {
        let mut batches = self
            .plan(client)
            .requests
            .iter()
            .flat_map(|(_, request)| request.batches());
        batches.all(|batch| self.scenario.is_within_limits(batch))
    }

    /// Returns whether a broker closed the session's connection because of a request that the
    /// client sent.
    fn was_rejected_by_broker(&self, session: &Session) -> bool {
        let mut closes = self.history.clients[session.client]
            .closed_by_broker_at
            .iter();
        closes.any(|at| session.period().contains(at))
    }
}

/// Formats a size for a finding.
fn megabytes(bytes: usize) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
