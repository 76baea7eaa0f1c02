//! Rotates the first position of a response among the partitions that return tickets.

use std::collections::HashMap;

use sizegate_protocol::count::Count as _;
use sizegate_store::ValuePin;

use crate::topics::OwnedKey;

/// The partitions that returned tickets in the latest response, and the order in which they are served.
///
/// Only the first record of a response may exceed the client's limits. The broker cannot rotate that position, because
/// it sees only small tickets, so the partition that has waited longest gets it.
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    round: u64,
    waiting_since: HashMap<(OwnedKey, i32), u64>,
    /// The first value that the latest response left without. A slow consumer's next request must still find it cached.
    pub pinned: Option<ValuePin>,
}

impl PartitionQueue {
    /// Returns a partition's position in the queue; lower numbers are served first.
    pub(super) fn rank(&self, partition: &(OwnedKey, i32)) -> u64 {
        *self.waiting_since.get(partition).unwrap_or(&self.round)
    }

    /// Returns whether the latest response had no tickets.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting_since.is_empty()
    }

    /// Returns whether a partition had tickets in the latest response.
    pub(super) fn contains(&self, partition: &(OwnedKey, i32)) -> bool {
        self.waiting_since.contains_key(partition)
    }

    /// Records the partitions that had tickets in a response, each with whether it delivered any record.
    pub(super) fn record(&mut self, partitions: impl Iterator<Item = ((OwnedKey, i32), bool)>) {
        // A partition that is new in the next response goes before those that were just served.
        let last = self.round.saturating_add(2);
        let ranked = partitions.map(|(partition, is_served)| {
            let rank = match is_served {
                true => last,
                false => self.rank(&partition),
            };
            (partition, rank)
        });
        self.waiting_since = ranked.collect();
        self.round.increment();
    }
}
