//! Tests how erasing a value affects consumers.

use std::time::Duration;

use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Topic, admin, eventually,
};
use sizegate_ticket::Namespace;

use super::{BY_REFERENCE, as_reference, first_from, folder_of};
use crate::external::claim::delivery::{
    Replica, assert_held, decode, fetch, offloading, produce, read, values,
};
use crate::external::claim::redeem::sha256;

fn key_of(store: &Store, value: &[u8]) -> String {
    let mut keys = store.keys().into_iter();
    keys.find(|key| key.ends_with(&sha256(value))).unwrap()
}

fn erase(store: &Store, key: &str) {
    let uri = format!("file://{}", folder_of(store).display());
    let namespace = Namespace::new(&uri, key.split('/').next().unwrap());
    let key = namespace.own_key(key).unwrap().place;
    let store = sizegate_store::Store::open(&uri.parse().unwrap(), &[]).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(store.erase(&key, None)).unwrap();
}

fn create_fallback_topic(kafka: &Kafka, topic: &Topic) -> Topic {
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[])
}

/// Waits for a fallback topic's records, and returns the original offset and the error of each.
fn fallback_records(kafka: &Kafka, fallback: &Topic) -> Vec<[String; 2]> {
    let records = eventually(HANG_TIMEOUT, "the fallback record", || {
        let stored = admin::fetch_stored(&kafka.bootstrap(), &fallback.name, 0, 1 << 20);
        Some(decode(stored, 0).0).filter(|records| !records.is_empty())
    });
    let headers = records.iter().map(|record| &record.headers);
    headers
        .map(|headers| ["x-original-offset", "x-claim-error"].map(|name| headers[name].clone()))
        .collect()
}

#[test]
fn a_cached_value_is_skipped_after_its_erasure_whatever_on_missing_says() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let fallback = create_fallback_topic(kafka, &topic);
    let config = |action| {
        let lines = format!("{}  fallback: {{on_missing: {action}}}\n", store.yaml());
        offloading(&lines).replace("grace: 1s", "grace: 1h")
    };
    let mut proxy = Replica::start(kafka, &config("hold"));
    let values = values(2, 100_000);
    let mut sent = produce(&proxy, &topic, 0, &values);
    assert_eq!(read(&proxy, &topic, 2), sent);

    erase(&store, &key_of(&store, &values[0]));
    sent.remove(&0);
    // Reading a cached value does not extend its time in the cache, so the value expires even
    // though this loop keeps reading it.
    eventually(HANG_TIMEOUT, "the cached value expires", || {
        std::thread::sleep(Duration::from_secs(1));
        (read(&proxy, &topic, 2) == sent).then_some(())
    });
    assert_eq!(fallback_records(kafka, &fallback), [["0", "erased"]]);
    proxy.log_line(&[
        "a record's value was erased: its ticket was written",
        &topic.name,
    ]);
    let count = |class| {
        proxy
            .metrics()
            .sum("claim_fallback_records_total", &[("class", class)])
    };
    assert_eq!((count("erased"), count("missing")), (1.0, 0.0));
    assert!(!proxy.log().contains("value is lost"));

    proxy.replace(&config("pass"));
    assert_eq!(read(&proxy, &topic, 2), sent);
    assert_eq!(fallback_records(kafka, &fallback).len(), 1);
}

#[test]
fn a_compacted_topic_skips_an_erased_value_but_not_a_later_loss_of_the_same_value() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("claims", 1, &[("cleanup.policy", "compact")]);
    let age = Store::folder();
    let store = Store::folder();
    let lines = format!(
        "{}{}  layout: content\n",
        age.yaml(),
        as_reference(&store.yaml())
    );
    let config = offloading(&lines) + BY_REFERENCE;
    let mut proxy = Replica::start(kafka, &config);
    let values = values(2, 100_000);
    produce(&proxy, &topic, 0, &values);
    let key = key_of(&store, &values[0]);
    store.delete(&key);
    assert_held(&proxy, &topic, &["compacted"]);

    // The erased record is skipped although the fallback topic does not exist. The proxy writes the
    // fallback record later, once that topic is created.
    erase(&store, &key);
    assert_eq!(first_from(&proxy, &topic, 0).offset, 1);
    proxy.log_line(&[
        "not in the fallback topic yet",
        &format!("{}.claim.missing", topic.name),
    ]);
    let fallback = create_fallback_topic(kafka, &topic);
    assert_eq!(fallback_records(kafka, &fallback), [["0", "erased"]]);

    produce(&proxy, &topic, 0, &values[..1]);
    assert_eq!(first_from(&proxy, &topic, 2).sha256, sha256(&values[0]));

    // The value is stored under a new object key, because an erased key is never reused.
    let mut keys = store.keys();
    keys.retain(|other| !other.contains(&sha256(&values[1])));
    assert!(keys.len() == 1 && keys[0] != key, "{keys:?}");
    store.delete(&keys[0]);
    proxy.replace(&config);
    assert_eq!(first_from(&proxy, &topic, 0).offset, 1);
    let mut connection = Connection::open(proxy.bootstrap());
    eventually(
        HANG_TIMEOUT,
        "the partition is held at the lost value",
        || {
            let is_held = proxy.log().contains("the topic is compacted");
            assert_eq!(fetch(&mut connection, &topic, 2).1, 2);
            is_held.then_some(())
        },
    );
    assert_eq!(fallback_records(kafka, &fallback).len(), 1);
}
