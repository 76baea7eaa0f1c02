//! Tests the advice for Debezium's schema history, which uses a separate producer with its own
//! settings.

use serde_json::Value;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, Topic};

use super::{advised_settings, config, explain, findings};

/// Writes a schema change of `bytes` bytes to the topic, using Debezium's own schema history class.
fn record(bootstrap: &str, topic: &Topic, bytes: u32, settings: &[(String, String)]) -> Value {
    let mut program = Program::java_with("SchemaChange", LATEST_KAFKA, "debezium")
        .arg("bootstrap", bootstrap)
        .arg("topic", &topic.name)
        .arg("bytes", bytes);
    for (key, value) in settings {
        program = program.arg(&format!("p.{key}"), value);
    }
    program.run().lines.remove(0)
}

#[test]
fn the_settings_that_explain_names_let_a_large_schema_change_through() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic(
        "schemahistory.large",
        1,
        &[("max.message.bytes", "4000000")],
    );
    let proxy = Sizegate::start(kafka, "");
    let config = config(kafka, "");
    // The record consists of the DDL and a few hundred bytes of JSON.
    let question = ["--value-bytes", "2001000", "--client", "debezium"];
    let advised = advised_settings(&explain(&config, &topic.name, &question));
    let keys: Vec<&str> = advised.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(
        keys,
        [
            "schema.history.internal.producer.max.request.size",
            "schema.history.internal.producer.buffer.memory"
        ]
    );
    let ignored = [(
        "producer.override.max.request.size".to_owned(),
        "4000000".to_owned(),
    )];
    for (settings, limit) in [
        (&ignored[..], "max.request.size"),
        (&advised[..1], "buffer.memory"),
    ] {
        let refused = record(&proxy.bootstrap(), &topic, 2_000_000, settings);
        assert!(
            refused["text"].as_str().unwrap().contains(limit),
            "{refused}"
        );
    }
    assert_eq!(
        record(&proxy.bootstrap(), &topic, 2_000_000, &advised)["ok"],
        true
    );
    assert_eq!(kafka.latest_offset(&topic.name, 0), 1);

    // A history topic can have any name, so `explain` also mentions these settings for other
    // topics.
    let other = kafka.topic("ddl", 1, &[]);
    let text = explain(&config, &other.name, &question)["remedy"][0]["text"].to_string();
    assert!(keys.iter().all(|key| text.contains(key)), "{text}");
}

#[test]
fn a_limit_on_the_schema_history_is_found_and_its_fix_works() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("schema-changes.inventory", 1, &[]);
    let limits = "limits: {record_bytes: 64KiB}\n";
    let proxy = Sizegate::start(kafka, limits);
    assert_eq!(
        record(&proxy.bootstrap(), &topic, 100_000, &[])["ok"],
        false
    );

    let about_topic = |yaml: &str| {
        let found = findings(&config(kafka, yaml), "internal_topic").into_iter();
        let mut found = found.filter(|finding| {
            let mut topics = finding["topics"].as_array().unwrap().iter();
            topics.any(|name| *name == topic.name)
        });
        found.next()
    };
    let finding = about_topic(limits).expect("a finding");
    let (_, rule) = finding["fix"].as_str().unwrap().split_once(": ").unwrap();
    let fixed = format!("{limits}rules: [{rule}]\n");
    assert_eq!(about_topic(&fixed), None);
    let proxy = Sizegate::start(kafka, &fixed);
    assert_eq!(record(&proxy.bootstrap(), &topic, 100_000, &[])["ok"], true);
}

#[test]
fn explain_recognises_a_client_by_its_id_and_says_when_it_assumes_java() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("unknown-client", 1, &[]);
    let config = config(kafka, "");
    let ask = |client_id: &str| {
        explain(
            &config,
            &topic.name,
            &["--value-bytes", "2000000", "--client-id", client_id],
        )
    };
    for (client_id, setting) in [
        ("rdkafka", "message.max.bytes"),
        ("sarama", "config.Producer.MaxMessageBytes"),
        (
            "inventory-schemahistory",
            "schema.history.internal.producer.max.request.size",
        ),
    ] {
        assert_eq!(advised_settings(&ask(client_id))[0].0, setting);
    }
    let unknown = ask("checkout")["remedy"][0]["text"].to_string();
    assert!(
        unknown.contains("if it uses the Java client") && unknown.contains("name another client"),
        "{unknown}"
    );
}
