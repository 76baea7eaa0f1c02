//! Checks that a consumer's offloaded and plain partitions do not hold each other up.
//!
//! A direct connection delivers what fits a partition's limit in every response. The proxy must
//! first read those values, so it has until the first request that begins after the time of a read.
//! If a limit forces the partitions to take turns, a direct connection delivers one batch in each
//! round, and the proxy must deliver one record in as many of those periods.

use std::ops::RangeInclusive;

use super::{Finding, Run};
use crate::simulation::history::claims::{Poll, Position, Receipt};
use crate::simulation::scenario::LOGS;
use crate::simulation::scenario::claims::{ConsumerPlan, Protocol};
use crate::simulation::time::{NEVER, Time, overlap, seconds};

/// The time within which a store must answer for this check to apply.
const READ_MS: u64 = 1000;
/// The time within which a read finds a value lost, after its grace period: the longest backoff,
/// and two attempts of four requests.
const LOSS_MS: u64 = 15_000 + 8 * READ_MS;
/// The periods that a damaged value may take: one to find the loss, one to write the fallback
/// record, and one to pass it.
const TURNS_PER_DAMAGE: usize = 3;
/// The time after a fault until the proxy's last timeout and backoff have ended.
const AFTERMATH_MS: u64 = 30_000;
/// The documented absence from which a response may wait, less the network's delay.
const PROMPT_MS: u64 = 1000 - 5;
/// The time that the proxy may need for a response that does not wait.
const PROCESSING_MS: u64 = 50;
/// An upper bound on the bytes that a record adds to a response besides its value, including its
/// share of compression overhead.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 500;

impl Run<'_> {
    pub(super) fn value_bytes(&self, position: &Position) -> usize {
        let id = self.history.logs[&position.partition][position.offset as usize];
        self.history.batches[id.batch].plan.values[id.index]
    }

    /// Returns whether the store had a fault during a period, or shortly before.
    pub(super) fn has_store_fault(&self, period: RangeInclusive<Time>) -> bool {
        let period = period.start().saturating_sub(AFTERMATH_MS)..=*period.end();
        let mut faults = self
            .scenario
            .claims
            .iter()
            .flat_map(|claims| &claims.store_faults);
        faults.any(|fault| overlap(&fault.period, &period))
    }

    /// Returns whether all offloaded values together are too small to cause a memory shortage.
    pub(super) fn is_memory_free(&self) -> bool {
        let batches = self
            .history
            .batches
            .iter()
            .filter(|batch| batch.plan.may_be_offloaded());
        batches.map(|batch| batch.plan.value_bytes()).sum::<usize>()
            <= self.history.budget_bytes / 8
    }
}

/// Returns whether the store, the brokers and the proxy were healthy during a period.
pub(super) fn is_undisturbed(run: &Run<'_>, period: RangeInclusive<Time>) -> bool {
    let extended = period.start().saturating_sub(AFTERMATH_MS)..=*period.end();
    run.scenario
        .claims
        .as_ref()
        .is_some_and(|claims| *claims.latency_ms.end() <= READ_MS)
        && run.is_memory_free()
        && !run.has_store_fault(period.clone())
        && run.faults(None, extended).next().is_none()
        && !run
            .history
            .drains
            .iter()
            .any(|drain| overlap(&drain.period, &period))
}

fn has_plain_records(poll: &Poll) -> bool {
    poll.receipts.iter().any(|(position, receipt)| {
        position.partition.0 == LOGS.name && *receipt != Receipt::Nothing
    })
}

pub(super) fn offloaded_partitions_advance(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (&id, poll) in &run.history.claims.polls {
        let first = &run.history.attempts[id];
        let plan = run.plan(first.client).consumer.as_ref().unwrap();
        for (from, end) in poll.wanted.iter().filter(|(from, end)| from.offset < *end) {
            let (turns, target) = direct_delivery(run, plan, from, *end);
            let (turns, turn_ms) = match damages_ahead(run, poll, from, turns > 1) {
                0 => (turns, READ_MS),
                damages => {
                    let grace_ms = run.scenario.claims.as_ref().unwrap().grace_ms;
                    (turns * (1 + damages * TURNS_PER_DAMAGE), grace_ms + LOSS_MS)
                }
            };
            if let Some(at) = missed_deadline(run, id, from, (turns, turn_ms), target)
                && is_undisturbed(run, first.started_at..=at)
            {
                let waited = seconds(at - first.started_at);
                let text = format!(
                    "#{id} asked for {from}, and the consumer has not reached offset {target} after {waited}"
                );
                findings.push(Finding::new(at, first.client, text));
            }
        }
    }
}

/// Follows a connection's responses from the attempt `id` on. Returns the end of the last of
/// `turns` periods of `turn_ms`, if the partition of `from` has not reached the offset `target` by
/// then.
fn missed_deadline(
    run: &Run<'_>,
    id: usize,
    from: &Position,
    (mut turns, turn_ms): (usize, u64),
    mut target: i64,
) -> Option<Time> {
    let attempts = &run.history.attempts;
    let polls = run
        .history
        .claims
        .polls
        .range(id..)
        .map(|(id, poll)| (&attempts[*id], poll));
    let mut turn_started_at = attempts[id].answered_at;
    for (attempt, poll) in polls.filter(|(attempt, _)| attempt.session == attempts[id].session) {
        // Without other records, a response is sent as soon as it has one value.
        if !has_plain_records(poll) {
            target = from.offset + 1;
        }
        let is_reached = |at: &Position| at.partition == from.partition && at.offset + 1 >= target;
        let was_reached = poll
            .wanted
            .iter()
            .any(|(at, _)| at.partition == from.partition && at.offset >= target);
        if was_reached
            || poll.receipts.iter().any(|(at, _)| is_reached(at))
            || attempt.answered_at == NEVER
        {
            return None;
        }
        if attempt.started_at > turn_started_at + turn_ms {
            turns -= 1;
            turn_started_at = attempt.answered_at;
        }
        if turns == 0 {
            return Some(attempt.answered_at);
        }
    }
    None
}

/// Returns the number of responses after which a direct connection has certainly served a
/// partition, and the offset that it has then reached at least.
fn direct_delivery(run: &Run<'_>, plan: &ConsumerPlan, from: &Position, end: i64) -> (usize, i64) {
    let Protocol::Fetch {
        partition_max_bytes,
        ..
    } = plan.protocol
    else {
        unreachable!("only Fetch asks for offsets")
    };
    let history = run.history;
    let count = plan.partitions.len();
    let log = &history.logs[&from.partition][from.offset as usize..end as usize];
    let mut bytes = 0;
    let fitting = log
        .chunk_by(|a, b| a.index < b.index)
        .take_while(|records| {
            let batch = &history.batches[records[0].batch].plan;
            bytes += batch.value_bytes() + batch.values.len() * RECORD_OVERHEAD_BYTES;
            bytes <= partition_max_bytes
        });
    // The response's first batch may exceed its partition's limit.
    let largest_bytes = history
        .batches
        .iter()
        .map(|batch| batch.plan.max_bytes())
        .max();
    let has_room = count * partition_max_bytes + largest_bytes.unwrap() <= plan.max_bytes;
    match fitting.flatten().count() as i64 {
        records @ 1.. if has_room => (1, from.offset + records),
        _ => (2 * count, from.offset + 1),
    }
}

/// Counts the values that are ever damaged and that a partition may have to wait for: its own, and
/// those of partitions with which it takes turns.
fn damages_ahead(run: &Run<'_>, poll: &Poll, own: &Position, takes_turns: bool) -> usize {
    let positions = poll.wanted.iter().map(|(position, _)| position);
    let ahead = positions
        .filter(|from| takes_turns || *from == own)
        .flat_map(|from| {
            let tickets = run.history.claims.tickets.range(from..);
            let positions = tickets.map(|(position, _)| position);
            positions.take_while(|position| position.partition == from.partition)
        });
    ahead
        .filter(|position| run.damages(position, NEVER).next().is_some())
        .count()
}

pub(super) fn prompt_consumers_do_not_wait_for_the_store(
    run: &Run<'_>,
    findings: &mut Vec<Finding>,
) {
    for (id, poll) in run
        .history
        .claims
        .polls
        .iter()
        .filter(|(_, poll)| poll.absence_ms < PROMPT_MS && has_plain_records(poll))
    {
        let attempt = &run.history.attempts[*id];
        let waited_ms = attempt.answered_at - poll.released_at;
        if waited_ms > PROCESSING_MS && run.is_memory_free() {
            let text = format!(
                "the plain records of #{id} waited {} in the proxy",
                seconds(waited_ms)
            );
            findings.push(Finding::new(attempt.answered_at, attempt.client, text));
        }
    }
}
