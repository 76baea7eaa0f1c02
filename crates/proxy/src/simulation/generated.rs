//! Runs all checks on scenarios that are generated from seeds.

mod claims;
mod lifetimes;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Range;

use parking_lot::Mutex;
use sizegate_protocol::error_code::POLICY_VIOLATION;
use sizegate_test_support::env_number;

use super::broker::side_topic;
use super::checks::check;
use super::generator::{generate, generate_claims, generate_placeholders, generate_rewrites};
use super::history::History;
use super::run::run;
use super::scenario::{LOGS, Scenario};
use super::time::NEVER;

/// The default seeds. They must cover the outcomes that each test lists. The tests in `scripted`
/// cover rarer outcomes.
const SEEDS: Range<u64> = 0..36;
const REWRITING_SEEDS: Range<u64> = 0..60;
const PLACEHOLDER_SEEDS: Range<u64> = 0..60;
/// The maximum number of concurrent runs. Each run can use a few hundred megabytes.
const MAX_THREADS: usize = 4;

/// Returns the seeds that the environment selects, or `None` if `SIZEGATE_SIMULATION_SEED` is not
/// set. That variable is the first seed, and `SIZEGATE_SIMULATION_RUNS` is the number of seeds (one
/// by default).
fn chosen_seeds() -> Option<Range<u64>> {
    std::env::var_os("SIZEGATE_SIMULATION_SEED")?;
    let first = env_number("SIZEGATE_SIMULATION_SEED", 0);
    Some(first..first + env_number("SIZEGATE_SIMULATION_RUNS", 1))
}

#[test]
fn every_property_holds_in_generated_runs() {
    let outcomes = [
        "diverted",
        "refused",
        "retried",
        "in parts",
        "shutdown",
        "broker_closed",
        "waited for memory",
        "throttled for over 30 s",
        "refused with acks=0",
        "drained while a consumer waits",
        "without partitions",
    ];
    // The first extra seed covers a shortage of memory that begins and ends between two samples.
    // In the second, the rest of a split request with `acks=0` waits for a throttling broker.
    let seeds = SEEDS.chain([1_799_088_269, 1_799_437_241]);
    check_seeds(generate, seeds, &outcomes);
}

#[test]
fn every_property_holds_in_generated_rewrites() {
    let outcomes = [
        "diverted",
        "refused",
        "refused for its codec",
        "in parts",
        "recompressed in parts",
        "failed copy",
        "failed part",
    ];
    // The first extra seed covers a record above a limit that cannot be confirmed, because the
    // broker accepts no new connection. In the second, a batch waits only for a slow broker, which
    // recovers from an error meanwhile.
    let seeds = REWRITING_SEEDS.chain([1_799_043_899, 1_799_398_262]);
    check_seeds(generate_rewrites, seeds, &outcomes);
}

#[test]
fn every_property_holds_with_placeholders() {
    let outcomes = [
        "placeholder",
        "placeholder after a failed copy",
        "placeholder sent twice",
        "held back",
        "in parts",
        "refused",
    ];
    // The first extra seed covers an idempotent batch whose remaining records exceed the limit only
    // after the broker recompresses them. In the next two, a retry waits for the copy of its
    // client's later request. In the last, a batch waits only for a slow broker, seconds after the
    // proxy has delayed another request.
    let seeds =
        PLACEHOLDER_SEEDS.chain([1_798_609_054, 1_799_044_801, 1_799_061_837, 1_799_430_468]);
    check_seeds(generate_placeholders, seeds, &outcomes);
}

/// Checks the seeds that the environment selects. If it selects none, checks the `fixed` seeds and
/// asserts that they cover the `expected` outcomes. If there is only one seed, also prints its
/// whole timeline.
fn check_seeds(generate: fn(u64) -> Scenario, fixed: impl Iterator<Item = u64>, expected: &[&str]) {
    let chosen = chosen_seeds();
    let is_chosen = chosen.is_some();
    let seeds: Vec<u64> = chosen.map_or_else(|| fixed.collect(), Iterator::collect);
    let runs = seeds.len();
    let queue = Mutex::new(seeds.into_iter());
    let results = Mutex::new((BTreeSet::new(), BTreeSet::new()));
    let next_seed = || queue.lock().next();
    let run_seeds = || {
        while let Some(seed) = next_seed() {
            let scenario = generate(seed);
            let history = run(&scenario);
            let report = check(&scenario, &history);
            let (failed, covered) = &mut *results.lock();
            covered.extend(outcomes(&history).chain(claims::outcomes(&history)));
            covered.extend(lifetimes::outcomes(&scenario, &history));
            if runs == 1 {
                history
                    .timeline
                    .iter()
                    .for_each(|event| println!("{event}"));
            }
            if let Some(report) = report {
                println!(
                    "Seed {seed} failed. Reproduce it with SIZEGATE_SIMULATION_SEED={seed}.\n{report}"
                );
                failed.insert(seed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism()
            .unwrap()
            .get()
            .min(MAX_THREADS)
        {
            scope.spawn(run_seeds);
        }
    });
    let (failed, covered) = results.into_inner();
    assert!(
        failed.is_empty(),
        "{} of {runs} seeds failed: {failed:?}",
        failed.len()
    );
    println!("The runs included: {covered:?}");
    if !is_chosen {
        for outcome in expected {
            assert!(
                covered.contains(outcome),
                "no fixed seed includes: {outcome}"
            );
        }
    }
}

/// Returns the outcomes that occurred in a run, including the reasons for which connections were
/// closed.
fn outcomes(history: &History) -> impl Iterator<Item = &'static str> {
    let batches = &history.batches;
    let attempts = &history.attempts;
    let failed = || {
        history
            .appends
            .iter()
            .filter(|append| append.error_code != 0)
    };
    let with_placeholder = || {
        let appends = history.appends.iter();
        appends.filter_map(|append| {
            Some(
                append
                    .records
                    .iter()
                    .find(|record| record.is_placeholder)?
                    .batch,
            )
        })
    };
    let has_error = |batch: Option<usize>, text: &str| {
        let mut errors = history.errors.iter();
        errors.any(|error| {
            batch.is_none_or(|batch| batch == error.batch) && error.message.contains(text)
        })
    };
    let kinds = [
        ("placeholder", with_placeholder().next().is_some()),
        (
            "placeholder after a failed copy",
            with_placeholder()
                .any(|batch| has_error(Some(batch), "the side topic could not be written")),
        ),
        (
            "placeholder sent twice",
            with_placeholder().any(|batch| {
                batches[batch].attempts.len() > 1
                    && with_placeholder().filter(|other| *other == batch).count() > 1
            }),
        ),
        ("held back", has_error(None, "must be retried first")),
        ("waited for memory", history.memory_waits > 0),
        (
            "throttled for over 30 s",
            attempts.iter().any(|attempt| attempt.throttle_ms > 30_000),
        ),
        (
            "refused with acks=0",
            attempts.iter().any(|attempt| {
                let is_served = history.sessions[attempt.session].close_reason == "client_closed";
                is_served
                    && !attempt.expects_response
                    && attempt.written_at != NEVER
                    && attempt.forwarded_at == NEVER
            }),
        ),
        (
            "drained while a consumer waits",
            attempts.iter().any(|attempt| {
                let is_drained = history.sessions[attempt.session].close_reason == "shutdown";
                is_drained
                    && !attempt.is_produce
                    && attempt.forwarded_at != NEVER
                    && attempt.answered_at == NEVER
            }),
        ),
        (
            "without partitions",
            history.requests.iter().any(|request| {
                let mut own = request.attempts.iter().map(|id| &attempts[*id]);
                request.batches.is_empty()
                    && own.any(|attempt| attempt.is_produce && attempt.expects_response)
            }),
        ),
        (
            "failed copy",
            failed().any(|append| append.attempt.is_none())
                && history.errors.iter().any(|error| {
                    error
                        .message
                        .contains("the side topic could not be written")
                }),
        ),
        (
            "failed part",
            failed().any(|append| {
                let last = append.records[append.records.len() - 1];
                append.attempt.is_some() && last.index + 3 < batches[last.batch].plan.values.len()
            }),
        ),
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
            "refused for its codec",
            history
                .errors
                .iter()
                .any(|error| error.code == POLICY_VIOLATION),
        ),
        (
            "recompressed in parts",
            batches.iter().any(|batch| {
                let topic = batch.plan.topic;
                topic.codec.is_some()
                    && batch.wire_bytes > topic.max_message_bytes
                    && batch.error_code == Some(0)
            }),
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
    let seeds = chosen_seeds().unwrap_or(SEEDS).step_by(5);
    let generators: [fn(u64) -> Scenario; 2] = [generate, generate_claims];
    for (seed, generate) in seeds.flat_map(|seed| generators.map(|generate| (seed, generate))) {
        let [first, second] = [(); 2].map(|()| run(&generate(seed)));
        assert_same(seed, &first.timeline, &second.timeline);
        assert_same(seed, &first.samples, &second.samples);
        assert_same(seed, &first.logs, &second.logs);
        assert_same(seed, &first.claims.calls, &second.claims.calls);
        assert!(first.claims == second.claims, "seed {seed}");
    }
}

/// Shows only the first difference between two long lists.
#[track_caller]
fn assert_same<T: IntoIterator<Item: PartialEq + Debug> + Copy>(seed: u64, first: T, second: T) {
    assert_eq!(
        first
            .into_iter()
            .zip(second)
            .find(|(first, second)| first != second),
        None,
        "seed {seed}"
    );
    assert_eq!(
        first.into_iter().count(),
        second.into_iter().count(),
        "seed {seed}"
    );
}
