//! Stores the visits of closed connections for the next connection of the same consumer.
//!
//! Invariant: there are at most [`SHARDS`] × [`BUCKETS`] × [`IN_BUCKET`] entries of bounded size. Eviction considers
//! only one small bucket, and removes expired entries first, then the least visited, then the oldest. A consumer that
//! is about to be detected therefore survives any amount of churn.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::{ConsumerPartition, GroupId, Visit, WINDOW};

/// The number of locks, chosen so that connections that open or close at the same time rarely contend.
const SHARDS: usize = 64;
/// The number of buckets per shard.
const BUCKETS: usize = 128;
/// The capacity of a bucket, for 262,144 entries in total. With 100,000 consumer-partitions, a bucket holds twelve on
/// average.
const IN_BUCKET: usize = 32;

/// The history of one closed connection for one partition.
#[derive(Debug)]
pub(super) struct Left {
    who: ConsumerPartition,
    pub group: Option<GroupId>,
    pub visits: Vec<Visit>,
    since: Instant,
}

impl Left {
    fn is_lapsed(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) > WINDOW
    }

    fn times(&self) -> u32 {
        let times = self.visits.iter().map(|visit| visit.times);
        times.max().unwrap_or(0)
    }
}

type Shard = Vec<Vec<Left>>;

/// The histories of all recently closed connections.
pub struct LeftBehind {
    shards: Box<[Mutex<Shard>]>,
}

impl std::fmt::Debug for LeftBehind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeftBehind").finish_non_exhaustive()
    }
}

impl Default for LeftBehind {
    fn default() -> Self {
        Self::with(SHARDS, BUCKETS)
    }
}

impl LeftBehind {
    pub(super) fn with(shards: usize, buckets: usize) -> Self {
        let shard = || Mutex::new((0..buckets).map(|_| Vec::new()).collect());
        Self {
            shards: (0..shards).map(|_| shard()).collect(),
        }
    }

    /// Stores a closed connection's visits. A consumer id can have several entries, because connections that were open
    /// at the same time belong to different consumers and must not be confused.
    pub(super) fn leave(
        &self,
        who: ConsumerPartition,
        group: Option<GroupId>,
        mut visits: Vec<Visit>,
        now: Instant,
    ) {
        visits.shrink_to_fit();
        let left = Left {
            who,
            group,
            visits,
            since: now,
        };
        self.with_bucket(who, |bucket| {
            bucket.retain(|left| !left.is_lapsed(now));
            if bucket.len() >= IN_BUCKET {
                let least = bucket.iter().enumerate();
                let least = least.min_by_key(|(_, left)| (left.times(), left.since));
                if let Some(at) = least.map(|(at, _)| at) {
                    bucket.swap_remove(at);
                }
            }
            bucket.push(left);
        });
    }

    /// Removes and returns this consumer's oldest history, ignoring those of other groups.
    pub(super) fn take(
        &self,
        who: ConsumerPartition,
        group: Option<GroupId>,
        now: Instant,
    ) -> Option<Left> {
        self.with_bucket(who, |bucket| {
            let is_of = |left: &Left| match (left.group, group) {
                (Some(left), Some(now)) => left == now,
                _ => true,
            };
            let fits = |left: &Left| left.who == who && is_of(left) && !left.is_lapsed(now);
            let fitting = bucket.iter().enumerate().filter(|(_, left)| fits(left));
            let oldest = fitting.min_by_key(|(_, left)| left.since);
            let at = oldest.map(|(at, _)| at)?;
            Some(bucket.swap_remove(at))
        })?
    }

    /// Returns the number of entries.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        let shards = self.shards.iter();
        let in_shard = |shard: &Mutex<Shard>| lock(shard).iter().map(Vec::len).sum::<usize>();
        shards.map(in_shard).sum()
    }

    /// Takes every lock.
    #[cfg(test)]
    pub(super) fn hold(&self) -> Vec<MutexGuard<'_, Shard>> {
        self.shards.iter().map(lock).collect()
    }

    /// Returns the maximum number of entries for these dimensions.
    #[cfg(test)]
    pub(super) const fn most(shards: usize, buckets: usize) -> usize {
        shards.saturating_mul(buckets).saturating_mul(IN_BUCKET)
    }

    #[cfg(test)]
    pub(super) const MOST: usize = Self::most(SHARDS, BUCKETS);

    fn with_bucket<T>(
        &self,
        who: ConsumerPartition,
        act: impl FnOnce(&mut Vec<Left>) -> T,
    ) -> Option<T> {
        let hash = usize::try_from(who.0 >> 32).unwrap_or(0);
        let shards = self.shards.len();
        let mut shard = lock(self.shards.get(hash.checked_rem(shards)?)?);
        let in_shard = hash.checked_div(shards)?.checked_rem(shard.len())?;
        let bucket = shard.get_mut(in_shard)?;
        Some(act(bucket))
    }
}

fn lock(shard: &Mutex<Shard>) -> MutexGuard<'_, Shard> {
    shard.lock().unwrap_or_else(PoisonError::into_inner)
}
