//! Tests that one offloaded value does not make a share consumer fetch its small records many times
//! over.

use std::process::Command;

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::relay::Relay;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, programs};

use crate::external::claim::delivery::{offloading, produce, values};

const RECORDS: usize = 20_000;
const RECORD_BYTES: usize = 200;

#[test]
fn small_records_after_an_offloaded_value_are_fetched_only_a_few_times() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let relay = Relay::start(&kafka.bootstrap());
    let proxy = Sizegate::builder(&relay.bootstrap())
        .yaml(&offloading(&store.yaml()))
        .start();
    produce(&proxy, &topic, 0, &values(1, 300_000));
    let lines = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &lines,
        format!("{}\n", "x".repeat(RECORD_BYTES)).repeat(RECORDS),
    )
    .unwrap();
    let sent = Command::new(programs::script("install/debian.sh", &["kcat"]))
        .args(["-P", "-b", &proxy.bootstrap(), "-t", &topic.name, "-l"])
        .arg(lines.path())
        .status();
    assert!(sent.unwrap().success());

    let consumer = Program::java_with("ShareTopics", LATEST_KAFKA, "kafka4")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topics", &topic.name)
        .spawn();
    consumer.line("the last record", |line| {
        line["topic"] == *topic.name && line["offset"] == RECORDS
    });
    // The window starts at 16 records, so the first batches are fetched more than once.
    let fetched_bytes = relay.response_bytes(ApiKey::ShareFetch);
    assert!(
        fetched_bytes < 3 * RECORDS * RECORD_BYTES,
        "{fetched_bytes} bytes"
    );
}
