//! Tests of reading, caching and evicting values.

mod ahead;

use std::assert_matches;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::{compress, random};
use sizegate_ticket::{Digest, FailureClass, KeyLayout, Namespace, ObjectForm, StoreKind, Ticket};

use super::*;
use crate::markers::unix_millis;
use crate::store::Store;

const MIB: usize = 1024 * 1024;
const LIMIT: Duration = Duration::from_mins(1);

struct Fixture {
    store: Store,
    values: ValueReader,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn with_memory(bytes: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let uri = format!("file://{}", folder.path().display());
        let store = Store::open(&uri.parse().unwrap(), &[]).unwrap();
        let topics = Stores::new(
            Arc::new(TicketTopics::new(StoreKind::Age, store.clone())),
            None,
        );
        let metrics = Arc::new(ClaimMetrics::new(1));
        let runtime = runtime::Handle::current();
        Self {
            values: ValueReader::new(&topics, metrics, runtime, bytes),
            store,
            folder,
        }
    }

    async fn stored(&self, bytes: usize) -> WantedValue {
        let value = Bytes::from(vec![7; bytes]);
        self.stored_as(&value, ObjectForm::Plain, &value).await
    }

    async fn stored_as(&self, value: &[u8], form: ObjectForm, object: &Bytes) -> WantedValue {
        let sha256 = Digest::of(value);
        let namespace = Namespace::new("file:///claims", "c");
        let place =
            namespace.key_for_value("t", KeyLayout::Content, form, &sha256, SystemTime::now());
        self.store.put(&place, object, LIMIT).await.unwrap();
        let ticket = Ticket {
            uri: namespace.uri(&place),
            sha256,
            size: value.len() as u64,
            content_type: String::new(),
            at_ms: None,
            form,
            object_bytes: (form == ObjectForm::Zstd).then_some(object.len() as u64),
        };
        WantedValue {
            ticket: Arc::new(ticket),
            store: StoreKind::Age,
            place,
            grace: LIMIT,
            lost_for: LIMIT,
            counts: Arc::default(),
            unverified: None,
        }
    }
}

fn written_at(wanted: WantedValue, at_ms: u64) -> WantedValue {
    WantedValue {
        ticket: Arc::new(Ticket {
            at_ms: Some(at_ms),
            ..Ticket::clone(&wanted.ticket)
        }),
        ..wanted
    }
}

#[tokio::test]
async fn a_cached_value_expires_even_if_it_is_pinned_and_in_use() {
    let fixture = Fixture::with_memory(4 * MIB);
    let used = fixture.stored(1024).await;
    let idle = fixture.stored(2048).await;
    let before = Instant::now();
    let mut pins = Vec::new();
    for wanted in [&used, &idle] {
        let pending = fixture.values.begin(wanted, true).unwrap();
        pending.outcome().await.unwrap();
        pins.push(pending.pin().unwrap());
    }
    let mut cache = fixture.values.reader.lock();
    let expiry = Instant::now() + MAX_CACHE_AGE;
    assert!(cache.evict_expired(before + MAX_CACHE_AGE).is_empty());
    assert!(cache.find(&used.key(), before + MAX_CACHE_AGE).is_some());
    assert!(cache.find(&used.key(), expiry).is_none());
    assert_eq!(cache.bytes(), 2048);
    assert_eq!((cache.evict_expired(expiry).len(), cache.bytes()), (1, 0));
}

#[tokio::test]
async fn a_pinned_value_stays_cached_only_while_its_object_exists() {
    let fixture = Fixture::with_memory(4 * MIB);
    let kept = fixture.stored(1024).await;
    let deleted = fixture.stored(2048).await;
    let unpinned = fixture.stored(4096).await;
    let mut pins = Vec::new();
    for wanted in [&kept, &deleted, &unpinned] {
        let pending = fixture.values.begin(wanted, true).unwrap();
        pending.outcome().await.unwrap();
        pins.push(pending.pin().unwrap());
    }
    drop(pins.pop());
    let reader = &fixture.values.reader;
    let expiry = Instant::now() + MAX_CACHE_AGE;
    fixture.store.delete(&deleted.place).await.unwrap();
    let due = reader.lock().due_for_revalidation(expiry);
    assert_eq!(due.len(), pins.len());
    for key in &due {
        reader.revalidate(key).await;
    }
    let mut cache = reader.lock();
    assert!(cache.find(&kept.key(), expiry).is_some());
    assert!(cache.find(&deleted.key(), expiry).is_none());
    assert!(cache.find(&unpinned.key(), expiry).is_none());
}

#[tokio::test]
async fn an_erasure_covers_earlier_tickets_but_not_a_later_loss() {
    let fixture = Fixture::with_memory(4 * MIB);
    let old = written_at(fixture.stored(1024).await, unix_millis(SystemTime::now()));
    let store = &fixture.store;
    let key = &old.place;
    assert!(store.copy(key, &key.in_trash()).await.unwrap());
    // The signature does not cover a ticket's timestamp, so it can be forged. A far-future
    // timestamp must not make the erasure apply to all future tickets.
    let outcome = store.erase(key, Some(u64::MAX)).await.unwrap();
    assert!(outcome.had_object && outcome.had_trash_copy && !outcome.is_written_again);
    assert_eq!(store.locate(key).await.unwrap(), None);
    let through_ms = store.erased_through(key).await.unwrap().unwrap();
    assert!(through_ms < unix_millis(SystemTime::now() + Duration::from_hours(1)));

    // The three tickets share one read.
    let wanted = [through_ms + 1, through_ms, through_ms - 1].map(|at_ms| WantedValue {
        grace: Duration::ZERO,
        ..written_at(old.clone(), at_ms)
    });
    let pending = wanted
        .each_ref()
        .map(|wanted| fixture.values.begin(wanted, true).unwrap());
    for ((wanted, pending), is_erased) in wanted.iter().zip(pending).zip([false, true, true]) {
        assert_eq!(pending.outcome().await.unwrap_err().is_erased(), is_erased);
        assert_eq!(store.is_erased(&wanted.ticket, key).await, Ok(is_erased));
    }
}

#[tokio::test]
async fn an_erased_value_needs_no_grace_period_and_can_be_stored_again() {
    let fixture = Fixture::with_memory(4 * MIB);
    let old = WantedValue {
        grace: Duration::MAX,
        ..written_at(fixture.stored(1024).await, unix_millis(SystemTime::now()))
    };
    fixture.store.erase(&old.place, None).await.unwrap();
    let erased = fixture.values.begin(&old, true).unwrap().outcome().await;
    assert_eq!(erased.unwrap_err().class.label(), "erased");

    let new = written_at(
        fixture.stored(1024).await,
        unix_millis(SystemTime::now()) + 1,
    );
    let value = fixture.values.begin(&new, true).unwrap().outcome().await;
    assert_eq!(value.unwrap().len(), 1024);

    let namespace = Namespace::new("file:///claims", "c");
    assert!(Namespace::is_marker(old.place.erasure_marker().key()));
    assert_eq!(fixture.store.used_keys(&namespace).await.unwrap(), []);
    let topics = fixture.store.ticket_topics(&namespace).await.unwrap();
    assert_eq!(Vec::from_iter(topics), ["t"]);
}

#[tokio::test]
async fn a_large_value_does_not_wait_behind_values_that_were_cached_after_it() {
    let fixture = Fixture::with_memory(4 * MIB);
    let small = fixture.stored(2 * MIB).await;
    let large = fixture.stored(3 * MIB).await;
    let small = fixture.values.begin(&small, false).unwrap();
    let large = fixture.values.begin(&large, true).unwrap();
    assert_eq!(small.outcome().await.unwrap().len(), 2 * MIB);
    drop(small);
    let large = tokio::time::timeout(LIMIT, large.outcome()).await;
    assert_eq!(large.unwrap().unwrap().len(), 3 * MIB);
}

#[tokio::test]
async fn a_value_that_is_uploaded_again_is_not_lost_for_its_new_ticket() {
    let fixture = Fixture::with_memory(4 * MIB);
    let old = written_at(fixture.stored(1024).await, 1);
    let object = fixture.folder.path().join(old.place.key());
    std::fs::write(&object, "damaged").unwrap();
    let lost = fixture.values.begin(&old, true).unwrap().outcome().await;
    assert_eq!(lost.unwrap_err().class, FailureClass::Corrupt);

    std::fs::remove_file(object).unwrap();
    let new = written_at(fixture.stored(1024).await, 2);
    let value = fixture.values.begin(&new, true).unwrap().outcome().await;
    assert_eq!(value.unwrap().len(), 1024);
}

#[tokio::test]
async fn a_pinned_value_is_evicted_only_for_a_read_that_cannot_proceed() {
    let fixture = Fixture::with_memory(4 * MIB);
    let pinned = fixture.stored(2 * MIB).await;
    let other = fixture.stored(3 * MIB).await;
    let subscription = fixture.values.begin(&pinned, true).unwrap();
    let _pin = subscription.pin().unwrap();
    subscription.outcome().await.unwrap();
    drop(subscription);
    fixture.values.trim();
    assert!(fixture.values.begin(&other, false).is_none());
    assert_eq!(fixture.values.reader.lock().bytes(), 2 * MIB as u64);

    let other = fixture.values.begin(&other, true).unwrap();
    let other = tokio::time::timeout(LIMIT, other.outcome()).await;
    assert_eq!(other.unwrap().unwrap().len(), 3 * MIB);
}

#[tokio::test]
async fn a_value_too_large_for_the_cache_is_kept_until_a_response_collects_it() {
    let fixture = Fixture::with_memory(4 * MIB);
    let wanted = fixture.stored(3 * MIB).await;
    let first = fixture.values.begin(&wanted, true).unwrap();
    let arrived = first
        .progress
        .wait_for(|now| matches!(now, ReadProgress::Here(_)).then_some(()));
    arrived.await.unwrap();
    drop(first);
    let second = fixture.values.begin(&wanted, true).unwrap();
    assert_matches!(second.progress(), ReadProgress::Here(_));
    second.outcome().await.unwrap();
    fixture.values.trim();
    assert_eq!(fixture.values.reader.lock().bytes(), 0);
}

#[tokio::test]
async fn an_object_that_is_larger_than_its_ticket_says_is_read_only_with_memory_for_it() {
    let fixture = Fixture::with_memory(4 * MIB);
    let value = [random(MIB / 2, 1), vec![0; MIB / 2]].concat();
    let object = compress(Codec::Zstd, &value).into();
    let mut wanted = fixture.stored_as(&value, ObjectForm::Zstd, &object).await;
    Arc::make_mut(&mut wanted.ticket).object_bytes = Some(1);
    // The rest of the pool holds the value and the object that the ticket declares, but not the
    // real object.
    let others = fixture.values.try_reserve(11 * MIB as u64 / 4).unwrap();
    let pending = fixture.values.begin(&wanted, false).unwrap();
    // A read that waits takes all memory that is free.
    while fixture.values.reader.reserve_free(1).is_some() {
        assert_matches!(pending.progress(), ReadProgress::Begun);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_matches!(pending.progress(), ReadProgress::Begun);
    drop(others);
    assert!(pending.outcome().await.unwrap() == value);
    assert!(fixture.values.reader.reserve_free(3 * MIB as u64).is_some());
}
