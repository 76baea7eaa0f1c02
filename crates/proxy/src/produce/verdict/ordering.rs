//! Keeps an idempotent producer's batches in order after sizegate itself has answered one with a retriable error.
//!
//! A broker that has no state for a producer accepts any sequence number. If later batches were forwarded, the broker
//! would store them and reject the retry as out of order or duplicate, which librdkafka reports as delivered. Later
//! batches therefore get the same error until the failed batch is sent again or the producer's epoch increases.
//!
//! State per connection is enough: on a new connection, a client starts with its oldest unacknowledged batch. The
//! retry may also have gone to another broker, while that was the leader. A connection is therefore closed if a later
//! batch arrives long after the failure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::is_retriable;
use sizegate_protocol::wire::produce::TopicKey;

use super::{Judge, Outcome, records_of};
use crate::topics::{OwnedKey, Resolved, TopicCache};

/// A connection with more failed batches than this is closed.
const MAX_FAILED_BATCHES: usize = 16_384;
/// The approximate memory of one entry.
const ENTRY_BYTES: usize = 128;
/// Batches that were in flight behind a failed one arrive well within this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

const BEHIND_FAILED_BATCH: &str =
    "sizegate: an earlier batch of this producer and partition must be retried first";

/// A producer id, a partition and its topic.
type Key = (i64, i32, OwnedKey);

/// The oldest failed batch of each producer and partition.
#[derive(Debug, Default)]
pub(crate) struct FailedBatches {
    batches: BTreeMap<Key, Failed>,
    has_overflowed: bool,
    is_retry_overdue: bool,
}

#[derive(Debug, Clone, Copy)]
struct Failed {
    epoch: i16,
    sequence: i32,
    error_code: i16,
    at: Instant,
}

impl FailedBatches {
    /// Returns whether a producer has a failed batch, in which case its requests must not take a fast path.
    #[inline]
    pub(super) fn has_producer(&self, producer_id: i64) -> bool {
        !self.batches.is_empty() && self.find_producer(producer_id)
    }

    #[cold]
    fn find_producer(&self, producer_id: i64) -> bool {
        let first = (producer_id, i32::MIN, OwnedKey::FIRST);
        let next = self.batches.range(first..).next();
        next.is_some_and(|((id, ..), _)| *id == producer_id)
    }

    /// Returns whether a failed batch could not be recorded, so that the connection must be closed.
    pub(crate) const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Returns whether a batch was held back for a retry that is overdue, so that the connection must be closed.
    pub(crate) const fn is_retry_overdue(&self) -> bool {
        self.is_retry_overdue
    }

    /// Returns the approximate memory in use.
    pub(crate) fn remembered_bytes(&self) -> usize {
        self.batches.len().saturating_mul(ENTRY_BYTES)
    }

    /// Returns the error for a batch that would overtake a failed one, and forgets a failed batch that is resolved.
    fn check(&mut self, key: &Key, batch: &BatchHeader) -> Option<i16> {
        let failed = *self.batches.get(key)?;
        let is_same_epoch = batch.producer_epoch == failed.epoch;
        if batch.producer_epoch > failed.epoch
            || (is_same_epoch && batch.base_sequence == failed.sequence)
        {
            self.batches.remove(key);
            return None;
        }
        let would_overtake = is_same_epoch && is_later(batch.base_sequence, failed.sequence);
        self.is_retry_overdue |= would_overtake && failed.at.elapsed() > RETRY_TIMEOUT;
        would_overtake.then_some(failed.error_code)
    }

    fn insert(&mut self, key: Key, batch: &BatchHeader, error_code: i16) {
        let failed = Failed {
            epoch: batch.producer_epoch,
            sequence: batch.base_sequence,
            error_code,
            at: Instant::now(),
        };
        let is_full = self.batches.len() >= MAX_FAILED_BATCHES;
        match self.batches.get_mut(&key) {
            Some(known) => {
                if known.epoch == failed.epoch && is_later(known.sequence, failed.sequence) {
                    *known = failed;
                }
            }
            None if is_full => self.has_overflowed = true,
            None => drop(self.batches.insert(key, failed)),
        }
    }
}

/// Compares sequence numbers, which wrap from `i32::MAX` to 0.
const fn is_later(sequence: i32, other: i32) -> bool {
    let distance = sequence.wrapping_sub(other) & i32::MAX;
    distance > 0 && distance <= i32::MAX / 2
}

impl Judge {
    /// Replaces the outcome of each batch that would overtake a failed one. Requests must pass here in their order.
    #[cold]
    pub(super) fn hold_back_later_batches(&mut self, frame: &[u8], topics: &mut TopicCache) {
        let mut evaluated = std::mem::take(&mut self.evaluated);
        for evaluated in &mut evaluated {
            let entry = (evaluated.topic_entry, evaluated.partition_entry);
            let Some((batch, keys)) = self.idempotent_batch(frame, topics, entry) else {
                continue;
            };
            let mut errors = keys.iter().filter_map(|key| self.failed.check(key, &batch));
            if let Some(error_code) = errors.next() {
                evaluated.outcome = Outcome::Response(error_code, BEHIND_FAILED_BATCH);
            }
        }
        self.evaluated = evaluated;
    }

    /// Returns whether any batch has failed on this connection and has not been retried.
    pub(super) fn has_failed_batches(&self) -> bool {
        !self.failed.batches.is_empty()
    }

    /// Records that the batch of a topic entry and partition entry is answered with this error.
    pub(super) fn note_refusal(
        &mut self,
        frame: &[u8],
        topics: &mut TopicCache,
        entry: (usize, usize),
        error_code: i16,
    ) {
        if is_retriable(error_code)
            && let Some((batch, keys)) = self.idempotent_batch(frame, topics, entry)
            && let Some(key) = keys.into_iter().next_back()
        {
            self.failed.insert(key, &batch, error_code);
        }
    }

    /// Returns a batch's header and its keys: by topic id if the request uses ids, then by name if that is known.
    fn idempotent_batch(
        &self,
        frame: &[u8],
        cache: &mut TopicCache,
        (topic_entry, partition_entry): (usize, usize),
    ) -> Option<(BatchHeader, Vec<Key>)> {
        let records = frame.get(records_of(&self.layout, partition_entry)?)?;
        let batch = BatchHeader::read(records).ok()?;
        if batch.magic != 2 || batch.producer_id < 0 || batch.base_sequence < 0 {
            return None;
        }
        let partition = self.layout.partitions.get(partition_entry)?.index;
        let topic = self.layout.topics.get(topic_entry)?;
        let topic = self.layout.topic_key(frame, topic).ok()?;
        let mut topics = Vec::new();
        if let TopicKey::Id(_) = topic {
            topics.push(topic.into());
        }
        if let Resolved::Topic(handle) = cache.resolve(&self.shared, topic) {
            topics.push(TopicKey::Name(handle.name.as_bytes()).into());
        }
        let keys = topics.into_iter();
        let keys = keys.map(|topic| (batch.producer_id, partition, topic));
        Some((batch, keys.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_are_ordered_across_the_wrap() {
        assert!(is_later(1, 0) && is_later(0, i32::MAX) && is_later(5, i32::MAX - 5));
        assert!(!is_later(0, 0) && !is_later(0, 1) && !is_later(i32::MAX, 0));
    }
}
