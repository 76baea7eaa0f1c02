//! Tests the advice of `check --cluster` about side topics. A side topic that follows the advice
//! must accept large records and retain them long enough.

use serde_json::Value;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, admin,
    batch, command,
};

const ORIGIN: [(&str, &str); 2] = [
    ("message.timestamp.type", "LogAppendTime"),
    ("retention.ms", "-1"),
];

fn rule(main: &Topic) -> String {
    format!(
        "rules: [{{name: logs, topics: [{}], limits: {{record_bytes: 256KiB}}, action: divert}}]",
        main.name
    )
}

fn check(kafka: &Kafka, main: &Topic) -> Value {
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{}",
        kafka.bootstrap(),
        rule(main)
    );
    command::sizegate(&["check", "--cluster", "--output=json"], &yaml).json()
}

/// Expects exactly one finding about `main` or its side topic, runs the suggested fix, and asserts
/// that the finding is gone. Returns that finding.
fn follow_advice(kafka: &Kafka, main: &Topic) -> Value {
    let findings = || {
        let mut all = check(kafka, main)["findings"].as_array().unwrap().clone();
        all.retain(|finding| finding.to_string().contains(&main.name));
        all
    };
    let [finding] = findings().try_into().unwrap();
    command::kafka_tool(finding["fix"].as_str().unwrap());
    assert_eq!(findings(), [Value::Null; 0]);
    finding
}

#[test]
fn the_proposed_side_topic_takes_a_line_of_3_mb() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("lines", 1, &ORIGIN);
    assert_eq!(follow_advice(kafka, &main)["rule"], "divert_topic_unusable");
    let proxy = Sizegate::start(kafka, &rule(&main));
    Program::node("kafkajs.js")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &main.name)
        .arg("sends", "0:100,".repeat(40) + "0:3000000")
        .run();
    let side = format!("{}.oversized", main.name);
    let stored = [&main.name, &side].map(|topic| kafka.latest_offset(topic, 0));
    kafka.delete_topic(&side);
    assert_eq!(stored, [40, 1]);
}

#[test]
fn a_short_retention_is_reported_and_the_stated_size_can_be_diverted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("lines", 1, &ORIGIN);
    kafka.create_topic(
        &format!("{}.oversized", main.name),
        1,
        1,
        &[("retention.ms", "604800000")],
    );
    let finding = follow_advice(kafka, &main);
    assert_eq!(finding["rule"], "divert_retention_short");
    assert!(
        finding["fix"]
            .as_str()
            .unwrap()
            .ends_with("retention.ms=-1,message.timestamp.type=LogAppendTime")
    );

    let advice = check(kafka, &main)["advice"].to_string();
    let (_, stated) = advice.split_once("records of up to ").unwrap();
    let bytes = stated
        .split(' ')
        .next()
        .unwrap()
        .replace(',', "")
        .parse()
        .unwrap();
    let proxy = Sizegate::start(kafka, &rule(&main));
    for (bytes, code) in [(bytes, 0), (bytes + 2_000, 10)] {
        let parts = [Part::new(&main, batch([Record::filled(bytes)]).build())];
        assert_eq!(
            Connection::open(proxy.node(1)).produce(9, -1, &parts)[0].code,
            code
        );
    }
}

#[test]
fn a_side_topic_sets_min_insync_replicas_only_if_it_would_inherit_another_value() {
    let options = KafkaOptions::nodes(2).property("min.insync.replicas", "2");
    let kafka = Kafka::start(LATEST_KAFKA, options);
    for (name, replicas, own, expected) in [
        ("inherits", 2, None, ("2", false)),
        ("repeats", 2, Some("2"), ("2", false)),
        ("overrides", 2, Some("1"), ("1", true)),
        ("single", 1, None, ("1", true)),
    ] {
        let configs = Vec::from_iter(own.map(|count| ("min.insync.replicas", count)));
        follow_advice(&kafka, &kafka.create_topic(name, 1, replicas, &configs));
        let side = format!("{name}.oversized");
        let (count, is_own) = admin::topic_config(&kafka.node(1), &side, "min.insync.replicas");
        assert_eq!((&*count, is_own), expected, "{name}");
        kafka.delete_topic(&side);
    }
}

#[test]
fn a_side_topic_gets_append_time_and_its_origins_replicas_or_advice_that_changes_no_exit_code() {
    let kafka = Kafka::start(
        LATEST_KAFKA,
        KafkaOptions::nodes(3).property("default.replication.factor", "1"),
    );
    let main = kafka.create_topic("lines", 1, 3, &[("min.insync.replicas", "2")]);
    let side = "lines.oversized";
    let advice = || {
        let checked = check(&kafka, &main);
        assert_eq!(checked["ok"], true, "{checked}");
        let advice = checked["advice"].as_array().unwrap().iter();
        let advice = advice.map(|line| line.as_str().unwrap().to_owned());
        Vec::from_iter(advice.filter(|line| line.to_lowercase().contains("a side topic")))
    };
    follow_advice(&kafka, &main);
    let metadata = admin::metadata(&mut Connection::open(kafka.node(1)), &[side]);
    assert_eq!(metadata.topics[0].partitions[0].replica_nodes.len(), 3);
    for (key, value) in [("min.insync.replicas", "2"), ORIGIN[0]] {
        assert_eq!(admin::topic_config(&kafka.node(1), side, key).0, value);
    }
    assert_eq!(advice(), [""; 0]);

    for (replicas, advised) in [
        (1, "Give each partition 3 replicas"),
        (3, "min.insync.replicas=2"),
    ] {
        kafka.delete_topic(side);
        kafka.create_topic(side, 1, replicas, &[("min.insync.replicas", "1")]);
        let lines = advice();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines.concat().contains(advised), "{lines:?}");
    }
    for line in advice() {
        command::kafka_tool(line.split_once("Run: ").unwrap().1);
    }
    assert_eq!(advice(), [""; 0]);
}
