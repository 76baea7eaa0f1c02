//! Reads the original values of tickets for consumers.
//!
//! Each value is read once for all consumers that want it, retried for as long as one of them
//! waits, and cached while memory allows. Values have their own memory pool, separate from the
//! proxy's budget.
//!
//! Invariants:
//!
//! * A value's memory is reserved before it is read, and released when its last reference is
//!   dropped.
//! * A read continues when the response that started it leaves without the value, and serves the
//!   next request.
//! * A corrupt value is read only once. A missing value counts as lost only after its grace period
//!   and at least two attempts.
//! * A value counts as lost only if the store shows that it held the topic's objects when the
//!   ticket was written.
//! * An erased value has no grace period, and a value leaves the cache [`MAX_CACHE_AGE`] after its
//!   object was last seen.
//! * While the store as a whole is misconfigured, one read at a time probes it (`circuit_breaker`).
//! * A value that is read before any consumer needs it gives way to every other use of the memory
//!   (`ahead`).

mod ahead;
mod cache;
mod circuit_breaker;
mod progress;
mod reader;
#[cfg(test)]
mod tests;
mod wanted;

use std::sync::Arc;

use sizegate_telemetry::ClaimMetrics;
use tokio::runtime;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use self::cache::Cache;
pub use self::cache::MAX_CACHE_AGE;
use self::progress::ReadState;
pub use self::progress::{LossWatch, PendingValue, ReadProgress, ValuePin};
use self::reader::Reader;
pub use self::wanted::WantedValue;
use crate::stores::Stores;
use crate::system;
use crate::ticket_topics::TicketTopics;

/// The shared reader and cache of values.
pub struct ValueReader {
    reader: Arc<Reader>,
    runtime: runtime::Handle,
}

impl ValueReader {
    /// Creates a reader whose values use at most `bytes` in total. A single larger value may exceed
    /// that.
    pub(crate) fn new(
        topics: &Stores<Arc<TicketTopics>>,
        metrics: Arc<ClaimMetrics>,
        runtime: runtime::Handle,
        bytes: usize,
    ) -> Self {
        Self {
            reader: Arc::new(Reader::new(topics, metrics, bytes)),
            runtime,
        }
    }

    /// Returns the size of the memory pool.
    pub fn capacity_bytes(&self) -> u64 {
        self.reader.capacity_bytes()
    }

    /// Reserves memory for data other than a value, such as a decompressed batch. Returns `None`
    /// instead of waiting.
    pub fn try_reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.reader.try_reserve(bytes)
    }

    /// Like [`ValueReader::try_reserve`], but waits for the memory in FIFO order.
    pub async fn reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.reader.reserve(bytes).await
    }

    /// Like [`ValueReader::reserve`], but waits ahead of all reads that have no memory yet.
    pub async fn reserve_urgently(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.reader.reserve_urgently(bytes).await
    }

    /// Evicts cached values above the cache's share, now that a response has collected its values.
    pub fn trim(&self) {
        self.reader.update_cache(Cache::trim);
    }

    /// Drops the values that have reached [`MAX_CACHE_AGE`], so that an erased value does not stay
    /// in memory.
    pub fn evict_expired(&self) {
        self.reader
            .update_cache(|cache| cache.evict_expired(Instant::now()));
    }

    /// Starts checking that the objects of pinned values still exist. Otherwise a consumer that
    /// fetches less often than [`MAX_CACHE_AGE`] would never find its value cached.
    pub fn revalidate_pinned(&self) {
        let due = self.reader.lock().due_for_revalidation(Instant::now());
        for key in due {
            let reader = Arc::clone(&self.reader);
            self.runtime
                .spawn(system::task(async move { reader.revalidate(&key).await }));
        }
    }

    /// Forgets that a value is lost, once the loss has been handled. The next request reads the
    /// object again, because it may have been restored.
    pub fn forget_lost(&self, wanted: &WantedValue) {
        self.reader.lock().forget_lost(&wanted.key());
    }

    /// Returns whether a value is cached, which overrides any earlier loss.
    pub fn is_cached(&self, wanted: &WantedValue) -> bool {
        self.reader.lock().has_value(&wanted.key(), Instant::now())
    }

    /// Returns whether a recent read has found this ticket's value erased.
    pub fn is_erased(&self, wanted: &WantedValue) -> bool {
        let lost = self.reader.lock().find_lost(&wanted.key(), Instant::now());
        lost.is_some_and(|read| read.has_erased(&wanted.ticket))
    }

    /// Returns a recent read that has found this ticket's value lost or erased.
    pub fn find_loss(&self, wanted: &WantedValue) -> Option<PendingValue> {
        let read = self
            .reader
            .lock()
            .find_lost(&wanted.key(), Instant::now())?;
        if !read.has_lost(&wanted.ticket) {
            return None;
        }
        Some(read.subscribe(&wanted.ticket))
    }

    /// Starts reading a value, or joins the read that is running. If no memory is free, the read
    /// waits for it when `wait_for_memory` is set; otherwise this returns `None`.
    pub fn begin(&self, wanted: &WantedValue, wait_for_memory: bool) -> Option<PendingValue> {
        let key = wanted.key();
        let mut cache = self.reader.lock();
        match cache.find(&key, Instant::now()) {
            Some(read) if read.admits(&wanted.ticket) => {
                // A value that was read ahead has saved no read.
                let is_first_use = cache.unclaimed.remove(&key);
                if !is_first_use && matches!(&*read.progress.borrow(), ReadProgress::Here(_)) {
                    self.reader.metrics.cache_hits.inc();
                }
                return Some(read.subscribe(&wanted.ticket));
            }
            Some(_) => cache.forget_lost(&key),
            None => {}
        }
        drop(cache);
        let memory = self.reader.try_reserve(wanted.memory_bytes());
        if memory.is_none() && !wait_for_memory {
            return None;
        }
        let mut cache = self.reader.lock();
        // Check again: another thread may have started this read.
        if let Some(read) = cache
            .find(&key, Instant::now())
            .filter(|read| read.admits(&wanted.ticket))
        {
            cache.unclaimed.remove(&key);
            return Some(read.subscribe(&wanted.ticket));
        }
        let read = Arc::new(ReadState::new(&wanted.ticket));
        cache.insert_pending(key.clone(), Arc::clone(&read));
        drop(cache);
        let subscription = read.subscribe(&wanted.ticket);
        let reader = Arc::clone(&self.reader);
        let wanted = wanted.clone();
        self.runtime.spawn(system::task(async move {
            reader.run(&wanted, key, &read, memory).await;
        }));
        Some(subscription)
    }
}
