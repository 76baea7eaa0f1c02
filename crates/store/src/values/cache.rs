//! An LRU cache of values, which also tracks pending reads and lost values.
//!
//! Invariant: cached values take at most the configured bytes, except for those that are pinned or
//! that no response has collected yet. At most [`MAX_LOST`] lost values are remembered.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

use super::ahead::Unclaimed;
use super::progress::ReadState;
use super::wanted::ValueKey;

/// The time for which a value stays cached after its object was last seen. It limits how long a
/// replica serves an erased value.
pub const MAX_CACHE_AGE: Duration = Duration::from_secs(30);

/// The time after which a pinned value's object is looked up again, so that the value does not
/// expire.
const REVALIDATE_AFTER: Duration = Duration::from_secs(15);

/// The age after which a pinned value is left to expire. It is twice the default of
/// `max.poll.interval.ms`.
const MAX_PINNED_AGE: Duration = Duration::from_mins(10);

/// The maximum number of lost values that are remembered.
const MAX_LOST: NonZeroUsize = NonZeroUsize::new(10_000).unwrap();

/// A value that arrives between two Fetch requests is not evicted for this long. Otherwise a value
/// that takes longer to read than a response waits could be read again and again without ever being
/// delivered.
const COLLECTION_TIME: Duration = Duration::from_secs(10);

/// Whether an eviction may take a pinned value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pinned {
    Kept,
    Evicted,
}

/// A value that has arrived.
#[derive(Debug)]
struct CachedValue {
    read: Arc<ReadState>,
    bytes: u64,
    arrived: Instant,
    /// The time at which the object was last known to exist.
    confirmed: Instant,
}

impl CachedValue {
    fn is_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.confirmed) >= MAX_CACHE_AGE
    }

    fn is_pinned(&self) -> bool {
        Arc::strong_count(&self.read.pins) > 1
    }

    fn needs_revalidation(&self, now: Instant) -> bool {
        self.is_pinned()
            && now.saturating_duration_since(self.confirmed) >= REVALIDATE_AFTER
            && now.saturating_duration_since(self.arrived) < MAX_PINNED_AGE
    }

    fn awaits_collection(&self) -> bool {
        self.arrived.elapsed() < COLLECTION_TIME && !self.read.is_collected.load(Ordering::Relaxed)
    }
}

/// A read that has failed permanently.
#[derive(Debug)]
struct LostValue {
    read: Arc<ReadState>,
    until: Instant,
}

/// The reads, by state. A key is in at most one of the maps.
#[derive(Debug)]
pub(super) struct Cache {
    pending: HashMap<ValueKey, Arc<ReadState>>,
    cached: LruCache<ValueKey, CachedValue>,
    /// The lost values, in the order of their loss.
    lost: LruCache<ValueKey, LostValue>,
    /// The pending and cached values that were read ahead. They do not count towards `max_bytes`.
    pub(super) unclaimed: Unclaimed,
    bytes: u64,
    max_bytes: u64,
}

impl Cache {
    pub(super) fn new(max_bytes: u64, max_unclaimed_bytes: u64) -> Self {
        Self {
            pending: HashMap::new(),
            cached: LruCache::unbounded(),
            lost: LruCache::sparse(MAX_LOST),
            unclaimed: Unclaimed::new(max_unclaimed_bytes),
            bytes: 0,
            max_bytes,
        }
    }

    /// Returns the total size of the cached values.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Looks up a value and marks it as used. Removes the value, or the record of its loss, if that
    /// has expired.
    pub(super) fn find(&mut self, key: &ValueKey, now: Instant) -> Option<Arc<ReadState>> {
        if let Some(value) = self.cached.get(key) {
            if !value.is_expired(now) {
                return Some(Arc::clone(&value.read));
            }
            self.evict(key);
        } else if let Some(lost) = self.lost.peek(key) {
            if now < lost.until {
                return Some(Arc::clone(&lost.read));
            }
            self.forget_lost(key);
        }
        self.pending.get(key).cloned()
    }

    /// Returns whether a value is pending, cached or known to be lost, without marking it as used.
    pub(super) fn contains(&self, key: &ValueKey) -> bool {
        self.pending.contains_key(key) || self.cached.contains(key) || self.lost.contains(key)
    }

    /// Returns whether a value has arrived and not expired, without marking it as used.
    pub(super) fn has_value(&self, key: &ValueKey, now: Instant) -> bool {
        self.cached.peek(key).is_some_and(|it| !it.is_expired(now))
    }

    /// Looks up the record of a loss that has not expired.
    pub(super) fn find_lost(&self, key: &ValueKey, now: Instant) -> Option<Arc<ReadState>> {
        let lost = self.lost.peek(key).filter(|lost| now < lost.until)?;
        Some(Arc::clone(&lost.read))
    }

    /// Adds a pending read of a value that is not cached. It replaces the record of an earlier
    /// loss.
    pub(super) fn insert_pending(&mut self, key: ValueKey, read: Arc<ReadState>) {
        self.forget_lost(&key);
        self.pending.insert(key, read);
    }

    /// Caches a value that has arrived. Returns the evicted entries, which the caller drops outside
    /// the lock.
    #[must_use]
    pub(super) fn insert_value(
        &mut self,
        key: &ValueKey,
        read: &Arc<ReadState>,
        bytes: u64,
    ) -> Vec<Arc<ReadState>> {
        let Some(read) = self.remove_pending(key, read) else {
            return Vec::new();
        };
        let arrived = Instant::now();
        let value = CachedValue {
            read,
            bytes,
            arrived,
            confirmed: arrived,
        };
        self.cached.put(key.clone(), value);
        self.bytes = self.bytes.saturating_add(bytes);
        self.trim()
    }

    /// Evicts values until the cache is within its size. The caller drops the result outside the
    /// lock.
    #[must_use]
    pub(super) fn trim(&mut self) -> Vec<Arc<ReadState>> {
        let mut evicted = Vec::new();
        while self.bytes > self.max_bytes.saturating_add(self.unclaimed.bytes()) {
            match self.evict_oldest(Pinned::Kept) {
                Some(oldest) => evicted.push(oldest),
                None => break,
            }
        }
        evicted
    }

    /// Remembers a value as lost for the given time.
    pub(super) fn mark_lost(&mut self, key: &ValueKey, read: &Arc<ReadState>, duration: Duration) {
        let now = Instant::now();
        let until = now.checked_add(duration).unwrap_or(now);
        if let Some(read) = self.remove_pending(key, read) {
            self.lost.put(key.clone(), LostValue { read, until });
        }
    }

    /// Removes the record of a loss, if there is one.
    pub(super) fn forget_lost(&mut self, key: &ValueKey) {
        self.lost.pop(key);
    }

    /// Removes and returns the key's pending read, if it is this one.
    pub(super) fn remove_pending(
        &mut self,
        key: &ValueKey,
        read: &Arc<ReadState>,
    ) -> Option<Arc<ReadState>> {
        if !Arc::ptr_eq(self.pending.get(key)?, read) {
            return None;
        }
        self.pending.remove(key)
    }

    /// Evicts the least recently used value that a consumer has asked for. The caller drops the
    /// result outside the lock.
    #[must_use]
    pub(super) fn evict_oldest(&mut self, pinned: Pinned) -> Option<Arc<ReadState>> {
        let mut oldest_first = self.cached.iter().rev();
        let (key, _) = oldest_first.find(|(key, value)| {
            let is_kept = pinned == Pinned::Kept && value.is_pinned();
            !is_kept && !value.awaits_collection() && !self.unclaimed.contains(key)
        })?;
        let key = key.clone();
        self.evict(&key)
    }

    /// Cancels or evicts a value that was read ahead. The caller drops the result outside the lock.
    #[must_use]
    pub(super) fn evict_unclaimed(&mut self) -> Option<Arc<ReadState>> {
        let key = self.unclaimed.cancel_newest()?;
        self.pending.remove(&key).or_else(|| self.evict(&key))
    }

    /// Evicts the values that have reached [`MAX_CACHE_AGE`]. The caller drops the result outside
    /// the lock.
    #[must_use]
    pub(super) fn evict_expired(&mut self, now: Instant) -> Vec<Arc<ReadState>> {
        let expired = self.cached_keys(|value| value.is_expired(now));
        expired.iter().filter_map(|key| self.evict(key)).collect()
    }

    /// Returns the pinned values that will expire unless their objects are confirmed to exist.
    pub(super) fn due_for_revalidation(&self, now: Instant) -> Vec<ValueKey> {
        self.cached_keys(|value| value.needs_revalidation(now))
    }

    /// Records that a cached value's object existed at this time.
    pub(super) fn confirm(&mut self, key: &ValueKey, at: Instant) {
        if let Some(value) = self.cached.peek_mut(key) {
            value.confirmed = at.max(value.confirmed);
        }
    }

    fn cached_keys(&self, matches: impl Fn(&CachedValue) -> bool) -> Vec<ValueKey> {
        let matching = self.cached.iter().filter(|(_, value)| matches(value));
        matching.map(|(key, _)| key.clone()).collect()
    }

    fn evict(&mut self, key: &ValueKey) -> Option<Arc<ReadState>> {
        let value = self.cached.pop(key)?;
        self.unclaimed.remove(key);
        self.bytes = self.bytes.saturating_sub(value.bytes);
        Some(value.read)
    }
}
