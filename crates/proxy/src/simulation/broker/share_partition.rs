//! Locks records for the members of share groups, as Kafka's `SharePartition` does.
//!
//! Each acquisition counts as a delivery, whether its lock then expires or is released. A record
//! whose last delivery ends without an acknowledgement is archived. A new leader does not know of
//! the deliveries that were still locked.
//!
//! Unlike Kafka, a partition does not limit the number of locked records, and does not acquire
//! fewer records at a time when they near the delivery limit. Every group starts at offset 0. The
//! history holds the state that outlasts a lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::share_fetch_response::AcquiredRecords;

use super::Cluster;
use super::log::StoredBatch;
use crate::simulation::history::claims::{Partition, Position};
use crate::simulation::time::sleep;

/// A share group and one of its members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Member {
    pub group: usize,
    pub client: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Lock {
    pub member: Member,
    pub broker: usize,
    /// The attempt that has acquired the record.
    pub attempt: usize,
}

/// The locked records of each group.
pub(super) type Locks = BTreeMap<(usize, Position), Lock>;

impl Cluster {
    fn is_available(&self, record: &(usize, Position)) -> bool {
        let shared = &self.world.history.lock().claims.shared;
        !self.locks.lock().contains_key(record)
            && shared
                .get(record)
                .is_none_or(|record| !record.is_finished())
    }

    /// Returns the first offset that a group can acquire.
    pub(super) fn first_available(&self, group: usize, partition: &Partition) -> Option<i64> {
        let mut record = (group, Position::new(partition, 0));
        (0..self.logs.lock().end(partition)).find(|offset| {
            record.1.offset = *offset;
            self.is_available(&record)
        })
    }

    /// Locks the available records of one batch.
    pub(super) fn acquire(
        &self,
        lock: Lock,
        partition: &Partition,
        batch: &StoredBatch,
        ranges: &mut Vec<AcquiredRecords>,
    ) {
        for offset in batch.offsets.clone() {
            let record = (lock.member.group, Position::new(partition, offset));
            if !self.is_available(&record) {
                continue;
            }
            self.locks.lock().insert(record.clone(), lock);
            let shared = &mut self.world.history.lock().claims.shared;
            let deliveries = &mut shared.entry(record).or_default().deliveries;
            deliveries.push(lock.attempt);
            let count = deliveries.len() as i16;
            match ranges.last_mut() {
                Some(last) if last.last_offset + 1 == offset && last.delivery_count == count => {
                    last.last_offset = offset
                }
                _ => ranges.push(
                    AcquiredRecords::default()
                        .with_first_offset(offset)
                        .with_last_offset(offset)
                        .with_delivery_count(count),
                ),
            }
        }
    }

    /// Starts the timer of the locks that an attempt has taken.
    pub(super) fn start_lock_timer(self: &Arc<Self>, attempt: usize) {
        let cluster = Arc::clone(self);
        self.world.spawn(async move {
            sleep(cluster.world.claims().lock_ms).await;
            cluster.release(|lock| lock.attempt == attempt);
        });
    }

    /// Acknowledges all of these records, or none if the member does not hold one of them. Returns
    /// whether it succeeded.
    pub(super) fn acknowledge(
        &self,
        member: Member,
        partition: &Partition,
        offsets: impl Iterator<Item = i64>,
    ) -> bool {
        let records =
            Vec::from_iter(offsets.map(|offset| (member.group, Position::new(partition, offset))));
        let mut locks = self.locks.lock();
        let is_held = records
            .iter()
            .all(|record| locks.get(record).is_some_and(|lock| lock.member == member));
        for record in records.iter().filter(|_| is_held) {
            locks.remove(record);
            self.world
                .history
                .lock()
                .claims
                .shared
                .get_mut(record)
                .unwrap()
                .is_acknowledged = true;
        }
        is_held
    }

    /// Ends the matching locks, and archives the records that have had their last delivery.
    pub(super) fn release(&self, matches: impl Fn(&Lock) -> bool) {
        for (key, _) in self.locks.lock().extract_if(.., |_, lock| matches(lock)) {
            let shared = &mut self.world.history.lock().claims.shared;
            let record = shared.get_mut(&key).unwrap();
            if record.deliveries.len() >= self.world.claims().delivery_limit as usize {
                record.archived_at = Some(self.world.now());
            }
        }
        self.changed.notify_waiters();
    }

    /// Forgets a broker's locks and their deliveries, because Kafka persists neither.
    pub(super) fn forget_locks(&self, broker: usize) {
        for (key, _) in self
            .locks
            .lock()
            .extract_if(.., |_, lock| lock.broker == broker)
        {
            self.world
                .history
                .lock()
                .claims
                .shared
                .get_mut(&key)
                .unwrap()
                .deliveries
                .pop();
        }
    }
}
