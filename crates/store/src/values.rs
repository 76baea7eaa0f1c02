//! Fetches the originals of tickets: each once for all who ask, kept while there is room, and asked for again for as
//! long as somebody waits for it.
//!
//! Invariants: a value's bytes are taken from a bounded room before it is asked for, and given back when the last of
//! them is gone; what is corrupt is fetched once; what is missing is called lost only past its grace and after two looks
//! at least; a fetch goes on when a response does without it, and serves the next; where the store itself is wrong, one
//! fetch at a time tries it (`hold_off`). A value counts as lost only if the store shows that it held the topic's objects
//! when the ticket was written.

mod hold_off;
mod kept;

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use sizegate_telemetry::{ClaimCounts, ClaimMetrics};
use sizegate_ticket::Class;
use sizegate_ticket::keys::Refuted;
use sizegate_ticket::object_key::ObjectKey;
use sizegate_ticket::open::held;
use sizegate_ticket::ticket::{Digest, Ticket};
use tokio::runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use self::hold_off::HoldOff;
use self::kept::{Entries, Pinned};
use crate::failure::Failure;
use crate::patience::random_share;
use crate::store::Store;
use crate::ticket_topics::TicketTopics;

/// Requests to the store at once: more would only queue there.
const MOST_REQUESTS: usize = 128;
/// What the room is counted in.
const UNIT_BYTES: usize = 1024;
/// The share of the room that values keep which nobody needs at the moment.
const KEPT: usize = 2;
/// After a first failure; twice as much after each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause: what is mended is noticed within this.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
/// A value that nobody has asked for this long is no longer asked for.
const FORGOTTEN: Duration = Duration::from_secs(60);

/// How often the cache is emptied while a reader waits for memory.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

/// A value that a consumer waits for.
#[derive(Debug, Clone)]
pub struct WantedValue {
    /// Its ticket.
    pub ticket: Arc<Ticket>,
    /// Where it is.
    pub place: ObjectKey,
    /// How long after it was written, or first found missing, it may still turn up.
    pub grace: Duration,
    /// For how long it counts as lost, once it is: then it is looked for again, as somebody may have put it back.
    pub lost_for: Duration,
    /// Its topic's counters.
    pub counts: Arc<ClaimCounts>,
    /// Set if the ticket's signature could not be verified. The value is then never read. If the object exists, the
    /// ticket is taken for a real one whose key is missing and stays pending; otherwise it is reported as lost.
    pub unverified: Option<Refuted>,
}

/// How long a read waits for memory before it evicts pinned values.
const WAIT_FOR_PINS: Duration = Duration::from_secs(2);

/// Two tickets with the same key have the same value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ValueKey {
    place: ObjectKey,
    sha256: Digest,
    size: u64,
    object_bytes: Option<u64>,
    is_verified: bool,
}

/// How far a value has come.
#[derive(Debug, Clone)]
pub enum Progress {
    /// It is asked for.
    Begun,
    /// That failed, and it is asked for again.
    Again(Failure),
    /// Here it is.
    Here(Bytes),
    /// It cannot be had: missing or corrupt.
    Lost(Failure),
}

/// Waits for a value.
#[derive(Debug, Clone)]
pub struct Waiting {
    progress: watch::Receiver<Progress>,
    is_collected: Arc<AtomicBool>,
    pins: Weak<()>,
}

/// Keeps a value cached for a consumer's next request, unless other reads cannot proceed without its memory.
#[derive(Debug)]
pub struct ValuePin {
    _counted: Arc<()>,
}

impl Waiting {
    /// Pins the value, unless it has already been evicted.
    pub fn pin(&self) -> Option<ValuePin> {
        self.pins.upgrade().map(|_counted| ValuePin { _counted })
    }

    /// As far as it is now.
    pub fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// The last failure, while it is asked for again.
    pub fn failing(&self) -> Option<Failure> {
        match &*self.progress.borrow() {
            Progress::Again(failure) => Some(failure.clone()),
            _ => None,
        }
    }

    /// The value, or why there will be none; waits for as long as that takes.
    ///
    /// # Errors
    /// It is lost, or nobody asks for it any more.
    pub async fn outcome(&mut self) -> Result<Bytes, Failure> {
        let is_over =
            |progress: &Progress| matches!(progress, Progress::Here(_) | Progress::Lost(_));
        match self.progress.wait_for(is_over).await.as_deref() {
            Ok(Progress::Here(value)) => {
                self.is_collected.store(true, Ordering::Relaxed);
                Ok(value.clone())
            }
            Ok(Progress::Lost(failure)) => Err(failure.clone()),
            _ => Err(Failure::stopped("nobody asks any more")),
        }
    }
}

/// Somebody's work on one value.
#[derive(Debug)]
struct Work {
    progress: watch::Sender<Progress>,
    asked_at: Mutex<Instant>,
    /// A response has taken the value.
    is_collected: Arc<AtomicBool>,
    /// The timestamp of the newest ticket that waits for the value. A value can be uploaded again after it was lost, so
    /// only this ticket's grace period counts.
    newest_ticket_ms: AtomicU64,
    /// Has one more reference than there are pins.
    pins: Arc<()>,
}

impl Work {
    /// Adds a ticket to those that wait. Returns `false` if the value was declared lost for older tickets only.
    fn admits(&self, ticket: &Ticket) -> bool {
        let at_ms = ticket.at_ms.unwrap_or(0);
        let is_newer = at_ms > self.newest_ticket_ms.fetch_max(at_ms, Ordering::Relaxed);
        !(is_newer && matches!(&*self.progress.borrow(), Progress::Lost(_)))
    }

    /// Returns whether the grace period is over. It runs from the newest ticket's timestamp or, if that is absent or in
    /// the future, from `missed_at`.
    fn is_past(&self, grace: Duration, missed_at: Instant) -> bool {
        let age = NonZeroU64::new(self.newest_ticket_ms.load(Ordering::Relaxed))
            .and_then(|at_ms| UNIX_EPOCH.checked_add(Duration::from_millis(at_ms.get())))
            .and_then(|at| SystemTime::now().duration_since(at).ok());
        age.unwrap_or_default().max(missed_at.elapsed()) >= grace
    }

    fn touch(&self) {
        *self.asked_at.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn is_forgotten(&self) -> bool {
        let asked_at = *self.asked_at.lock().unwrap_or_else(PoisonError::into_inner);
        asked_at.elapsed() >= FORGOTTEN
    }

    fn waiting(&self) -> Waiting {
        self.touch();
        Waiting {
            progress: self.progress.subscribe(),
            is_collected: Arc::clone(&self.is_collected),
            pins: Arc::downgrade(&self.pins),
        }
    }
}

/// All of them.
pub struct Values {
    inner: Arc<Inner>,
    runtime: runtime::Handle,
}

struct Inner {
    store: Store,
    topics: Arc<TicketTopics>,
    metrics: Arc<ClaimMetrics>,
    requests: Semaphore,
    room: Arc<Semaphore>,
    room_units: u32,
    kept: Mutex<Entries>,
    hold_off: HoldOff,
}

impl Values {
    /// Values that take at most `bytes` together, but for a single one that is larger.
    pub(crate) fn new(
        store: Store,
        topics: Arc<TicketTopics>,
        metrics: Arc<ClaimMetrics>,
        runtime: runtime::Handle,
        bytes: usize,
    ) -> Self {
        let units = bytes.checked_div(UNIT_BYTES).unwrap_or(0);
        let room_units = u32::try_from(units).unwrap_or(u32::MAX).clamp(1, 1 << 28);
        let most_kept = bytes.checked_div(KEPT).unwrap_or(0) as u64;
        Self {
            inner: Arc::new(Inner {
                store,
                topics,
                metrics,
                requests: Semaphore::new(MOST_REQUESTS),
                room: Arc::new(Semaphore::new(room_units as usize)),
                room_units,
                kept: Mutex::new(Entries::new(most_kept)),
                hold_off: HoldOff::default(),
            }),
            runtime,
        }
    }

    /// Bytes of the whole room.
    pub fn room_bytes(&self) -> u64 {
        u64::from(self.inner.room_units).saturating_mul(UNIT_BYTES as u64)
    }

    /// Room for bytes that are no value, such as what a batch is uncompressed; at once or not at all.
    pub fn try_room(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.inner.try_room(bytes)
    }

    /// The same, in turn.
    pub async fn room(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.inner.room(bytes).await
    }

    /// Evicts cached values above the cache's share, now that a response has collected its values.
    pub fn trim(&self) {
        self.inner.update_cache(Entries::trim);
    }

    /// What was found out about a lost value has had its consequence: whoever asks next has it looked for again, as its
    /// object may be put back.
    pub fn forget_lost(&self, wanted: &WantedValue) {
        self.inner.lock().forget_lost(&wanted.key());
    }

    /// Asks for a value, or joins those who do. `None`: there is no room for it now, and it was not a `must`: one that
    /// must be had waits for room in turn.
    pub fn begin(&self, wanted: &WantedValue, must: bool) -> Option<Waiting> {
        let key = wanted.key();
        let mut kept = self.inner.lock();
        match kept.find(&key) {
            Some(work) if work.admits(&wanted.ticket) => {
                if matches!(&*work.progress.borrow(), Progress::Here(_)) {
                    self.inner.metrics.cache_hits.inc();
                }
                return Some(work.waiting());
            }
            Some(_) => kept.forget_lost(&key),
            None => {}
        }
        drop(kept);
        let room = self.inner.try_room(wanted.room_bytes());
        if room.is_none() && !must {
            return None;
        }
        let mut kept = self.inner.lock();
        // Somebody may have been as quick.
        if let Some(work) = kept.find(&key).filter(|work| work.admits(&wanted.ticket)) {
            return Some(work.waiting());
        }
        let work = Arc::new(Work {
            progress: watch::Sender::new(Progress::Begun),
            asked_at: Mutex::new(Instant::now()),
            is_collected: Arc::default(),
            pins: Arc::default(),
            newest_ticket_ms: AtomicU64::new(wanted.ticket.at_ms.unwrap_or(0)),
        });
        kept.begin(key.clone(), Arc::clone(&work));
        drop(kept);
        let waiting = work.waiting();
        let inner = Arc::clone(&self.inner);
        let wanted = wanted.clone();
        self.runtime.spawn(async move {
            inner.work(&wanted, key, &work, room).await;
        });
        Some(waiting)
    }
}

impl WantedValue {
    fn key(&self) -> ValueKey {
        ValueKey {
            place: self.place.clone(),
            sha256: self.ticket.sha256,
            size: self.ticket.size,
            object_bytes: self.ticket.object_bytes,
            is_verified: self.unverified.is_none(),
        }
    }

    /// Returns the size of the value that will be read; nothing is read for an unverified ticket.
    pub fn value_bytes(&self) -> u64 {
        self.unverified.map_or(self.ticket.size, |_| 0)
    }

    /// Returns the memory for the value and, if that is stored compressed, for its object.
    fn room_bytes(&self) -> u64 {
        let object_bytes = self.ticket.object_bytes.unwrap_or(0);
        let value_bytes = self.value_bytes();
        value_bytes.saturating_add(object_bytes.min(value_bytes))
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn units(&self, bytes: u64) -> u32 {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES as u64)).unwrap_or(u32::MAX);
        units.clamp(1, self.room_units)
    }

    /// Values that nobody needs go first.
    fn try_room(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let units = self.units(bytes);
        loop {
            if let Ok(room) = Arc::clone(&self.room).try_acquire_many_owned(units) {
                return Some(room);
            }
            self.update_cache(|kept| kept.give_up_oldest(Pinned::Kept))?;
        }
    }

    /// Changes the cache and returns what was evicted, so that the caller drops it outside the lock.
    fn update_cache<T>(&self, change: impl FnOnce(&mut Entries) -> T) -> T {
        let mut kept = self.lock();
        let evicted = change(&mut kept);
        self.metrics.cache_bytes.set(kept.bytes());
        evicted
    }

    async fn room(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        if let Some(room) = self.try_room(bytes) {
            return Some(room);
        }
        let waiting = Arc::clone(&self.room).acquire_many_owned(self.units(bytes));
        let mut waiting = std::pin::pin!(waiting);
        let began = Instant::now();
        loop {
            if let Ok(room) = tokio::time::timeout(EVICTION_INTERVAL, &mut waiting).await {
                return room.ok();
            }
            // Reads that were running have finished, and their values must not stay cached.
            while self
                .update_cache(|kept| kept.give_up_oldest(Pinned::Kept))
                .is_some()
            {}
            if began.elapsed() >= WAIT_FOR_PINS {
                self.update_cache(|kept| kept.give_up_oldest(Pinned::Evicted));
            }
        }
    }

    /// Asks until it is here, lost, or wanted by nobody.
    async fn work(
        &self,
        wanted: &WantedValue,
        key: ValueKey,
        work: &Arc<Work>,
        mut room: Option<OwnedSemaphorePermit>,
    ) {
        let mut pause = FIRST_PAUSE;
        let mut missed = None;
        loop {
            while let Some(failure) = self.hold_off.waits(&wanted.place, Instant::now()) {
                // Others may need it meanwhile.
                room = None;
                work.progress.send_replace(Progress::Again(failure));
                self.hold_off.changed(&wanted.place).await;
                if work.is_forgotten() {
                    self.lock().forget(&key, work);
                    return;
                }
            }
            let taken = match room.take() {
                Some(room) => Some(room),
                None => self.room(wanted.room_bytes()).await,
            };
            let Some(taken) = taken else {
                return;
            };
            let fetched = self.fetch(wanted).await;
            self.hold_off
                .tell(&wanted.place, fetched.as_ref().err(), Instant::now());
            let failure = match fetched {
                Ok(value) => {
                    self.here(wanted, &key, work, value, taken);
                    return;
                }
                Err(failure) => failure,
            };
            drop(taken);
            wanted.counts.redeem_failed(failure.class.label());
            let is_lost = match failure.class {
                Class::Corrupt => true,
                Class::Missing if wanted.unverified.is_some() => true,
                Class::Missing => {
                    let (since, looks) = missed.get_or_insert((Instant::now(), 0u32));
                    *looks = looks.saturating_add(1);
                    *looks >= 2 && work.is_past(wanted.grace, *since)
                }
                Class::Transient | Class::Config => false,
            };
            if is_lost {
                self.lock().lost(&key, work, wanted.lost_for);
                work.progress.send_replace(Progress::Lost(failure));
                return;
            }
            let share = match failure.class {
                // Each pause longer than the one before it.
                Class::Missing => 0.5 + random_share() / 2.0,
                _ => random_share(),
            };
            work.progress.send_replace(Progress::Again(failure));
            tokio::time::sleep(pause.mul_f64(share)).await;
            pause = pause.saturating_mul(2).min(LONGEST_PAUSE);
            if work.is_forgotten() {
                self.lock().forget(&key, work);
                return;
            }
        }
    }

    async fn fetch(&self, wanted: &WantedValue) -> Result<Bytes, Failure> {
        let _turn = self.requests.acquire().await;
        let began = Instant::now();
        if let Some(why) = wanted.unverified {
            return Err(self.look_for_unverified(&wanted.place, why).await);
        }
        let mut value = self.store.value(&wanted.ticket, &wanted.place).await;
        if let Err(Failure {
            class: Class::Missing | Class::Corrupt,
            ..
        }) = value
        {
            let confirmed = self
                .topics
                .confirm_store(&wanted.place, wanted.ticket.at_ms);
            value = confirmed.await.and(value);
        }
        let outcome = match &value {
            Ok(_) => "ok",
            Err(failure) => failure.class.label(),
        };
        self.metrics.store_request("get", outcome, began.elapsed());
        value
    }

    async fn look_for_unverified(&self, place: &ObjectKey, why: Refuted) -> Failure {
        let (class, text) = match (self.store.look(place).await, why) {
            (Err(failure), _) => return failure,
            (Ok(None), _) => (
                Class::Missing,
                "the ticket's signature is not valid, and its object does not exist",
            ),
            (Ok(Some(_)), Refuted::UnknownKey) => (
                Class::Config,
                "the ticket was signed with a key that is not in claim_check.keys: add that key again",
            ),
            (Ok(Some(_)), _) => (
                Class::Config,
                "the ticket's signature does not match the key of that id: if the key's secret was changed, restore \
                 it and add the new secret under a new id",
            ),
        };
        Failure::new(class, why.label(), text)
    }

    fn here(
        &self,
        wanted: &WantedValue,
        key: &ValueKey,
        work: &Arc<Work>,
        value: Bytes,
        mut room: OwnedSemaphorePermit,
    ) {
        // The object is gone where it was another.
        let units = self.units(wanted.ticket.size) as usize;
        if let Some(spare) = room.num_permits().checked_sub(units) {
            drop(room.split(spare));
        }
        let value = held(value, room);
        let bytes = value.len() as u64;
        work.progress.send_replace(Progress::Here(value));
        self.update_cache(|kept| kept.keep(key, work, bytes));
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.room.close();
    }
}

#[cfg(test)]
mod tests {
    use sizegate_ticket::object_key::{Layout, Namespace};
    use sizegate_ticket::ticket::ObjectForm;

    use super::*;

    const MIB: usize = 1024 * 1024;
    const LIMIT: Duration = Duration::from_secs(60);

    struct Fixture {
        store: Store,
        values: Values,
        folder: tempfile::TempDir,
    }

    impl Fixture {
        fn with_room(bytes: usize) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let uri = format!("file://{}", folder.path().display());
            let store = Store::open(&uri.parse().unwrap(), &[]).unwrap();
            let topics = Arc::new(TicketTopics::new(store.clone()));
            let metrics = Arc::new(ClaimMetrics::new(1));
            let runtime = runtime::Handle::current();
            Self {
                values: Values::new(store.clone(), topics, metrics, runtime, bytes),
                store,
                folder,
            }
        }

        async fn stored(&self, bytes: usize) -> WantedValue {
            let value = Bytes::from(vec![7; bytes]);
            let (sha256, form) = (Digest::of(&value), ObjectForm::Plain);
            let namespace = Namespace::new("file:///claims", "c");
            let place = namespace.place("t", Layout::Content, form, &sha256, SystemTime::now());
            self.store.put(&place, &value, LIMIT).await.unwrap();
            let ticket = Ticket {
                uri: namespace.uri(&place),
                sha256,
                size: bytes as u64,
                content_type: String::new(),
                at_ms: None,
                form,
                object_bytes: None,
            };
            WantedValue {
                ticket: Arc::new(ticket),
                place,
                grace: LIMIT,
                lost_for: LIMIT,
                counts: Arc::default(),
                unverified: None,
            }
        }
    }

    #[tokio::test]
    async fn a_large_value_does_not_wait_behind_values_that_were_cached_after_it() {
        let fixture = Fixture::with_room(4 * MIB);
        let (small, large) = (fixture.stored(2 * MIB).await, fixture.stored(3 * MIB).await);
        let mut small = fixture.values.begin(&small, false).unwrap();
        let mut large = fixture.values.begin(&large, true).unwrap();
        assert_eq!(small.outcome().await.unwrap().len(), 2 * MIB);
        drop(small);
        let large = tokio::time::timeout(LIMIT, large.outcome()).await;
        assert_eq!(large.unwrap().unwrap().len(), 3 * MIB);
    }

    #[tokio::test]
    async fn a_value_that_is_uploaded_again_is_not_lost_for_its_new_ticket() {
        let fixture = Fixture::with_room(4 * MIB);
        let written_at = |wanted: WantedValue, at_ms| WantedValue {
            ticket: Arc::new(Ticket {
                at_ms: Some(at_ms),
                ..Ticket::clone(&wanted.ticket)
            }),
            ..wanted
        };
        let old = written_at(fixture.stored(1024).await, 1);
        let object = fixture.folder.path().join(old.place.key());
        std::fs::write(&object, "damaged").unwrap();
        let lost = fixture.values.begin(&old, true).unwrap().outcome().await;
        assert_eq!(lost.unwrap_err().class, Class::Corrupt);

        std::fs::remove_file(object).unwrap();
        let new = written_at(fixture.stored(1024).await, 2);
        let value = fixture.values.begin(&new, true).unwrap().outcome().await;
        assert_eq!(value.unwrap().len(), 1024);
    }

    #[tokio::test]
    async fn a_pinned_value_is_evicted_only_for_a_read_that_cannot_proceed() {
        let fixture = Fixture::with_room(4 * MIB);
        let (pinned, other) = (fixture.stored(2 * MIB).await, fixture.stored(3 * MIB).await);
        let mut waiting = fixture.values.begin(&pinned, true).unwrap();
        let _pin = waiting.pin().unwrap();
        waiting.outcome().await.unwrap();
        drop(waiting);
        fixture.values.trim();
        assert!(fixture.values.begin(&other, false).is_none());
        assert_eq!(fixture.values.inner.lock().bytes(), 2 * MIB as u64);

        let mut other = fixture.values.begin(&other, true).unwrap();
        let other = tokio::time::timeout(LIMIT, other.outcome()).await;
        assert_eq!(other.unwrap().unwrap().len(), 3 * MIB);
    }

    #[tokio::test]
    async fn a_value_too_large_for_the_cache_is_kept_until_a_response_collects_it() {
        let fixture = Fixture::with_room(4 * MIB);
        let wanted = fixture.stored(3 * MIB).await;
        let mut first = fixture.values.begin(&wanted, true).unwrap();
        let arrived = first
            .progress
            .wait_for(|now| matches!(now, Progress::Here(_)));
        drop(arrived.await.unwrap());
        drop(first);
        let mut second = fixture.values.begin(&wanted, true).unwrap();
        assert!(matches!(second.progress(), Progress::Here(_)));
        second.outcome().await.unwrap();
        fixture.values.trim();
        assert_eq!(fixture.values.inner.lock().bytes(), 0);
    }
}
