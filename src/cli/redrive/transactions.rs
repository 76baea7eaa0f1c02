//! Finds out from a partition's log whether records were committed or aborted.

use std::collections::{BTreeSet, HashMap};

use sizegate_cluster::StoredBatch;
use sizegate_protocol::batch::{BatchHeader, is_abort_marker};

/// The outcomes of some records of a partition. A record has none while its transaction is open, or
/// if the log has deleted it.
#[derive(Default)]
pub(in crate::cli) struct Outcomes {
    /// The offsets that no batch has covered yet.
    unseen: BTreeSet<i64>,
    /// The offsets that await their transaction's marker, by producer id.
    open: HashMap<i64, Vec<i64>>,
    is_aborted: HashMap<i64, bool>,
}

impl Outcomes {
    pub(super) fn of(offsets: BTreeSet<i64>) -> Self {
        Self {
            unseen: offsets,
            ..Self::default()
        }
    }

    /// Returns whether later batches can add nothing.
    pub(super) fn is_complete(&self) -> bool {
        self.unseen.is_empty() && self.open.is_empty()
    }

    /// Adds the partition's next batch.
    pub(super) fn add(&mut self, batch: &StoredBatch) {
        let later = self.unseen.split_off(&batch.last_offset.saturating_add(1));
        let covered = std::mem::replace(&mut self.unseen, later).split_off(&batch.base_offset);
        match BatchHeader::read(&batch.bytes)
            .ok()
            .filter(|header| header.is_transactional())
        {
            Some(header) if header.is_control() => {
                let ended = self.open.remove(&header.producer_id);
                let is_aborted = is_abort_marker(&batch.bytes);
                self.is_aborted.extend(
                    ended
                        .into_iter()
                        .flatten()
                        .map(|offset| (offset, is_aborted)),
                );
            }
            _ if covered.is_empty() => {}
            Some(header) => self
                .open
                .entry(header.producer_id)
                .or_default()
                .extend(covered),
            None => self
                .is_aborted
                .extend(covered.into_iter().map(|offset| (offset, false))),
        }
    }

    /// Returns whether a record was aborted, if its outcome is known.
    pub(in crate::cli) fn is_aborted(&self, offset: i64) -> Option<bool> {
        self.is_aborted.get(&offset).copied()
    }
}

#[cfg(test)]
mod tests {
    use sizegate_test_support::{Record, batch};

    use super::*;

    const CONTROL: i16 = 0x30;

    #[test]
    fn a_record_has_the_outcome_of_its_producers_next_marker() {
        let data = |producer| {
            batch([Record::filled(1)])
                .producer(producer, 0, 0)
                .transactional()
        };
        // The key of a marker is its version and its type: 0 for an abort, and 1 for a commit.
        let marker = |producer, kind| {
            batch([Record::filled(6).key([0, 0, 0, kind])])
                .producer(producer, 0, -1)
                .attributes(CONTROL)
        };
        let log = [
            data(1),
            data(2),
            batch([Record::filled(1)]),
            marker(2, 1),
            marker(1, 0),
            data(1),
        ];
        // Offset 9 has already been deleted from the log.
        let mut outcomes = Outcomes::of([9, 10, 11, 12, 15].into());
        for (offset, batch) in (10..).zip(log) {
            outcomes.add(&StoredBatch {
                partition: 0,
                base_offset: offset,
                last_offset: offset,
                bytes: batch.build(),
            });
        }
        let found = [9, 10, 11, 12, 15].map(|offset| outcomes.is_aborted(offset));
        assert_eq!(found, [None, Some(true), Some(false), Some(false), None]);
        assert!(!outcomes.is_complete());
    }
}
