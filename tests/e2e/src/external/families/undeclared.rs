//! Tests what the commands and the metrics say about dead-letter topics that nobody has declared.

use serde_json::json;
use sizegate_test_support::command::{sizegate, sizegate_without_config};
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, batch,
};

use crate::external::claim::deployment::cluster;

#[test]
fn check_and_align_name_the_queues_without_a_family_and_report_only_a_member_that_is_too_small() {
    // The topics have fixed names, and both commands report on all topics.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    for name in ["orders", "orders-dlt", "scans", "dlq"] {
        kafka.create_topic(name, 1, 1, &[]);
    }
    let of_share_groups = [("errors.deadletterqueue.group.enable", "true")];
    kafka.create_topic("undeliverable", 1, 1, &of_share_groups);
    let yaml = cluster(&kafka)
        + "limits: {record_bytes: 64KiB, value_bytes: 60KiB}\n\
           rules: [{name: scans, topics: [scans], limits: {record_bytes: 3MiB}}]\n";
    let run = |arguments: &[&str]| sizegate(arguments, &yaml);

    for command in [&["check", "--cluster"][..], &["align"]] {
        let output = run(command);
        assert_eq!(output.code, 0, "{output:?}");
        let text = Vec::from_iter(output.out.split_whitespace()).join(" ");
        assert!(
            text.contains("not compared: ") && text.contains("does not name: dlq undeliverable"),
            "{text}"
        );
        let found = run(&[command, &["--output", "json"]].concat()).json();
        assert_eq!(
            found["topics_without_family"],
            json!(["dlq", "undeliverable"])
        );
    }
    let check = || run(&["check", "--cluster", "--output", "json"]).json();
    let limits = json!({"record_bytes": 3 * 1_048_576 + 65_536, "value_bytes": 1_048_576});
    assert_eq!(
        check()["topics_with_room"],
        json!([{"topics": ["dlq", "orders-dlt"], "limits": limits}])
    );

    kafka.alter_topic_config("orders-dlt", &[("max.message.bytes", Some("100000"))]);
    let findings = check()["findings"].as_array().unwrap().clone();
    let mut too_small = findings
        .iter()
        .filter(|finding| finding["rule"] == "family_member_too_small");
    let finding = too_small.next().unwrap();
    assert_eq!(finding["topics"], json!(["orders-dlt"]));
    assert!(
        finding["fix"].to_string().contains("max.message.bytes="),
        "{finding}"
    );
}

#[test]
fn a_dead_letter_that_the_broker_refuses_is_counted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let proxy = Sizegate::start(kafka, "limits: {batch_bytes: none}");
    for (stem, expected) in [("orders", 0.0), ("dlq", 1.0)] {
        let topic = kafka.topic(stem, 1, &[("max.message.bytes", "1000")]);
        let parts = [Part::new(&topic, batch([Record::filled(2_000)]).build())];
        let mut connection = Connection::open(proxy.bootstrap());
        assert_eq!(connection.produce(9, -1, &parts)[0].code, 10);
        let labels = [("refused_by", "broker")];
        let counted = proxy.metrics().sum("dead_letters_refused_total", &labels);
        assert_eq!(counted, expected, "{stem}");
    }
}

#[test]
fn the_records_of_probe_are_no_dead_letters_and_its_scratch_topic_gets_no_rule() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let limits = "limits: {record_bytes: 64KiB}\ninspection: {decode: always}\n";
    let proxy = Sizegate::start(kafka, limits);
    let queue = kafka.topic("dlq", 1, &[]);
    let bind = format!("listener: {{bind: '{}'}}", proxy.bootstrap());
    let yaml = cluster(kafka) + limits + &bind;
    for arguments in [&["probe", &queue.name, "--yes"][..], &["probe"]] {
        let probed = sizegate(arguments, &yaml);
        assert!(probed.out.contains("refused by sizegate"), "{probed:?}");
    }
    assert_eq!(proxy.metrics().sum("dead_letters_refused_total", &[]), 0.0);
    let from = format!("http://{}", proxy.admin());
    let suggested = sizegate_without_config(&["suggest", "--from", &from, "--topic", "*"]);
    assert!(
        suggested.code == 0 && !suggested.out.contains("sizegate-probe-"),
        "{suggested:?}"
    );
}
