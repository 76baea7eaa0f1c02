//! Tests which values are read before their consumer asks for them, and that reading ahead causes
//! no further reads.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sizegate_store::MAX_CACHE_AGE;
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, Record, Sizegate, Topic, batch,
    command, eventually,
};

use super::{Digests, decode, offloading, produce, records_of, values};
use crate::external::claim::maintenance::gateway;
use crate::external::claim::redeem::{Ask, sha256};
use crate::external::gates::batch::Transactions;

const VALUE_BYTES: usize = 100_000;
/// After this many values, a consumer has earned the reading ahead of four more.
const WARM_UP: i64 = 21;

fn reads(proxy: &Sizegate) -> f64 {
    let get = [("operation", "get")];
    proxy.metrics().sum("claim_store_requests_total", &get)
}

/// A consumer that receives one value per response.
struct Consumer {
    connection: Connection,
    next: i64,
    received: Digests,
}

impl Consumer {
    fn new(proxy: &Sizegate) -> Self {
        Self {
            connection: Connection::open(proxy.bootstrap()),
            next: 0,
            received: Digests::new(),
        }
    }

    /// Reads the first topic's committed records up to `end`. Each request also asks for the start
    /// of the other topics.
    fn read_to(&mut self, topics: &[&Topic], end: i64) {
        eventually(HANG_TIMEOUT, "the consumer reaches its offset", || {
            let mut request = Ask::at(12, self.next)
                .request(topics[0])
                .with_isolation_level(1);
            request.topics[0].partitions[0].partition_max_bytes = 3 * VALUE_BYTES as i32 / 2;
            let others = topics[1..]
                .iter()
                .flat_map(|it| Ask::at(12, 0).request(it).topics);
            request.topics.extend(others);
            let response = self.connection.ask(&request, 12);
            let (received, next) = decode(records_of(&response).remove(0), self.next);
            self.received
                .extend(received.into_iter().map(|it| (it.offset, it.sha256)));
            self.next = next;
            (next >= end).then_some(())
        });
    }
}

fn key_of(store: &Store, value: &[u8]) -> String {
    let mut keys = store.keys().into_iter();
    keys.find(|key| key.ends_with(&sha256(value))).unwrap()
}

#[test]
fn the_next_values_are_read_ahead_and_an_erased_one_expires_like_any_cached_value() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let yaml = offloading(&store.yaml());
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let proxy = Sizegate::start(kafka, &yaml);
    let mut sent = produce(&proxy, &topic, 0, &values(30, VALUE_BYTES));
    let mut consumer = Consumer::new(&proxy);
    consumer.read_to(&[&topic], WARM_UP);
    eventually(HANG_TIMEOUT, "two values are read ahead", || {
        (reads(&proxy) >= (WARM_UP + 2) as f64).then_some(())
    });

    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
        kafka.bootstrap()
    );
    let erase = [
        "claim",
        "erase",
        &topic.name,
        "0",
        &(WARM_UP + 1).to_string(),
        "--apply",
    ];
    assert_eq!(command::sizegate(&erase, &yaml).code, 0);
    std::thread::sleep(MAX_CACHE_AGE);
    consumer.read_to(&[&topic], 30);
    sent.remove(&(WARM_UP + 1));
    assert_eq!(consumer.received, sent);
}

#[test]
fn a_failed_read_ahead_leaves_no_trace_and_the_value_is_delivered_once_it_is_needed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let fallback = kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let proxy = Sizegate::start(
        kafka,
        &offloading(&store.yaml()).replace("grace: 1s", "grace: 0s"),
    );
    let values = values(30, VALUE_BYTES);
    let sent = produce(&proxy, &topic, 0, &values);
    let missing = key_of(&store, &values[WARM_UP as usize]);
    store.rename(&missing, "elsewhere");
    let mut consumer = Consumer::new(&proxy);
    consumer.read_to(&[&topic], WARM_UP);
    eventually(
        HANG_TIMEOUT,
        "the value after the missing one is read",
        || (reads(&proxy) > WARM_UP as f64).then_some(()),
    );

    // This exceeds the backoff of a needed read's first retries.
    std::thread::sleep(Duration::from_secs(2));
    store.rename("elsewhere", &missing);
    consumer.read_to(&[&topic], 30);
    assert_eq!((consumer.received, reads(&proxy)), (sent, 30.0));
    assert_eq!(proxy.metrics().sum("claim_redeem_failures_total", &[]), 0.0);
    assert_eq!(kafka.latest_offset(&fallback.name, 0), 0);
}

#[test]
fn nothing_is_read_ahead_for_an_aborted_transaction_or_a_topic_that_delivers_tickets() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let tickets = kafka.topic("tickets", 1, &[]);
    let rule = "- {name: tickets, topics: ['tickets*'], action: offload, offload: {above: 64KiB, redeem: false}}\n";
    let proxy = Sizegate::start(kafka, &(offloading(&store.yaml()) + rule));
    let values = values(30, VALUE_BYTES);
    produce(&proxy, &tickets, 0, &values[..5]);
    produce(&proxy, &topic, 0, &values[..WARM_UP as usize]);
    let mut transaction = Transactions::begin(&proxy, 9, topic.clone());
    for value in &values[25..] {
        assert_eq!(
            transaction
                .send(batch([Record::value(value.clone())]), 1)
                .code,
            0
        );
    }
    assert_eq!(transaction.end(false), 0);
    eventually(HANG_TIMEOUT, "the marker is written", || {
        (kafka.latest_offset(&topic.name, 0) == WARM_UP + 6).then_some(())
    });
    produce(&proxy, &topic, 0, &values[24..25]);

    Consumer::new(&proxy).read_to(&[&topic, &tickets], WARM_UP + 7);
    assert_eq!(reads(&proxy), (WARM_UP + 1) as f64);
}

/// Returns the digest of the value that an HTTP request reads, if it reads one.
fn requested_digest(request: &str) -> Option<&str> {
    let (path, _) = request.strip_prefix("get ")?.split_once(' ')?;
    Some(path.split_once("/dt")?.1.rsplit_once('/')?.1)
}

#[test]
fn a_backlog_is_read_ahead_although_the_store_fails_one_read_in_200() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::bucket(Server::Moto);
    let requests = AtomicUsize::new(0);
    let started = Arc::new(Mutex::new(Vec::new()));
    let digests = Arc::clone(&started);
    let failing = gateway::before(&store.yaml(), move |request| {
        let digest = requested_digest(request)?;
        if requests.fetch_add(1, Relaxed) % 200 == 100 {
            return Some((500, "InternalError"));
        }
        digests.lock().unwrap().push(digest.to_owned());
        std::thread::sleep(Duration::from_millis(100));
        None
    });
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Sizegate::start(kafka, &offloading(&failing));
    let sent = produce(&proxy, &topic, 0, &values(600, VALUE_BYTES));
    let mut consumer = Consumer::new(&proxy);
    let mut late = 0;
    for (offset, digest) in &sent {
        late += usize::from(!started.lock().unwrap().contains(digest));
        consumer.read_to(&[&topic], offset + 1);
    }
    assert_eq!(consumer.received, sent);
    println!("{late} values were not read ahead");
    assert!(late <= 60);
}

#[test]
fn a_store_that_throttles_receives_at_most_twice_as_many_reads() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::bucket(Server::Moto);
    let requests = Arc::new(AtomicUsize::new(0));
    let served = Mutex::new(Vec::new());
    let counted = Arc::clone(&requests);
    // The store serves 15 reads a second, each after 100 ms.
    let throttling = gateway::before(&store.yaml(), move |request| {
        requested_digest(request)?;
        counted.fetch_add(1, Relaxed);
        let mut served = served.lock().unwrap();
        served.retain(|at: &Instant| at.elapsed() < Duration::from_secs(1));
        if served.len() >= 15 {
            return Some((503, "SlowDown"));
        }
        served.push(Instant::now());
        drop(served);
        std::thread::sleep(Duration::from_millis(100));
        None
    });
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Sizegate::start(kafka, &offloading(&throttling));
    let sent = produce(&proxy, &topic, 0, &values(120, VALUE_BYTES));
    let mut consumer = Consumer::new(&proxy);
    // One call for each value, because a call pauses between its requests.
    (1..=120).for_each(|end| consumer.read_to(&[&topic], end));
    assert_eq!(consumer.received, sent);
    let requests = requests.load(Relaxed);
    println!("{requests} requests");
    assert!((120..=240).contains(&requests), "{requests} requests");
}

/// Has one default Java consumer per topic read `count` values of the topic's size. Returns the
/// store's reads per value.
fn reads_per_value(sizes: &[usize], count: u64, pause: Duration) -> f64 {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Sizegate::start(
        kafka,
        &format!("memory: {{limit: 256MiB}}\n{}", offloading(&store.yaml())),
    );
    let topics = sizes.iter().map(|bytes| {
        let topic = kafka.topic("claims", 1, &[]);
        produce(&proxy, &topic, 0, &values(count, *bytes));
        topic.name
    });
    let topics = Vec::from_iter(topics);
    let started = Instant::now();
    let consumers = Program::java("Follow", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("topics", topics.join(","))
        .arg("pause_ms", pause.as_millis())
        .spawn();
    for topic in &topics {
        consumers.line("the last value", |line| {
            line["topic"] == **topic && line["offset"] == count - 1
        });
    }
    assert!(started.elapsed() >= pause * (count as u32 - 1));
    reads(&proxy) / (count as f64 * topics.len() as f64)
}

#[test]
fn twelve_consumers_in_a_sidecar_cause_at_most_a_tenth_more_reads() {
    let reads = reads_per_value(&[1_200_000; 12], 30, Duration::ZERO);
    assert!((1.0..=1.1).contains(&reads), "{reads}");
}

#[test]
fn a_consumer_that_takes_five_seconds_for_each_value_causes_at_most_a_tenth_more_reads() {
    let reads = reads_per_value(&[1_200_000, 300_000], 10, Duration::from_secs(5));
    assert!((1.0..=1.1).contains(&reads), "{reads}");
}
