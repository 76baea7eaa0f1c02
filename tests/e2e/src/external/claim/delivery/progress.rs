//! Tests that no client setting, value size, mix of partitions or slow link starves a consumer or a
//! producer.

use kafka_protocol::messages::FetchRequest;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::produce_request;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Topic, admin, batch,
    eventually, unique,
};

use super::{Replica, claim_check, decode, offloading, produce, read, records_of, rule, values};
use crate::external::claim::redeem::{Ask, sha256};

const MIB: usize = 1024 * 1024;
/// A Fetch wait time that exceeds the test connection's timeout. The test therefore fails if a
/// response is delayed for this long.
const FOREVER_MS: i32 = 3_600_000;

/// Returns a Fetch request that reads partition `i` from `offsets[i]`, with the default limit of
/// 1 MiB per partition.
fn request(topic: &Topic, offsets: &[i64]) -> FetchRequest {
    let mut request = Ask::at(12, 0).request(topic);
    let first = request.topics[0].partitions.remove(0);
    let partitions = offsets.iter().zip(0..).map(|(offset, index)| {
        let partition = first.clone().with_partition(index);
        let partition = partition.with_partition_max_bytes(MIB as i32);
        partition.with_fetch_offset(*offset)
    });
    request.topics[0].partitions = partitions.collect();
    request
}

#[test]
fn fetch_min_bytes_does_not_delay_a_consumer_that_has_data_waiting() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let mut connection = Connection::open(proxy.bootstrap());
    let mut produce_small = || {
        for _ in 0..40 {
            let part = Part::new(&topic, batch(vec![Record::filled(1_000); 50]).build());
            assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
        }
    };
    produce_small();
    produce(&proxy, &topic, 0, &values(4, 600_000));
    produce_small();
    let mut next = 0;
    let mut requests = 0;
    while next < 3_500 {
        let request = request(&topic, &[next]).with_min_bytes(100_000);
        let response = connection.ask(&request.with_max_wait_ms(FOREVER_MS), 12);
        (_, next) = decode(records_of(&response).remove(0), next);
        requests += 1;
    }
    // Ordinary records must arrive about 1 MiB at a time. Responses of 64 KiB would need 55
    // requests.
    assert!(requests <= 20, "{requests} requests");
}

#[test]
fn a_java_consumer_gets_its_partitions_in_turns() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 3, &[]);
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    for partition in 0..3 {
        produce(&proxy, &topic, partition, &values(6, 1_200_000));
    }
    let output = Program::java("Originals", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("group", unique("g"))
        .arg("records", 18)
        .arg("seconds", 120)
        .run();
    let partitions = output
        .lines
        .iter()
        .filter_map(|line| line["partition"].as_u64());
    let partitions: Vec<u64> = partitions.collect();
    assert_eq!(partitions.len(), 18);
    for partition in 0..3 {
        assert!(partitions[..6].contains(&partition), "{partitions:?}");
    }
}

#[test]
fn a_held_partition_does_not_starve_the_others() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 3, &[]);
    let section = claim_check(&store.yaml()) + "  fallback: {on_missing: hold}\n";
    let rule =
        rule("claims*", "offload").replace("64KiB", "512KiB") + "  offload: {above: 500KiB}\n";
    let proxy = Replica::start(kafka, &(section + &rule));
    produce(&proxy, &topic, 0, &values(1, 1_100_000));
    store.delete(&store.keys()[0]);
    // The other two partitions get values that exceed the client's fetch limit. The proxy lowers
    // that limit for partitions with tickets, so partition 2 also gets ordinary batches that exceed
    // the lowered limit.
    produce(&proxy, &topic, 1, &values(3, 1_200_000));
    produce(&proxy, &topic, 2, &values(1, 1_300_000));
    produce(&proxy, &topic, 2, &values(2, 200_000));
    let mut connection = Connection::open(proxy.bootstrap());
    eventually(HANG_TIMEOUT, "the first partition is held", || {
        connection.ask(&request(&topic, &[0]), 12);
        (proxy.count("claim_held_partitions", &topic) == 1.0).then_some(())
    });
    let mut offsets = [0; 3];
    eventually(HANG_TIMEOUT, "the other partitions are read", || {
        let response = connection.ask(&request(&topic, &offsets), 12);
        for (records, offset) in records_of(&response).into_iter().zip(&mut offsets) {
            (_, *offset) = decode(records, *offset);
        }
        (offsets == [0, 3, 3]).then_some(())
    });
}

#[test]
fn a_slow_consumer_with_an_ordinary_backlog_gets_its_values_although_others_fill_the_cache() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let yaml = format!("memory: {{budget: 128MiB}}\n{}", offloading(&store.yaml()));
    let proxy = Replica::start(kafka, &yaml);
    let sent = produce(&proxy, &topic, 0, &values(40, 1_000_000));
    produce(&proxy, &ordinary, 0, &["backlog".into()]);
    let mut slow = Connection::open(proxy.bootstrap());
    let mut fetch_both = |offset| {
        let mut both = request(&topic, &[offset]);
        both.topics.extend(request(&ordinary, &[0]).topics);
        let records = records_of(&slow.ask(&both, 12));
        assert_ne!(records[1], "");
        decode(records[0].clone(), offset)
    };
    // The proxy does not delay a response with ordinary records to wait for an offloaded value. On
    // a busy machine, the value may be ready in time anyway, so fetch until a response lacks it.
    let mut next = 0;
    while let (_, after) = fetch_both(next)
        && after > next
    {
        next = after;
    }
    assert_eq!(read(&proxy, &topic, 40), sent);
    assert_eq!(fetch_both(next).0[0].sha256, sent[&next]);
}

#[test]
fn a_topic_whose_id_was_unknown_keeps_its_fetch_size() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let yaml = format!(
        "cluster: {{admin: {{refresh_interval: 1h}}}}\n{}",
        offloading(&store.yaml())
    );
    let proxy = Replica::start(kafka, &format!("families: {{detect: false}}\n{yaml}"));
    let topic = kafka.topic("plain", 1, &[]);
    let mut direct = Connection::open(kafka.bootstrap());
    for _ in 0..20 {
        let part = Part::new(&topic, batch([Record::filled(20_000)]).build());
        assert_eq!(direct.produce(9, -1, &[part])[0].code, 0);
    }
    let mut connection = Connection::open(proxy.bootstrap());
    let first = Ask::at(16, 19).request(&topic).with_session_epoch(0);
    let session_id = connection.ask(&first, 16).session_id;
    admin::metadata(&mut connection, &[&topic.name]);
    let next = Ask::at(16, 0).request(&topic).with_session_id(session_id);
    let response = connection.ask(&next.with_session_epoch(1), 16);
    assert_eq!(decode(records_of(&response).remove(0), 0).1, 20);
}

#[test]
fn consumers_are_served_while_producers_wait_for_long_decodes() {
    const PRODUCERS: usize = 18;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let bombs = kafka.topic("bombs", 1, &[]);
    let limit = "- {name: bombs, topics: ['bombs*'], limits: {uncompressed_bytes: 400MiB}}\n";
    let proxy = Replica::start(kafka, &(offloading(&store.yaml()) + limit));
    let value = values(1, 100_000).remove(0);
    let mut consumer = Connection::open(proxy.bootstrap());
    let records = batch([Record::value(value.clone())]).codec(Codec::Zstd);
    assert_eq!(
        consumer.produce(9, -1, &[Part::new(&topic, records.build())])[0].code,
        0
    );

    let bomb = batch(vec![Record::filled(MIB); 420])
        .codec(Codec::Zstd)
        .build();
    let mut producers: Vec<Connection> = (0..PRODUCERS)
        .map(|_| Connection::open(proxy.bootstrap()))
        .collect();
    for producer in &mut producers {
        for _ in 0..16 {
            producer.send_produce(9, -1, &[Part::new(&bombs, bomb.clone())]);
        }
    }
    producers[0].receive_produce(9).unwrap();
    assert_eq!(read(&proxy, &topic, 1)[&0], sha256(&value));
    let labels = [("topic", bombs.name.as_str()), ("verdict", "refused")];
    let decoded = proxy.metrics().sum("produce_batches_total", &labels);
    assert!(
        decoded < (PRODUCERS * 16 / 2) as f64,
        "{decoded} batches were decoded before the consumer was served"
    );
}

/// The transfers outlast two timeouts: the producer's request timeout, and the 8 s after which the
/// proxy retries a stalled transfer.
#[test]
fn a_slow_link_carries_each_value_once() {
    const VALUE_BYTES: usize = 3 * MIB;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = kafka.topic("claims", 1, &[]);
    // The `event` layout does not derive an object's key from its content, but the retries must
    // still reuse the objects.
    let section = claim_check(&store) + "  layout: event\n";
    let proxy = Replica::start(kafka, &(section + &rule("claims*", "offload")));
    link.set(Condition::Throttled(MIB as u64));
    let values = values(4, VALUE_BYTES);
    let sent = batch(values.iter().cloned().map(Record::value)).build();
    let request = produce_request(None, -1, &[Part::new(&topic, sent)]).with_timeout_ms(3_000);
    let mut connection = Connection::open(proxy.bootstrap());
    let mut attempts = 0;
    eventually(HANG_TIMEOUT, "the batch is stored", || {
        attempts += 1;
        let code = connection.ask(&request, 9).responses[0].partition_responses[0].error_code;
        assert!(code == 0 || code == 19, "{code}");
        (code == 0).then_some(())
    });
    assert!(attempts > 1);
    let received = read(&proxy, &topic, 4);
    assert!(
        received
            .into_values()
            .eq(values.iter().map(|value| sha256(value)))
    );
    let (uploaded, downloaded) = link.traffic_bytes();
    for bytes in [uploaded, downloaded] {
        assert!(bytes < (5 * VALUE_BYTES) as u64, "{uploaded} {downloaded}");
    }
    assert_eq!(bucket.objects().len(), 4);
}

#[test]
fn a_value_above_librdkafkas_receive_limit_is_logged_and_readable_after_raising_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &[vec![b'v'; 101_000_000]]);
    proxy.log_line(&["level=warn", "receive.message.max.bytes", &topic.name]);
    let output = Program::python("originals.py")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("c.receive.message.max.bytes", 110_000_000)
        .arg("seconds", 120)
        .run();
    assert_eq!(output.only("offset", 0)["bytes"], 101_000_000);
}
