//! Remembers the broker's retriable errors while later requests wait in sizegate.
//! `commit/ordering.rs` states the rule.
//!
//! Invariant: an error applies only to requests that may have begun to arrive at its time, and is
//! forgotten after the last of them. No error therefore needs a timeout.

use std::collections::BTreeMap;
use std::time::Instant;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::count::{Count as _, total};

use super::failed_batches::Key;
use crate::topics::OwnedKey;

/// The approximate memory of one topic without its name, most of which is the first node of its
/// map.
const TOPIC_BYTES: usize = 384;
/// The approximate memory of one error.
const ENTRY_BYTES: usize = 64;

/// The errors of one connection.
#[derive(Debug, Default)]
pub(crate) struct BrokerErrors {
    /// The time of each partition's latest error, by topic.
    topics: BTreeMap<OwnedKey, BTreeMap<i32, Instant>>,
    /// A time that no entry precedes; `None` if there are no entries.
    oldest: Option<Instant>,
    /// The last time at which a request waited. Every request that had begun to arrive by then has
    /// waited too.
    waited_at: Option<Instant>,
    /// The time since which requests may have been waiting unread in the socket.
    unread_since: Option<Instant>,
    memory_bytes: usize,
}

impl BrokerErrors {
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.oldest.is_none()
    }

    /// Returns the earliest time at which a request whose first byte was read at `read_at` may have
    /// begun to arrive.
    #[inline]
    pub(crate) fn begun(&self, read_at: Instant) -> Instant {
        self.unread_since
            .map_or(read_at, |since| since.min(read_at))
    }

    /// Returns whether the batches of a request that began at `begun` may have to be held, so that
    /// it must not take a fast path.
    #[inline]
    pub(crate) fn may_hold(&self, begun: Instant) -> bool {
        !self.is_empty() && self.waited_at.is_some_and(|at| at >= begun)
    }

    /// Returns the approximate memory in use.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Records that the connection's requests are waiting for sizegate.
    pub(crate) const fn note_wait(&mut self, now: Instant) {
        self.waited_at = Some(now);
    }

    /// Records that the connection is not read, so that further requests wait in its socket.
    pub(crate) fn note_blocked(&mut self, now: Instant) {
        self.note_wait(now);
        self.unread_since.get_or_insert(now);
    }

    /// Records that every request which waited in the socket has been committed, if `is_caught_up`
    /// says so.
    #[inline]
    pub(crate) fn catch_up(&mut self, is_caught_up: impl FnOnce() -> bool) {
        if self.unread_since.is_some() && is_caught_up() {
            self.unread_since = None;
        }
    }

    /// Returns the time since which requests may have been waiting unread.
    pub(crate) const fn unread_since(&self) -> Option<Instant> {
        self.unread_since
    }

    /// Records a retriable error for each of a topic's `partitions`.
    pub(crate) fn insert(&mut self, topic: OwnedKey, partitions: &[i32], now: Instant) {
        self.oldest = Some(self.oldest.map_or(now, |oldest| oldest.min(now)));
        let errors = self.topics.entry(topic).or_insert_with_key(|key| {
            self.memory_bytes.increase_by(topic_bytes(key));
            BTreeMap::new()
        });
        let previous = errors.len();
        errors.extend(partitions.iter().map(|partition| (*partition, now)));
        let added = errors.len().saturating_sub(previous);
        self.memory_bytes
            .increase_by(added.saturating_mul(ENTRY_BYTES));
    }

    /// Returns whether a batch whose request began at `begun` would overtake a failed one.
    pub(crate) fn would_overtake(&self, key: &Key, batch: &BatchHeader, begun: Instant) -> bool {
        let (_, partition, topic) = key;
        let failed_at = self
            .topics
            .get(topic)
            .and_then(|errors| errors.get(partition));
        // No batch of the same epoch precedes sequence number 0.
        batch.base_sequence > 0 && failed_at.is_some_and(|at| *at >= begun)
    }

    /// Forgets a partition's error if a retry was read after it, at `read_at`. No unread batch can
    /// precede that error anymore.
    pub(crate) fn forget_retried(&mut self, key: &Key, read_at: Instant) {
        let (_, partition, topic) = key;
        if let Some(errors) = self.topics.get_mut(topic)
            && errors.get(partition).is_some_and(|at| *at < read_at)
        {
            errors.remove(partition);
            self.memory_bytes.decrease_by(ENTRY_BYTES);
        }
    }

    /// Forgets the entries that precede the oldest uncommitted request, which began at `begun`, or
    /// all if there is none.
    #[cold]
    pub(crate) fn forget_before(&mut self, begun: Option<Instant>) {
        if let Some(begun) = begun
            && self.oldest.is_some_and(|oldest| oldest >= begun)
        {
            return;
        }
        for errors in self.topics.values_mut() {
            errors.retain(|_, at| begun.is_some_and(|begun| *at >= begun));
        }
        self.topics.retain(|_, errors| !errors.is_empty());
        self.memory_bytes = 0;
        for (key, errors) in &self.topics {
            let bytes = total([topic_bytes(key), errors.len().saturating_mul(ENTRY_BYTES)]);
            self.memory_bytes.increase_by(bytes);
        }
        self.oldest = if self.topics.is_empty() { None } else { begun };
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
        let mut errors = BrokerErrors::default();
        let at = Instant::now() + TICK;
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
    fn an_error_applies_to_unread_batches_until_the_socket_is_empty_or_a_retry_follows_it() {
        let mut errors = BrokerErrors::default();
        let at = Instant::now();
        let is_held = |errors: &BrokerErrors| {
            errors.would_overtake(&key(7, 0), &header(0, 1), errors.begun(at + TICK))
        };
        errors.note_blocked(at);
        errors.insert(OwnedKey::FIRST, &[0], at);
        errors.catch_up(|| false);
        errors.forget_retried(&key(7, 0), at);
        assert!(is_held(&errors));
        errors.catch_up(|| true);
        assert!(!is_held(&errors));
        errors.note_blocked(at);
        errors.forget_retried(&key(7, 0), at + TICK);
        assert!(!is_held(&errors));
    }

    #[test]
    fn partitions_share_their_topics_name_and_entries_end_with_the_last_earlier_request() {
        let mut errors = BrokerErrors::default();
        let at = Instant::now();
        let name = OwnedKey::Name(vec![b'a'; 30_000].into());
        errors.insert(name, &Vec::from_iter(0..10_000), at);
        errors.insert(OwnedKey::FIRST, &[0], at + TICK);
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
