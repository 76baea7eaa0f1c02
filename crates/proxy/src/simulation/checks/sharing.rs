//! Checks the records of offloading topics that a share group has missed, and the records that it
//! has received twice.

use std::collections::{BTreeMap, BTreeSet};

use super::fairness::{RECORD_OVERHEAD_BYTES, is_undisturbed};
use super::{Finding, Run};
use crate::simulation::history::claims::{Position, SharedRecord};
use crate::simulation::scenario::claims::OFFLOADED_TOPICS;
use crate::simulation::time::{NEVER, Time, overlap};

/// A record that a group has missed.
struct Missed<'a> {
    group: usize,
    position: &'a Position,
    record: &'a SharedRecord,
    at: Time,
    /// The member that has acquired it last.
    client: usize,
}

fn group_of(run: &Run<'_>, client: usize) -> Option<usize> {
    run.plan(client).consumer.as_ref()?.share_group()
}

fn missed<'a>(run: &'a Run<'_>) -> impl Iterator<Item = Missed<'a>> {
    let received = BTreeSet::from_iter(
        run.receipts()
            .map(|(attempt, position, _)| (group_of(run, attempt.client), position)),
    );
    let claims = &run.history.claims;
    claims
        .shared
        .iter()
        .filter_map(move |((group, position), record)| {
            let at = record.archived_at?;
            let client = run.history.attempts[*record.deliveries.last()?].client;
            let is_missed = OFFLOADED_TOPICS
                .iter()
                .any(|topic| topic.name == position.partition.0)
                && !received.contains(&(Some(*group), position));
            is_missed.then_some(Missed {
                group: *group,
                position,
                record,
                at,
                client,
            })
        })
}

/// The manual promises to deliver a redelivered record or to copy its ticket, so a loss is excused
/// only if every redelivery was interrupted.
pub(super) fn missed_records_reach_the_fallback_topic(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for Missed {
        position,
        record,
        at,
        client,
        ..
    } in missed(run)
    {
        let is_excused = record.deliveries[1..]
            .iter()
            .all(|attempt| is_interrupted(run, *attempt));
        if !is_excused && !run.history.claims.fallbacks.contains_key(position) {
            let text = format!(
                "{position} was archived after {:?}, and is not in the fallback topic",
                record.deliveries
            );
            findings.push(Finding::new(at, client, text));
        }
    }
}

/// Returns whether a response that may have had the records of an acquisition was lost, or a drain
/// expired before their copy could be written.
fn is_interrupted(run: &Run<'_>, id: usize) -> bool {
    let history = run.history;
    let acquiring = &run.history.attempts[id];
    let acquired_at = history.claims.polls[&id]
        .released_at
        .min(acquiring.answered_at);
    let lock = acquiring.started_at
        ..=acquired_at.saturating_add(run.scenario.claims.as_ref().unwrap().lock_ms);
    let mut attempts = history.attempts[id..].iter();
    let is_lost = attempts.any(|it| {
        it.session == acquiring.session && lock.contains(&it.started_at) && it.answered_at == NEVER
    });
    let mut expired = history
        .drains
        .iter()
        .filter(|drain| drain.period.end() - drain.period.start() >= drain.timeout_ms);
    is_lost
        || expired.any(|drain| {
            let is_copy_delayed = lock.start() <= drain.period.end()
                && run.faults(None, drain.period.clone()).next().is_some();
            overlap(&drain.period, &lock) || is_copy_delayed
        })
}

/// Returns whether a consumer is its group's only member, and always returns after the same time,
/// before its locks expire.
fn is_steady_only_member(run: &Run<'_>, client: usize) -> bool {
    let absences_ms = &run.plan(client).consumer.as_ref().unwrap().absences_ms;
    let lock_ms = run.scenario.claims.as_ref().unwrap().lock_ms;
    let members = (0..run.scenario.clients.len())
        .filter(|other| group_of(run, *other) == group_of(run, client));
    members.count() == 1
        && absences_ms
            .iter()
            .all(|ms| *ms == absences_ms[0] && *ms < lock_ms)
}

/// Such a member acknowledges in time on a direct connection. Only a ticket may use up its lock,
/// because it waits for its value.
pub(super) fn an_only_member_receives_plain_records_once(
    run: &Run<'_>,
    findings: &mut Vec<Finding>,
) {
    let mut received = BTreeMap::new();
    for (attempt, position, _) in run.receipts() {
        let client = attempt.client;
        if group_of(run, client).is_none() || run.history.claims.tickets.contains_key(position) {
            continue;
        }
        let Some(previous) = received.insert((client, position), attempt) else {
            continue;
        };
        let period = previous.started_at..=attempt.answered_at;
        if is_steady_only_member(run, client)
            && previous.session == attempt.session
            && run.is_memory_free()
            && run.faults(None, period).next().is_none()
        {
            let text = format!(
                "{position} is delivered again, although the consumer returned before its lock was due to expire"
            );
            findings.push(Finding::new(attempt.answered_at, client, text));
        }
    }
}

pub(super) fn an_only_member_misses_no_record(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for Missed {
        group,
        position,
        record,
        at,
        client,
    } in missed(run)
    {
        let history = run.history;
        let plan = run.plan(client).consumer.as_ref().unwrap();
        let first = &history.attempts[record.deliveries[0]];
        let acquired_bytes = acquired_bytes(run, group);
        let is_fair = is_steady_only_member(run, client)
            && run.session(first).left_at > at
            && is_undisturbed(run, first.started_at..=at)
            && run.damages(position, at).next().is_none()
            && acquired_bytes
                .values()
                .all(|bytes| *bytes <= plan.max_bytes);
        if is_fair {
            let text = format!(
                "{position} was archived after {:?}, although the store was healthy",
                record.deliveries
            );
            findings.push(Finding::new(at, client, text));
        }
    }
}

/// Returns the size of the original records that each of a group's attempts has acquired.
fn acquired_bytes(run: &Run<'_>, group: usize) -> BTreeMap<usize, usize> {
    let mut bytes = BTreeMap::new();
    for ((_, position), record) in run
        .history
        .claims
        .shared
        .iter()
        .filter(|((other, _), _)| *other == group)
    {
        for attempt in &record.deliveries {
            *bytes.entry(*attempt).or_default() +=
                run.value_bytes(position) + RECORD_OVERHEAD_BYTES;
        }
    }
    bytes
}
