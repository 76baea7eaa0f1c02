//! Tests that the inputs of KAFKA-21068 are listed as unconfirmed, and raise no counter or log
//! line.

use serde_json::Value;

use super::{Held, advice, hold, hold_all, lingering, pair, rows, suspects};

/// The producer and sizegate each round their times down to a millisecond.
const ROUNDING_MS: f64 = 2.0;

/// Asserts that a run's producer is listed only as unconfirmed, and returns its record's age.
fn unconfirmed_age_ms(Held { topic, took_ms, .. }: &Held) -> f64 {
    let (_, sizegate) = pair();
    let listed = rows(sizegate, "unconfirmed", topic);
    let [row] = &listed[..] else {
        panic!("{}: {listed:?}", topic.name);
    };
    assert!((1_048_576..1_049_000).contains(&row["batch_bytes"].as_u64().unwrap()));
    advice::assert_names_only_the_tested_remedies(row["suggestion"].as_str().unwrap());
    assert_eq!(lingering(sizegate, topic), [] as [Value; 0]);
    assert_eq!(suspects(sizegate, topic), 0.0);
    let labels = [("topic", topic.name.as_str())];
    assert_eq!(sizegate.metrics().sum("linger_seconds_count", &labels), 0.0);
    let is_logged = |line: &str| line.contains("sizegate::linger") && line.contains(&topic.name);
    assert!(!sizegate.log().lines().any(is_logged));
    let age_ms = row["linger_seconds"].as_f64().unwrap() * 1_000.0;
    assert!(
        age_ms <= took_ms + ROUNDING_MS,
        "{row}, acknowledged after {took_ms} ms"
    );
    age_ms
}

#[test]
fn a_new_producers_only_large_record_is_listed_with_the_wait_that_the_producer_measured() {
    let [alone, released] = hold_all([
        &[("p.linger.ms", "1000"), ("steps", "large")],
        &[
            ("p.linger.ms", "60000"),
            ("steps", "large,pause:2000,small:1"),
        ],
    ]);
    assert!(alone.queue_ms >= 1_000.0, "{}", alone.queue_ms);
    assert!(
        (1_000.0..60_000.0).contains(&released.queue_ms),
        "{}",
        released.queue_ms
    );
    for held in [alone, released] {
        let age_ms = unconfirmed_age_ms(&held);
        assert!(
            age_ms >= held.queue_ms - ROUNDING_MS,
            "{age_ms} < {}",
            held.queue_ms
        );
    }
}

#[test]
fn a_producer_without_prompt_batches_is_listed() {
    for held in hold_all([
        &[("p.linger.ms", "1000"), ("steps", "large,pause:700,large")],
        &[
            ("p.linger.ms", "1000"),
            ("steps", "large,await,large,await"),
        ],
        &[
            ("p.linger.ms", "1000"),
            ("steps", "small:1,await,pause:1000,large"),
        ],
    ]) {
        assert!(held.queue_ms >= 1_000.0, "{}", held.queue_ms);
        assert!(unconfirmed_age_ms(&held) >= 500.0);
    }
}

#[test]
fn old_timestamps_of_a_producer_that_does_not_linger_raise_no_counter() {
    let held = hold(&[
        ("p.linger.ms", "0"),
        ("age_ms", "2000"),
        ("steps", "large,await,large,await,large"),
    ]);
    assert!(unconfirmed_age_ms(&held) >= 2_000.0 - ROUNDING_MS);
}
