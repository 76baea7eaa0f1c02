//! Tests sizegate under a seccomp profile that forbids `splice`.

use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate};

#[test]
fn consumers_receive_their_records_and_the_log_names_the_forbidden_call() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("copied", 1, &[]);
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../clients/python/without_splice.py"
    );
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .launcher(&["python3", script])
        .start();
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
    sizegate.log_line(&["splice system call is unavailable"]);
}
