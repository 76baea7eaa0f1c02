//! Remembers the batches that sizegate failed and that their producer will resend, until it does.
//! `commit/ordering.rs` explains why later batches must wait for them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;

use crate::clock;
use crate::topics::OwnedKey;

/// A connection with more failed batches than this is closed.
const MAX_FAILED_BATCHES: usize = 16_384;
/// The approximate memory of one entry.
const ENTRY_BYTES: usize = 128;
/// Batches that were in flight behind a failed one arrive well within this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// A producer id, a partition and its topic.
pub(crate) type Key = (i64, i32, OwnedKey);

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
    retry: Retry,
    /// The sequence number of the first later batch that was held back.
    held: Option<i32>,
}

/// The place where a failed batch will be sent again.
#[derive(Debug, Clone, Copy)]
enum Retry {
    /// sizegate failed the batch at this time, so its retry is expected on this connection.
    Here(Instant),
    /// The batch was held for an error of the broker, so its retry may go to a new leader, and is
    /// never overdue.
    Anywhere {
        /// The sequence number of the last batch that was held.
        last_held: i32,
    },
}

impl FailedBatches {
    /// Returns whether every failed batch has been retried.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns whether a producer has a failed batch, in which case its requests must not take a
    /// fast path.
    #[inline]
    pub(crate) fn has_producer(&self, producer_id: i64) -> bool {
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

    /// Returns whether a batch was held back for a retry that is overdue, so that the connection
    /// must be closed.
    pub(crate) const fn is_retry_overdue(&self) -> bool {
        self.is_retry_overdue
    }

    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.batches.len().saturating_mul(ENTRY_BYTES)
    }

    /// Returns the error for a batch that would overtake a failed one, and forgets a failed batch
    /// that is resolved.
    pub(crate) fn check(&mut self, key: &Key, batch: &BatchHeader) -> Option<i16> {
        let failed = self.batches.get_mut(key)?;
        let is_same_epoch = batch.producer_epoch == failed.epoch;
        // Clients retry in order, so one that resends a later batch first has given up on the
        // failed one.
        let sequence = batch.base_sequence;
        let is_resent = [Some(failed.sequence), failed.held].contains(&Some(sequence))
            || matches!(failed.retry, Retry::Anywhere { last_held }
                if is_later(sequence, failed.sequence) && !is_later(sequence, last_held));
        if batch.producer_epoch > failed.epoch || (is_same_epoch && is_resent) {
            self.batches.remove(key);
            return None;
        }
        if !(is_same_epoch && is_later(sequence, failed.sequence)) {
            return None;
        }
        failed.held.get_or_insert(sequence);
        match &mut failed.retry {
            Retry::Here(at) => self.is_retry_overdue |= clock::since(*at) > RETRY_TIMEOUT,
            Retry::Anywhere { last_held } => *last_held = sequence,
        }
        Some(failed.error_code)
    }

    /// Returns whether a partition's producer has a failed batch.
    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.batches.contains_key(key)
    }

    /// Records a batch that sizegate has failed for a reason of its own.
    pub(crate) fn insert(&mut self, key: Key, batch: &BatchHeader, error_code: i16) {
        self.add(key, batch, error_code, Retry::Here(clock::now()));
    }

    /// Records a batch that was held for an error of the broker.
    pub(crate) fn insert_held(&mut self, key: Key, batch: &BatchHeader) {
        let last_held = batch.base_sequence;
        self.add(
            key,
            batch,
            NOT_ENOUGH_REPLICAS,
            Retry::Anywhere { last_held },
        );
    }

    fn add(&mut self, key: Key, batch: &BatchHeader, error_code: i16, retry: Retry) {
        let failed = Failed {
            epoch: batch.producer_epoch,
            sequence: batch.base_sequence,
            error_code,
            retry,
            held: None,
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

#[cfg(test)]
mod tests {
    use super::*;

    fn header(base_sequence: i32) -> BatchHeader {
        use sizegate_test_support::inspect::make::{batch, value};
        let bytes = batch(sizegate_protocol::vocabulary::Codec::None, &[value("a")]);
        BatchHeader {
            base_sequence,
            ..BatchHeader::read(&bytes).unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_producer_that_has_retried_at_another_broker_is_held_once_more_and_stays_connected() {
        for later in [3, 9] {
            let mut failed = FailedBatches::default();
            let key = (7, 0, OwnedKey::FIRST);
            failed.insert_held(key.clone(), &header(1));
            assert_eq!(failed.check(&key, &header(2)), Some(19));
            tokio::time::advance(2 * RETRY_TIMEOUT).await;
            let errors = [later, later + 1, later].map(|it| failed.check(&key, &header(it)));
            assert_eq!(errors, [Some(19), Some(19), None]);
            assert!(failed.is_empty() && !failed.is_retry_overdue());
        }
    }

    #[test]
    fn a_later_batch_passes_once_it_is_resent_before_the_failed_one() {
        for (sequences, errors) in [
            ([1, 2, 1, 2], [Some(19), Some(19), None, None]),
            ([1, 2, 2, 0], [Some(19), Some(19), Some(19), None]),
        ] {
            let mut failed = FailedBatches::default();
            let key = (7, 0, OwnedKey::FIRST);
            failed.insert(key.clone(), &header(0), 19);
            assert_eq!(
                sequences.map(|sequence| failed.check(&key, &header(sequence))),
                errors
            );
        }
    }

    #[test]
    fn sequence_numbers_are_ordered_across_the_wrap() {
        assert!(is_later(1, 0) && is_later(0, i32::MAX) && is_later(5, i32::MAX - 5));
        assert!(!is_later(0, 0) && !is_later(0, 1) && !is_later(i32::MAX, 0));
    }
}
