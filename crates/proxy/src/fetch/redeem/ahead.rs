//! Decides which values are read before their consumer asks for them.
//!
//! A response holds about one `max.partition.fetch.bytes` of values, so without this a backlog
//! would be read with one round trip to the store per response. The broker's response names the
//! next values, because their tickets are small.
//!
//! Invariant: a connection has at most a fifth as much read ahead as it received in the last ten
//! seconds. A slow consumer therefore gets little or nothing that would expire and be read twice.
//!
//! Reading ahead never waits and raises no alert. It follows the consumer's recent rate, a needed
//! read takes its memory back, and a failure of the store stops it only until a needed read
//! succeeds.

use std::time::{Duration, Instant};

use sizegate_protocol::count::Count as _;
use sizegate_store::{MAX_CACHE_AGE, ReadProgress, WantedValue};

use super::choose::{ChosenPartition, Resolution, TicketState};
use super::job::CandidatePartition;
use super::offsets::Requested;
use super::scan::{ScannedBatch, TicketStatus};
use crate::claims::Claims;
use crate::topics::OwnedKey;

/// The most that one connection has read ahead. With a store that answers in 100 ms, these allow
/// 335 MB/s and 640 values a second.
const MAX_BYTES: u64 = 32 * 1024 * 1024;
const MAX_VALUES: usize = 64;
/// The received bytes are counted in two intervals of this length.
const INTERVAL: Duration = Duration::from_secs(5);
/// The received bytes divided by this may be read ahead.
const DIVISOR: u64 = 5;
/// The divisor for a consumer that has let a value expire. It causes at most a tenth more reads,
/// however often it pauses.
const CAUTIOUS_DIVISOR: u64 = 10;

/// The values that one connection has had read ahead, and its recent consumption.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The values that were started and not yet asked for, including those whose reads have failed.
    started: Vec<Started>,
    /// The start of the current interval.
    since: Option<Instant>,
    /// The value bytes that the consumer received in the current and in the previous interval.
    received_bytes: [u64; 2],
    has_let_expire: bool,
}

#[derive(Debug)]
struct Started {
    partition: (OwnedKey, i32),
    offset: i64,
    bytes: u64,
    /// The consumer's position at the time.
    position: i64,
    at: Instant,
}

/// The part of a partition after the response's own records in which tickets are looked for.
#[derive(Debug, Clone, Default)]
pub(super) struct Horizon {
    /// The partition's share of the bytes and values that may be read ahead.
    pub bytes: u64,
    pub values: usize,
    /// The offsets and sizes of its values that were already started, in ascending order.
    pub started: Vec<(i64, u64)>,
}

impl ReadAhead {
    /// Divides the allowance among the partitions of a response.
    pub(super) fn plan(&mut self, candidates: &mut [CandidatePartition], now: Instant) {
        self.advance(now);
        let bytes = self.allowed_bytes();
        let count = candidates.len();
        for candidate in candidates {
            let Requested::From(position) = candidate.requested else {
                continue;
            };
            // The consumer may have moved past a value, or back.
            self.started.retain(|it| {
                it.partition != candidate.key || (it.position..=it.offset).contains(&position)
            });
            let started = self.of(&candidate.key).map(|it| (it.offset, it.bytes));
            candidate.horizon = Horizon {
                bytes: bytes.div_ceil(count as u64),
                values: MAX_VALUES.div_ceil(count),
                started: started.collect(),
            };
        }
    }

    /// Starts reading the next values of the chosen partitions, taking the partitions in turn.
    pub(super) fn start(&mut self, claims: &Claims, chosen: &[ChosenPartition], now: Instant) {
        for partition in chosen {
            let last = partition.tickets.last().map(|ticket| ticket.id.offset);
            let key = &partition.opened.key;
            self.started
                .retain(|it| it.partition != *key || last.is_none_or(|last| last < it.offset));
        }
        if claims.handle().values().is_reading_ahead_paused() {
            // The allowance starts from zero after the pause. A full window would exhaust the
            // memory again.
            self.received_bytes = [0, 0];
        }
        let started_bytes = self.started.iter().map(|it| it.bytes).sum();
        let mut left_bytes = self.allowed_bytes().saturating_sub(started_bytes);
        if left_bytes == 0 {
            return;
        }
        let mut turns: Vec<_> = chosen
            .iter()
            .filter(|partition| !is_blocked(partition))
            .map(|partition| {
                let started = self.of(&partition.opened.key);
                let (count, last) = started.fold((0, None), |(count, _): (usize, _), it| {
                    (count.saturating_add(1), Some(it.offset))
                });
                (count, &partition.opened, upcoming(partition, last))
            })
            .collect();
        while self.started.len() < MAX_VALUES
            && let Some(turn) = (0..turns.len()).min_by_key(|turn| turns.get(*turn).map(|it| it.0))
            && let Some((count, opened, values)) = turns.get_mut(turn)
        {
            let next = values.next();
            let next = next.filter(|(_, wanted)| wanted.value_bytes() <= left_bytes);
            let (Some((offset, wanted)), Requested::From(position)) = (next, &opened.requested)
            else {
                drop(turns.remove(turn));
                continue;
            };
            let is_lost = claims
                .fallbacks()
                .is_lost(&opened.record_id(offset, Some(wanted)), wanted);
            if !is_lost && !claims.handle().values().read_ahead(wanted) {
                return;
            }
            count.increment();
            left_bytes.decrease_by(wanted.value_bytes());
            self.started.push(Started {
                partition: opened.key.clone(),
                offset,
                bytes: wanted.value_bytes(),
                position: *position,
                at: now,
            });
        }
    }

    /// Counts the values that a response has obtained.
    pub(super) fn record(&mut self, chosen: &[ChosenPartition]) {
        let [current, _] = &mut self.received_bytes;
        for ticket in chosen.iter().flat_map(|partition| &partition.tickets) {
            if let TicketState::Resolved(Resolution::Original(value)) = &ticket.state {
                current.increase_by(value.len() as u64);
            }
        }
    }

    fn of<'a>(&'a self, partition: &'a (OwnedKey, i32)) -> impl Iterator<Item = &'a Started> {
        self.started.iter().filter(|it| it.partition == *partition)
    }

    fn allowed_bytes(&self) -> u64 {
        let [current, previous] = self.received_bytes;
        let received_bytes = current.saturating_add(previous);
        MAX_BYTES.min(if self.has_let_expire {
            received_bytes / CAUTIOUS_DIVISOR
        } else {
            received_bytes / DIVISOR
        })
    }

    /// Forgets the consumption and the values that are too old.
    fn advance(&mut self, now: Instant) {
        let since = *self.since.get_or_insert(now);
        let age = now.saturating_duration_since(since);
        if age >= INTERVAL.saturating_mul(2) {
            self.received_bytes = [0, 0];
            self.since = Some(now);
        } else if age >= INTERVAL {
            let [current, _] = self.received_bytes;
            self.received_bytes = [0, current];
            self.since = since.checked_add(INTERVAL);
        }
        let count = self.started.len();
        self.started
            .retain(|it| now.saturating_duration_since(it.at) < MAX_CACHE_AGE);
        self.has_let_expire |= self.started.len() < count;
    }
}

/// Returns whether a partition waits for a ticket that cannot be redeemed at the moment.
fn is_blocked(partition: &ChosenPartition) -> bool {
    partition.tickets.iter().any(|ticket| match &ticket.state {
        TicketState::Reading(waiting) => matches!(
            waiting.progress(),
            ReadProgress::Again(_) | ReadProgress::Lost(_)
        ),
        TicketState::Unverifiable(_) | TicketState::WritingFallback => true,
        TicketState::Resolved(_) => false,
    })
}

/// Lists the offsets and values of a partition's verified tickets that are neither chosen nor at or
/// before `last_started`.
fn upcoming(
    partition: &ChosenPartition,
    last_started: Option<i64>,
) -> impl Iterator<Item = (i64, &WantedValue)> {
    let last_chosen = partition.tickets.last().map(|ticket| ticket.id.offset);
    let opened = partition.opened.batches.iter().skip(partition.batches);
    let opened = opened.flat_map(|batch| match batch {
        ScannedBatch::Open(batch) => Some(batch.tickets_by_offset()),
        ScannedBatch::Original { .. } => None,
    });
    let opened = opened.flatten().map_while(|(offset, status)| match status {
        TicketStatus::Redeemable(wanted) => Some((offset, wanted)),
        _ => None,
    });
    let later = partition.opened.upcoming.iter();
    let last = last_chosen.max(last_started);
    opened
        .chain(later.map(|(offset, wanted)| (*offset, wanted)))
        .filter(move |(offset, _)| last.is_none_or(|last| last < *offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn after_receiving(bytes: u64, start: Instant) -> ReadAhead {
        let mut ahead = ReadAhead::default();
        ahead.advance(start);
        ahead.received_bytes[0] = bytes;
        ahead
    }

    #[test]
    fn a_fifth_of_the_last_ten_seconds_may_be_read_ahead_up_to_32_mib() {
        let start = Instant::now();
        assert_eq!(after_receiving(500 * MIB, start).allowed_bytes(), 32 * MIB);
        let mut ahead = after_receiving(10 * MIB, start);
        for (ms, allowed_bytes) in [(0, 2 * MIB), (9_999, 2 * MIB), (10_000, 0)] {
            ahead.advance(start + Duration::from_millis(ms));
            assert_eq!(ahead.allowed_bytes(), allowed_bytes, "{ms}");
        }
    }

    #[test]
    fn only_a_tenth_may_be_read_ahead_once_a_value_has_expired() {
        let start = Instant::now();
        let mut ahead = after_receiving(0, start);
        ahead.started.push(Started {
            partition: (OwnedKey::Id([1; 16]), 0),
            offset: 1,
            bytes: MIB,
            position: 0,
            at: start,
        });
        ahead.advance(start + MAX_CACHE_AGE);
        ahead.received_bytes[0] = 10 * MIB;
        assert_eq!((ahead.started.len(), ahead.allowed_bytes()), (0, MIB));
    }
}
