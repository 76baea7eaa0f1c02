//! Runs the read of one value: reserves its memory, retries with backoff, and decides when the
//! value is lost.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use parking_lot::{Mutex, MutexGuard};
use sizegate_protocol::backoff::{Backoff, Jitter};
use sizegate_protocol::vocabulary::{StoreOperation, StoreOutcome};
use sizegate_telemetry::ClaimMetrics;
use sizegate_ticket::{FailureClass, ObjectKey, StoreKind, TicketVerifyError, attach_permit};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::cache::{Cache, Pinned};
use super::circuit_breaker::{CircuitBreaker, INITIAL_BACKOFF, MAX_BACKOFF};
use super::progress::{ReadProgress, ReadState};
use super::wanted::{ValueKey, WantedValue};
use crate::failure::Failure;
use crate::original::{ReadAttempt, ValueRead};
use crate::retry::RetryPolicy;
use crate::store::Store;
use crate::stores::Stores;
use crate::system;
use crate::ticket_topics::TicketTopics;

/// The maximum number of concurrent reads. More would only queue at the store.
const MAX_REQUESTS: usize = 128;
/// The size of one permit of the memory pool.
const UNIT_BYTES: usize = 1024;
/// Values that no response is using may occupy the pool's size divided by this.
const CACHE_DIVISOR: usize = 2;
/// Values that are read ahead may occupy the pool's size divided by this.
const AHEAD_DIVISOR: usize = 4;
/// How often the cache is emptied while a reader waits for memory.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

/// How long a read waits for memory before it evicts pinned values.
const WAIT_FOR_PINS: Duration = Duration::from_secs(2);

/// The state that the reads of one store share. A failing store does not hold up the reads of the
/// other.
struct Source {
    topics: Arc<TicketTopics>,
    requests: Semaphore,
    circuit_breaker: CircuitBreaker,
    /// Whether a read has failed because of the store, and no needed read has succeeded since.
    is_failing: AtomicBool,
}

/// The state that all reads share.
pub(super) struct Reader {
    sources: Stores<Source>,
    pub(super) metrics: Arc<ClaimMetrics>,
    memory: Arc<Semaphore>,
    /// Makes the waits for memory queue again, behind an urgent one.
    requeue: Notify,
    capacity_units: u32,
    cache: Mutex<Cache>,
}

impl Reader {
    pub(super) fn new(
        topics: &Stores<Arc<TicketTopics>>,
        metrics: Arc<ClaimMetrics>,
        bytes: usize,
    ) -> Self {
        let units = bytes.checked_div(UNIT_BYTES).unwrap_or(0);
        let capacity_units = u32::try_from(units).unwrap_or(u32::MAX).clamp(1, 1 << 28);
        let max_cached_bytes = bytes.checked_div(CACHE_DIVISOR).unwrap_or(0) as u64;
        let max_ahead_bytes = bytes.checked_div(AHEAD_DIVISOR).unwrap_or(0) as u64;
        Self {
            sources: topics.map(|_, topics| Source {
                topics: Arc::clone(topics),
                requests: Semaphore::new(MAX_REQUESTS),
                circuit_breaker: CircuitBreaker::default(),
                is_failing: AtomicBool::new(false),
            }),
            metrics,
            memory: Arc::new(Semaphore::new(capacity_units as usize)),
            requeue: Notify::new(),
            capacity_units,
            cache: Mutex::new(Cache::new(max_cached_bytes, max_ahead_bytes)),
        }
    }

    pub(super) fn capacity_bytes(&self) -> u64 {
        u64::from(self.capacity_units).saturating_mul(UNIT_BYTES as u64)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    fn units(&self, bytes: u64) -> u32 {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES as u64)).unwrap_or(u32::MAX);
        units.clamp(1, self.capacity_units)
    }

    /// Reserves memory without waiting or evicting.
    pub(super) fn reserve_free(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let memory = Arc::clone(&self.memory);
        memory.try_acquire_many_owned(self.units(bytes)).ok()
    }

    /// Reserves memory without waiting. If necessary, it evicts unused values, and then those that
    /// were read ahead.
    pub(super) fn try_reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        loop {
            if let Some(memory) = self.reserve_free(bytes) {
                return Some(memory);
            }
            self.update_cache(|cache| {
                let unused = cache.evict_oldest(Pinned::Kept);
                unused.or_else(|| cache.evict_unclaimed())
            })?;
        }
    }

    /// Returns whether a store works, and has at least half of its requests free for needed reads.
    pub(super) fn is_idle_enough(&self, store: StoreKind) -> bool {
        self.sources.get(store).is_ok_and(|source| {
            !source.is_failing.load(Relaxed)
                && source.requests.available_permits() > MAX_REQUESTS / 2
        })
    }

    /// Changes the cache and returns what was evicted, so that the caller drops it outside the
    /// lock.
    pub(super) fn update_cache<T>(&self, change: impl FnOnce(&mut Cache) -> T) -> T {
        let mut cache = self.lock();
        let evicted = change(&mut cache);
        self.metrics.cache_bytes.set(cache.bytes());
        evicted
    }

    /// Reserves memory in FIFO order, behind any urgent reservation.
    pub(super) async fn reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let started = Instant::now();
        loop {
            tokio::select! {
                biased;
                memory = self.wait_for_memory(bytes, started) => return memory,
                () = self.requeue.notified() => {}
            }
        }
    }

    /// Reserves memory ahead of all waiting reads.
    pub(super) async fn reserve_urgently(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        // The first future joins the queue before the second makes the others leave it.
        let waiting = self.wait_for_memory(bytes, Instant::now());
        join(waiting, async { self.requeue.notify_waiters() })
            .await
            .0
    }

    /// Joins the queue for memory. While it waits, it evicts unused values, and eventually pinned
    /// ones.
    async fn wait_for_memory(&self, bytes: u64, started: Instant) -> Option<OwnedSemaphorePermit> {
        if let Some(memory) = self.try_reserve(bytes) {
            return Some(memory);
        }
        let acquire = Arc::clone(&self.memory).acquire_many_owned(self.units(bytes));
        let mut acquire = std::pin::pin!(acquire);
        loop {
            if let Ok(memory) = tokio::time::timeout(EVICTION_INTERVAL, &mut acquire).await {
                return memory.ok();
            }
            // Reads that were running have finished, and their values must not stay cached.
            while self
                .update_cache(|cache| cache.evict_oldest(Pinned::Kept))
                .is_some()
            {}
            if started.elapsed() >= WAIT_FOR_PINS {
                self.update_cache(|cache| cache.evict_oldest(Pinned::Evicted));
            }
        }
    }

    /// Retries the read until the value arrives, is lost, or is no longer wanted.
    pub(super) async fn run(
        &self,
        wanted: &WantedValue,
        key: ValueKey,
        read: &Arc<ReadState>,
        mut memory: Option<OwnedSemaphorePermit>,
    ) {
        let source = match self.sources.get(wanted.store) {
            Ok(source) => source,
            Err(failure) => return self.give_up(wanted, &key, read, failure),
        };
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut missed = None;
        let mut attempts = ValueRead::new(&wanted.ticket, &wanted.place);
        loop {
            while let Some(failure) = source.circuit_breaker.check(&wanted.place, Instant::now()) {
                // Release the memory for other reads while this one waits.
                memory = None;
                read.progress.send(ReadProgress::Again(failure));
                source.circuit_breaker.changed(&wanted.place).await;
                if read.is_abandoned() {
                    self.lock().remove_pending(&key, read);
                    return;
                }
            }
            let needed_bytes = wanted.memory_bytes_with(attempts.object_bytes());
            let reservation = match memory.take() {
                Some(memory) => Some(memory),
                None => self.reserve(needed_bytes).await,
            };
            let Some(reservation) = reservation else {
                return;
            };
            let fetched = self.fetch(source, wanted, read, &mut attempts).await;
            let failure = fetched.as_ref().err();
            source
                .circuit_breaker
                .record(&wanted.place, failure, Instant::now());
            source
                .is_failing
                .store(failure.is_some_and(|failure| !failure.is_loss()), Relaxed);
            let failure = match fetched {
                Ok(ReadAttempt::Intact(value)) => {
                    self.publish(wanted, &key, read, value, reservation);
                    return;
                }
                // The object's memory is reserved anew, because a read that waited for more while
                // holding some could deadlock.
                Ok(ReadAttempt::Resized) => continue,
                Err(failure) => failure,
            };
            drop(reservation);
            wanted.counts.redeem_failed(failure.class);
            if self.end_if_erased(wanted, &key, read) {
                return;
            }
            // A ticket from after the erasure has joined the read.
            let failure = if failure.is_erased() {
                Failure::new(
                    FailureClass::Missing,
                    "NotFound",
                    "the object does not exist",
                )
            } else {
                failure
            };
            let is_lost = match failure.class {
                FailureClass::Corrupt => true,
                FailureClass::Missing if wanted.unverified.is_some() => true,
                FailureClass::Missing | FailureClass::Erased => {
                    let (since, misses) = missed.get_or_insert((Instant::now(), 0u32));
                    *misses = misses.saturating_add(1);
                    *misses >= 2 && read.is_past_grace(wanted.grace, *since)
                }
                FailureClass::Transient | FailureClass::Config => false,
            };
            if is_lost {
                return self.give_up(wanted, &key, read, failure);
            }
            let (failure, jitter) = match failure.class {
                // Half jitter makes each delay longer than the previous one.
                FailureClass::Missing => (within_grace(failure, wanted.grace), Jitter::Half),
                _ => (failure, Jitter::Full),
            };
            read.progress.send(ReadProgress::Again(failure));
            tokio::time::sleep(system::next_delay(&mut backoff, jitter)).await;
            if read.is_abandoned() {
                self.lock().remove_pending(&key, read);
                return;
            }
        }
    }

    /// Postpones the expiry of a cached value if its object still exists.
    pub(super) async fn revalidate(&self, key: &ValueKey) {
        let Ok(source) = self.sources.get(key.store) else {
            return;
        };
        // The object may be erased while the response is in transit.
        let requested = Instant::now();
        let found = source.topics.store().locate(&key.place).await;
        if matches!(found, Ok(Some(_))) {
            self.lock().confirm(key, requested);
        }
    }

    fn give_up(
        &self,
        wanted: &WantedValue,
        key: &ValueKey,
        read: &Arc<ReadState>,
        failure: Failure,
    ) {
        self.lock().mark_lost(key, read, wanted.lost_for);
        read.give_up(failure);
    }

    /// Ends a read if all of its tickets are erased. Tickets join a read under the cache's lock, so
    /// a later one cannot receive this outcome.
    fn end_if_erased(&self, wanted: &WantedValue, key: &ValueKey, read: &Arc<ReadState>) -> bool {
        let mut cache = self.lock();
        let is_erased = read.is_erased();
        if is_erased {
            cache.mark_lost(key, read, wanted.lost_for);
            read.give_up(Failure::erased());
        }
        is_erased
    }

    /// Makes the next attempt to read a value.
    async fn fetch(
        &self,
        source: &Source,
        wanted: &WantedValue,
        read: &ReadState,
        attempts: &mut ValueRead<'_>,
    ) -> Result<ReadAttempt<Bytes>, Failure> {
        let _permit = source.requests.acquire().await;
        let started = Instant::now();
        let store = source.topics.store();
        if let Some(reason) = wanted.unverified {
            return Err(Self::check_unverified(store, &wanted.place, reason).await);
        }
        let value = match attempts.attempt(store).await {
            Ok(ReadAttempt::Intact(object)) => Ok(object.value),
            Ok(ReadAttempt::Resized) => return Ok(ReadAttempt::Resized),
            Err(failure) => Err(source.explain(failure, wanted, read).await),
        };
        let outcome = match &value {
            Ok(_) => StoreOutcome::Ok,
            Err(failure) => failure.class.into(),
        };
        self.metrics.store_request(
            wanted.store,
            StoreOperation::Get,
            outcome,
            started.elapsed(),
        );
        value.map(ReadAttempt::Intact)
    }

    /// Makes one attempt to read a value that no consumer needs yet. A failure is not counted, so
    /// it causes no alert. An object of an unexpected size is left to a needed read, which can wait
    /// for its memory.
    pub(super) async fn fetch_once(&self, wanted: &WantedValue) -> Option<Bytes> {
        let source = self.sources.get(wanted.store).ok()?;
        let _permit = source.requests.try_acquire().ok()?;
        let store = source.topics.store();
        let started = Instant::now();
        let store = store.clone().with_retry_policy(RetryPolicy {
            attempts: 1,
            ..store.retry_policy
        });
        let mut read = ValueRead::new(&wanted.ticket, &wanted.place);
        match read.attempt(&store).await {
            Ok(ReadAttempt::Intact(object)) => {
                self.metrics.store_request(
                    wanted.store,
                    StoreOperation::Get,
                    StoreOutcome::Ok,
                    started.elapsed(),
                );
                Some(object.value)
            }
            Ok(ReadAttempt::Resized) => None,
            Err(failure) => {
                source.is_failing.fetch_or(!failure.is_loss(), Relaxed);
                None
            }
        }
    }

    async fn check_unverified(
        store: &Store,
        place: &ObjectKey,
        reason: TicketVerifyError,
    ) -> Failure {
        let (class, text) = match (store.locate(place).await, reason) {
            (Err(failure), _) => return failure,
            (Ok(None), _) => (
                FailureClass::Missing,
                "the ticket's signature is not valid, and its object does not exist",
            ),
            (Ok(Some(_)), TicketVerifyError::UnknownKey) => (
                FailureClass::Config,
                "the ticket was signed with a key that is not in claim_check.keys: add that key again",
            ),
            (Ok(Some(_)), _) => (
                FailureClass::Config,
                "the ticket's signature does not match the key of that id: if the key's secret was changed, restore \
                 it and add the new secret under a new id",
            ),
        };
        Failure::new(class, reason.label(), text)
    }

    /// Passes a value to its subscribers and caches it. The value owns its memory from here on.
    pub(super) fn publish(
        &self,
        wanted: &WantedValue,
        key: &ValueKey,
        read: &Arc<ReadState>,
        value: Bytes,
        mut memory: OwnedSemaphorePermit,
    ) {
        // Release the memory that was reserved for the compressed object.
        let units = self.units(wanted.ticket.size) as usize;
        if let Some(spare) = memory.num_permits().checked_sub(units) {
            drop(memory.split(spare));
        }
        let value = attach_permit(value, memory);
        let bytes = value.len() as u64;
        read.progress.send(ReadProgress::Here(value));
        self.update_cache(|cache| cache.insert_value(key, read, bytes));
    }
}

/// Adds the reason why consumers wait for a missing object to its failure.
fn within_grace(mut failure: Failure, grace: Duration) -> Failure {
    failure.text = format!(
        "the object is missing, and counts as lost only when its ticket is older than claim_check.grace ({}): {}",
        humantime::format_duration(grace),
        failure.text
    );
    failure
}

impl Source {
    /// Checks whether an object that appears to be lost was erased, or is being looked for in the
    /// wrong store.
    async fn explain(&self, failure: Failure, wanted: &WantedValue, read: &ReadState) -> Failure {
        match failure.class {
            FailureClass::Transient | FailureClass::Config | FailureClass::Erased => {
                return failure;
            }
            FailureClass::Corrupt => {}
            FailureClass::Missing => {
                match self.topics.store().erased_through(&wanted.place).await {
                    Ok(Some(through_ms)) => read.record_erasure(through_ms),
                    Err(unread) if unread.class == FailureClass::Transient => return unread,
                    // Credentials that are limited to the topics' prefixes cannot read the marker.
                    Ok(None) | Err(_) => {}
                }
            }
        }
        if read.is_erased() {
            return Failure::erased();
        }
        let confirmed = self
            .topics
            .confirm_store(&wanted.place, wanted.ticket.at_ms);
        confirmed.await.err().unwrap_or(failure)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.memory.close();
    }
}
