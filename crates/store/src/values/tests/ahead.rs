//! Tests of reading values ahead.

use super::*;

/// Returns `count` stored values of about `bytes` each.
async fn stored(fixture: &Fixture, count: usize, bytes: usize) -> Vec<WantedValue> {
    let mut values = Vec::new();
    for n in 0..count {
        values.push(fixture.stored(bytes - n).await);
    }
    values
}

/// Waits until the read ahead of this value has ended.
async fn settle(fixture: &Fixture, wanted: &WantedValue) {
    let is_pending = || {
        let read = fixture
            .values
            .reader
            .lock()
            .find(&wanted.key(), Instant::now());
        read.is_some_and(|read| matches!(*read.progress.borrow(), ReadProgress::Begun))
    };
    while is_pending() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_value_that_was_read_ahead_is_served_without_the_store_until_it_expires() {
    let fixture = Fixture::with_memory(4 * MIB);
    let values = stored(&fixture, 2, 1024).await;
    for wanted in &values {
        assert!(fixture.values.read_ahead(wanted));
        settle(&fixture, wanted).await;
        fixture.store.delete(&wanted.place).await.unwrap();
    }
    let pending = fixture.values.begin(&values[0], false).unwrap();
    assert_eq!(pending.outcome().await.unwrap().len(), 1024);
    let mut cache = fixture.values.reader.lock();
    assert!(
        cache
            .find(&values[1].key(), Instant::now() + MAX_CACHE_AGE)
            .is_none()
    );
    assert_eq!(cache.unclaimed.bytes(), 0);
}

#[tokio::test]
async fn reading_ahead_takes_at_most_a_quarter_of_the_memory() {
    let fixture = Fixture::with_memory(4 * MIB);
    let fills = fixture.stored(MIB).await;
    let exceeds = fixture.stored(MIB + 1).await;
    assert!(!fixture.values.read_ahead(&exceeds));
    assert!(fixture.values.read_ahead(&fills));
    assert!(!fixture.values.read_ahead(&fixture.stored(1).await));
}

#[tokio::test]
async fn a_needed_read_takes_the_memory_of_a_pending_or_finished_read_ahead_at_once() {
    for has_arrived in [false, true] {
        let fixture = Fixture::with_memory(4 * MIB);
        let ahead = fixture.stored(MIB).await;
        let needed = fixture.stored(4 * MIB).await;
        assert!(fixture.values.read_ahead(&ahead));
        if has_arrived {
            settle(&fixture, &ahead).await;
        }
        let pending = fixture.values.begin(&needed, false).unwrap();
        assert_eq!(pending.outcome().await.unwrap().len(), 4 * MIB);
        drop(pending);
        fixture.values.trim();
        assert!(!fixture.values.reader.lock().contains(&ahead.key()));
        assert!(!fixture.values.read_ahead(&ahead), "reading ahead pauses");
    }
}

#[tokio::test]
async fn a_value_that_was_delivered_is_evicted_before_one_that_was_read_ahead() {
    let fixture = Fixture::with_memory(4 * MIB);
    let ahead = fixture.stored(MIB).await;
    let delivered = fixture.stored(2 * MIB).await;
    assert!(fixture.values.read_ahead(&ahead));
    settle(&fixture, &ahead).await;
    let pending = fixture.values.begin(&delivered, false).unwrap();
    pending.outcome().await.unwrap();
    drop(pending);
    assert!(fixture.values.try_reserve(3 * MIB as u64).is_some());
    assert!(fixture.values.reader.lock().contains(&ahead.key()));
}

#[tokio::test]
async fn a_missing_value_is_neither_remembered_nor_counted() {
    let fixture = Fixture::with_memory(4 * MIB);
    let wanted = fixture.stored(1024).await;
    fixture.store.delete(&wanted.place).await.unwrap();
    assert!(fixture.values.read_ahead(&wanted));
    settle(&fixture, &wanted).await;
    let cache = fixture.values.reader.lock();
    assert!(!cache.contains(&wanted.key()) && cache.unclaimed.bytes() == 0);
    let requests = fixture.values.reader.metrics.view(|_| None).store;
    assert!(requests.iter().all(|operation| operation.failing.is_none()));
}

#[tokio::test]
async fn a_failed_read_ahead_continues_for_a_consumer_that_has_asked_meanwhile() {
    let fixture = Fixture::with_memory(4 * MIB);
    let wanted = fixture.stored(1024).await;
    fixture.store.delete(&wanted.place).await.unwrap();
    assert!(fixture.values.read_ahead(&wanted));
    let pending = fixture.values.begin(&wanted, false).unwrap();
    settle(&fixture, &wanted).await;
    assert!(pending.last_failure().is_some());
    fixture.stored(1024).await;
    assert_eq!(pending.outcome().await.unwrap().len(), 1024);
}

#[tokio::test]
async fn reading_ahead_stops_after_a_failure_of_the_store_until_a_needed_read_succeeds() {
    let fixture = Fixture::with_memory(4 * MIB);
    let values = stored(&fixture, 3, 1024).await;
    let unreadable = fixture.folder.path().join(values[0].place.key());
    std::fs::remove_file(&unreadable).unwrap();
    std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();
    assert!(fixture.values.read_ahead(&values[0]));
    settle(&fixture, &values[0]).await;
    assert!(!fixture.values.read_ahead(&values[1]));
    let pending = fixture.values.begin(&values[2], false).unwrap();
    pending.outcome().await.unwrap();
    assert!(fixture.values.read_ahead(&values[1]));
}
