//! Tests what developers and operators do on the page. The scripts in `tests/browser` produce their
//! own traffic with kcat.

use sizegate_test_support::programs::script;
use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate};

use super::{BROWSING, assert_all_passed};

/// Runs a script against a proxy that has a topic for each action, and `fillers` more.
fn browse(kafka: &Kafka, file: &str, fillers: usize, checks: usize) {
    let stems = ["strict", "logs", "side", "scans", "fallback", "watched"];
    let topics = stems.map(|stem| kafka.topic(stem, 1, &[]).name);
    let [strict, logs, side, scans, fallback, watched] = &topics;
    let fillers = Vec::from_iter((0..fillers).map(|_| kafka.topic("filler", 1, &[]).name));
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let yaml = format!(
        "claim_check: {{store: 'file://{}', fallback: {{topic: {fallback}}}, keys: [{{id: k1, secret: '{}'}}]}}\n\
         inspection: {{decode: always}}\n\
         rules:\n\
         - {{name: strict, topics: [{strict}], limits: {{record_bytes: 64KiB}}}}\n\
         - {{name: logs, topics: [{logs}], limits: {{record_bytes: 64KiB}}, action: divert, divert: {{topic: {side}}}}}\n\
         - {{name: scans, topics: [{scans}], action: offload, offload: {{above: 32KiB}}}}\n\
         - {{name: watched, topics: [{watched}], limits: {{value_bytes: 64KiB}}, action: observe}}",
        store.display(),
        "s".repeat(32)
    );
    let mut sizegate = Sizegate::start(kafka, &yaml);
    let config = sizegate.process().dir().join("sizegate.yaml");
    let mut browser = Program::browser(file)
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("kcat", script("install/debian.sh", &["kcat"]).display())
        .arg("bootstrap", sizegate.bootstrap())
        .arg("store", store.display())
        .arg("config", config.display())
        .arg("fillers", fillers.join(","));
    for (stem, topic) in stems.iter().zip(&topics) {
        browser = browser.arg(stem, topic);
    }
    assert_all_passed(&browser.limit(BROWSING).run(), checks);
}

#[test]
fn explain_answers_the_question_in_the_form_and_the_address() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    browse(&kafka, "questions.mjs", 0, 12);
}

#[test]
fn the_lists_lead_to_their_targets_and_keep_the_readers_place() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    browse(&kafka, "reading.mjs", 55, 11);
}

#[test]
fn failed_requests_a_failing_store_and_a_failed_reload_are_shown() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    browse(&kafka, "incidents.mjs", 0, 5);
}

#[test]
fn explain_keeps_what_was_entered_and_marks_each_mistake() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    browse(&kafka, "mistakes.mjs", 0, 7);
}

#[test]
fn the_lists_rank_like_the_alerts_and_stay_in_place() {
    // A dead-letter topic that is smaller than its main topic gives an alert with fixes.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let main = kafka.topic("invoices", 1, &[("max.message.bytes", "2000000")]);
    kafka.create_topic(&format!("{}-dlt", main.name), 1, 1, &[]);
    browse(&kafka, "steadiness.mjs", 1, 16);
}
