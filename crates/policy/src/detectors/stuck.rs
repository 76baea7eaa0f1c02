//! Detects consumers that cannot get past a large batch and keep returning to the same offset.
//!
//! A consumer may return on the same connection (a handler fails and seeks back) or on successive
//! connections (the process runs out of memory, a record cannot be deserialised, or a failed task
//! is restarted).
//!
//! Clients fetch ahead of their application, so requests beyond the batch prove little. The
//! detector counts *returns* instead. A Fetch request names no group, and many consumers may share
//! a client id and an address. A connection is therefore compared only with itself, and a new
//! connection only with the history of a *closed* one ([`ClosedHistories`]), so groups that start
//! together are never mistaken for one consumer. Two events look like a return but do not count:
//!
//! * **A rebalance** ([`GroupActivity`]). With the eager protocol, every member goes back to its
//!   committed offset. With the other protocols, the member that receives a partition does.
//! * **A deliberate reread**, such as `seekToBeginning` or a tool that starts from the beginning.
//!   The client first sends ListOffsets, which an application that seeks back to its record does
//!   not. The return counts anyway if the previous reader never requested anything beyond the
//!   batch, or if the same group starts again.
//!
//! Invariant: only [`ClosedHistories`] takes a lock. It is used when a connection is first served a
//! large batch of a partition, and when the connection closes.

mod groups;
mod history;

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

pub(crate) use groups::{GroupActivity, JoinCounts};
pub(crate) use history::ClosedHistories;

/// The size from which a batch is tracked. Smaller batches cause no size-related problems.
pub const TRACKED_BATCH_BYTES: u64 = 64 * 1024;
/// The number of deliveries at which a consumer counts as stuck. Two may be chance or a lost
/// connection.
const STUCK_DELIVERIES: u32 = 3;
/// The longest interval between two deliveries of one loop. A restarting container backs off for at
/// most five minutes.
const WINDOW: Duration = Duration::from_mins(10);
/// The maximum number of visits remembered per partition. They cover where the consumer returned to
/// and where it is now.
const MAX_VISITS: usize = 4;

/// A hash of a client id and an IP address. The port is excluded, because it changes when a
/// consumer restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerId(u64);

/// A hash of a consumer and a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerPartition(u64);

/// A hash of the group that a consumer was last seen in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupId(u32);

/// The detector's state that all connections share.
#[derive(Debug, Default)]
pub struct StuckConsumerTracker {
    /// A randomly keyed hasher, so that clients cannot choose names that collide.
    hasher: RandomState,
    /// The consumers' group activity.
    pub groups: GroupActivity,
    /// The histories of closed connections.
    pub left: ClosedHistories,
}

impl StuckConsumerTracker {
    /// Returns a consumer's id. Call this once per connection.
    pub fn consumer(&self, client_id: &str, address: IpAddr) -> ConsumerId {
        ConsumerId(self.hasher.hash_one((client_id, address)))
    }

    /// Returns the id of a consumer at a partition.
    pub fn consumer_partition(
        &self,
        consumer: ConsumerId,
        topic: &str,
        partition: i32,
    ) -> ConsumerPartition {
        ConsumerPartition(self.hasher.hash_one((consumer.0, topic, partition)))
    }

    /// Returns the id of a group.
    pub fn group(&self, name: &[u8]) -> GroupId {
        // Zero is reserved for "no group".
        let [a, b, c, d, ..] = self.hasher.hash_one(name).to_ne_bytes();
        GroupId(u32::from_ne_bytes([a, b, c, d]).max(1))
    }

    /// Returns the hash of a group member's id.
    pub fn member(&self, member_id: &[u8]) -> u64 {
        self.hasher.hash_one(member_id)
    }

    /// Returns the hash of a partition, independent of the consumer.
    #[inline]
    pub fn partition(&self, topic: &[u8], partition: i32) -> u64 {
        self.hasher.hash_one((topic, partition))
    }
}

/// A connection's current pass over a partition, and how that pass began.
#[derive(Debug, Default)]
pub struct ReadPass {
    served_at: Option<i64>,
    joins: JoinCounts,
    is_deliberate: bool,
    is_rebalanced: bool,
    /// Whether this pass has counted a return. Later large batches are delivered again for the same
    /// reason and do not count.
    is_counted: bool,
}

impl ReadPass {
    /// Records that the partition is served from `offset`, and returns whether a new pass begins:
    /// the consumer starts here or has returned. `joins` counts the consumer's group joins.
    /// `is_reset` returns whether it sent ListOffsets since it was last served.
    #[inline]
    pub fn served(
        &mut self,
        offset: i64,
        joins: JoinCounts,
        is_reset: impl FnOnce() -> bool,
    ) -> bool {
        let before = self.served_at.replace(offset);
        let joined = std::mem::replace(&mut self.joins, joins);
        let begins = before.is_none_or(|before| offset <= before);
        if begins {
            let is_return = before.is_some();
            self.is_rebalanced = is_return && joins.rebalances != joined.rebalances;
            // A consumer that was evicted from a group without committed offsets also sends
            // ListOffsets.
            let is_evicted = is_return && joins.starts != joined.starts;
            self.is_deliberate = is_reset() && !is_evicted;
            self.is_counted = false;
        }
        begins
    }
}

/// A large batch that is served to a consumer.
#[derive(Debug, Clone, Copy)]
pub struct ServedLargeBatch {
    /// The requested offset.
    pub offset: i64,
    /// The batch's base offset, if it follows smaller batches in the response.
    pub behind: Option<i64>,
    /// Whether the consumer starts at this offset or has returned to it.
    pub begins: bool,
    /// The time of the delivery.
    pub now: Instant,
}

/// The large batches of one partition that were served on one connection.
#[derive(Debug)]
pub struct BatchVisits {
    key: ConsumerPartition,
    group: Option<GroupId>,
    /// At most [`MAX_VISITS`] entries.
    visits: Vec<Visit>,
    /// Whether the inherited visits come from the group that is reading now.
    is_same_group: bool,
}

/// An offset at which a consumer was served a large batch.
#[derive(Debug, Clone, Copy)]
struct Visit {
    offset: i64,
    behind: Option<i64>,
    count: u32,
    last: Instant,
    /// Whether the consumer started at this offset or returned to it.
    is_start: bool,
    /// Whether the consumer has since requested an offset beyond the batch.
    is_past: bool,
    /// Whether the visit was inherited from a closed connection.
    is_inherited: bool,
}

impl BatchVisits {
    /// Starts tracking when a connection is first served a large batch of a partition. Takes over
    /// the history of a closed connection of the same consumer, if there is one.
    pub fn new(
        watch: &StuckConsumerTracker,
        key: ConsumerPartition,
        group: Option<GroupId>,
        now: Instant,
    ) -> Self {
        let history = watch.left.take(key, group, now);
        let is_same_group = history
            .as_ref()
            .is_some_and(|history| history.group.is_some() && history.group == group);
        let visits = history.map_or_default(|history| history.visits);
        let visits = visits.into_iter().map(|visit| Visit {
            is_inherited: true,
            ..visit
        });
        Self {
            key,
            group,
            visits: visits.collect(),
            is_same_group,
        }
    }

    /// Records that the consumer requested this offset.
    #[inline]
    pub fn asked(&mut self, offset: i64) {
        for visit in &mut self.visits {
            visit.is_past |= offset > visit.behind.unwrap_or(visit.offset);
        }
    }

    /// Records the delivery of a large batch. Returns the number of deliveries if the consumer is
    /// stuck.
    pub fn served(&mut self, batch: &ServedLargeBatch, pass: &mut ReadPass) -> Option<u64> {
        let ServedLargeBatch { offset, now, .. } = *batch;
        let is_same_group = self.is_same_group;
        let known = self.visits.iter_mut().find(|visit| visit.offset == offset);
        let Some(visit) = known else {
            self.remember(batch);
            return None;
        };
        let is_expired = now.saturating_duration_since(visit.last) > WINDOW;
        let is_reread =
            pass.is_deliberate && visit.is_past && !(visit.is_inherited && is_same_group);
        // A large batch behind smaller ones counts only if the consumer showed that it received it,
        // by requesting a later offset.
        let is_unread = batch.behind.is_some() && !visit.is_past && !visit.is_inherited;
        let is_rebalanced = pass.is_rebalanced && !visit.is_inherited;
        let restarts_count = is_expired || is_reread;
        let counts = !restarts_count && !is_rebalanced && !is_unread && !pass.is_counted;
        if restarts_count {
            visit.count = 1;
        } else if counts {
            visit.count = visit.count.saturating_add(1);
            pass.is_counted = true;
        }
        visit.last = now;
        visit.behind = batch.behind;
        visit.is_start |= batch.begins;
        visit.is_past = false;
        visit.is_inherited = false;
        (counts && visit.count >= STUCK_DELIVERIES).then_some(u64::from(visit.count))
    }

    fn remember(&mut self, batch: &ServedLargeBatch) {
        if self.visits.len() >= MAX_VISITS {
            // Evict the least visited entry. On a tie, prefer one that was merely passed through,
            // then the oldest.
            let entries = self.visits.iter().enumerate();
            let victim = entries.min_by_key(|(_, visit)| (visit.count, visit.is_start, visit.last));
            if let Some(index) = victim.map(|(index, _)| index) {
                self.visits.swap_remove(index);
            }
        }
        self.visits.push(Visit {
            offset: batch.offset,
            behind: batch.behind,
            count: 1,
            last: batch.now,
            is_start: batch.begins,
            is_past: false,
            is_inherited: false,
        });
    }

    /// Saves the history when the connection closes, because the consumer may return on a new one.
    pub fn leave(self, watch: &StuckConsumerTracker, now: Instant) {
        watch.left.leave(self.key, self.group, self.visits, now);
    }
}

#[cfg(test)]
mod tests;
