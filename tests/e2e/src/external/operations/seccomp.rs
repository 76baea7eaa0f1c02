//! Tests sizegate under a seccomp profile that forbids `splice`.

use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate};

const SCRIPT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../clients/python/without_splice.py"
);

#[test]
fn consumers_receive_their_records_and_the_log_names_the_forbidden_call() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .launcher(&["python3", SCRIPT, "fail"])
        .start();
    send_and_read(&sizegate, kafka);
    sizegate.log_line(&["splice system call is unavailable"]);
}

#[test]
fn a_proxy_with_tls_never_makes_the_call() {
    let options = KafkaOptions {
        tls: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let sizegate = Sizegate::builder(&kafka.tls_bootstrap())
        .cluster(&format!(
            "tls: {{ca_file: {}}}",
            kafka.certs().ca().display()
        ))
        .launcher(&["python3", SCRIPT, "kill"])
        .start();
    send_and_read(&sizegate, &kafka);
}

fn send_and_read(sizegate: &Sizegate, kafka: &Kafka) {
    let topic = kafka.topic("copied", 1, &[]);
    let client = |name| {
        let program = Program::java(name, LATEST_KAFKA);
        program
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
    };
    client("SendSizes")
        .arg("values", "900000,900000,900000")
        .run();
    let read = client("Originals")
        .arg("records", 3)
        .arg("seconds", 60)
        .run();
    let received = read.lines.iter().filter(|line| line["sha256"].is_string());
    assert_eq!(received.count(), 3, "{read:?}");
}
