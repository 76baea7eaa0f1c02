//! Tests the README's quick start with one larger rule, and applications whose dead-letter topics
//! are not named after a topic.

use sizegate_test_support::guide::Guide;
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, Topic, command, eventually, http, ports, unique,
};

use super::connect_dead_letters::{send, start_sinks, wait_for_dead_letters};

/// Starts the quick start's sizegate with a rule of 512 KiB for this topic, and returns its
/// address too.
fn quick_start(kafka: &Kafka, larger: &Topic) -> (Supervised, String) {
    let dir = new_dir("quick-start");
    let file = dir.join("sizegate.yaml");
    let rule = format!(
        "rules: [{{name: scans, topics: [{}], limits: {{record_bytes: 512KiB}}}}]",
        larger.name
    );
    std::fs::write(&file, rule).unwrap();
    let block = Guide::read("README.md").block("sizegate run");
    let line = block.lines().last().unwrap();
    let line = line.replace("localhost:9092", &kafka.bootstrap());
    let first_port = ports::free_ports(12);
    let through = format!("127.0.0.1:{first_port}");
    let admin = format!("127.0.0.1:{}", first_port + 11);
    let mut command = command::shell(&format!("exec env {line} --config '{}'", file.display()));
    command.env("SIZEGATE__LISTENER__BIND", &through);
    command.env("SIZEGATE__ADMIN__BIND", &admin);
    let sizegate = Supervised::spawn(&command, &dir);
    eventually(HANG_TIMEOUT, "sizegate is ready", || {
        assert!(sizegate.is_running(), "{}", sizegate.output_tail());
        matches!(http::get(admin.parse().unwrap(), "/readyz"), Ok((200, _))).then_some(())
    });
    (sizegate, through)
}

#[test]
fn the_readmes_quick_start_with_a_larger_rule_keeps_every_dead_letter_of_connect_and_streams() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let [scans, faxes] = ["scans", "faxes"].map(|stem| kafka.topic(stem, 1, &[]));
    let (_sizegate, through) = quick_start(kafka, &scans);
    // A record's encoding adds 11 bytes to its value.
    for (topic, values) in [
        (&scans, "100,65000,300000,524277,524278"),
        (&faxes, "100,60000,65000,65525,65526"),
    ] {
        let sent = send(&through, topic, values);
        let accepted = Vec::from_iter(sent.iter().map(|line| line["ok"] == true));
        assert_eq!(accepted, [true, true, true, true, false], "{sent:?}");
    }

    // Connect creates both dead-letter topics.
    let of_sink = unique("dlq-warehouse-sink");
    let of_topic = format!("{}-dlq", faxes.name);
    let worker = start_sinks(
        &through,
        &[(&scans.name, &of_sink, &[]), (&faxes.name, &of_topic, &[])],
    );
    for dead in [&of_sink, &of_topic] {
        wait_for_dead_letters(kafka, &worker, dead, 4);
    }
    drop(worker);

    let application = unique("fraud-scorer");
    let of_application = kafka.create_topic(&format!("{application}-dlq"), 1, 1, &[]);
    let streams = Program::java_with("StreamsDeadLetters", LATEST_KAFKA, "streams")
        .arg("bootstrap", &through)
        .arg("application", &application)
        .arg("input", &scans.name)
        .arg("queue", &of_application.name);
    let state = streams.dir().join("state");
    let streams = streams.arg("state", state.display()).spawn();
    wait_for_dead_letters(kafka, &streams, &of_application.name, 4);
}
