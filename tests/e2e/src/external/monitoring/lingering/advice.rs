//! Follows each remedy for lingering records with a real producer that has a backlog of small
//! records.

use sizegate_test_support::guide::Guide;

use super::{Arguments, hold_all, pair};
use crate::dashboards::deploy;

const BACKLOG_RECORDS: f64 = 5_000.0;
const STEPS: (&str, &str) = ("steps", "small:5000,large");
/// A wait that is much longer than any delay of a busy machine.
const LINGER: (&str, &str) = ("p.linger.ms", "20000");

/// The words of each remedy, and the producer that follows it.
const REMEDIES: [(&str, Arguments<'_>); 3] = [
    ("lower linger.ms", &[("p.linger.ms", "5"), STEPS]),
    (
        "send large records through a separate producer with linger.ms=0",
        &[LINGER, STEPS, ("separate", "true")],
    ),
    (
        "call flush() after each large record",
        &[LINGER, ("steps", "small:5000,large,flush")],
    ),
];

#[track_caller]
pub(super) fn assert_names_only_the_tested_remedies(text: &str) {
    let text = text.replace('`', "");
    let [first, second, third] = REMEDIES.map(|(words, _)| words);
    let advice = format!("To end the wait, {first}, {second}, or {third}.");
    assert!(text.contains(&advice), "{text}");
    let rest = text.replace(&advice, "").to_lowercase();
    for words in [
        "raise",
        "increase",
        "lower",
        "set batch.size",
        "claim check",
        "offload",
    ] {
        assert!(!rest.contains(words), "{words}: {text}");
    }
}

#[test]
fn the_alert_and_the_manual_name_only_the_tested_remedies() {
    let alerts = std::fs::read_to_string(deploy("prometheus/alerts.yml")).unwrap();
    let (_, alert) = alerts.split_once("alert: SizegateLingering").unwrap();
    assert_names_only_the_tested_remedies(
        alert
            .lines()
            .find(|line| line.contains("description:"))
            .unwrap(),
    );
    let manual = Guide::read("docs/reference/operation.md").part("Lingering records");
    assert_names_only_the_tested_remedies(&manual.steps()[0].text);
}

#[test]
fn each_remedy_ends_the_wait_and_keeps_the_small_records_batched() {
    let [first, second, third] = REMEDIES.map(|(_, arguments)| arguments);
    let [held, followed @ ..] = hold_all([&[LINGER, STEPS], first, second, third]);
    assert!(
        held.queue_ms >= 20_000.0,
        "the producer has the defect: {}",
        held.queue_ms
    );
    let metrics = pair().1.metrics();
    for ((remedy, _), run) in REMEDIES.iter().zip(followed) {
        assert!(
            run.queue_ms < held.queue_ms / 2.0,
            "{remedy}: {} ms",
            run.queue_ms
        );
        let labels = [("topic", run.topic.name.as_str()), ("verdict", "forwarded")];
        let batches = metrics.sum("produce_batches_total", &labels);
        assert!(
            (2.0..BACKLOG_RECORDS / 10.0).contains(&batches),
            "{remedy}: {batches} batches"
        );
    }
}
