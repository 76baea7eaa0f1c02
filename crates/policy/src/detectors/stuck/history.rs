//! Stores the visits of closed connections for the next connection of the same consumer.
//!
//! Invariant: there are at most [`SHARDS`] × [`BUCKETS`] × [`BUCKET_CAPACITY`] entries of bounded
//! size. Eviction considers only one small bucket, and removes expired entries first, then the
//! least visited, then the oldest. A consumer that is about to be detected therefore survives any
//! amount of churn.

use std::time::Instant;

use parking_lot::Mutex;

use super::{ConsumerPartition, GroupId, Visit, WINDOW};

/// The number of locks, chosen so that connections that open or close at the same time rarely
/// contend.
const SHARDS: usize = 64;
/// The number of buckets per shard.
const BUCKETS: usize = 128;
/// The capacity of a bucket, for 262,144 entries in total. With 100,000 consumer-partitions, a
/// bucket holds twelve on average.
const BUCKET_CAPACITY: usize = 32;

/// The history of one closed connection for one partition.
#[derive(Debug)]
pub(super) struct History {
    key: ConsumerPartition,
    pub group: Option<GroupId>,
    pub visits: Vec<Visit>,
    closed_at: Instant,
}

impl History {
    fn is_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.closed_at) > WINDOW
    }

    fn count(&self) -> u32 {
        let count = self.visits.iter().map(|visit| visit.count);
        count.max().unwrap_or(0)
    }
}

type Shard = Vec<Vec<History>>;

/// The histories of all recently closed connections.
pub struct ClosedHistories {
    shards: Box<[Mutex<Shard>]>,
}

impl std::fmt::Debug for ClosedHistories {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClosedHistories").finish_non_exhaustive()
    }
}

impl Default for ClosedHistories {
    fn default() -> Self {
        Self::with_dimensions(SHARDS, BUCKETS)
    }
}

impl ClosedHistories {
    pub(super) fn with_dimensions(shards: usize, buckets: usize) -> Self {
        let shard = || Mutex::new((0..buckets).map(|_| Vec::new()).collect());
        Self {
            shards: (0..shards).map(|_| shard()).collect(),
        }
    }

    /// Stores a closed connection's visits. A consumer id can have several entries, because
    /// connections that were open at the same time belong to different consumers and must not be
    /// confused.
    pub(super) fn leave(
        &self,
        key: ConsumerPartition,
        group: Option<GroupId>,
        mut visits: Vec<Visit>,
        now: Instant,
    ) {
        visits.shrink_to_fit();
        let history = History {
            key,
            group,
            visits,
            closed_at: now,
        };
        self.with_bucket(key, |bucket| {
            bucket.retain(|history| !history.is_expired(now));
            if bucket.len() >= BUCKET_CAPACITY {
                let entries = bucket.iter().enumerate();
                let victim =
                    entries.min_by_key(|(_, history)| (history.count(), history.closed_at));
                if let Some(index) = victim.map(|(index, _)| index) {
                    bucket.swap_remove(index);
                }
            }
            bucket.push(history);
        });
    }

    /// Removes and returns this consumer's oldest history, ignoring those of other groups.
    pub(super) fn take(
        &self,
        key: ConsumerPartition,
        group: Option<GroupId>,
        now: Instant,
    ) -> Option<History> {
        self.with_bucket(key, |bucket| {
            let is_same_group = |history: &History| match (history.group, group) {
                (Some(previous), Some(current)) => previous == current,
                _ => true,
            };
            let fits = |history: &History| {
                history.key == key && is_same_group(history) && !history.is_expired(now)
            };
            let fitting = bucket
                .iter()
                .enumerate()
                .filter(|(_, history)| fits(history));
            let oldest = fitting.min_by_key(|(_, history)| history.closed_at);
            let index = oldest.map(|(index, _)| index)?;
            Some(bucket.swap_remove(index))
        })?
    }

    /// Returns the number of entries.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        let shards = self.shards.iter();
        let in_shard = |shard: &Mutex<Shard>| shard.lock().iter().map(Vec::len).sum::<usize>();
        shards.map(in_shard).sum()
    }

    /// Takes every lock.
    #[cfg(test)]
    pub(super) fn lock_all(&self) -> Vec<parking_lot::MutexGuard<'_, Shard>> {
        self.shards.iter().map(Mutex::lock).collect()
    }

    /// Returns the maximum number of entries for these dimensions.
    #[cfg(test)]
    pub(super) const fn capacity(shards: usize, buckets: usize) -> usize {
        shards
            .saturating_mul(buckets)
            .saturating_mul(BUCKET_CAPACITY)
    }

    #[cfg(test)]
    pub(super) const CAPACITY: usize = Self::capacity(SHARDS, BUCKETS);

    fn with_bucket<T>(
        &self,
        key: ConsumerPartition,
        act: impl FnOnce(&mut Vec<History>) -> T,
    ) -> Option<T> {
        let hash = usize::try_from(key.0 >> 32).unwrap_or(0);
        let shards = self.shards.len();
        let mut shard = self.shards.get(hash.checked_rem(shards)?)?.lock();
        let in_shard = hash.checked_div(shards)?.checked_rem(shard.len())?;
        let bucket = shard.get_mut(in_shard)?;
        Some(act(bucket))
    }
}
