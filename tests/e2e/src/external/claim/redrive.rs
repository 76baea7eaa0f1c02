//! Tests the loss and recovery of values from end to end, with a folder and with S3. The test
//! produces five records, deletes one object and corrupts another. Both affected records go to the
//! fallback topic, and are redriven after their objects are restored.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::assert_matches;

use serde_json::Value;
use sizegate_test_support::batch::random;
use sizegate_test_support::command::{CommandOutput, sizegate};
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch, unique,
};
use sizegate_ticket::Digest;

const SECRET: &str = "a secret of thirty-two bytes, yes";
const TAMPERED: &str = "{\"tampered\":true}";

/// Returns a configuration that offloads the topics `claims*` to `store`.
fn yaml(store: &Store) -> String {
    format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: '{SECRET}'}}]\n  grace: 1s\n\
         rules:\n- name: large\n  topics: ['claims*']\n  limits: {{record_bytes: 64KiB, batch_bytes: 1MiB}}\n  \
         action: offload\n",
        store.yaml()
    )
}

fn key_of(store: &Store, value: &[u8]) -> String {
    let name = Digest::of(value).hex();
    let mut keys = store.keys().into_iter();
    keys.find(|key| key.ends_with(&name)).expect("an object")
}

struct Story {
    kafka: &'static Kafka,
    store: Store,
    sizegate: Sizegate,
    topic: Topic,
    events: Vec<Vec<u8>>,
}

impl Story {
    fn begin(store: Store) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let sizegate = Sizegate::start(kafka, &yaml(&store));
        let topic = kafka.topic("claims", 1, &[]);
        kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
        let story = Self {
            kafka,
            store,
            sizegate,
            topic,
            events: (1..=5).map(|n| random(307_206, 900 + n)).collect(),
        };
        for n in 0..5 {
            story.produce(n);
        }
        assert_eq!(story.store.keys().len(), 5);
        story.store.delete(&key_of(&story.store, &story.events[1]));
        story
            .store
            .put(&key_of(&story.store, &story.events[3]), TAMPERED);
        story
    }

    fn produce(&self, n: usize) {
        let record = Record::value(self.events[n].clone()).key(format!("event-{}", n + 1));
        let parts = [Part::new(&self.topic, batch([record]).build())];
        let response = Connection::open(self.sizegate.bootstrap()).produce(9, -1, &parts);
        assert_eq!(response[0].code, 0, "{:?}", response[0].text);
    }

    /// Reads `records` records in a new consumer group. Returns each record's key and SHA-256, and
    /// the committed offset.
    fn read(&self, program: Program, records: usize) -> (Vec<(String, String)>, i64) {
        let output = program
            .arg("bootstrap", self.sizegate.bootstrap())
            .arg("topic", &self.topic.name)
            .arg("group", unique("g"))
            .arg("records", records)
            .run();
        let text = |line: &Value, name: &str| line[name].as_str().unwrap().to_owned();
        let read = output
            .lines
            .iter()
            .filter(|line| line.get("sha256").is_some());
        let read = read
            .map(|line| (text(line, "key"), text(line, "sha256")))
            .collect();
        (
            read,
            output.only("end", true)["committed"].as_i64().unwrap(),
        )
    }

    fn event(&self, n: usize) -> (String, String) {
        let sha256 = Digest::of(&self.events[n - 1]).hex();
        (format!("event-{n}"), sha256)
    }

    fn command(&self, words: &[&str]) -> CommandOutput {
        let servers = self.kafka.bootstrap();
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{servers}']}}\n{}",
            yaml(&self.store)
        );
        sizegate(&[&["claim"], words].concat(), &yaml)
    }

    fn failures(&self, class: &str) -> f64 {
        let labels = [("topic", self.topic.name.as_str()), ("class", class)];
        let metrics = self.sizegate.metrics();
        metrics.sum("claim_redeem_failures_total", &labels)
    }
}

fn readers() -> [(&'static str, Program); 2] {
    [
        ("Java", Program::java("Originals", LATEST_KAFKA)),
        ("librdkafka", Program::python("originals.py")),
    ]
}

fn tell(store: Store) {
    let mut story = Story::begin(store);
    let three = [1, 3, 5].map(|n| story.event(n));
    let mut corrupt_reads = Vec::new();
    for (name, program) in readers() {
        let (read, committed) = story.read(program, 3);
        assert_eq!(read, three, "{name}");
        // The committed offset is the end of the partition, although two records were skipped.
        assert_eq!(committed, 5, "{name}");
        corrupt_reads.push(story.failures("corrupt"));
    }
    assert!(story.failures("missing") >= 2.0);
    // The second reader causes another read only if it comes more than ten seconds later.
    assert_matches!(&corrupt_reads[..], [1.0, 1.0 | 2.0]);

    let topic = story.topic.name.as_str();
    let lies = story.command(&["fallback", topic, "--output", "json"]);
    assert_eq!(lies.code, 1, "{lies:?}");
    let lies = lies.json();
    let records = lies["topics"][0]["records"].as_array().unwrap();
    let mut lost: Vec<(i64, &str)> = records
        .iter()
        .map(|of| {
            (
                of["original_offset"].as_i64().unwrap(),
                of["class"].as_str().unwrap(),
            )
        })
        .collect();
    lost.sort_unstable();
    assert_eq!(lost, [(1, "missing"), (3, "corrupt")]);
    // No record can be redriven until its object is restored.
    let plan = story.command(&["redrive", topic, "--apply", "--output", "json"]);
    assert_eq!(
        (plan.code, &plan.json()["not"]),
        (1, &Value::from(2)),
        "{plan:?}"
    );
    assert_eq!(story.kafka.latest_offset(topic, 0), 5);

    // Producing the same values again restores their objects.
    story.produce(1);
    story.produce(3);
    let plan = story.command(&["redrive", topic, "--output", "json"]);
    assert_eq!(
        (plan.code, &plan.json()["ready"]),
        (1, &Value::from(2)),
        "{plan:?}"
    );
    assert_eq!(story.kafka.latest_offset(topic, 0), 7);
    let done = story.command(&["redrive", topic, "--apply", "--output", "json"]);
    assert_eq!(
        (done.code, &done.json()["back"]),
        (0, &Value::from(2)),
        "{done:?}"
    );
    let again = story.command(&["redrive", topic, "--apply", "--output", "json"]);
    assert_eq!(
        (again.code, &again.json()["back_before"]),
        (0, &Value::from(2)),
        "{again:?}"
    );
    assert_eq!(story.kafka.latest_offset(topic, 0), 9);
    // A replica skips a lost value for ten seconds before it looks again. A new one finds the
    // restored objects at once.
    story.sizegate = Sizegate::start(story.kafka, &yaml(&story.store));
    let expected = [1, 2, 3, 4, 5, 2, 4].map(|n| story.event(n)).to_vec();
    for (name, program) in readers() {
        let (mut read, committed) = story.read(program, 9);
        assert_eq!(read.split_off(7), [2, 4].map(|n| story.event(n)), "{name}");
        assert_eq!((read, committed), (expected.clone(), 9), "{name}");
    }
}

#[test]
fn lost_records_are_redriven_after_their_objects_are_restored_in_a_folder() {
    tell(Store::folder());
}

#[test]
fn lost_records_are_redriven_after_their_objects_are_restored_in_s3() {
    tell(Store::bucket(Server::S3sFs));
}

#[test]
fn a_record_of_an_aborted_transaction_is_never_redriven() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let sizegate = Sizegate::start(kafka, &yaml(&store));
    let topic = kafka.topic("claims", 1, &[]);
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let producer =
        Program::java("Transactions", LATEST_KAFKA).arg("bootstrap", sizegate.bootstrap());
    producer.arg("topic", &topic.name).arg("pad", 100_000).run();
    let value = |name: &str| format!("{name} {}", "x".repeat(100_000));
    let lost = ["aborted-1", "committed-3"]
        .map(|name| (key_of(&store, value(name).as_bytes()), value(name)));
    lost.iter().for_each(|(key, _)| store.delete(key));
    let story = Story {
        kafka,
        store,
        sizegate,
        topic,
        events: Vec::new(),
    };
    // This consumer uses `read_uncommitted`, so the proxy also writes the aborted record to the
    // fallback topic.
    let consumer =
        Program::java("Originals", LATEST_KAFKA).arg("bootstrap", story.sizegate.bootstrap());
    consumer
        .arg("topic", &story.topic.name)
        .arg("records", 4)
        .run();
    lost.iter()
        .for_each(|(key, value)| story.store.put(key, value));
    let topic = story.topic.name.as_str();
    let before = kafka.latest_offset(&story.topic.name, 0);
    let done = story.command(&[
        "redrive",
        topic,
        "--apply",
        "--include-uncertain",
        "--output",
        "json",
    ]);
    let records = done.json()["records"].as_array().unwrap().clone();
    assert_eq!(
        (
            done.code,
            Vec::from_iter(
                records
                    .iter()
                    .map(|record| record["fate"].as_str().unwrap())
            )
        ),
        (0, vec!["aborted", "back"])
    );
    assert_eq!(kafka.latest_offset(topic, 0), before + 1);
    assert_eq!(story.command(&["fallback", topic]).code, 0);
}
