//! Tests Java clients whose `flush()` returns before the parts of a split batch are acknowledged.

use serde_json::Value;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate};

const AFFECTED: &str = "3.9.1";
const RECORDS: i64 = 41;

/// Sends 41 records in one batch, and calls `flush()`. The middle record has 300 kB, and the others
/// are small. Returns the producer's output, the first refusal and the number of stored records.
fn send(version: &str, rule: &str, settings: &[(&str, &str)]) -> (Value, Value, i64) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("flush", 1, &[]).name;
    let sizegate = Sizegate::start(
        kafka,
        &format!("rules: [{{name: r, topics: [{topic}], {rule}}}]"),
    );
    let program = Program::java("DefaultLoad", version)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic)
        .arg("records", RECORDS)
        .arg("large", 20)
        .arg("large_bytes", 300_000)
        .arg("p.linger.ms", 60_000)
        .arg("p.batch.size", 1_000_000);
    let output = settings
        .iter()
        .fold(program, |program, (key, value)| program.arg(key, value))
        .run();
    let refusals = sizegate.json("/api/v1/refusals");
    let first = refusals["refusals"]
        .as_array()
        .unwrap()
        .last()
        .unwrap()
        .clone();
    (
        output.lines[0].clone(),
        first,
        kafka.latest_offset(&topic, 0),
    )
}

const LIMIT: &str = "limits: {record_bytes: 256KiB}";
/// Settings under which the producer can save the other records by splitting the refused batch.
/// `batch.size` has its default value, and the oversized record comes near the end. By then, the
/// producer has learned how well the records compress, so it puts other records into the same
/// batch. The small buffer makes the producer start sending before it has all records.
const SPLIT_HELPS: [(&str, &str); 7] = [
    ("content", "a"),
    ("p.batch.size", "16384"),
    ("p.buffer.memory", "200000"),
    ("p.compression.type", "lz4"),
    ("records", "3000"),
    ("large", "2990"),
    ("large_bytes", "30000"),
];

#[test]
fn flush_reports_the_failure_if_batch_size_is_above_the_limit() {
    for codec in ["none", "lz4"] {
        let (seen, refusal, _) = send(AFFECTED, LIMIT, &[("p.compression.type", codec)]);
        assert_eq!(
            (&seen["unanswered_at_flush"], &seen["failed"]),
            (&0.into(), &RECORDS.into()),
            "{codec}"
        );
        assert_eq!(refusal["error_code"], 87, "{codec}");
        let advised = refusal["text"].as_str().unwrap();
        assert!(advised.contains("set batch.size below 262144"), "{advised}");
        let followed = [("p.compression.type", codec), ("p.batch.size", "262143")];
        assert_eq!(send(AFFECTED, LIMIT, &followed).2, RECORDS - 1, "{codec}");
    }
}

#[test]
fn a_batch_that_can_be_split_keeps_its_other_records_and_the_refusal_warns() {
    let (seen, refusal, stored) = send(AFFECTED, "limits: {record_bytes: 20KiB}", &SPLIT_HELPS);
    assert!(refusal["records"].as_u64().unwrap() > 1, "{refusal}");
    assert_eq!(
        (&seen["failed"], stored, &refusal["error_code"]),
        (&1.into(), 2_999, &10.into())
    );
    assert!(
        refusal["text"]
            .as_str()
            .unwrap()
            .contains("flush() can return before"),
        "{refusal}"
    );
}

#[test]
fn either_advice_of_the_warning_makes_flush_report_the_failure() {
    for (version, code) in [(AFFECTED, "INVALID_RECORD"), (LATEST_KAFKA, "auto")] {
        let rule = format!("limits: {{record_bytes: 20KiB}}, error_code: {code}");
        let (seen, refusal, _) = send(version, &rule, &SPLIT_HELPS);
        assert!(
            seen["unanswered_at_flush"] == 0 && seen["failed"] != 0,
            "{seen}"
        );
        assert!(
            !refusal["text"].as_str().unwrap().contains("flush()"),
            "{refusal}"
        );
    }
}

#[test]
fn a_newer_client_loses_only_the_oversized_record() {
    let (seen, refusal, stored) = send(LATEST_KAFKA, LIMIT, &[]);
    assert_eq!(
        (&seen["unanswered_at_flush"], &seen["failed"], stored),
        (&0.into(), &1.into(), RECORDS - 1)
    );
    assert_eq!(refusal["error_code"], 10);
}
