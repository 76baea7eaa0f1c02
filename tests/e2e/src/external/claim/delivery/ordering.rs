//! Tests that acknowledged records are in the log, in order, even if sizegate answered the
//! producer's first batch with an error.

use sizegate_test_support::store_link::{Condition, StoreLink};
use sizegate_test_support::stores::{Bucket, Server};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Topic, admin, batch,
};

use super::{Replica, offloading, read};
use crate::external::claim::redeem::sha256;

/// The value sizes: one large record, and then three small ones that can be distinguished by their
/// size.
const SIZES: [usize; 4] = [2_000_000, 1_001, 1_002, 1_003];

/// Returns idempotent producers that send each record in its own batch without waiting for
/// responses.
fn producers() -> [(&'static str, Program); 3] {
    let librdkafka = Program::python("produce.py")
        .arg("client", "confluent")
        .arg("idempotent", true)
        .arg("linger", 0)
        .arg("c.batch.num.messages", 1)
        .arg("c.message.timeout.ms", 120_000);
    let java = Program::java("SendSizes", LATEST_KAFKA)
        .arg("p.linger.ms", 0)
        .arg("p.batch.size", 1)
        .arg("p.delivery.timeout.ms", 120_000);
    let franz = Program::go("franz").arg("max", SIZES[0] + 500);
    [
        ("librdkafka", librdkafka),
        ("Java", java),
        ("franz-go", franz),
    ]
}

/// Starts each producer while the store is down, and calls `recover` once the producer's first
/// batch has failed. Then compares the records in the topic with the producer's delivery reports.
fn first_batch_fails(recover: fn(&mut Replica, &StoreLink, &Bucket)) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for (name, producer) in producers() {
        let bucket = Bucket::new(Server::S3sFs);
        let (link, store) = bucket.behind_link();
        let topic = kafka.topic("claims", 1, &[]);
        let mut proxy = Replica::start(kafka, &offloading(&store));
        link.set(Condition::Down);
        let running = producer
            .arg("bootstrap", proxy.bootstrap())
            .arg("topic", &topic.name)
            .arg("values", SIZES.map(|size| size.to_string()).join(","))
            .arg("together", true)
            .spawn();
        proxy.log_line(&["refused with NOT_ENOUGH_REPLICAS (19)", &topic.name]);
        recover(&mut proxy, &link, &bucket);
        let output = running.finish();
        for record in 0..SIZES.len() {
            let report = output.only("record", record);
            assert_eq!(report["ok"], true, "{name}: {report}");
            assert_eq!(report["offset"], record, "{name}: {report}");
        }
        assert_eq!(kafka.latest_offset(&topic.name, 0), 4, "{name}");
        let consumed = Program::python("originals.py")
            .arg("bootstrap", proxy.bootstrap())
            .arg("topic", &topic.name)
            .arg("records", SIZES.len())
            .run();
        for (offset, size) in SIZES.into_iter().enumerate() {
            assert_eq!(consumed.only("offset", offset)["bytes"], size, "{name}");
        }
    }
}

#[test]
fn real_producers_lose_nothing_when_the_store_fails_their_first_batch() {
    first_batch_fails(|_, link, _| link.set(Condition::Up));
}

#[test]
fn real_producers_lose_nothing_when_they_retry_at_another_replica() {
    first_batch_fails(|proxy, _, bucket| proxy.replace(&offloading(&bucket.yaml())));
}

#[test]
fn a_transaction_whose_first_batch_fails_commits_in_order() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(kafka, &offloading(&store));
    link.set(Condition::Down);
    let running = Program::java("Transactions", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("pad", 100_000)
        .spawn();
    proxy.log_line(&["refused with NOT_ENOUGH_REPLICAS (19)", &topic.name]);
    link.set(Condition::Up);
    assert_eq!(running.finish().only("transaction", "commit")["ok"], true);
    let consumed = Program::python("originals.py")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("committed", true)
        .arg("records", 2)
        .run();
    for (offset, word) in ["committed-1", "committed-2"].into_iter().enumerate() {
        let sent = format!("{word} {}", "x".repeat(100_000));
        let received = &consumed.only("offset", offset)["sha256"];
        assert_eq!(*received, sha256(sent.as_bytes()));
    }
}

/// One idempotent producer on one connection.
struct Producer<'a> {
    connection: Connection,
    topic: &'a Topic,
    id: i64,
    epoch: i16,
}

impl<'a> Producer<'a> {
    fn new(proxy: &Replica, topic: &'a Topic) -> Self {
        let (id, epoch) = admin::init_producer_id(&proxy.bootstrap());
        Self {
            connection: Connection::open(proxy.bootstrap()),
            topic,
            id,
            epoch,
        }
    }

    /// Sends one record and returns the error code.
    fn send(&mut self, partition: i32, sequence: i32, bytes: usize) -> i16 {
        let records = batch([Record::filled(bytes)]).producer(self.id, self.epoch, sequence);
        let part = Part::at(self.topic, partition, records.build());
        self.connection.produce(9, -1, &[part])[0].code
    }
}

#[test]
fn later_sequences_fail_until_the_batch_is_resent_or_the_epoch_changes() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = kafka.topic("claims", 3, &[]);
    let proxy = Replica::start(kafka, &offloading(&store));
    let mut producer = Producer::new(&proxy, &topic);
    link.set(Condition::Down);
    for partition in [0, 1] {
        assert_eq!(producer.send(partition, 0, 100_000), 19);
        assert_eq!(producer.send(partition, 1, 10), 19);
    }
    // Other partitions and other producers on the connection are not affected.
    assert_eq!(producer.send(2, 0, 10), 0);
    let first_id = std::mem::replace(&mut producer.id, Producer::new(&proxy, &topic).id);
    assert_eq!(producer.send(1, 0, 10), 0);
    producer.id = first_id;

    link.set(Condition::Up);
    assert_eq!(producer.send(0, 2, 10), 19);
    assert_eq!(producer.send(0, 0, 100_000), 0);
    assert_eq!(producer.send(0, 1, 10), 0);
    let expected = [100_000, 10].map(|bytes| sha256(&Record::filled(bytes).value.unwrap()));
    assert!(read(&proxy, &topic, 2).into_values().eq(expected));

    assert_eq!(producer.send(1, 2, 10), 19);
    producer.epoch += 1;
    assert_eq!(producer.send(1, 0, 10), 0);
    assert_eq!(producer.send(1, 1, 10), 0);
}

/// Simulates a leader change: the batch is retried at another broker, and leadership later returns
/// to the first one.
#[test]
fn a_batch_that_was_retried_on_another_connection_does_not_block_the_first_one() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(kafka, &offloading(&store));
    let mut producer = Producer::new(&proxy, &topic);
    link.set(Condition::Down);
    assert_eq!(producer.send(0, 0, 100_000), 19);
    link.set(Condition::Up);
    let first = std::mem::replace(
        &mut producer.connection,
        Connection::open(proxy.bootstrap()),
    );
    assert_eq!(producer.send(0, 0, 100_000), 0);

    producer.connection = first;
    // Wait until the failed batch is older than the proxy's `RETRY_TIMEOUT`, so that the next batch
    // makes the proxy close the connection.
    std::thread::sleep(std::time::Duration::from_millis(10_100));
    assert_eq!(producer.send(0, 1, 10), 19);
    proxy.log_line(&["connection closed", "retry_overdue"]);
    producer.connection = Connection::open(proxy.bootstrap());
    assert_eq!(producer.send(0, 1, 10), 0);
    assert_eq!(read(&proxy, &topic, 2).len(), 2);
}

/// Ordering also matters without a claim check. sizegate itself returns UNKNOWN_TOPIC_OR_PARTITION
/// (3) for a batch that violates a rule and whose partition does not exist. The producer retries
/// that batch, so later batches must not overtake it.
#[test]
fn a_batch_for_a_partition_that_does_not_exist_yet_is_not_overtaken() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("growing", 1, &[]);
    let rule = "rules: [{name: r, topics: ['growing*'], limits: {batch_bytes: 1MiB}}]";
    let proxy = Replica::start(kafka, rule);
    let mut producer = Producer::new(&proxy, &topic);
    assert_eq!(producer.send(0, 0, 10), 0);
    assert_eq!(producer.send(1, 0, 2_000_000), 3);
    admin::create_partitions(&kafka.bootstrap(), &topic.name, 2);
    assert_eq!(kafka.latest_offset(&topic.name, 1), 0);
    // These batches exercise the proxy's two fast paths: one for a small request with the same
    // shape as the previous request, and one for a large request that is evaluated from its header
    // alone.
    for (sequence, bytes) in [(1, 10), (2, 10), (3, 900_000)] {
        assert_eq!(producer.send(0, sequence, bytes), 0);
        assert_eq!(producer.send(1, sequence, bytes), 3);
    }
    assert_eq!(producer.send(1, 0, 2_000_000), 10);
    assert_eq!(kafka.latest_offset(&topic.name, 1), 0);
}
