//! Tests `explain --error` with errors that `scripts/test/compatibility.sh --errors` captured from
//! real clients.

mod evidence;
mod own_messages;
mod sentences;

use sizegate_advice::explain::{By, Diagnosis, Missing, Question, diagnose};
use sizegate_test_support::programs::repo;

/// Returns the client, the cause and the text of each captured error.
fn captured() -> Vec<(String, String, String)> {
    let files = std::fs::read_dir(repo().join("tests/data/errors")).unwrap();
    let errors = files.map(|file| {
        let path = file.unwrap().path();
        let (client, cause) = path
            .file_stem()
            .unwrap()
            .to_str()
            .unwrap()
            .split_once('.')
            .unwrap();
        (
            client.to_owned(),
            cause.to_owned(),
            std::fs::read_to_string(&path).unwrap(),
        )
    });
    errors.collect()
}

fn diagnosed(text: &str) -> Diagnosis {
    diagnose(text, &Question::default()).unwrap_or_else(|| panic!("not recognised: {text}"))
}

#[test]
fn the_real_cause_is_always_listed_and_no_other_party_is_blamed() {
    let errors = captured();
    assert!(errors.len() > 80);
    for (client, cause, text) in errors {
        let (by, setting) = match &*cause {
            "client" | "consumer" | "protocol" => (&*cause, None),
            "rule" | "codec" => ("sizegate", None),
            "topic" | "forwarded" => ("broker", Some("max.message.bytes")),
            "segment" => ("broker", Some("segment.bytes")),
            "socket" => ("broker", Some("socket.request.max.bytes")),
            _ => panic!("{cause}"),
        };
        let found = diagnosed(&text);
        let mut causes = found.causes.iter();
        assert!(
            causes.any(|cause| cause.by.label() == by
                && (setting.is_none() || cause.setting.as_deref() == setting)),
            "{client}.{cause}: {found:#?}"
        );
        // kafka-go reports its own limit and the broker's with the same message, so the diagnosis
        // cannot tell them apart.
        let is_certain = text.contains("sizegate ")
            || matches!(&*cause, "segment" | "consumer" | "protocol")
            || cause == "client" && !client.starts_with("kafka-go");
        assert!(
            found.refused_by.map(By::label) == Some(by)
                || found.refused_by.is_none() && !is_certain,
            "{client}.{cause}: {found:#?}"
        );
        let output = found.text() + &found.next_step(false);
        assert!(
            output.lines().all(|line| line.chars().count() <= 80),
            "{output}"
        );
    }
}

#[test]
fn a_refusal_below_the_smallest_room_advises_the_upgrade_only_if_the_record_then_fits() {
    for (limit_bytes, size_bytes, advises_upgrade) in [
        (167_936, 1_114_112, true),
        (167_936, 1_114_113, false),
        (1_114_112, 1_114_113, false),
    ] {
        let batch_bytes = size_bytes + 61;
        let text = diagnosed(&format!(
            "sizegate refused [refused_by=sizegate code=87 gate=record size_bytes={size_bytes} limit_bytes={limit_bytes} \
             source=rule rule=limits headroom_bytes=65536 topic=dlq-sink partition=0 batch_bytes={batch_bytes} codec=none \
             records=1 record=0 id=abcdef]"
        ))
        .text();
        assert_eq!(text.contains("0.21.0"), advises_upgrade, "{text}");
        assert_eq!(text.contains("record_bytes: "), !advises_upgrade, "{text}");
        assert_eq!(text.contains("headroom"), limit_bytes > 167_936, "{text}");
    }
}

#[test]
fn the_client_the_topic_and_the_size_are_those_that_were_used() {
    for (client, cause, text) in captured() {
        let question = diagnosed(&text).question;
        if let Some(found) = &question.client {
            let expected = match client.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-') {
                "kafka-clients" | "broker" | "broker-http" | "broker-tls" => "java",
                "sizegate-log" => "librdkafka",
                "mirrormaker" => "mirrormaker2",
                name => name,
            };
            assert!(expected.contains(found), "{client}.{cause}: {found}");
        } else {
            assert!(
                cause == "socket" || client.starts_with("broker"),
                "{client}.{cause}"
            );
        }
        if text.contains("sizegate ") {
            assert!(
                text.contains(&format!(" {}-0", question.topic)),
                "{client}.{cause}: {question:?}"
            );
            assert_eq!(question.value_bytes, Some(100_000), "{client}.{cause}");
        } else if cause == "client" && text.contains("20000") {
            assert_eq!(question.value_bytes, Some(2_000_000), "{client}");
        }
    }
}

#[test]
fn line_breaks_and_escapes_do_not_change_the_diagnosis() {
    for (client, cause, text) in captured() {
        let characters: Vec<char> = text.chars().collect();
        let wrapped: Vec<String> = characters
            .chunks(37)
            .map(|line| line.iter().collect())
            .collect();
        for variant in [
            wrapped.join("\r\n  "),
            serde_json::to_string(&text).unwrap(),
        ] {
            assert_eq!(diagnosed(&variant), diagnosed(&text), "{client}.{cause}");
        }
    }
}

#[test]
fn a_setting_is_written_for_its_framework_and_has_a_margin() {
    for (name, paste) in [
        (
            "kafka-connect",
            "producer.override.max.request.size=2359296",
        ),
        ("kafka-streams", "producer.max.request.size=2359296"),
        (
            "spring",
            "spring.kafka.producer.properties.max.request.size=2359296",
        ),
        ("sarama", "config.Producer.MaxMessageBytes = 2359296"),
    ] {
        let errors = captured();
        let (.., text) = errors
            .iter()
            .find(|(client, cause, _)| client.starts_with(name) && cause == "client")
            .unwrap();
        assert_eq!(
            diagnosed(text).causes[0].change.as_ref().unwrap().paste,
            paste
        );
    }
}

#[test]
fn sparks_setting_has_its_prefix() {
    let error = "ERROR TaskSetManager: Task 0 in stage 0.0 failed 1 times\n\
                 org.apache.kafka.common.errors.RecordTooLargeException: The message is 2000088 bytes when serialized which is \
                 larger than 1048576, which is the value of the max.request.size configuration.";
    let found = diagnosed(error);
    assert_eq!(
        found.causes[0].change.as_ref().unwrap().paste,
        "kafka.max.request.size=2359296"
    );
}

#[test]
fn other_text_is_not_recognised_and_absurd_numbers_are_ignored() {
    for text in ["", "java.lang.NullPointerException", "\0\u{feff}\\"] {
        assert_eq!(diagnose(text, &Question::default()), None);
    }
    let found = diagnosed(
        "The message is 99999999999999999999999 bytes when serialized which is larger than 1",
    );
    assert_eq!(
        (
            found.refused_by.map(By::label),
            found.missing.contains(&Missing::Size)
        ),
        (Some("client"), true)
    );
}

#[test]
fn a_line_may_be_wrapped_inside_an_escaped_colour() {
    let text = r"The message is \u001b[1m2000088\u001b[0m bytes when serialized which is larger than 1048576,";
    for column in 0..text.len() {
        let (first, second) = text.split_at(column);
        let found = diagnosed(&format!("{first}\n{second}"));
        assert!(found.verdict.contains("2,000,088"), "{column}: {found:?}");
    }
}

#[test]
fn a_limit_above_kafkas_maximum_is_not_advised() {
    // The overhead is 61 bytes for the batch header, 5 each for the record and value lengths, and 1
    // each for five other fields.
    let largest_bytes = i32::MAX as u64 - 76;
    for value_bytes in [largest_bytes - 1, largest_bytes, largest_bytes + 1] {
        let given = Question {
            value_bytes: Some(value_bytes),
            ..Question::default()
        };
        let found = diagnose("RECORD_LIST_TOO_LARGE", &given).unwrap();
        let change = found.causes[0].change.as_ref().unwrap();
        if value_bytes <= largest_bytes {
            assert!(
                change.paste.contains("segment.bytes=2147483647"),
                "{change:?}"
            );
        } else {
            assert!(
                change.text.starts_with("Send less") && change.paste.is_empty(),
                "{change:?}"
            );
        }
    }
}

#[test]
fn a_value_has_at_least_the_size_that_its_refusal_states() {
    let text = "sizegate refused scans-0: … [gate=value at_least_bytes=15000000 limit_bytes=10000000 source=rule rule=scans \
                topic=scans partition=0 batch_bytes=900 uncompressed_at_least_bytes=15000073 codec=zstd records=1 record=1 id=1]";
    assert_eq!(diagnosed(text).question.value_bytes, Some(15_000_000));
}

/// The sentences are those of SmallRye Reactive Messaging's `KafkaLogging`.
#[test]
fn the_topic_in_a_log_of_quarkus_is_read() {
    let exception = "org.apache.kafka.common.errors.RecordTooLargeException: The message is 2000088 bytes when \
                     serialized which is larger than 1048576, which is the value of the max.request.size configuration.";
    for line in [
        "SRMSG18206: Unable to write to Kafka from channel archive (topic: archive_retry_10000)",
        "SRMSG18212: Message m@1 from channel 'archive' was not sent to Kafka topic 'archive_retry_10000' - nacking message",
    ] {
        let found = diagnosed(&format!("{line}: {exception}"));
        assert_eq!(found.question.topic, "archive_retry_10000");
    }
}

#[test]
fn a_lack_of_replicas_may_come_from_the_broker_or_from_sizegate_unless_the_batch_was_appended() {
    for text in [
        "% Delivery failed for message: Broker: Not enough in-sync replicas",
        "NotEnoughReplicasException: Messages are rejected since there are fewer in-sync replicas than required.",
        "[19] Not Enough Replicas",
    ] {
        let found = diagnosed(text);
        let parties = Vec::from_iter(found.causes.iter().map(|cause| cause.by));
        assert_eq!(parties, [By::Broker, By::Sizegate], "{text}");
        assert!(
            found.refused_by.is_none() && !found.may_be_logged(),
            "{text}"
        );
    }
    let appended = diagnose("NOT_ENOUGH_REPLICAS_AFTER_APPEND", &Question::default());
    assert_eq!(appended, None);
}
