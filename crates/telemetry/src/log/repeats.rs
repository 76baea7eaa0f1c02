//! Rate-limits repeated events: the first occurrence of a key is reported immediately, and the rest
//! as one count per minute.
//!
//! Invariant: at most [`MAX_KEYS`] keys are kept between two summaries, and every event is either
//! reported immediately or counted in the next summary.

use std::collections::HashMap;
use std::hash::Hash;
use std::mem;

use parking_lot::Mutex;
use sizegate_protocol::count::Count as _;

/// The maximum length of a peer's string in a key. Strings that differ only beyond it share a key.
pub(super) const MAX_KEY_CHARS: usize = 128;

/// The maximum number of distinct keys between two summaries.
pub(super) const MAX_KEYS: usize = 1_000;

/// A counter of repeats by key. `R` accumulates the details that a summary reports.
#[derive(Debug)]
pub(super) struct RepeatCounter<K, R> {
    /// The number of events per key that are reported individually.
    burst: u64,
    table: Mutex<RepeatTable<K, R>>,
}

#[derive(Debug)]
struct RepeatTable<K, R> {
    by_key: HashMap<K, KeyCounts<R>>,
    /// Events whose key did not fit into the table.
    more: u64,
}

#[derive(Debug)]
struct KeyCounts<R> {
    reported: u64,
    repeated: u64,
    repeats: R,
}

impl<R: Default> KeyCounts<R> {
    fn reported(reported: u64) -> Self {
        Self {
            reported,
            repeated: 0,
            repeats: R::default(),
        }
    }
}

/// The repeats since the last summary.
pub(super) struct Summary<K, R> {
    /// Each key with its count, which is never 0, and its details.
    pub(super) repeats: Vec<(K, u64, R)>,
    /// Events whose key did not fit into the table.
    pub(super) more: u64,
}

impl<K, R> Default for RepeatCounter<K, R> {
    fn default() -> Self {
        Self::with_burst(1)
    }
}

impl<K, R> RepeatCounter<K, R> {
    /// Creates a counter that reports `burst` events per key individually before it starts
    /// counting.
    pub(super) fn with_burst(burst: u64) -> Self {
        Self {
            burst,
            table: Mutex::new(RepeatTable {
                by_key: HashMap::new(),
                more: 0,
            }),
        }
    }
}

impl<K: Eq + Hash + Clone, R: Default> RepeatCounter<K, R> {
    /// Returns true if the event should be reported now, because it is among the first of its key
    /// since a quiet minute. Otherwise counts it and, if its key is tracked, calls `on_repeat` to
    /// update the details.
    pub(super) fn is_first(&self, key: K, on_repeat: impl FnOnce(&mut R)) -> bool {
        let mut table = self.table.lock();
        if let Some(counts) = table.by_key.get_mut(&key) {
            if counts.reported < self.burst {
                counts.reported.increment();
                return true;
            }
            counts.repeated.increment();
            on_repeat(&mut counts.repeats);
            return false;
        }
        if table.by_key.len() >= MAX_KEYS {
            table.more.increment();
            return false;
        }
        table.by_key.insert(key, KeyCounts::reported(1));
        true
    }

    /// Reports the next events of every key as if they were its first. The repeats so far stay in
    /// the next summary.
    pub(super) fn restart(&self) {
        for counts in self.table.lock().by_key.values_mut() {
            counts.reported = 0;
        }
    }

    /// Takes the repeats counted since the last call. Keys without repeats are dropped, so their
    /// next event is reported immediately.
    pub(super) fn summary(&self) -> Summary<K, R> {
        let mut table = self.table.lock();
        let mut repeats = Vec::new();
        for (key, counts) in mem::take(&mut table.by_key) {
            if counts.repeated > 0 {
                table
                    .by_key
                    .insert(key.clone(), KeyCounts::reported(counts.reported));
                repeats.push((key, counts.repeated, counts.repeats));
            }
        }
        Summary {
            repeats,
            more: mem::take(&mut table.more),
        }
    }

    #[cfg(test)]
    pub(super) fn keys(&self) -> Vec<K> {
        self.table.lock().by_key.keys().cloned().collect()
    }
}
