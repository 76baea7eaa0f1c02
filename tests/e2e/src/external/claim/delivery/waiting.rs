//! Tests that no consumer moves past a record that was neither delivered nor skipped on purpose.

use std::assert_matches;
use std::fs;
use std::time::Duration;

use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, Topic, command, eventually,
};

use super::shapes::follow;
use super::{claim_check, fetch, offloading, produce, read, rule, values};
use crate::external::claim::deployment::folder_of;

/// Writes a small record, eight offloaded values and another small record.
fn produce_ten(proxy: &Sizegate, topic: &Topic) {
    let small = [b"small".to_vec()];
    produce(
        proxy,
        topic,
        0,
        &[&small, &*values(8, 200_000), &small].concat(),
    );
}

/// Starts the stand-in for brod and `kcat -e`, and calls `release` once both have waited for a
/// while. Asserts that each then receives all ten records.
fn assert_nothing_is_skipped(proxy: &Sizegate, topic: &Topic, release: impl FnOnce()) {
    let bootstrap = proxy.bootstrap();
    let name = &topic.name;
    let brod = follow("brod-stand-in", &bootstrap, std::slice::from_ref(name)).spawn();
    let script = format!("exec kcat -C -b {bootstrap} -t {name} -e -q -f '%o\\n' -u");
    let mut kcat = Supervised::spawn(&command::shell(&script), &new_dir("kcat"));
    brod.line("the first record", |line| line["offset"] == 0);
    eventually(HANG_TIMEOUT, "kcat receives the first record", || {
        (!kcat.stdout().is_empty()).then_some(())
    });
    // An empty response takes a second, so each consumer receives several.
    std::thread::sleep(Duration::from_secs(4));
    release();

    brod.line("the last record", |line| line["offset"] == 9);
    let offsets = Vec::from_iter(brod.lines().into_iter().map(|line| line["offset"].clone()));
    assert_eq!(offsets, Vec::from_iter(0..10));
    assert_eq!(kcat.wait(HANG_TIMEOUT), Some(0), "{}", kcat.output_tail());
    assert_eq!(kcat.stdout().replace('\n', ""), "0123456789");
}

#[test]
fn consumers_wait_for_a_store_that_is_unavailable() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::Moto);
    let ((link, store), topic) = (bucket.behind_link(), kafka.topic("claims", 1, &[]));
    let proxy = Sizegate::start(kafka, &offloading(&store));
    produce_ten(&proxy, &topic);
    link.set(Condition::Responds("503 Service Unavailable", ""));
    assert_nothing_is_skipped(&proxy, &topic, || link.set(Condition::Up));
}

#[test]
fn consumers_wait_for_a_missing_value_that_cannot_reach_the_fallback_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Sizegate::start(kafka, &offloading(&store.yaml()));
    produce_ten(&proxy, &topic);
    let key = store.keys().remove(0);
    store.rename(&key, "elsewhere");
    assert_nothing_is_skipped(&proxy, &topic, || store.rename("elsewhere", &key));
}

#[test]
fn consumers_wait_for_a_value_that_is_held() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let section = claim_check(&store.yaml()) + "  fallback: {on_missing: hold}\n";
    let proxy = Sizegate::start(kafka, &(section + &rule("claims*", "offload")));
    produce_ten(&proxy, &topic);
    let key = store.keys().remove(0);
    store.rename(&key, "elsewhere");
    assert_nothing_is_skipped(&proxy, &topic, || store.rename("elsewhere", &key));
}

/// Starts a proxy and a topic whose two values are lost. Returns the content of their objects too.
fn with_two_lost_values(store: &Store) -> (Sizegate, Topic, Vec<(String, Vec<u8>)>) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("claims", 1, &[]);
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let proxy = Sizegate::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &values(2, 200_000));
    let lose = |key: String| {
        let content = fs::read(folder_of(store).join(&key)).unwrap();
        store.delete(&key);
        (key, content)
    };
    let objects = store.keys().into_iter().map(lose).collect();
    assert!(read(&proxy, &topic, 2).is_empty());
    (proxy, topic, objects)
}

/// The reference states this limitation.
#[test]
fn only_the_connection_that_received_a_filler_skips_its_offsets_in_a_recreated_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let (proxy, topic, _) = with_two_lost_values(&store);
    let mut idle = Connection::open(proxy.bootstrap());
    eventually(HANG_TIMEOUT, "one filler covers both offsets", || {
        idle = Connection::open(proxy.bootstrap());
        (fetch(&mut idle, &topic, 0).1 == 2).then_some(())
    });
    kafka.delete_topic(&topic.name);
    let topic = kafka.create_topic(&topic.name, 1, 1, &[]);
    produce(&proxy, &topic, 0, &values(3, 10));
    assert_eq!(
        Vec::from_iter(read(&proxy, &topic, 3).into_keys()),
        [0, 1, 2]
    );
    let (received, _) = fetch(&mut idle, &topic, 0);
    assert_eq!(Vec::from_iter(received.iter().map(|it| it.offset)), [2]);
}

#[test]
fn a_lost_value_is_looked_up_again_after_ten_seconds_and_reaches_the_fallback_topic_once() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let (proxy, topic, objects) = with_two_lost_values(&store);
    let (key, content) = &objects[0];
    fs::write(folder_of(&store).join(key), content).unwrap();
    std::thread::sleep(Duration::from_secs(10));
    let digests = Vec::from_iter(read(&proxy, &topic, 2).into_values());
    assert_matches!(&digests[..], [only] if key.ends_with(only));
    let fallback = format!("{}.claim.missing", topic.name);
    assert_eq!(kafka.latest_offset(&fallback, 0), 2);
}
