//! Tests kafka-go, which uses `acks=0` by default and therefore neither sees a refusal nor resends
//! a batch.

use std::time::Duration;

use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, eventually};

#[test]
fn default_kafka_go_loses_only_the_batches_with_an_oversized_record() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let by_rule = ("max.message.bytes", "1000000");
    let by_topic = ("max.message.bytes", "65536");
    for (config, rules) in [(by_rule, "limits: {record_bytes: 64KiB}"), (by_topic, "")] {
        let topic = kafka.topic("kafka-go", 1, &[config]);
        let sizegate = Sizegate::start(kafka, &format!("memory: {{limit: 128MiB}}\n{rules}"));
        let program = Program::go("kafkago")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name);
        let output = program
            .arg("records", 20_000)
            .arg("every", 2_000)
            .arg("large_bytes", 100_000)
            .run();
        assert_eq!(output.lines[0]["failed"], 0);
        // Each of the ten oversized records is in a batch of 100.
        eventually(
            Duration::from_mins(1),
            "all other batches are stored",
            || (kafka.latest_offset(&topic.name, 0) == 19_000).then_some(()),
        );
        let metrics = sizegate.metrics();
        assert_eq!(
            metrics.sum("produce_batches_total", &[("verdict", "refused")]),
            10.0
        );
        assert_eq!(metrics.sum("refused_records_total", &[]), 1_000.0);
        assert_eq!(
            metrics.sum(
                "connections_closed_total",
                &[("reason", "refused_without_response")]
            ),
            0.0
        );
        sizegate.log_line(&["sizegate refused", &topic.name]);
    }
}
