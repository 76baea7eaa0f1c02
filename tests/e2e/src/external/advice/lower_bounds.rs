//! Tests the verdicts of `explain --error` for a message with a lower bound, and for the sizes that
//! a user adds to it.

use serde_json::{Value, json};
use sizegate_test_support::{Kafka, LATEST_KAFKA, Sizegate, command};

use super::large_records::{answer, explain, follow, json_record, send, sidecar, zstd};

/// Asserts that the verdict has these words after its qualification.
fn assert_qualified(answer: &Value, words: &str) {
    let verdict = answer["verdict"].as_str().unwrap();
    let rest = verdict.split_once("holds only for that bound. ");
    assert!(
        rest.is_some_and(|(_, rest)| rest.contains(words)),
        "{words}: {verdict}"
    );
    assert_eq!(answer["passes"], Value::Null, "{verdict}");
}

#[test]
fn a_lower_bound_keeps_the_verdict_of_each_action_and_never_passes() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let [topic, side] =
        ["bound", "side"].map(|name| kafka.topic(name, 1, &[("max.message.bytes", "8000000")]));
    let store = tempfile::tempdir().unwrap();
    let start = |rule: &str| {
        let yaml = format!(
            "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: '{}'}}]}}\nrules: [{{name: r, topics: [{}], {rule}}}]",
            store.path().display(),
            "s".repeat(32),
            topic.name
        );
        Sizegate::start(kafka, &yaml)
    };
    let divert = format!("action: divert, divert: {{topic: {}}}", side.name);
    let large = (
        "limits: {record_bytes: 64KiB}",
        zstd([json_record(1, 3_000_000)]),
    );
    let many = (
        "limits: {uncompressed_bytes: 1MiB}",
        zstd((0..3_000).map(|seed| json_record(seed, 1_000))),
    );
    let client = ["--client=librdkafka"];
    for ((limits, records), action, words) in [
        (&large, &*divert, "sizegate diverts the record"),
        (&large, "action: offload", "replaces it with a ticket"),
        (&large, "action: observe", "but forwards the record"),
        (&many, &*divert, "sends them in several batches"),
    ] {
        let error = send(&start(limits), &topic, records).unwrap();
        let proxy = start(&format!("{limits}, {action}"));
        let answered = answer(&proxy, &error, &client);
        assert_qualified(&answered, words);
        let text = explain(&proxy, &error, &client).replace('\n', " ");
        assert!(
            text.contains(answered["verdict"].as_str().unwrap()) && !text.contains("cannot tell"),
            "{text}"
        );
        assert_eq!(send(&proxy, &topic, records), None);
    }

    // An action that does not apply to the bound leaves a plain acceptance.
    let error = send(&start(large.0), &topic, &large.1).unwrap();
    let proxy = start(&format!("limits: {{record_bytes: 4MiB}}, {divert}"));
    for error in [
        error.replace("sizegate refused", "sizegate would refuse"),
        error,
    ] {
        let answered = answer(&proxy, &error, &client);
        assert!(
            answered["verdict"]
                .as_str()
                .unwrap()
                .contains("cannot tell"),
            "{answered:#}"
        );
        assert_eq!(answered["passes"], Value::Null);
    }

    // An error without sizes leaves open whether the record failed with its batch.
    let sized = [&*topic.name, "--client=librdkafka", "--value-bytes=1000"];
    let answered = answer(&proxy, "Broker: Message size too large", &sized);
    let verdict = answered["verdict"].as_str().unwrap();
    assert!(
        verdict.starts_with("A record also fails with a refused batch"),
        "{verdict}"
    );
}

#[test]
fn an_offline_answer_for_a_lower_bound_says_that_the_topics_limits_were_not_read() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("bound", 1, &[("max.message.bytes", "100000")]);
    let error = send(
        &Sizegate::start(kafka, ""),
        &topic,
        &zstd([json_record(1, 3_000_000)]),
    )
    .unwrap();
    let config = format!("cluster: {{bootstrap_servers: ['{}']}}", kafka.bootstrap());
    let output = command::sizegate(
        &["explain", "--offline", "--output=json", "--error", &error],
        &config,
    );
    assert_qualified(&serde_json::from_str(&output.out).unwrap(), "were not read");
}

#[test]
fn a_size_that_passes_alone_gets_the_answer_for_its_batch_until_that_passes_too() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let many = zstd((0..990).map(|seed| json_record(seed, 1_000)));
    let neighbours = zstd([json_record(1, 1_000), json_record(2, 3_000_000)]);
    for (records, topic_bytes, record_bytes) in
        [(many, "100000", "none"), (neighbours, "1000000", "512KiB")]
    {
        let topic = kafka.topic("neighbour", 1, &[("max.message.bytes", topic_bytes)]);
        let mut rule =
            json!({"name": "r", "topics": [topic.name], "limits": {"record_bytes": record_bytes}});
        let proxy = sidecar(kafka, &rule);
        let message = send(&proxy, &topic, &records).unwrap();
        let sized = [&*topic.name, "--value-bytes=1000"];
        for error in ["Broker: Message size too large", &message] {
            let text = explain(&proxy, error, &sized).replace('\n', " ");
            assert!(text.contains("The given size alone passes"), "{text}");
            assert!(
                !text.contains("accepts the") && !text.contains("add --value-bytes"),
                "{text}"
            );
            let answered = answer(&proxy, error, &sized);
            assert_eq!(answered["passes"], false);
            assert_eq!(
                answered["changes"],
                answer(&proxy, error, &sized[..1])["changes"]
            );
        }
        if record_bytes != "none" {
            follow(&answer(&proxy, &message, &sized), &mut rule);
            let proxy = sidecar(kafka, &rule);
            assert_eq!(send(&proxy, &topic, &records), None);
            assert_eq!(answer(&proxy, &message, &sized)["passes"], true);
        }
    }
}

#[test]
fn the_refused_batchs_compressed_size_applies_only_to_a_record_of_about_its_size() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("larger", 1, &[]);
    let rule = json!({"name": "r", "topics": [topic.name], "limits": {"record_bytes": "512KiB"}});
    let proxy = sidecar(kafka, &rule);
    let error = send(&proxy, &topic, &zstd([json_record(1, 2_000_000)])).unwrap();
    let ask = |bytes: usize| answer(&proxy, &error, &[&format!("--value-bytes={bytes}")]);
    // The batch's bound is 2,000,073 bytes, and a batch is 74 bytes larger than such a value.
    for (bytes, is_reused) in [(2_200_005, true), (2_200_006, true), (2_200_007, false)] {
        assert_eq!(
            ask(bytes)["diagnosis"]["question"]["compressed_bytes"].is_u64(),
            is_reused,
            "{bytes}"
        );
    }
    for (bytes, raises_topic) in [(2_000_000, false), (20_000_000, true)] {
        let answered = ask(bytes);
        let mut rule = rule.clone();
        let mut changes = answered["changes"].as_array().unwrap().iter();
        assert_eq!(
            changes.any(|change| change["kind"] == "topic"),
            raises_topic,
            "{answered:#}"
        );
        follow(&answered, &mut rule);
        assert_eq!(
            send(
                &sidecar(kafka, &rule),
                &topic,
                &zstd([json_record(1, bytes)])
            ),
            None
        );
    }
}
