//! Reads values before a consumer asks for them.
//!
//! Invariants:
//!
//! * Reading ahead never waits. It takes only free memory, and at most a quarter of the pool.
//! * A needed read takes that memory back at once, by evicting the value or cancelling its read.
//! * A failed attempt is forgotten, unless a consumer has asked for the value meanwhile. It then
//!   continues as a needed read.
//! * After an attempt that the store has failed or throttled, nothing is read ahead until a needed
//!   read succeeds.

use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::ValueReader;
use super::progress::ReadState;
use super::reader::Reader;
use super::wanted::{ValueKey, WantedValue};

use crate::system;

/// The time for which nothing is read ahead after a needed read has lacked memory. More would be
/// read twice.
const PAUSE: Duration = Duration::from_secs(10);

/// A read's memory, which a cancellation releases without waiting for the read's task.
type Memory = Arc<Mutex<Option<OwnedSemaphorePermit>>>;

/// The values that are pending or cached although no consumer has asked for them yet.
#[derive(Debug)]
pub(super) struct Unclaimed {
    reads: LruCache<ValueKey, UnclaimedRead>,
    bytes: u64,
    max_bytes: u64,
    cancelled_at: Option<Instant>,
}

#[derive(Debug)]
struct UnclaimedRead {
    bytes: u64,
    memory: Memory,
    task: AbortHandle,
}

impl Unclaimed {
    pub(super) fn new(max_bytes: u64) -> Self {
        Self {
            reads: LruCache::unbounded(),
            bytes: 0,
            max_bytes,
            cancelled_at: None,
        }
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn contains(&self, key: &ValueKey) -> bool {
        self.reads.contains(key)
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.bytes.saturating_add(bytes) <= self.max_bytes && !self.is_paused()
    }

    fn is_paused(&self) -> bool {
        self.cancelled_at.is_some_and(|at| at.elapsed() < PAUSE)
    }

    /// Stops tracking a value, and lets its read continue. Returns whether it was unclaimed.
    pub(super) fn remove(&mut self, key: &ValueKey) -> bool {
        let Some(read) = self.reads.pop(key) else {
            return false;
        };
        self.bytes = self.bytes.saturating_sub(read.bytes);
        true
    }

    /// Cancels the newest read, whose value would be needed last, and returns its key.
    pub(super) fn cancel_newest(&mut self) -> Option<ValueKey> {
        let (key, read) = self.reads.pop_mru()?;
        self.bytes = self.bytes.saturating_sub(read.bytes);
        self.cancelled_at = Some(Instant::now());
        read.task.abort();
        read.memory.lock().take();
        Some(key)
    }
}

impl ValueReader {
    /// Returns whether reading ahead is paused, because a needed read has recently lacked memory.
    pub fn is_reading_ahead_paused(&self) -> bool {
        self.reader.lock().unclaimed.is_paused()
    }

    /// Starts reading a value that a consumer is expected to ask for soon, unless it is already
    /// known. Returns `false` if nothing can be read ahead at the moment, because memory is short
    /// or the store is busy or failing.
    pub fn read_ahead(&self, wanted: &WantedValue) -> bool {
        let key = wanted.key();
        let bytes = wanted.memory_bytes();
        let mut cache = self.reader.lock();
        if wanted.unverified.is_some() || cache.contains(&key) {
            return true;
        }
        if !cache.unclaimed.has_room(bytes) || !self.reader.is_idle_enough(wanted.store) {
            return false;
        }
        let Some(memory) = self.reader.reserve_free(bytes) else {
            return false;
        };
        let memory = Arc::new(Mutex::new(Some(memory)));
        let read = Arc::new(ReadState::new(&wanted.ticket));
        cache.insert_pending(key.clone(), Arc::clone(&read));
        let reader = Arc::clone(&self.reader);
        let wanted = wanted.clone();
        let reading = reader.run_ahead(wanted, read, Arc::clone(&memory));
        let task = self.runtime.spawn(system::task(reading)).abort_handle();
        let unclaimed = &mut cache.unclaimed;
        unclaimed.bytes = unclaimed.bytes.saturating_add(bytes);
        let read = UnclaimedRead {
            bytes,
            memory,
            task,
        };
        unclaimed.reads.put(key, read);
        true
    }
}

impl Reader {
    async fn run_ahead(self: Arc<Self>, wanted: WantedValue, read: Arc<ReadState>, memory: Memory) {
        let key = wanted.key();
        let value = self.fetch_once(&wanted).await;
        let memory = {
            // The cache's lock keeps a cancellation from coming between these steps.
            let mut cache = self.lock();
            let Some(memory) = memory.lock().take() else {
                return;
            };
            if value.is_none() {
                let was_unclaimed = cache.unclaimed.remove(&key);
                if was_unclaimed {
                    cache.remove_pending(&key, &read);
                    return;
                }
            }
            memory
        };
        match value {
            Some(value) => self.publish(&wanted, &key, &read, value, memory),
            None => self.run(&wanted, key, &read, Some(memory)).await,
        }
    }
}
