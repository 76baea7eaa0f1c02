//! Tests that a Kafka Streams application processes 2 MB values exactly once, and restores them
//! after losing its local state.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sizegate_test_support::admin::topic_config;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, Topic, unique};

use super::{deploy, produce, rule};
use crate::external::claim::redeem::{sha256, value};

const VERSION: &str = LATEST_KAFKA;
/// A value size of about twice the broker's `message.max.bytes`.
const VALUE_BYTES: usize = 2_000_000;

/// The application `StreamsMerge`, and the results that it must produce.
struct Application {
    id: String,
    protocol: &'static str,
    input: Topic,
    output: Topic,
    documents: BTreeMap<&'static str, Vec<u8>>,
    outputs: Vec<String>,
}

impl Application {
    fn new(kafka: &Kafka, protocol: &'static str) -> Self {
        let id = unique("merge");
        Self {
            input: kafka.create_topic(&format!("{id}-input"), 1, 1, &[]),
            output: kafka.create_topic(&format!("{id}-output"), 1, 1, &[]),
            id,
            protocol,
            documents: BTreeMap::new(),
            outputs: Vec::new(),
        }
    }

    /// Produces one more part of a document.
    fn add_part(&mut self, sizegate: &Sizegate, document: &'static str) {
        let number = self.outputs.len();
        let part = value(VALUE_BYTES, number as u64 + 1);
        produce(
            sizegate,
            &self.input,
            &format!("{document}/{number}"),
            &part,
        );
        let merged = self
            .documents
            .entry(document)
            .or_insert_with(|| vec![0; VALUE_BYTES]);
        merged.iter_mut().zip(part).for_each(|(a, b)| *a ^= b);
        self.outputs.push(format!("{document} {}", sha256(merged)));
    }

    /// Runs a new instance, which has no local state, until it has processed all parts or has
    /// failed.
    fn run(&self, sizegate: &Sizegate) -> Value {
        let done = Program::java_with("StreamsMerge", VERSION, "streams")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("application", &self.id)
            .arg("input", &self.input.name)
            .arg("output", &self.output.name)
            .arg("state", new_dir("state").display())
            .arg("outputs", self.outputs.len())
            .arg("p.group.protocol", self.protocol)
            .arg("p.producer.max.request.size", 4 << 20)
            .run_unchecked();
        let result = done.lines.into_iter().next();
        result.unwrap_or_else(|| panic!("the application printed nothing: {}", done.stderr))
    }

    fn expected(&self, restored: usize) -> Value {
        let documents = self.documents.iter();
        let store: BTreeMap<_, _> = documents.map(|(key, bytes)| (key, sha256(bytes))).collect();
        json!({"outputs": self.outputs, "store": store, "restored": restored})
    }
}

fn processes_and_restores_large_values(protocol: &'static str) {
    let kafka = Kafka::shared(VERSION);
    let mut application = Application::new(kafka, protocol);
    let id = application.id.clone();
    let repartition = format!("{id}-parts-repartition");
    let changelog = format!("{id}-documents-changelog");
    let fallback = kafka.topic("lost", 1, &[]).name;
    let mut deployment = deploy(kafka);
    deployment.options = format!("  fallback: {{topic: {fallback}}}\n");

    // The internal topics outlive the objects, so their values go to the reference store whatever
    // the rule says.
    deployment.rules = format!("rules: [{}]", rule("merge", &format!("{id}-*"), "age"));
    let sizegate = deployment.start();
    for document in ["a", "b", "a"] {
        application.add_part(&sizegate, document);
    }
    assert_eq!(application.run(&sizegate), application.expected(0));
    let config = |topic, key| topic_config(&kafka.bootstrap(), topic, key);
    assert_eq!(config(&repartition, "retention.ms"), ("-1".into(), true));
    assert_eq!(
        config(&changelog, "cleanup.policy"),
        ("compact".into(), true)
    );
    assert_eq!(deployment.findings(&id), [] as [Value; 0]);

    // The new proxy has an empty cache, so the restored values come from the object store. Document
    // `b` gets no new part, so it can be in the new instance's state store only if it was restored.
    drop(sizegate);
    let sizegate = deployment.start();
    application.add_part(&sizegate, "a");
    assert_eq!(application.run(&sizegate), application.expected(3));

    // Each of the four parts creates one object in each of four topics: input, repartition,
    // changelog and output.
    assert_eq!(deployment.reference.keys().len(), 8);
    assert_eq!(deployment.store.keys().len(), 8);
    assert_eq!(kafka.latest_offset(&fallback, 0), 0);
    kafka.delete_topic(&repartition);
    kafka.delete_topic(&changelog);
}

#[test]
fn an_application_that_creates_its_topics_restores_large_values() {
    processes_and_restores_large_values("classic");
}

/// With the Streams group protocol, the broker creates the internal topics from the configs in
/// StreamsGroupHeartbeat.
#[test]
fn an_application_whose_topics_the_broker_creates_restores_large_values() {
    processes_and_restores_large_values("streams");
}
