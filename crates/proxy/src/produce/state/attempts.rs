//! Counts the errors that a connection has received for the partitions from which it diverts
//! records.
//!
//! A retry follows an error or a new connection. Two copies with the same [`AttemptId`] are
//! therefore different records, even if they are equal.

use std::collections::BTreeMap;
use std::fmt;

use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::produce::TopicKey;

use crate::topics::OwnedKey;

/// The number of partitions after which a connection takes a new id, and starts counting again.
const MAX_PARTITIONS: usize = 1024;
/// The approximate memory of one partition, including a topic name of the maximum length.
const ENTRY_BYTES: usize = 320;

/// A period of one connection in which a partition's batches received no error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AttemptId {
    connection: u32,
    errors: u32,
}

impl fmt::Display for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}/{}", self.connection, self.errors)
    }
}

/// The counts of one connection.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    connection: u32,
    /// The number of errors for each partition, counted from its first batch with a record to
    /// divert.
    errors: BTreeMap<(OwnedKey, i32), u32>,
}

impl Attempts {
    /// Returns the id for the copies of a partition's batch. `new_connection` returns an id that no
    /// other connection has.
    pub(crate) fn current(
        &mut self,
        topic: TopicKey<'_>,
        partition: i32,
        new_connection: impl FnOnce() -> u32,
    ) -> AttemptId {
        let key = (topic.into(), partition);
        if self.errors.len() >= MAX_PARTITIONS && !self.errors.contains_key(&key) {
            self.errors.clear();
        }
        if self.errors.is_empty() {
            self.connection = new_connection();
        }
        AttemptId {
            connection: self.connection,
            errors: *self.errors.entry(key).or_default(),
        }
    }

    /// Counts an error that the client receives for a partition.
    pub(crate) fn count_error(&mut self, topic: TopicKey<'_>, partition: i32) {
        if !self.errors.is_empty()
            && let Some(errors) = self.errors.get_mut(&(topic.into(), partition))
        {
            errors.increment();
        }
    }

    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.errors.len().saturating_mul(ENTRY_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGS: TopicKey<'_> = TopicKey::Name(b"logs");

    #[test]
    fn only_an_error_of_its_own_partition_starts_a_new_attempt() {
        let mut attempts = Attempts::default();
        let first = attempts.current(LOGS, 0, || 0xab);
        attempts.count_error(LOGS, 1);
        attempts.count_error(TopicKey::Name(b"other"), 0);
        assert_eq!(attempts.current(LOGS, 0, || 0), first);
        attempts.count_error(LOGS, 0);
        assert_eq!(attempts.current(LOGS, 0, || 0).to_string(), "ab/1");
    }

    #[test]
    fn a_connection_that_forgets_its_counts_takes_a_new_id() {
        let mut attempts = Attempts::default();
        for partition in (0..MAX_PARTITIONS as i32).chain([0]) {
            assert_eq!(attempts.current(LOGS, partition, || 1).to_string(), "1/0");
        }
        assert_eq!(attempts.current(LOGS, -1, || 2).to_string(), "2/0");
        assert_eq!(attempts.memory_bytes(), ENTRY_BYTES);
    }
}
