//! Tests the advice for producers that use one setting as both their maximum record size and their
//! batch size. Raising that setting makes their batches larger, so every limit on a batch must be
//! raised too.

use sizegate_advice::explain::{Answer, Question, diagnose};

use super::{MIB, answered, ask, own, topic};

const SIZING: [&str; 5] = [
    "franz-go",
    "sarama",
    "kafka-go",
    "otel-collector",
    "filebeat",
];
const NO_LATER_CHECK: &str = "No later check would refuse it";
const CLAIM_CHECK: &str = "claim_check: {store: 'file:///claims', keys: [{id: k, secret: '0123456789abcdef0123456789abcdef'}]}\n";

fn large(client: &str) -> Question {
    Question {
        client: Some(client.to_owned()),
        ..ask(5_000_000)
    }
}

fn offloading(topics: &str, limits: &str) -> String {
    format!(
        "{CLAIM_CHECK}rules: [{{name: large, topics: {topics}, limits: {{{limits}}}, action: offload}}]\n"
    )
}

fn kinds(answer: &Answer) -> Vec<&str> {
    answer.changes.iter().map(|change| change.kind).collect()
}

/// Returns the size that follows `key` in the first advised change of this `kind`.
fn value(answer: &Answer, kind: &str, key: &str) -> u64 {
    let change = answer.changes.iter().find(|change| change.kind == kind);
    let (_, rest) = change.unwrap().paste.split_once(key).unwrap();
    let rest = rest.trim_start_matches(|c: char| !c.is_ascii_digit());
    let unit = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: u64 = rest[..rest.len() - unit.len()].parse().unwrap();
    match unit.get(..3) {
        Some("KiB") => number << 10,
        Some("MiB") => number << 20,
        _ => number,
    }
}

#[test]
fn every_limit_on_a_batch_rises_to_the_producers_limit() {
    let yaml = offloading("[orders]", "batch_bytes: 2MiB, uncompressed_bytes: 1MiB");
    for client in SIZING {
        let answer = answered(&yaml, vec![topic("orders")], 100 * MIB, &large(client));
        assert_eq!(kinds(&answer), ["rule", "topic", "producer"], "{client}");
        let producer_bytes = value(&answer, "producer", "");
        for (kind, key) in [
            ("rule", "batch_bytes"),
            ("rule", "uncompressed_bytes"),
            ("topic", "max.message.bytes"),
        ] {
            assert!(value(&answer, kind, key) >= producer_bytes, "{answer:?}");
        }
        let verdict = &answer.verdict;
        let producer = &answer.changes[2];
        assert!(
            verdict.contains("batches of small records") && !verdict.contains(NO_LATER_CHECK),
            "{verdict}"
        );
        assert!(
            producer.text.contains("give orders a producer of its own"),
            "{producer:?}"
        );
        assert!(
            !producer.paste.contains("Fn") && !producer.paste.contains("Flush"),
            "{producer:?}"
        );
    }
}

#[test]
fn other_clients_change_only_their_own_limit() {
    let yaml = offloading("[orders]", "uncompressed_bytes: 1MiB");
    for client in [
        "java",
        "librdkafka",
        "kafka-python",
        "aiokafka",
        "fluent-bit",
    ] {
        let answer = answered(&yaml, vec![topic("orders")], 100 * MIB, &large(client));
        assert_eq!(kinds(&answer), ["producer"], "{client}");
        assert!(answer.verdict.contains(NO_LATER_CHECK), "{answer:?}");
        assert!(!answer.changes[0].text.contains("of its own"), "{answer:?}");
    }
}

#[test]
fn no_later_check_refuses_only_if_the_full_batch_fits_to_the_byte() {
    let yaml = offloading("[orders]", "");
    let explain = |bytes| {
        answered(
            &yaml,
            vec![own("orders", bytes)],
            100 * MIB,
            &large("kafka-go"),
        )
    };
    let producer_bytes = value(&explain(MIB), "producer", "");
    // A record with a one-byte value takes at most ten bytes, so a full batch is within ten bytes
    // of the producer's limit.
    for (bytes, fits) in [(producer_bytes - 11, false), (producer_bytes, true)] {
        let answer = explain(bytes);
        assert_eq!(answer.verdict.contains(NO_LATER_CHECK), fits, "{answer:?}");
        assert_eq!(kinds(&answer) == ["producer"], fits, "{answer:?}");
    }
}

#[test]
fn the_limits_of_other_topics_stay() {
    let bounds = "topic_config: {max_message_bytes: {max: 2MiB}}, action";
    for yaml in [
        offloading("['*']", "uncompressed_bytes: 1MiB"),
        offloading("[orders, payments]", "batch_bytes: 2MiB").replace("action", bounds),
        offloading("['ord*']", "") + "limits: {uncompressed_bytes: 1MiB}",
    ] {
        let answer = answered(&yaml, vec![topic("orders")], 100 * MIB, &large("sarama"));
        assert_eq!(kinds(&answer), ["rule_copy", "topic", "producer"], "{yaml}");
        let copy = &answer.changes[0];
        assert_eq!(copy.name.as_deref(), Some("large"));
        assert!(
            copy.paste
                .starts_with("name: \"orders\"\ntopics: [\"orders\"]\nlimits:"),
            "{copy:?}"
        );
        assert_eq!(
            copy.paste.contains("topic_config"),
            yaml.contains("topic_config"),
            "{copy:?}"
        );
    }
}

#[test]
fn members_rise_before_their_main_topic() {
    let yaml = "families: {members: [{main: orders, dead_letter: [orders-dlt], writer_max_request_size: none}]}";
    let topics = vec![topic("orders"), own("orders-dlt", 2 * MIB)];
    let answer = answered(yaml, topics, 100 * MIB, &large("kafka-go"));
    let names = Vec::from_iter(
        answer
            .changes
            .iter()
            .filter_map(|change| change.name.as_deref()),
    );
    assert_eq!(names, ["orders-dlt", "orders"]);
    let main_bytes: u64 = answer.changes[1]
        .paste
        .rsplit('=')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    assert!(main_bytes >= value(&answer, "producer", ""), "{answer:?}");
    assert!(
        value(&answer, "topic", "max.message.bytes") >= main_bytes + 65_536,
        "{answer:?}"
    );
}

#[test]
fn the_topics_limits_stay_where_sizegate_divides_the_batches() {
    let yaml = "rules: [{name: logs, topics: [orders], limits: {record_bytes: 256KiB, uncompressed_bytes: 1MiB}, action: divert, \
                divert: {placeholder: '{}'}}]";
    // sizegate cannot divide an idempotent producer's batches. Of these clients, only franz-go is
    // idempotent by default.
    for client in SIZING {
        let main = super::safety::with_cleanup("orders", "delete");
        let topics = vec![main, own("orders.oversized", 32 * MIB)];
        let answer = answered(yaml, topics, 100 * MIB, &large(client));
        let expected: &[&str] = match client {
            "franz-go" => &["rule", "topic", "producer"],
            _ => &["producer"],
        };
        assert_eq!(kinds(&answer), expected, "{client}: {answer:?}");
    }
}

#[test]
fn a_limit_that_is_already_raised_counts() {
    let question = Question {
        max_request_size: Some(10_000_000),
        ..large("franz-go")
    };
    let refused = answered("", vec![topic("orders")], 100 * MIB, &question);
    assert!(
        value(&refused, "topic", "max.message.bytes") >= 10_000_000,
        "{refused:?}"
    );
    let offloaded = answered(
        &offloading("[orders]", ""),
        vec![topic("orders")],
        100 * MIB,
        &question,
    );
    assert_eq!((offloaded.passes, kinds(&offloaded).len()), (Some(true), 0));
    assert!(
        offloaded.notes.concat().contains("a producer of its own"),
        "{offloaded:?}"
    );
}

#[test]
fn a_question_about_many_small_records_still_gets_smaller_batches() {
    for (client, setting) in [
        ("franz-go", "kgo.ProducerBatchMaxBytes("),
        ("sarama", "config.Producer.Flush.MaxMessages = "),
        ("kafka-go", "writer.BatchBytes = "),
    ] {
        let question = Question {
            value_bytes: Some(1_000),
            records: Some(3_000),
            max_request_size: Some(10_000_000),
            ..large(client)
        };
        let answer = answered("", vec![topic("orders")], 100 * MIB, &question);
        assert_eq!(kinds(&answer), ["producer"], "{client}");
        assert!(value(&answer, "producer", setting) < MIB, "{answer:?}");
    }
}

#[test]
fn a_pasted_error_gets_the_whole_rule() {
    let error = "kafka: invalid configuration (Attempt to produce message larger than configured Producer.MaxMessageBytes: \
                 2000036 > 1048576)";
    let text = diagnose(error, &Question::default()).unwrap().text();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    for words in [
        "a producer of its own",
        "after its family's members",
        "in a copy of the rule for that topic alone",
    ] {
        assert!(text.contains(words), "{text}");
    }
}
