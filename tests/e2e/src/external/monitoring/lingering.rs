//! Tests that sizegate detects lingering records (KAFKA-21068) of a real producer, without false
//! positives.

mod advice;
mod unconfirmed;

use std::sync::{Mutex, MutexGuard, OnceLock};

use serde_json::Value;
use sizegate_test_support::programs::Output;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, Sizegate, Topic, eventually, lock,
};

const VERSION: &str = LATEST_KAFKA;
/// The number of partitions of each topic in the mixed-traffic test.
const PARTITIONS: i32 = 4;

fn pair() -> (&'static Kafka, &'static Sizegate) {
    static PROXY: OnceLock<Sizegate> = OnceLock::new();
    let kafka = Kafka::shared(VERSION);
    (kafka, PROXY.get_or_init(|| Sizegate::start(kafka, "")))
}

/// Returns the proxy's confirmed reports of lingering producers for a topic.
fn lingering(sizegate: &Sizegate, topic: &Topic) -> Vec<Value> {
    rows(sizegate, "lingering", topic)
}

/// Returns a topic's rows in one array of `/api/v1/lingering`.
fn rows(sizegate: &Sizegate, array: &str, topic: &Topic) -> Vec<Value> {
    let all = sizegate.json("/api/v1/lingering");
    let all = all[array].as_array().unwrap();
    let of_topic = |seen: &&Value| seen["topic"] == topic.name.as_str();
    all.iter().filter(of_topic).cloned().collect()
}

fn suspects(sizegate: &Sizegate, topic: &Topic) -> f64 {
    let labels = [("topic", topic.name.as_str())];
    sizegate.metrics().sum("linger_suspects_total", &labels)
}

fn java(sizegate: &Sizegate, topic: &Topic) -> Program {
    Program::java("TimedLoad", VERSION)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("p.client.id", format!("java-{}", topic.name))
}

/// A finished run of `HeldRecords`.
struct Held {
    topic: Topic,
    /// The producer's own `record-queue-time-max`.
    queue_ms: f64,
    /// The longest time from a large record's timestamp to its acknowledgement.
    took_ms: f64,
}

/// The arguments of `HeldRecords`.
type Arguments<'a> = &'a [(&'a str, &'a str)];

/// Runs a new producer on a new topic, and asserts that each of its records is stored once.
fn hold(arguments: Arguments<'_>) -> Held {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("held", 1, &[("max.message.bytes", "2097152")]);
    let program = Program::java("HeldRecords", VERSION)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name);
    let output = arguments
        .iter()
        .fold(program, |program, (key, value)| program.arg(key, value))
        .run();
    assert_eq!(
        kafka.latest_offset(&topic.name, 0) as u64,
        acknowledged(&output)
    );
    Held {
        topic,
        queue_ms: output.lines.last().unwrap()["queue_ms"].as_f64().unwrap(),
        took_ms: took_ms(&output.lines).into_iter().reduce(f64::max).unwrap(),
    }
}

/// Runs several producers at once, because they mostly wait.
fn hold_all<const N: usize>(runs: [Arguments<'_>; N]) -> [Held; N] {
    std::thread::scope(|scope| {
        let threads = runs.map(|arguments| scope.spawn(move || hold(arguments)));
        threads.map(|thread| thread.join().unwrap())
    })
}

/// Serializes these tests, because the load of one test's traffic would delay another's records.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    lock(&ALONE)
}

fn acknowledged(output: &Output) -> u64 {
    output.lines.last().unwrap()["acknowledged"]
        .as_u64()
        .unwrap()
}

/// Returns each large record's latency from creation to acknowledgement, as measured by the
/// producer.
fn took_ms(lines: &[Value]) -> Vec<f64> {
    lines
        .iter()
        .filter_map(|line| line["ms"].as_f64())
        .collect()
}

#[test]
fn a_record_above_batch_size_is_reported_as_lingering_regardless_of_clock_skew() {
    let _alone = alone();
    let (kafka, sizegate) = pair();
    for shift_ms in [0, 300_000, -300_000] {
        let topic = kafka.topic("lingers", 1, &[("max.message.bytes", "2097152")]);
        let producer = java(sizegate, &topic)
            .arg("p.linger.ms", 1_000)
            .arg("p.batch.size", 16_384)
            .arg("shift_ms", shift_ms)
            .arg("small", 300)
            .arg("large", 2)
            .arg("rounds", 100)
            .spawn();
        // A busy machine adds its own delays, which either hide the lingering or lengthen the
        // reported time. So keep the producer sending until sizegate reports a delay that matches
        // `linger.ms`.
        let seen = eventually(HANG_TIMEOUT, "a record that lingers for a second", || {
            assert!(producer.is_running(), "{}", producer.output_tail());
            let seen = lingering(sizegate, &topic);
            let is_a_second =
                |seen: &Value| (0.9..=1.1).contains(&seen["linger_seconds"].as_f64().unwrap());
            seen.into_iter().find(is_a_second)
        });
        assert!((1_048_576..1_049_000).contains(&seen["batch_bytes"].as_u64().unwrap()));
        assert_eq!(seen["client_id"], format!("java-{}", topic.name));
        assert_eq!(seen["software"], format!("apache-kafka-java/{VERSION}"));
        let suggestion = seen["suggestion"].as_str().unwrap();
        for words in ["batch.size", "KAFKA-21068", "timestamp"] {
            assert!(suggestion.contains(words), "{suggestion}");
        }
        advice::assert_names_only_the_tested_remedies(suggestion);
        assert_eq!(
            rows(sizegate, "unconfirmed", &topic),
            [] as [Value; 0],
            "the producer is listed once"
        );
        let line = sizegate.log_line(&["sizegate::linger", &topic.name]);
        assert!(line.contains("linger_seconds="), "{line}");
        // Regardless of load, sizegate must not report more records than were sent, or more delay
        // than the producer measured.
        let suspects = suspects(sizegate, &topic);
        let told = sizegate
            .metrics()
            .sum("linger_seconds_sum", &[("topic", &topic.name)]);
        eventually(
            HANG_TIMEOUT,
            "the reported records are acknowledged",
            || {
                let took = took_ms(&producer.lines());
                let most: f64 = took.iter().sum();
                assert!(
                    took.iter().all(|ms| *ms > 990.0),
                    "the producer has the defect: {took:?}"
                );
                (took.len() as f64 >= suspects && most >= told * 1_000.0).then_some(())
            },
        );
    }
}

#[test]
fn a_producer_with_linger_ms_0_is_not_reported_as_lingering() {
    let _alone = alone();
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("prompt", 1, &[("max.message.bytes", "2097152")]);
    let output = java(sizegate, &topic)
        .arg("p.linger.ms", 0)
        .arg("small", 300)
        .arg("large", 20)
        .run();
    // A busy machine can delay a record enough to resemble lingering. So allow one report for each
    // record that took at least 100 ms by the producer's own measurement.
    let kept = took_ms(&output.lines);
    let kept = kept.iter().filter(|ms| **ms >= 100.0).count();
    assert!(
        suspects(sizegate, &topic) <= kept as f64,
        "{:?}",
        output.lines
    );
}

#[test]
fn records_with_old_application_timestamps_are_not_reported_as_lingering() {
    let _alone = alone();
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("stamped", 1, &[("max.message.bytes", "2097152")]);
    let output = java(sizegate, &topic)
        .arg("p.linger.ms", 0)
        .arg("small", 300)
        .arg("large", 3)
        .arg("large_shift_ms", -2_000)
        .arg("rounds", 10)
        .run();
    assert_eq!(took_ms(&output.lines).len(), 30);
    let seen = lingering(sizegate, &topic);
    assert_eq!(seen, [] as [Value; 0]);
    assert_eq!(suspects(sizegate, &topic), 0.0);
}

#[test]
fn ten_thousand_mixed_batches_of_three_producers_raise_no_alarm_under_any_skew() {
    let _alone = alone();
    let mut batches = 0.0;
    for shift_ms in [0, 300_000, -300_000] {
        let (sent, suspects) = mixed(shift_ms);
        assert!(suspects.is_empty(), "{shift_ms} ms: {suspects:?}");
        batches += sent;
    }
    assert!(batches >= 10_000.0, "only {batches} batches");
}

/// Runs three producers with mixed traffic concurrently. Returns the number of batches, and the
/// reports of lingering records.
fn mixed(shift_ms: i32) -> (f64, Vec<Value>) {
    let (kafka, sizegate) = pair();
    let topics: Vec<Topic> = (0..3)
        .map(|_| kafka.topic("mixed", PARTITIONS, &[]))
        .collect();
    let python = |client: &str, topic: &Topic, records: u32| {
        Program::python("timed_load.py")
            .arg("client", client)
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("partitions", PARTITIONS)
            .arg("mixed", records)
            .arg("shift_ms", shift_ms)
    };
    let programs = [
        (
            java(sizegate, &topics[0])
                .arg("mixed", 4_000)
                .arg("shift_ms", shift_ms),
            4_000,
        ),
        (python("confluent", &topics[1], 6_000), 6_000),
        (python("kafka-python", &topics[2], 2_000), 2_000),
    ];
    let running: Vec<_> = programs
        .into_iter()
        .map(|(program, records)| (program.spawn(), records))
        .collect();
    for (program, records) in running {
        assert_eq!(acknowledged(&program.finish()), records);
    }
    let metrics = sizegate.metrics();
    let sent = topics.iter().map(|topic| {
        let labels = [("topic", topic.name.as_str()), ("verdict", "forwarded")];
        metrics.sum("produce_batches_total", &labels)
    });
    let suspected: Vec<Value> = topics
        .iter()
        .flat_map(|topic| {
            let seen = lingering(sizegate, topic);
            let counted = suspects(sizegate, topic);
            assert_eq!(seen.is_empty(), counted == 0.0, "{seen:?} {counted}");
            seen
        })
        .collect();
    (sent.sum(), suspected)
}
