//! Tests that the diagnosis prefers an error message's details about the client and the batch to
//! its own assumptions. Also tests that the advice suits the identified client.

use sizegate_advice::explain::{Diagnosis, Question, diagnose};

use super::diagnosed;

const RECORD: &str = "sizegate refused TOPIC-0: record 1 of 1 is 300,011 bytes, 37,867 more than the record limit of 262,144 set \
                      by rule \"TOPIC\". gate=record size_bytes=300011 limit_bytes=262144 source=rule rule=TOPIC \
                      topic=TOPIC partition=0 batch_bytes=300072 codec=none records=1";

fn unwrapped(diagnosis: &Diagnosis) -> String {
    Vec::from_iter(diagnosis.text().split_whitespace()).join(" ")
}

#[test]
fn the_clients_id_and_software_identify_the_program_and_no_other_name_does() {
    for (topic, client_id, software, expected) in [
        (
            "filebeat",
            "logstash",
            "apache-kafka-java/3.9.1",
            Some("logstash"),
        ),
        ("logstash.outputs", "beats", "", Some("filebeat")),
        ("logs", "fluentd", "", Some("fluentd")),
        (
            "logs",
            "fluentd",
            "librdkafka/2.6.0",
            Some("fluentd-rdkafka"),
        ),
        ("logs", "beats", "apache-kafka-java/3.9.1", Some("java")),
        ("filebeat", "beatstream", "sarama/1.41.0", Some("sarama")),
        ("filebeat", "billing", "", None),
    ] {
        let line =
            format!("{RECORD} client_id={client_id} software={software:?} address=127.0.0.1:1")
                .replace("TOPIC", topic);
        let question = diagnosed(&line).question;
        assert_eq!(
            (question.client.as_deref(), question.client_id.as_deref()),
            (expected, Some(client_id)),
            "{line}"
        );
    }
}

#[test]
fn the_reason_for_not_diverting_shows_whether_the_producer_is_idempotent() {
    for (note, expected) in [
        ("", None),
        ("notes=not_diverted,side_failed", Some(false)),
        ("notes=sequenced,not_diverted", Some(true)),
        ("notes=divertible", Some(false)),
    ] {
        let found = diagnosed(&format!(
            "{} {note} id=0a1b2c",
            RECORD.replace("TOPIC", "logs")
        ));
        assert_eq!(found.question.producer.idempotent, expected, "{note}");
        assert_eq!(
            found.safest.is_some(),
            note.contains("divertible"),
            "{note}"
        );
        let is_honest = |advice: &String| {
            advice.contains("told that the diverted record was delivered")
                && !advice.contains("safest")
        };
        assert!(found.safest.iter().all(is_honest), "{:?}", found.safest);
    }
}

#[test]
fn a_batch_whose_records_were_not_measured_is_not_taken_for_one_record() {
    let client = "client_id=beats software=sarama/1.43.3 address=127.0.0.1:1";
    let refused = "sizegate refused logs-0: the batch of 600 records is 458,170 bytes on the wire, 358,170 more than the batch \
                   limit of 100,000 set by the topic's max.message.bytes. Not all records were measured. gate=batch \
                   size_bytes=458170 limit_bytes=100000 source=topic";
    let forwarded = "sizegate forwarded a batch for logs-0, but the broker refused it: refused_by=broker code=10";
    for (start, advice) in [
        (refused, "max_message_bytes: 90000"),
        (forwarded, "Limit max_message_bytes"),
    ] {
        let found = diagnosed(&format!(
            "{start} topic=logs partition=0 batch_bytes=458170 codec=gzip records=600 notes=unmeasured id=1 {client}"
        ));
        assert_eq!(found.question.records, Some(600));
        assert!(
            found.question.value_bytes < Some(458_170 / 600),
            "{found:?}"
        );
        let text = unwrapped(&found);
        assert!(
            text.split("max.message.bytes=")
                .next()
                .unwrap()
                .contains(advice),
            "{text}"
        );
    }
}

#[test]
fn a_shipper_is_advised_to_divert_first_except_on_an_internal_topic() {
    for (topic, is_advised) in [("logs", true), ("connect-offsets", false)] {
        let given = Question {
            topic: topic.to_owned(),
            ..Question::default()
        };
        let text = unwrapped(
            &diagnose(
                "Send exception occurred: Kafka::MessageSizeTooLarge",
                &given,
            )
            .unwrap(),
        );
        let (first, _) = text.split_once(" - ").unwrap();
        assert_eq!(
            first.contains("action: divert") && first.contains("until it is redriven"),
            is_advised,
            "{text}"
        );
    }
}

/// The advice must avoid settings that prevent a program from starting. The OpenTelemetry Collector
/// rejects a `max_broker_write_bytes` below 100 MiB, and franz-go rejects a write limit below its
/// batch limit.
#[test]
fn advice_on_smaller_requests_lets_each_program_start() {
    let advice = |client: &str, limit_bytes: u64| {
        let given = Question {
            client: Some(client.to_owned()),
            ..Question::default()
        };
        unwrapped(
            &diagnose(
                &format!("Invalid receive (size = 12000000 larger than {limit_bytes})"),
                &given,
            )
            .unwrap(),
        )
    };
    for (client, limit_bytes, right, wrong) in [
        (
            "otel-collector",
            10_485_760,
            "Lower max_message_bytes in the Collector's",
            "max_broker_write_bytes",
        ),
        (
            "fluentd",
            10_485_760,
            "Lower chunk_limit_size in Fluentd's",
            "send()",
        ),
        (
            "franz-go",
            10_485_760,
            "kgo.ProducerBatchMaxBytes(1000012), kgo.BrokerMaxWriteBytes(9437184),",
            "send()",
        ),
        (
            "franz-go",
            1_000_000,
            "kgo.ProducerBatchMaxBytes(900000), kgo.BrokerMaxWriteBytes(900000),",
            "send()",
        ),
    ] {
        let text = advice(client, limit_bytes);
        assert!(text.contains(right) && !text.contains(wrong), "{text}");
    }
}

#[test]
fn a_message_comes_only_from_clients_of_its_library() {
    let found = diagnosed("Broker: Message size too large");
    assert_eq!(
        found.is_from("app", Some("confluent-kafka-python/2.16.1-rdkafka-2.16.0")),
        Some(true)
    );
    assert_eq!(
        found.is_from("app", Some("apache-kafka-java/4.3.0")),
        Some(false)
    );
    assert_eq!(found.is_from("app", None), None);
}
