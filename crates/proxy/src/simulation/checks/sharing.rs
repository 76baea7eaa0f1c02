//! Checks the offloaded records that a broker has archived although no member of their share group has received them.

use std::collections::{BTreeMap, BTreeSet};

use super::fairness::{RECORD_OVERHEAD_BYTES, is_undisturbed};
use super::{Finding, Run};
use crate::simulation::history::claims::{Position, SharedRecord};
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
            let (at, client) = (
                record.archived_at?,
                run.history.attempts[*record.deliveries.last()?].client,
            );
            let is_missed = claims.tickets.contains_key(position)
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

/// The manual promises a copy of a redelivered ticket, so a loss is excused only if every redelivery was interrupted.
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

/// Returns whether a response that may have had the records of an acquisition was lost, or a drain expired before their copy
/// could be written.
fn is_interrupted(run: &Run<'_>, id: usize) -> bool {
    let (history, acquiring) = (run.history, &run.history.attempts[id]);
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

pub(super) fn an_only_member_misses_no_record(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for Missed {
        group,
        position,
        record,
        at,
        client,
    } in missed(run)
    {
        let (history, plan) = (run.history, run.plan(client).consumer.as_ref().unwrap());
        let members =
            (0..run.scenario.clients.len()).filter(|client| group_of(run, *client) == Some(group));
        let first = &history.attempts[record.deliveries[0]];
        let lock_ms = run.scenario.claims.as_ref().unwrap().lock_ms;
        let acquired_bytes = acquired_bytes(run, group);
        let is_fair = members.count() == 1
            && plan
                .absences_ms
                .iter()
                .all(|absence_ms| *absence_ms == plan.absences_ms[0] && *absence_ms < lock_ms)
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
