//! Tests that the page lists the producer of KAFKA-21068 without asking for attention. The checks
//! are in `tests/browser/lingering.mjs`.

use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate};

use super::{BROWSING, assert_all_passed};

#[test]
fn a_new_producers_large_record_is_listed_as_unconfirmed() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let topic = kafka.topic("held", 1, &[("max.message.bytes", "2097152")]);
    let sizegate = Sizegate::start(&kafka, "");
    Program::java("HeldRecords", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("p.client.id", "export")
        .arg("p.linger.ms", 1_000)
        .arg("steps", "large")
        .run();
    let browser = Program::browser("lingering.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("topic", &topic.name);
    assert_all_passed(&browser.limit(BROWSING).run(), 3);
}
