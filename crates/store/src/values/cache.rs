//! An LRU cache of values, which also tracks pending reads and lost values.
//!
//! Invariant: cached values take at most the configured bytes, except for those that are pinned or that no response has
//! collected yet. At most [`MAX_LOST`] lost values are remembered.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::progress::ReadState;
use super::wanted::ValueKey;

/// The time for which a value stays cached after its object was last seen. It limits how long a replica serves an erased
/// value.
pub const MAX_CACHE_AGE: Duration = Duration::from_secs(30);

/// The time after which a pinned value's object is looked up again, so that the value does not expire.
const REVALIDATE_AFTER: Duration = Duration::from_secs(15);

/// The age after which a pinned value is left to expire. It is twice the default of `max.poll.interval.ms`.
const MAX_PINNED_AGE: Duration = Duration::from_secs(600);

/// The maximum number of lost values that are remembered.
const MAX_LOST: usize = 10_000;

/// A value that arrives between two Fetch requests is not evicted for this long. Otherwise a value that takes longer to
/// read than a response waits could be read again and again without ever being delivered.
const COLLECTION_TIME: Duration = Duration::from_secs(10);

/// Whether an eviction may take a pinned value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pinned {
    Kept,
    Evicted,
}

/// The state of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Pending,
    Cached {
        bytes: u64,
        arrived: Instant,
        /// The time at which the object was last known to exist.
        confirmed: Instant,
    },
    Lost {
        until: Instant,
    },
}

#[derive(Debug)]
struct Entry {
    read: Arc<ReadState>,
    state: State,
    /// The sequence number of the entry's last use.
    last_use: u64,
}

impl Entry {
    fn is_expired(&self, now: Instant) -> bool {
        matches!(self.state, State::Cached { confirmed, .. } if now.saturating_duration_since(confirmed) >= MAX_CACHE_AGE)
    }

    fn needs_revalidation(&self, now: Instant) -> bool {
        let State::Cached {
            arrived, confirmed, ..
        } = self.state
        else {
            return false;
        };
        Arc::strong_count(&self.read.pins) > 1
            && now.saturating_duration_since(confirmed) >= REVALIDATE_AFTER
            && now.saturating_duration_since(arrived) < MAX_PINNED_AGE
    }

    fn awaits_collection(&self) -> bool {
        matches!(self.state, State::Cached { arrived, .. } if arrived.elapsed() < COLLECTION_TIME)
            && !self.read.is_collected.load(Ordering::Relaxed)
    }
}

/// The entries and their LRU order.
#[derive(Debug)]
pub(super) struct Cache {
    entries: HashMap<ValueKey, Entry>,
    /// The cached values, by last use.
    cached: BTreeMap<u64, ValueKey>,
    /// The lost values, by last use.
    lost: BTreeMap<u64, ValueKey>,
    bytes: u64,
    max_bytes: u64,
    use_count: u64,
}

impl Cache {
    pub(super) fn new(max_bytes: u64) -> Self {
        Self {
            entries: HashMap::new(),
            cached: BTreeMap::new(),
            lost: BTreeMap::new(),
            bytes: 0,
            max_bytes,
            use_count: 0,
        }
    }

    /// Returns the total size of the cached values.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    fn next_use(&mut self) -> u64 {
        self.use_count = self.use_count.wrapping_add(1);
        self.use_count
    }

    /// Looks up a value and marks it as used. An expired value or record of a loss is removed.
    pub(super) fn find(&mut self, key: &ValueKey, now: Instant) -> Option<Arc<ReadState>> {
        let last_use = self.next_use();
        let entry = self.entries.get_mut(key)?;
        if entry.is_expired(now) {
            let last_use = entry.last_use;
            self.evict(last_use);
            return None;
        }
        match entry.state {
            State::Pending => {}
            State::Cached { .. } => {
                self.cached.remove(&entry.last_use);
                self.cached.insert(last_use, key.clone());
            }
            State::Lost { until } if until <= now => {
                self.lost.remove(&entry.last_use);
                self.entries.remove(key);
                return None;
            }
            State::Lost { .. } => return Some(Arc::clone(&entry.read)),
        }
        entry.last_use = last_use;
        Some(Arc::clone(&entry.read))
    }

    /// Adds a pending read.
    pub(super) fn insert_pending(&mut self, key: ValueKey, read: Arc<ReadState>) {
        let last_use = self.next_use();
        let state = State::Pending;
        self.entries.insert(
            key,
            Entry {
                read,
                state,
                last_use,
            },
        );
    }

    /// Caches a value that has arrived. Returns the evicted entries, which the caller drops outside the lock.
    #[must_use]
    pub(super) fn insert_value(
        &mut self,
        key: &ValueKey,
        read: &Arc<ReadState>,
        bytes: u64,
    ) -> Vec<Arc<ReadState>> {
        let last_use = self.next_use();
        let Some(entry) = self.entry_of(key, read) else {
            return Vec::new();
        };
        let arrived = Instant::now();
        entry.state = State::Cached {
            bytes,
            arrived,
            confirmed: arrived,
        };
        entry.last_use = last_use;
        self.cached.insert(last_use, key.clone());
        self.bytes = self.bytes.saturating_add(bytes);
        self.trim()
    }

    /// Evicts values until the cache is within its size. The caller drops the result outside the lock.
    #[must_use]
    pub(super) fn trim(&mut self) -> Vec<Arc<ReadState>> {
        let mut evicted = Vec::new();
        while self.bytes > self.max_bytes {
            match self.evict_oldest(Pinned::Kept) {
                Some(oldest) => evicted.push(oldest),
                None => break,
            }
        }
        evicted
    }

    /// Remembers a value as lost for the given time.
    pub(super) fn mark_lost(&mut self, key: &ValueKey, read: &Arc<ReadState>, duration: Duration) {
        let last_use = self.next_use();
        let now = Instant::now();
        let until = now.checked_add(duration).unwrap_or(now);
        let Some(entry) = self.entry_of(key, read) else {
            return;
        };
        entry.state = State::Lost { until };
        entry.last_use = last_use;
        self.lost.insert(last_use, key.clone());
        if self.lost.len() > MAX_LOST
            && let Some((_, oldest)) = self.lost.pop_first()
        {
            self.entries.remove(&oldest);
        }
    }

    /// Removes the entry if it records a loss.
    pub(super) fn forget_lost(&mut self, key: &ValueKey) {
        let is_lost = |entry: &&Entry| matches!(entry.state, State::Lost { .. });
        if let Some(entry) = self.entries.get(key).filter(is_lost) {
            self.lost.remove(&entry.last_use);
            self.entries.remove(key);
        }
    }

    /// Removes an abandoned read.
    pub(super) fn remove_pending(&mut self, key: &ValueKey, read: &Arc<ReadState>) {
        if self.entry_of(key, read).is_some() {
            self.entries.remove(key);
        }
    }

    /// Evicts the least recently used value. The caller drops the result outside the lock.
    #[must_use]
    pub(super) fn evict_oldest(&mut self, pinned: Pinned) -> Option<Arc<ReadState>> {
        let mut oldest_first = self.cached.iter();
        let (&last_use, _) = oldest_first.find(|(_, key)| {
            let entry = self.entries.get(*key);
            entry.is_none_or(|entry| {
                let is_pinned = pinned == Pinned::Kept && Arc::strong_count(&entry.read.pins) > 1;
                !is_pinned && !entry.awaits_collection()
            })
        })?;
        self.evict(last_use)
    }

    /// Evicts the values that have reached [`MAX_CACHE_AGE`]. The caller drops the result outside the lock.
    #[must_use]
    pub(super) fn evict_expired(&mut self, now: Instant) -> Vec<Arc<ReadState>> {
        let expired = self.entries.values().filter(|entry| entry.is_expired(now));
        let expired: Vec<u64> = expired.map(|entry| entry.last_use).collect();
        expired
            .into_iter()
            .filter_map(|last_use| self.evict(last_use))
            .collect()
    }

    /// Returns the pinned values that will expire unless their objects are confirmed to exist.
    pub(super) fn due_for_revalidation(&self, now: Instant) -> Vec<ValueKey> {
        let entries = self.entries.iter();
        let due = entries.filter(|(_, entry)| entry.needs_revalidation(now));
        due.map(|(key, _)| key.clone()).collect()
    }

    /// Records that a cached value's object existed at this time.
    pub(super) fn confirm(&mut self, key: &ValueKey, at: Instant) {
        if let Some(entry) = self.entries.get_mut(key)
            && let State::Cached { confirmed, .. } = &mut entry.state
        {
            *confirmed = at.max(*confirmed);
        }
    }

    fn evict(&mut self, last_use: u64) -> Option<Arc<ReadState>> {
        let key = self.cached.remove(&last_use)?;
        let entry = self.entries.remove(&key)?;
        if let State::Cached { bytes, .. } = entry.state {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        Some(entry.read)
    }

    /// Returns the key's entry if it still belongs to this read.
    fn entry_of(&mut self, key: &ValueKey, read: &Arc<ReadState>) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(key)?;
        Arc::ptr_eq(&entry.read, read).then_some(entry)
    }
}
