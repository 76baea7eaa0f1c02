//! Tests with generated scenarios.

use std::collections::BTreeSet;
use std::ops::Range;

use sizegate_test_support::number_from;

use super::broker::side_topic;
use super::checks::check;
use super::generator::generate;
use super::history::History;
use super::run::run;
use super::scenario::LOGS;

/// The seeds that always run.
const SEEDS: Range<u64> = 0..40;

/// Runs the fixed seeds. `SIZEGATE_SIMULATION_SEED` selects another first seed, and `SIZEGATE_SIMULATION_RUNS` the number of
/// seeds, which is then 1 by default. A single run prints its whole timeline.
#[test]
fn every_property_holds_in_generated_runs() {
    let is_chosen = std::env::var_os("SIZEGATE_SIMULATION_SEED").is_some();
    let first = number_from("SIZEGATE_SIMULATION_SEED", SEEDS.start);
    let runs = number_from(
        "SIZEGATE_SIMULATION_RUNS",
        if is_chosen {
            1
        } else {
            SEEDS.end - SEEDS.start
        },
    );
    let (mut failed, mut covered) = (Vec::new(), BTreeSet::new());
    for seed in first..first + runs {
        let scenario = generate(seed);
        let history = run(&scenario);
        covered.extend(outcomes(&history));
        if runs == 1 {
            history
                .timeline
                .iter()
                .for_each(|event| println!("{event}"));
        }
        if let Some(report) = check(&scenario, &history) {
            println!(
                "Seed {seed} failed. Reproduce it with SIZEGATE_SIMULATION_SEED={seed}.\n{report}"
            );
            failed.push(seed);
        }
    }
    assert!(
        failed.is_empty(),
        "{} of {runs} seeds failed: {failed:?}",
        failed.len()
    );
    println!("The runs included: {covered:?}");
    if !is_chosen {
        for outcome in [
            "diverted",
            "refused",
            "retried",
            "in parts",
            "shutdown",
            "broker_closed",
            "client_error",
        ] {
            assert!(
                covered.contains(outcome),
                "no fixed seed includes: {outcome}"
            );
        }
    }
}

/// Returns the kinds of things that happened to a run's requests, and the reasons for its closes.
fn outcomes(history: &History) -> impl Iterator<Item = &'static str> {
    let (batches, attempts) = (&history.batches, &history.attempts);
    let kinds = [
        (
            "diverted",
            history
                .logs
                .keys()
                .any(|(topic, _)| *topic == side_topic(LOGS.name)),
        ),
        (
            "refused",
            batches
                .iter()
                .any(|batch| batch.error_code.is_some_and(|code| code != 0)),
        ),
        (
            "retried",
            batches.iter().any(|batch| batch.attempts.len() > 1),
        ),
        (
            "in parts",
            attempts
                .iter()
                .any(|attempt| attempt.forwarded_bytes > attempt.frame.len()),
        ),
    ];
    let kinds = kinds
        .into_iter()
        .filter_map(|(kind, has_happened)| has_happened.then_some(kind));
    kinds.chain(history.sessions.iter().map(|session| session.close_reason))
}

#[test]
fn a_seed_reproduces_its_history() {
    let first = number_from("SIZEGATE_SIMULATION_SEED", SEEDS.start);
    for seed in first..first + number_from("SIZEGATE_SIMULATION_RUNS", 40).div_ceil(10) {
        let [first, second] = [(); 2].map(|()| run(&generate(seed)));
        let difference = first
            .timeline
            .iter()
            .zip(&second.timeline)
            .find(|(first, second)| first != second);
        assert_eq!(difference, None, "seed {seed}");
        assert!(
            first.timeline == second.timeline
                && first.samples == second.samples
                && first.logs == second.logs,
            "seed {seed}"
        );
    }
}
