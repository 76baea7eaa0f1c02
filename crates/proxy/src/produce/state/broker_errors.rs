//! Remembers the broker's retriable errors, and the batches that were held for them, while later requests wait in sizegate.
//! `commit/ordering.rs` states the rule.
//!
//! Invariant: an entry applies only to requests that had begun to arrive at its time, and is forgotten after the last of them.
//! No entry therefore holds a retry, and none needs a timeout.

use std::collections::BTreeMap;
use std::time::Instant;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::count::{Count as _, total};

use super::failed_batches::{Key, is_later};
use crate::topics::OwnedKey;

/// The approximate memory of one topic without its name, most of which is the first node of each map.
const TOPIC_BYTES: usize = 768;
/// The approximate memory of one error or held batch.
const ENTRY_BYTES: usize = 64;

/// The errors and held batches of one connection.
#[derive(Debug, Default)]
pub(crate) struct BrokerErrors {
    topics: BTreeMap<OwnedKey, Topic>,
    /// A time that no entry precedes; `None` if there are no entries.
    oldest: Option<Instant>,
    /// The last time at which a request waited. Every request that had begun to arrive by then has waited too.
    waited_at: Option<Instant>,
    memory_bytes: usize,
}

#[derive(Debug, Default)]
struct Topic {
    /// The time of each partition's latest error.
    errors: BTreeMap<i32, Instant>,
    /// The latest held batch of each partition and producer id.
    held: BTreeMap<(i32, i64), Held>,
}

#[derive(Debug)]
struct Held {
    epoch: i16,
    sequence: i32,
    at: Instant,
}

impl BrokerErrors {
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.oldest.is_none()
    }

    /// Returns whether the batches of a request that began at `begun` may have to be held, so that it must not take a fast path.
    #[inline]
    pub(crate) fn may_hold(&self, begun: Instant) -> bool {
        !self.is_empty() && Some(begun) <= self.waited_at
    }

    /// Returns the approximate memory in use.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Records that the connection's requests are waiting for sizegate.
    pub(crate) const fn note_wait(&mut self, now: Instant) {
        self.waited_at = Some(now);
    }

    /// Records a retriable error for each of a topic's `partitions`.
    pub(crate) fn insert(&mut self, topic: OwnedKey, partitions: &[i32], now: Instant) {
        let errors = &mut self.topic(topic, now).errors;
        let previous = errors.len();
        errors.extend(partitions.iter().map(|partition| (*partition, now)));
        let added = errors.len().saturating_sub(previous);
        self.memory_bytes
            .increase_by(added.saturating_mul(ENTRY_BYTES));
    }

    /// Returns whether a batch whose request began at `begun` would overtake a failed or a held one.
    pub(crate) fn would_overtake(&self, key: &Key, batch: &BatchHeader, begun: Instant) -> bool {
        let (producer_id, partition, topic) = key;
        // No batch of the same epoch precedes sequence number 0.
        let Some(topic) = self.topics.get(topic).filter(|_| batch.base_sequence > 0) else {
            return false;
        };
        let is_behind = |held: &Held| {
            held.at >= begun
                && held.epoch == batch.producer_epoch
                && is_later(batch.base_sequence, held.sequence)
        };
        topic.errors.get(partition).is_some_and(|at| *at >= begun)
            || (topic.held.get(&(*partition, *producer_id))).is_some_and(is_behind)
    }

    /// Records a held batch, which holds the later ones that have begun to arrive.
    pub(crate) fn hold(&mut self, key: Key, batch: &BatchHeader, now: Instant) {
        let (producer_id, partition, topic) = key;
        let held = Held {
            epoch: batch.producer_epoch,
            sequence: batch.base_sequence,
            at: now,
        };
        let batches = &mut self.topic(topic, now).held;
        if batches.insert((partition, producer_id), held).is_none() {
            self.memory_bytes.increase_by(ENTRY_BYTES);
        }
        self.note_wait(now);
    }

    /// Forgets the entries that precede the oldest uncommitted request, which began at `begun`, or all if there is none.
    #[cold]
    pub(crate) fn forget_before(&mut self, begun: Option<Instant>) {
        if begun.is_some_and(|begun| Some(begun) <= self.oldest) {
            return;
        }
        let applies = |at: Instant| begun.is_some_and(|begun| at >= begun);
        self.memory_bytes = 0;
        self.topics.retain(|key, topic| {
            topic.errors.retain(|_, at| applies(*at));
            topic.held.retain(|_, held| applies(held.at));
            let entries = total([topic.errors.len(), topic.held.len()]);
            if entries > 0 {
                let bytes = total([topic_bytes(key), entries.saturating_mul(ENTRY_BYTES)]);
                self.memory_bytes.increase_by(bytes);
            }
            entries > 0
        });
        self.oldest = begun.filter(|_| !self.topics.is_empty());
    }

    /// Returns a topic that is about to get an entry.
    fn topic(&mut self, key: OwnedKey, now: Instant) -> &mut Topic {
        self.oldest = Some(self.oldest.map_or(now, |oldest| oldest.min(now)));
        self.topics.entry(key).or_insert_with_key(|key| {
            self.memory_bytes.increase_by(topic_bytes(key));
            Topic::default()
        })
    }
}

fn topic_bytes(key: &OwnedKey) -> usize {
    match key {
        OwnedKey::Id(_) => TOPIC_BYTES,
        OwnedKey::Name(name) => TOPIC_BYTES.saturating_add(name.len()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sizegate_test_support::{Record, batch};

    use super::*;

    const TICK: Duration = Duration::from_nanos(1);

    fn header(epoch: i16, sequence: i32) -> BatchHeader {
        let batch = batch([Record::value("a")]).producer(7, epoch, sequence);
        BatchHeader::read(&batch.build()).unwrap()
    }

    fn key(producer_id: i64, partition: i32) -> Key {
        (producer_id, partition, OwnedKey::FIRST)
    }

    #[test]
    fn an_error_applies_to_its_partitions_batches_that_had_begun_except_for_the_first_sequence() {
        let (mut errors, at) = (BrokerErrors::default(), Instant::now() + TICK);
        errors.insert(OwnedKey::FIRST, &[0], at);
        for (partition, sequence, begun, expected) in [
            (0, 1, at - TICK, true),
            (0, 1, at, true),
            (0, 1, at + TICK, false),
            (0, 0, at - TICK, false),
            (1, 1, at - TICK, false),
        ] {
            let is_held = errors.would_overtake(&key(7, partition), &header(0, sequence), begun);
            assert_eq!(is_held, expected, "{partition} {sequence} {begun:?}");
        }
    }

    #[test]
    fn a_held_batch_holds_only_its_producers_later_batches_that_had_begun() {
        let (mut errors, at) = (BrokerErrors::default(), Instant::now());
        errors.hold(key(7, 0), &header(1, 5), at);
        for (key, epoch, sequence, begun, expected) in [
            (key(7, 0), 1, 6, at, true),
            (key(7, 0), 1, 6, at + TICK, false),
            (key(7, 0), 1, 5, at, false),
            (key(7, 0), 1, 4, at, false),
            (key(7, 0), 2, 6, at, false),
            (key(7, 1), 1, 6, at, false),
            (key(8, 0), 1, 6, at, false),
        ] {
            let is_held = errors.would_overtake(&key, &header(epoch, sequence), begun);
            assert_eq!(is_held, expected, "{key:?} {epoch} {sequence} {begun:?}");
        }
    }

    #[test]
    fn partitions_share_their_topics_name_and_entries_end_with_the_last_earlier_request() {
        let (mut errors, at) = (BrokerErrors::default(), Instant::now());
        let name = OwnedKey::Name(vec![b'a'; 30_000].into());
        errors.insert(name, &Vec::from_iter(0..10_000), at);
        errors.hold(key(7, 0), &header(0, 5), at + TICK);
        let all_bytes = errors.memory_bytes();
        assert!((30_000..1_000_000).contains(&all_bytes), "{all_bytes}");
        errors.forget_before(Some(at));
        assert_eq!(errors.memory_bytes(), all_bytes);
        errors.forget_before(Some(at + TICK));
        assert_eq!(errors.memory_bytes(), TOPIC_BYTES + ENTRY_BYTES);
        errors.forget_before(None);
        assert!(errors.is_empty() && errors.topics.is_empty() && errors.memory_bytes() == 0);
    }
}
