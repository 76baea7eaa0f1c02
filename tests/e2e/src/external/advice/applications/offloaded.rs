//! Tests that `explain` and `check --cluster` account for offloading, and describe the original
//! record instead of its ticket.

use serde_json::Value;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch, command,
};

use super::{advised_settings, config, explain, findings};

const FRAME: &str = "frame_bytes: 200MiB";

fn claims(store: &Store, topic: &Topic, more: &str) -> String {
    format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n\
         rules: [{{name: large, topics: ['{}*'], limits: {{record_bytes: 64KiB}}, action: offload{more}}}]\n",
        store.yaml(),
        topic.name
    )
}

/// Runs `explain` for a value of this size, with producer limits that are large enough for it.
fn explain_value(config: &str, topic: &Topic, bytes: &str) -> Value {
    let producer = ["--max-request-size", "300MB", "--buffer-memory", "300MB"];
    explain(
        config,
        &topic.name,
        &[&["--value-bytes", bytes], &producer[..]].concat(),
    )
}

#[test]
fn a_value_above_the_brokers_socket_limit_is_delivered_as_explain_advises() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("huge", 1, &[]);
    let claims = claims(&store, &topic, "");
    let default_frame = explain_value(&config(kafka, &claims), &topic, "105000000");
    assert_eq!(default_frame["refused_by"], "sizegate");
    let steps = &default_frame["remedy"];
    assert_eq!(steps[1]["command"], "listener:\n  frame_bytes: 112MiB");
    assert_eq!(steps[2]["state"], "fine", "the brokers need no change");

    let config = config(kafka, &format!("listener: {{{FRAME}}}\n{claims}"));
    let explained = explain_value(&config, &topic, "105000000");
    assert_eq!(explained["passes"], true, "{explained:#}");
    assert_eq!(findings(&config, "frame_above_socket"), [] as [Value; 0]);

    let proxy = Sizegate::builder(&kafka.bootstrap())
        .listener(FRAME)
        .yaml(&claims)
        .start();
    let sent = batch([Record::filled(105_000_000)]).build();
    let responses = Connection::open(proxy.bootstrap()).produce(9, -1, &[Part::new(&topic, sent)]);
    assert_eq!(responses[0].code, 0, "{:?}", responses[0].text);
    let read = |settings: &[(String, String)]| {
        let mut program = Program::python("originals.py")
            .arg("bootstrap", proxy.bootstrap())
            .arg("topic", &topic.name)
            .arg("seconds", 120);
        for (key, value) in settings {
            program = program.arg(&format!("c.{key}"), value);
        }
        program.run().lines.remove(0)
    };
    assert_eq!(read(&advised_settings(&explained))["bytes"], 105_000_000);
}

#[test]
fn the_consumers_limit_is_compared_with_what_the_consumer_receives() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("receive", 1, &[]);
    let redeemed = config(kafka, &claims(&store, &topic, ""));
    let explained = explain_value(&redeemed, &topic, "101000000");
    let verdict = explained["verdict"].as_str().unwrap();
    assert!(
        verdict.contains("not every consumer") && verdict.contains("receive.message.max.bytes"),
        "{verdict}"
    );
    assert_eq!(
        advised_settings(&explained)[0].0,
        "receive.message.max.bytes"
    );

    let smaller = explain_value(&redeemed, &topic, "2000000");
    let verdict = smaller["verdict"].as_str().unwrap();
    assert!(verdict.contains("memory for 2,000,074 bytes"), "{verdict}");
    let tickets = config(kafka, &claims(&store, &topic, ", offload: {redeem: false}"));
    for passing in [smaller, explain_value(&tickets, &topic, "101000000")] {
        let steps = passing["remedy"].as_array().unwrap();
        assert!(
            steps.iter().all(|step| step["state"] != "change"),
            "{passing:#}"
        );
    }
}

#[test]
fn explain_distinguishes_the_original_record_from_its_ticket() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("sent", 1, &[]);
    kafka.create_topic(&format!("{}-dlt", topic.name), 1, 1, &[]);
    let claims = claims(&store, &topic, "");
    let config = config(kafka, &format!("families: {{headroom: 4KiB}}\n{claims}"));
    // The dead-letter topic also offloads, so only its producer's limit must allow the original
    // size.
    let side = &explain_value(&config, &topic, "2000000")["remedy"][4];
    assert_eq!(side["state"], "look", "{side}");
    assert!(
        side["text"].as_str().unwrap().contains("max.request.size"),
        "{side}"
    );

    let refused = explain(
        &config,
        &topic.name,
        &["--value-bytes", "500000", "--key-bytes", "70000"],
    );
    let verdict = refused["verdict"].as_str().unwrap();
    assert!(
        verdict.contains("with a ticket in place of its 500,000-byte value"),
        "{verdict}"
    );
}

#[test]
fn a_record_that_is_too_large_without_its_value_is_explained_as_refused() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("parts", 1, &[]);
    let claims = claims(&store, &topic, "");
    let proxy = Sizegate::start(kafka, &claims);
    let value = || Record::filled(2_000_000);
    let part = vec![b'p'; 2_000_000];
    for (name, record, bytes) in [
        ("headers", value().header("h", part.clone()), 2_000_001),
        ("key", value().key(part), 2_000_000),
    ] {
        let sent = [Part::new(&topic, batch([record]).build())];
        let text = Connection::open(proxy.bootstrap())
            .produce(9, -1, &sent)
            .remove(0)
            .text
            .unwrap();
        assert!(text.contains(&format!("because of its {name}.")), "{text}");
        let explained = command::sizegate(&["explain", "--error", &text], &config(kafka, &claims));
        assert!(
            explained.code == 1 && !explained.out.contains("accepts the record"),
            "{explained:?}"
        );
        let found = command::sizegate(
            &["explain", "--error", &text, "--output", "json"],
            &config(kafka, &claims),
        )
        .json();
        assert_eq!(
            found["diagnosis"]["question"][format!("{name}_bytes")],
            bytes,
            "{found:#}"
        );
    }
}
