//! Tests of reading, caching and evicting values.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use sizegate_ticket::{Digest, FailureClass, KeyLayout, Namespace, ObjectForm, Ticket};

use super::*;

const MIB: usize = 1024 * 1024;
const LIMIT: Duration = Duration::from_secs(60);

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
        let topics = Arc::new(TicketTopics::new(store.clone()));
        let metrics = Arc::new(ClaimMetrics::new(1));
        let runtime = runtime::Handle::current();
        Self {
            values: ValueReader::new(store.clone(), topics, metrics, runtime, bytes),
            store,
            folder,
        }
    }

    async fn stored(&self, bytes: usize) -> WantedValue {
        let value = Bytes::from(vec![7; bytes]);
        let (sha256, form) = (Digest::of(&value), ObjectForm::Plain);
        let namespace = Namespace::new("file:///claims", "c");
        let place =
            namespace.key_for_value("t", KeyLayout::Content, form, &sha256, SystemTime::now());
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
    let fixture = Fixture::with_memory(4 * MIB);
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
    let fixture = Fixture::with_memory(4 * MIB);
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
    assert_eq!(lost.unwrap_err().class, FailureClass::Corrupt);

    std::fs::remove_file(object).unwrap();
    let new = written_at(fixture.stored(1024).await, 2);
    let value = fixture.values.begin(&new, true).unwrap().outcome().await;
    assert_eq!(value.unwrap().len(), 1024);
}

#[tokio::test]
async fn a_pinned_value_is_evicted_only_for_a_read_that_cannot_proceed() {
    let fixture = Fixture::with_memory(4 * MIB);
    let (pinned, other) = (fixture.stored(2 * MIB).await, fixture.stored(3 * MIB).await);
    let mut subscription = fixture.values.begin(&pinned, true).unwrap();
    let _pin = subscription.pin().unwrap();
    subscription.outcome().await.unwrap();
    drop(subscription);
    fixture.values.trim();
    assert!(fixture.values.begin(&other, false).is_none());
    assert_eq!(fixture.values.reader.lock().bytes(), 2 * MIB as u64);

    let mut other = fixture.values.begin(&other, true).unwrap();
    let other = tokio::time::timeout(LIMIT, other.outcome()).await;
    assert_eq!(other.unwrap().unwrap().len(), 3 * MIB);
}

#[tokio::test]
async fn a_value_too_large_for_the_cache_is_kept_until_a_response_collects_it() {
    let fixture = Fixture::with_memory(4 * MIB);
    let wanted = fixture.stored(3 * MIB).await;
    let mut first = fixture.values.begin(&wanted, true).unwrap();
    let arrived = first
        .progress
        .wait_for(|now| matches!(now, ReadProgress::Here(_)));
    drop(arrived.await.unwrap());
    drop(first);
    let mut second = fixture.values.begin(&wanted, true).unwrap();
    assert!(matches!(second.progress(), ReadProgress::Here(_)));
    second.outcome().await.unwrap();
    fixture.values.trim();
    assert_eq!(fixture.values.reader.lock().bytes(), 0);
}
