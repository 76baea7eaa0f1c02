//! Tests with generated scenarios.

use std::ops::Range;

use sizegate_test_support::number_from;

use super::checks::check;
use super::generator::generate;
use super::run::run;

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
    let mut failed = Vec::new();
    for seed in first..first + runs {
        let scenario = generate(seed);
        let history = run(&scenario);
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
