//! Remembers what a connection's latest Fetch response contained, which shapes its next request and
//! response.
//!
//! A partition keeps its place in the queue until it is served, even while the broker's responses
//! omit it. Only the first record of a response may exceed the limits, and the broker cannot rotate
//! that place, because it sees only tickets.

use std::collections::HashMap;
use std::ops::Range;

use sizegate_protocol::count::Count as _;
use sizegate_store::ValuePin;

use super::ahead::ReadAhead;
use super::unfinished::UnfinishedReads;
use crate::topics::OwnedKey;

/// The partitions that returned tickets in the latest response, and the order in which they are
/// served.
///
/// Only the first record of a response may exceed the client's limits. The broker cannot rotate
/// that position, because it sees only small tickets, so the partition that has waited longest gets
/// it.
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    round: u64,
    /// The ranks of the latest response's partitions, and of earlier ones that are still waiting
    /// for their turn.
    ranks: HashMap<(OwnedKey, i32), u64>,
    served: HashMap<(OwnedKey, i32), Served>,
    /// The first value that the latest response left without. A slow consumer's next request must
    /// still find it cached.
    pub pinned: Option<ValuePin>,
    /// The size of the latest response as the broker sent it.
    pub response_bytes: usize,
    pub ahead: ReadAhead,
    pub unfinished: UnfinishedReads,
}

/// The share of a response that a partition with tickets had.
#[derive(Debug)]
pub(super) struct Served {
    /// The stored size of the batches that it delivered.
    pub bytes: usize,
    /// The offsets that it skipped, if it delivered no record.
    pub skipped: Option<Range<i64>>,
}

impl PartitionQueue {
    /// Returns a partition's position in the queue; lower numbers are served first.
    pub(super) fn rank(&self, partition: &(OwnedKey, i32)) -> u64 {
        self.ranks.get(partition).copied().unwrap_or(self.round)
    }

    /// Returns whether the latest response had no tickets.
    pub(super) fn is_empty(&self) -> bool {
        self.served.is_empty()
    }

    /// Returns a partition's share of the latest response, if it had tickets.
    pub(super) fn served(&self, partition: &(OwnedKey, i32)) -> Option<&Served> {
        self.served.get(partition)
    }

    /// Records the partitions that had tickets in a response.
    pub(super) fn record(&mut self, partitions: impl Iterator<Item = ((OwnedKey, i32), Served)>) {
        // A partition that is new in the next response goes before those that were just served.
        let last = self.round.saturating_add(2);
        self.served = partitions.collect();
        for (partition, served) in &self.served {
            let rank = match served.bytes {
                0 => self.rank(partition),
                _ => last,
            };
            self.ranks.insert(partition.clone(), rank);
        }
        // The broker omits a waiting partition whenever others fill the response.
        self.ranks
            .retain(|partition, rank| *rank <= self.round || self.served.contains_key(partition));
        self.round.increment();
    }
}
