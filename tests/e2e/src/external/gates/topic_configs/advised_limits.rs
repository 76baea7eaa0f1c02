//! Tests that the limit which a refused topic change advises costs a default producer no record.

use regex::Regex;
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Program, Sizegate};

use super::becomes;
use crate::governed::{MAX, families, is_refused, set};

const BURST_RECORDS: usize = 1_000;

/// Requests a low limit, sets the largest one that the refusal advises, and sends a burst with
/// librdkafka's default settings.
fn follow_advice(kafka: &Kafka, sizegate: &Sizegate, topic: &str, bytes: &str, field: &str) {
    let mut connection = Connection::open(sizegate.bootstrap());
    let told = set(&mut connection, topic, &[(0, MAX, Some(bytes))]);
    is_refused(&told, &[field]);
    let advice = Regex::new(r"to at least (?:\d+, and to )?(\d+)").unwrap();
    let advised = &advice.captures(&told.1).expect(&told.1)[1];
    assert_eq!(set(&mut connection, topic, &[(0, MAX, Some(advised))]).0, 0);
    becomes(kafka, topic, MAX, advised);

    let producer = Program::python("backlog.py").arg("bootstrap", sizegate.bootstrap());
    let file = producer.dir().join("burst");
    let line = format!("{topic} 0 00 {}\n", "x".repeat(2_000));
    std::fs::write(&file, line.repeat(BURST_RECORDS)).unwrap();
    let failed = &producer.arg("file", file.display()).run().lines[0]["failed"];
    assert_eq!(failed.as_array().unwrap().len(), 0, "{}", told.1);
    assert_eq!(kafka.latest_offset(topic, 0), BURST_RECORDS as i64);
}

#[test]
fn the_limit_that_is_advised_for_a_member_stores_a_burst_of_small_dead_letters() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("advised", 1, &[]).name;
    let dlt = kafka.create_topic(&format!("{main}-dlt"), 1, 1, &[]).name;
    let rule =
        format!("rules: [{{name: main, topics: [{main}], limits: {{record_bytes: 128KiB}}}}]\n");
    let sizegate = Sizegate::start(kafka, &(rule + &families(&main, "enforce")));
    follow_advice(kafka, &sizegate, &dlt, "131072", " limit_bytes=196669 ");
    // The smallest limit that the family needs is still accepted.
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(set(&mut connection, &dlt, &[(0, MAX, Some("196669"))]).0, 0);
}

#[test]
fn a_member_is_also_advised_a_limit_that_a_low_maximum_in_topic_config_allows() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("advised", 1, &[]).name;
    let dlt = kafka.create_topic(&format!("{main}-dlt"), 1, 1, &[]).name;
    let rules = format!(
        "rules:\n  - {{name: main, topics: [{main}], limits: {{record_bytes: 128KiB}}}}\n  \
         - {{name: bounds, topics: [{dlt}], topic_config: {{max_message_bytes: {{max: 512KiB}}}}}}\n"
    );
    let sizegate = Sizegate::start(kafka, &(rules + &families(&main, "enforce")));
    let mut connection = Connection::open(sizegate.bootstrap());
    let told = set(&mut connection, &dlt, &[(0, MAX, Some("131072"))]);
    let advice =
        Regex::new(r"to at least (\d+), and to (\d+) or more if topic_config allows it").unwrap();
    let [least, usual] = advice.captures(&told.1).expect(&told.1).extract().1;
    is_refused(
        &set(&mut connection, &dlt, &[(0, MAX, Some(usual))]),
        &[" limit_bytes=524288 "],
    );
    assert_eq!(set(&mut connection, &dlt, &[(0, MAX, Some(least))]).0, 0);
    becomes(kafka, &dlt, MAX, least);
}

#[test]
fn the_limit_that_is_advised_below_a_rules_minimum_stores_a_burst_of_small_records() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("advised", 1, &[]).name;
    let bounds = "topic_config: {max_message_bytes: {min: 64KiB, max: 10MiB}}";
    let sizegate = Sizegate::start(
        kafka,
        &format!("rules: [{{name: bounds, topics: [{topic}], {bounds}}}]"),
    );
    follow_advice(kafka, &sizegate, &topic, "1000", " limit_bytes=65536 ");
}
