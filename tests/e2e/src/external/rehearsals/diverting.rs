//! Rehearses the diverting guide, and then the removal, which sends the diverted records back.

use sizegate_test_support::guide::Guide;

use super::backlog::Client::FranzGo;
use super::backlog::Format;
use super::removal;
use super::stage::{Loss, Stage};

/// The oversized records of one backlog.
const OVERSIZED: usize = 3;

fn guide() -> Guide {
    Guide::read("docs/diverting.md")
}

/// Creates the side topic with the command that `check` prints, and starts sizegate with the guide's rule.
fn set_up(stage: &mut Stage) {
    stage.configure(&guide().block("bootstrap_servers"));
    let (_, checked) = stage.run(&format!(
        "{} --output json",
        guide().block("--cluster").trim()
    ));
    let checked: serde_json::Value = serde_json::from_str(&checked).unwrap();
    let mut findings = checked["findings"].as_array().unwrap().iter();
    let missing = findings.find(|finding| finding["rule"] == "divert_topic_unusable");
    stage.run(missing.unwrap()["fix"].as_str().unwrap());
    stage.start_sizegate();
}

fn with_placeholders() -> String {
    let config = guide().block("bootstrap_servers");
    config.split("rules:").next().unwrap().to_owned() + &guide().block("placeholder:")
}

/// The loss that the guide states for a batch which cannot be diverted. Java is idempotent too, but it resends the other records.
const IDEMPOTENT: Loss = Loss::Neighbours(&[FranzGo]);

#[test]
fn text_with_old_event_times_is_diverted_and_returns_with_and_without_placeholders() {
    let mut stage = Stage::new("logs", Format::Text, &[]);
    stage.traffic.oversized_age_ms = 8 * 24 * 3_600_000;
    set_up(&mut stage);
    stage.send_backlogs("without placeholders", IDEMPOTENT);
    assert_eq!(
        (stage.waiting(), stage.failed_oversized),
        (2 * OVERSIZED, 2 * OVERSIZED)
    );
    stage.configure(&with_placeholders());
    stage.send_backlogs("with placeholders", Loss::None);
    assert_eq!(
        (stage.waiting(), stage.failed_oversized),
        (6 * OVERSIZED, 2 * OVERSIZED)
    );
    removal::follow(&mut stage, true);
}

#[test]
fn placeholders_cost_no_record_of_a_topic_with_a_compression_type() {
    let mut stage = Stage::new("logs", Format::Text, &[("compression.type", "zstd")]);
    set_up(&mut stage);
    // With a low limit, the other records of a full batch are almost as large as the topic's limit.
    stage.traffic.oversized_bytes = 70_000;
    stage.configure(&with_placeholders().replace("256KiB", "64KiB"));
    stage.send_backlogs("with placeholders", Loss::None);
    assert_eq!(
        (stage.waiting(), stage.failed_oversized),
        (4 * OVERSIZED, 0)
    );
}

#[test]
fn a_placeholder_rule_does_not_stop_the_consumer_of_an_avro_topic() {
    let mut stage = Stage::new("logs", Format::Avro, &[]);
    set_up(&mut stage);
    stage.configure(&with_placeholders());
    stage.send_backlogs("with placeholders", IDEMPOTENT);
    assert_eq!(
        (stage.waiting(), stage.failed_oversized),
        (2 * OVERSIZED, 2 * OVERSIZED)
    );
    let (code, output) = stage.run(&guide().block("--apply"));
    assert_eq!((code, stage.waiting()), (0, 0), "{output}");
}
