//! Tests that a Java share consumer receives the original values, and that the broker archives no
//! record that the consumer has not received.

mod small_records;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::admin::delete_records;
use sizegate_test_support::programs::Running;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record,
    SharedResource, Topic, batch, eventually, unique,
};
use sizegate_ticket::Namespace;

use super::{Digests, Replica, claim_check, offloading, produce, rule, values};
use crate::external::claim::deployment::both_stores;
use crate::external::claim::redeem::{fallen, sha256, with_fallback};

/// The duration of an acquisition lock on [`broker_with_short_locks`].
const LOCK: Duration = Duration::from_secs(6);
/// The number of lock periods after which the broker would have delivered an unacknowledged record
/// five times and archived it.
const LOCKS_UNTIL_ARCHIVED: u32 = 6;

fn broker_with_short_locks() -> Arc<Kafka> {
    static KAFKA: SharedResource<Kafka> = SharedResource::for_tests(6);
    let millis = LOCK.as_millis().to_string();
    let options = KafkaOptions::nodes(1)
        .property("group.share.min.record.lock.duration.ms", &millis)
        .property("group.share.record.lock.duration.ms", &millis);
    KAFKA.get(|| Kafka::start(LATEST_KAFKA, options))
}

/// Waits for `count` lock periods. Each period is extended until the proxy has answered another
/// ShareFetch request, which proves that the consumer is still fetching.
fn keep_fetching_for_locks(proxy: &Replica, count: u32) {
    let labels = [("api", "ShareFetch")];
    let fetches = || proxy.metrics().sum("request_seconds_count", &labels);
    for _ in 0..count {
        let before = fetches();
        std::thread::sleep(LOCK);
        eventually(HANG_TIMEOUT, "another ShareFetch response", || {
            (fetches() > before).then_some(())
        });
    }
}

fn on_missing(action: &str) -> String {
    format!("  fallback: {{on_missing: {action}}}\n")
}

fn share_consumer(proxy: &Replica, topics: &[&Topic]) -> Program {
    share_consumer_of(LATEST_KAFKA, proxy, topics)
}

fn share_consumer_of(version: &str, proxy: &Replica, topics: &[&Topic]) -> Program {
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    Program::java_with("ShareTopics", version, "kafka4")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topics", names.join(","))
}

fn wait_for_record(consumer: &Running, topic: &Topic, value: &str) {
    consumer.line(value, |line| {
        line["topic"] == *topic.name && line["value"] == value
    });
}

fn wait_for_acknowledgement(consumer: &Running, topic: &Topic, offset: i64) {
    consumer.line("the acknowledgement", |line| {
        line["acknowledged"] == *topic.name && line["offset"] == offset
    });
}

fn records(consumers: &[&Running], topic: &Topic) -> Vec<Value> {
    let lines = consumers.iter().flat_map(|consumer| consumer.lines());
    lines.filter(|line| line["topic"] == *topic.name).collect()
}

fn received(consumers: &[&Running], topic: &Topic) -> Digests {
    let digest = |line: Value| {
        let sha256 = line["sha256"].as_str().unwrap().to_owned();
        (line["offset"].as_i64().unwrap(), sha256)
    };
    records(consumers, topic).into_iter().map(digest).collect()
}

/// Waits until the consumers together have received exactly the `expected` records.
fn wait_for_all(consumers: &[&Running], topic: &Topic, expected: &Digests) {
    let all = eventually(HANG_TIMEOUT, "all records", || {
        for consumer in consumers {
            assert!(consumer.is_running(), "{}", consumer.output_tail());
        }
        Some(received(consumers, topic)).filter(|all| all.len() >= expected.len())
    });
    assert_eq!(&all, expected);
}

fn assert_no_ticket(consumer: &Running) {
    let lines = consumer.lines();
    let mut values = lines.iter().filter_map(|line| line["value"].as_str());
    assert!(!values.any(|value| value.contains("claimUri")), "{lines:?}");
}

/// Produces the values in one batch, and returns their digests by offset.
fn produce_batch(proxy: &Replica, topic: &Topic, codec: Codec, values: &[Vec<u8>]) -> Digests {
    let records = values
        .iter()
        .map(|value| Record::value(value.clone()).key("k"));
    let part = [Part::new(topic, batch(records).codec(codec).build())];
    let mut connection = Connection::open(proxy.bootstrap());
    let first = eventually(HANG_TIMEOUT, "the batch is stored", || {
        let response = connection.produce(9, -1, &part);
        (response[0].code == 0).then_some(response[0].base_offset)
    });
    (first..)
        .zip(values.iter().map(|value| sha256(value)))
        .collect()
}

fn delete_object(store: &Store, value: &[u8]) {
    let keys = store.keys();
    store.delete(
        keys.iter()
            .find(|key| key.contains(&sha256(value)))
            .unwrap(),
    );
}

fn erase_object(store: &Store, value: &[u8]) {
    let Store::Folder(folder) = store else {
        panic!("the store is a bucket");
    };
    let uri = format!("file://{}", folder.display());
    let keys = store.keys();
    let key = keys
        .iter()
        .find(|key| key.ends_with(&sha256(value)))
        .unwrap();
    let namespace = Namespace::new(&uri, key.split('/').next().unwrap());
    let key = namespace.own_key(key).unwrap().place;
    let store = sizegate_store::Store::open(&uri.parse().unwrap(), &[]).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(store.erase(&key, None)).unwrap();
}

/// Returns the offset and the error class of each record in the fallback topic.
fn fallback_records(kafka: &Kafka, topic: &Topic) -> BTreeSet<(i64, String)> {
    let records = fallen(kafka, topic).into_iter();
    records.map(|record| (record.at.2, record.class)).collect()
}

#[test]
fn values_arrive_on_their_first_delivery_and_missing_or_erased_ones_go_to_the_fallback_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = with_fallback(kafka, &[]);
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let large = values(4 * Codec::ALL.len() as u64, 150_000);
    let mut expected = Digests::new();
    for (&codec, large) in Codec::ALL.iter().zip(large.chunks(4)) {
        let mixed = large
            .iter()
            .flat_map(|value| [value.clone(), b"small".to_vec()]);
        expected.extend(produce_batch(
            &proxy,
            &topic,
            codec,
            &mixed.collect::<Vec<_>>(),
        ));
    }
    delete_object(&store, &large[5]);
    assert_eq!(expected.remove(&10), Some(sha256(&large[5])));
    erase_object(&store, &large[19]);
    assert_eq!(expected.remove(&38), Some(sha256(&large[19])));

    // The two clients use ShareFetch versions 1 and 2. Only two of a batch's four large values fit
    // into a response, so the proxy pauses the partition until it has delivered the others. Most
    // acknowledgements are sent during such a pause.
    let consumers = ["4.1.1", LATEST_KAFKA].map(|version| {
        let program = share_consumer_of(version, &proxy, &[&topic]);
        program.arg("p.fetch.max.bytes", 400_000).spawn()
    });
    for consumer in &consumers {
        wait_for_all(&[consumer], &topic, &expected);
        for offset in expected.keys() {
            wait_for_acknowledgement(consumer, &topic, *offset);
        }
        let records = records(&[consumer], &topic);
        assert_eq!(records.len(), expected.len());
        assert!(
            records.iter().all(|it| it["deliveries"] == 1),
            "{records:?}"
        );
    }
    let lost = BTreeSet::from([(10, "missing".to_owned()), (38, "erased".to_owned())]);
    eventually(HANG_TIMEOUT, "the fallback record", || {
        (fallback_records(kafka, &topic) == lost).then_some(())
    });
}

#[test]
fn a_replica_without_the_rule_redeems_the_first_ticket_of_a_running_consumer() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let writer = Replica::start(kafka, &offloading(&store.yaml()));
    let without_rule = Replica::start(kafka, &claim_check(&store.yaml()));
    let mut expected = produce(&writer, &topic, 0, &["small".into()]);
    let consumer = share_consumer(&without_rule, &[&topic]).spawn();
    wait_for_record(&consumer, &topic, "small");
    expected.extend(produce(&writer, &topic, 0, &values(2, 100_000)));
    wait_for_all(&[&consumer], &topic, &expected);
}

#[test]
fn a_store_outage_that_outlasts_five_deliveries_archives_nothing() {
    let kafka = broker_with_short_locks();
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = with_fallback(&kafka, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let writer = Replica::start(&kafka, &offloading(&bucket.yaml()));
    let mut proxy = Replica::start(&kafka, &offloading(&store));
    let group = unique("share");
    let consumers = [(); 2].map(|()| {
        let program = share_consumer(&proxy, &[&topic, &ordinary]);
        program.arg("group", &group).spawn()
    });
    let consumers = consumers.each_ref();
    let large = values(9, 100_000);
    let mut expected = produce(&writer, &topic, 0, &large[..1]);
    wait_for_all(&consumers, &topic, &expected);

    link.set(Condition::Down);
    expected.extend(produce(&writer, &topic, 0, &large[1..]));
    let mut others = produce(&writer, &ordinary, 0, &["first".into()]);
    wait_for_all(&consumers, &ordinary, &others);
    keep_fetching_for_locks(&proxy, LOCKS_UNTIL_ARCHIVED);
    // A replica that starts during the outage must not acquire any of the topic's records either.
    proxy.replace(&offloading(&store));
    others.extend(produce(&writer, &ordinary, 0, &["second".into()]));
    wait_for_all(&consumers, &ordinary, &others);
    assert_eq!(received(&consumers, &topic).len(), 1);

    link.set(Condition::Up);
    wait_for_all(&consumers, &topic, &expected);
}

#[test]
fn a_missing_value_without_a_fallback_topic_is_not_archived_and_its_neighbours_are_delivered() {
    let kafka = broker_with_short_locks();
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(&kafka, &offloading(&store.yaml()));
    let sent = [
        vec![b"before".to_vec()],
        values(2, 100_000),
        vec![b"after".to_vec()],
    ]
    .concat();
    let mut expected = produce_batch(&proxy, &topic, Codec::Lz4, &sent);
    delete_object(&store, &sent[1]);
    expected.remove(&1);
    let group = unique("share");
    let start = |topics: &[&Topic]| share_consumer(&proxy, topics).arg("group", &group).spawn();
    let first = start(&[&topic]);
    wait_for_record(&first, &topic, "after");
    eventually(HANG_TIMEOUT, "a failed write to the fallback topic", || {
        (proxy.count("claim_fallback_failures_total", &topic) > 0.0).then_some(())
    });
    // The partition must stay paused for the whole group after the first consumer disconnects. The
    // second consumer joins before the first leaves. Otherwise the group would be empty and its
    // offsets could be reset, so the proxy could end the pause.
    let other = kafka.topic("claims", 1, &[]);
    produce(&proxy, &other, 0, &["joined".into()]);
    let second = start(&[&topic, &other]);
    wait_for_record(&second, &other, "joined");
    let mut delivered = received(&[&first], &topic);
    drop(first);
    expected.extend(produce(&proxy, &topic, 0, &["later".into()]));
    keep_fetching_for_locks(&proxy, LOCKS_UNTIL_ARCHIVED);
    assert!(!received(&[&second], &topic).contains_key(&4));
    assert_eq!(proxy.count("claim_held_partitions", &topic), 1.0);

    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    eventually(HANG_TIMEOUT, "the other records", || {
        delivered.extend(received(&[&second], &topic));
        (delivered == expected).then_some(())
    });
    assert!(fallback_records(&kafka, &topic).contains(&(1, "missing".to_owned())));
}

#[test]
fn an_erased_record_pauses_its_partition_until_it_is_in_the_fallback_topic() {
    let kafka = broker_with_short_locks();
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(&kafka, &offloading(&store.yaml()));
    let sent = [values(1, 100_000), vec![b"after".to_vec()]].concat();
    let mut expected = produce_batch(&proxy, &topic, Codec::Lz4, &sent);
    erase_object(&store, &sent[0]);
    expected.remove(&0);
    let consumer = share_consumer(&proxy, &[&topic]).spawn();
    wait_for_record(&consumer, &topic, "after");
    expected.extend(produce(&proxy, &topic, 0, &["later".into()]));
    keep_fetching_for_locks(&proxy, LOCKS_UNTIL_ARCHIVED);
    assert!(!received(&[&consumer], &topic).contains_key(&2));
    eventually(HANG_TIMEOUT, "the partition counts as held", || {
        (proxy.count("claim_held_partitions", &topic) == 1.0).then_some(())
    });

    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    wait_for_all(&[&consumer], &topic, &expected);
    assert!(fallback_records(&kafka, &topic).contains(&(0, "erased".to_owned())));
}

#[test]
fn a_ticket_that_uses_up_deliveries_across_restarts_is_copied_to_the_fallback_topic() {
    let kafka = broker_with_short_locks();
    let store = Store::folder();
    let topic = with_fallback(&kafka, &[]);
    let complete = offloading(&store.yaml());
    let mut proxy = Replica::start(&kafka, &complete);
    let expected = produce(&proxy, &topic, 0, &values(1, 100_000));
    let without_key = complete.replace("id: k1", "id: k2");
    proxy.replace(&without_key);
    let consumer = share_consumer(&proxy, &[&topic]).spawn();
    proxy.log_line(&[&topic.name, "add that key again"]);
    keep_fetching_for_locks(&proxy, 1);
    assert_eq!(fallback_records(&kafka, &topic), BTreeSet::new());

    proxy.replace(&without_key);
    proxy.log_line(&[&topic.name, "they were copied to the fallback topic"]);
    let copied = BTreeSet::from([(0, "transient".to_owned())]);
    assert_eq!(fallback_records(&kafka, &topic), copied);

    // Consumers still receive the record, although it was copied to the fallback topic.
    proxy.reload(&complete);
    wait_for_all(&[&consumer], &topic, &expected);
}

#[test]
fn a_batch_that_is_too_large_to_open_is_delivered_as_stored_before_it_can_be_archived() {
    let kafka = broker_with_short_locks();
    let store = Store::folder();
    let topic = with_fallback(&kafka, &[]);
    let yaml = offloading(&store.yaml());
    let mut proxy = Replica::start(&kafka, &yaml);
    let sent = [values(1, 100_000), vec![vec![b'a'; 50_000]; 60]].concat();
    let mut expected = produce_batch(&proxy, &topic, Codec::Zstd, &sent);
    let small_budget = format!("memory: {{budget: 8MiB}}\nlistener: {{frame_bytes: 1MiB}}\n{yaml}");
    proxy.replace(&small_budget);
    let consumer = share_consumer(&proxy, &[&topic]).spawn();
    proxy.log_line(&[&topic.name, "BatchTooLarge"]);
    // The broker counts the delivery attempt only when its acquisition lock expires.
    keep_fetching_for_locks(&proxy, 2);
    assert_eq!(received(&[&consumer], &topic), Digests::new());

    proxy.replace(&small_budget);
    proxy.log_line(&[&topic.name, "raise memory.budget to four times"]);
    wait_for_acknowledgement(&consumer, &topic, 0);
    let ticket = received(&[&consumer], &topic).remove(&0).unwrap();
    assert_ne!(ticket, expected[&0]);

    // Raise the budget as the log recommends. The first group then receives the remaining records.
    // A new group receives all records, with the original value instead of the ticket.
    proxy.replace(&small_budget.replace("8MiB", "12MiB"));
    let other_group = share_consumer(&proxy, &[&topic]).spawn();
    wait_for_all(&[&other_group], &topic, &expected);
    expected.insert(0, ticket);
    wait_for_all(&[&consumer], &topic, &expected);
}

#[test]
fn hold_refuses_the_topic_and_pass_delivers_the_ticket_of_a_missing_value() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let yaml =
        |action| claim_check(&store.yaml()) + &on_missing(action) + &rule("claims*", "offload");
    let mut proxy = Replica::start(kafka, &yaml("hold"));
    let sent = values(2, 100_000);
    let expected = produce(&proxy, &topic, 0, &sent);
    delete_object(&store, &sent[0]);
    produce(&proxy, &ordinary, 0, &["first".into()]);
    let consumer = share_consumer(&proxy, &[&topic, &ordinary]).spawn();
    consumer.line("the refusal", |line| line["unauthorized"] == *topic.name);
    wait_for_record(&consumer, &ordinary, "first");
    assert_eq!(received(&[&consumer], &topic), Digests::new());

    proxy.reload(&yaml("pass"));
    let [ticket, value] = [0, 1].map(|offset| {
        consumer.line("the record", |line| {
            line["topic"] == *topic.name && line["offset"] == offset
        })
    });
    assert_eq!(
        (&ticket["error"], &ticket["deliveries"]),
        (&"missing".into(), &1.into())
    );
    assert!(ticket["value"].as_str().unwrap().contains("claimUri"));
    assert_eq!(value["sha256"], expected[&1]);
}

#[test]
fn a_compacted_topic_is_refused_unless_both_actions_are_pass() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[("cleanup.policy", "compact")]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let reference = Store::folder();
    let stores = both_stores(&store, &reference);
    let yaml = |fallback: &str| claim_check(&stores) + fallback + &rule("claims*", "offload");
    let mut proxy = Replica::start(kafka, &yaml(&on_missing("pass")));
    let expected = produce_batch(&proxy, &topic, Codec::None, &values(1, 100_000));
    produce(&proxy, &ordinary, 0, &["first".into()]);
    let consumer = share_consumer(&proxy, &[&topic, &ordinary]).spawn();
    consumer.line("the refusal", |line| line["unauthorized"] == *topic.name);
    wait_for_record(&consumer, &ordinary, "first");
    assert_eq!(received(&[&consumer], &topic), Digests::new());

    proxy.reload(&yaml("  fallback: {on_missing: pass, on_corrupt: pass}\n"));
    wait_for_all(&[&consumer], &topic, &expected);
    // A delivery count of 1 shows that the record was not acquired while the topic was refused.
    assert_eq!(records(&[&consumer], &topic)[0]["deliveries"], 1);
}

#[test]
fn a_rule_that_redeems_for_nobody_opens_a_former_ticket_topic_to_share_groups_despite_hold() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &values(1, 100_000));
    produce(&proxy, &topic, 0, &["small".into()]);
    delete_records(&kafka.bootstrap(), &topic.name, 1);
    let rule = "rules: [{name: r, topics: ['claims*'], action: redeem, offload: {redeem: false}}]";
    proxy.replace(&(claim_check(&store.yaml()) + &on_missing("hold") + rule));
    let consumer = share_consumer(&proxy, &[&topic, &ordinary]).spawn();
    wait_for_record(&consumer, &topic, "small");
    assert_no_ticket(&consumer);
}

#[test]
fn a_replica_that_cannot_list_the_store_withholds_tickets_until_it_can_redeem_them() {
    let kafka = broker_with_short_locks();
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = kafka.topic("claims", 1, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let writer = Replica::start(&kafka, &offloading(&bucket.yaml()));
    let expected = produce(&writer, &topic, 0, &values(1, 100_000));
    produce(&writer, &ordinary, 0, &["first".into()]);
    link.set(Condition::Down);
    let proxy = Replica::start(&kafka, &claim_check(&store));
    let consumer = share_consumer(&proxy, &[&topic, &ordinary]).spawn();
    wait_for_record(&consumer, &ordinary, "first");
    eventually(HANG_TIMEOUT, "the ticket is held", || {
        (proxy.count("claim_held_partitions", &topic) == 1.0).then_some(())
    });
    link.set(Condition::Up);
    wait_for_all(&[&consumer], &topic, &expected);
    assert_no_ticket(&consumer);
}

#[test]
fn large_values_that_follow_many_small_records_arrive_on_their_first_delivery() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = with_fallback(kafka, &[]);
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let mut expected = produce(&proxy, &topic, 0, &values(1, 900_000));
    let group = unique("workers");
    // All large values together take 46 s, which is longer than the default lock of 30 s.
    let consumers = [(); 4].map(|()| {
        let program = share_consumer(&proxy, &[&topic]).arg("msPerMegabyte", 300);
        program.arg("group", &group).spawn()
    });
    let consumers = consumers.each_ref();
    for _ in 0..60 {
        expected.extend(produce_batch(
            &proxy,
            &topic,
            Codec::None,
            &vec![b"small".to_vec(); 500],
        ));
    }
    wait_for_all(&consumers, &topic, &expected);

    // One batch per ticket, which are all there before the next request.
    for consumer in consumers {
        consumer.signal("STOP");
    }
    // A request that still waits at the broker would take the first ticket alone. Clients let it
    // wait for 500 ms.
    std::thread::sleep(Duration::from_secs(2));
    let large = produce(&proxy, &topic, 0, &values(170, 900_000));
    for consumer in consumers {
        consumer.signal("CONT");
    }
    expected.extend(large);
    wait_for_all(&consumers, &topic, &expected);
    let mut repeated = records(&consumers, &topic);
    repeated.retain(|record| record["deliveries"] != 1);
    assert_eq!(repeated, [] as [Value; 0]);
    assert_eq!(fallback_records(kafka, &topic), BTreeSet::new());
}
