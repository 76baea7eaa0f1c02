//! Checks the promise in scenarios that a seed generates.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_protocol::error_code::{
    NOT_LEADER_OR_FOLLOWER, OFFSET_OUT_OF_RANGE, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_SERVER_ERROR,
};
use sizegate_test_support::{Random, env_number};

use super::run::{Outcome, gc, read_by_time};
use super::scenario::{Effect, Fault, Links, Scenario, TopicShape, topic_name};

/// The seeds of a run without `SIZEGATE_SIMULATION_SEED`.
const SEEDS: Range<u64> = 0..100;
/// Further seeds of such a run. In these, a reader gets a response only after a quota's pause.
const RARE_SEEDS: [u64; 2] = [1_799_584_287, 1_799_585_661];
const APIS: [ApiKey; 6] = [
    ApiKey::ApiVersions,
    ApiKey::Metadata,
    ApiKey::ListOffsets,
    ApiKey::Fetch,
    ApiKey::Fetch,
    ApiKey::Fetch,
];

fn seconds(random: &mut Random, max: u64) -> Duration {
    Duration::from_millis(random.below(max * 1000 + 1))
}

/// Generates a cluster without faults. Its last topic holds the dead letters of its first.
fn healthy_cluster(seed: u64, random: &mut Random) -> Scenario {
    let count = random.choose(&[1, 2, 2, 3, 5, 5, 12, 30, 63, 130]);
    let sizes: &[usize] = match count {
        ..=5 => &[100, 100, 30_000, 300_000, 1_500_000],
        6..=30 => &[100, 100, 100, 200_000],
        _ => &[100],
    };
    let mut topics = Vec::new();
    for name in (0..count).map(topic_name).chain([topic_name(0) + "-dlt"]) {
        let mut batch_bytes = Vec::new();
        for _ in 0..random.between(1, 3) {
            let batches = 0..random.between(0, 3);
            batch_bytes.push(batches.map(|_| random.choose(sizes)).collect());
        }
        topics.push(TopicShape { name, batch_bytes });
    }
    Scenario {
        seed,
        brokers: random.choose(&[1, 1, 2, 3]),
        topics,
        round_trip: Duration::from_millis(random.choose(&[2, 10, 70])),
        faults: Vec::new(),
    }
}

/// Chooses an effect that a retry can overcome.
fn transient_effect(api: ApiKey, random: &mut Random) -> Effect {
    let mut effects = vec![
        Effect::Delay(seconds(random, 40)),
        Effect::Close,
        Effect::Cut,
        Effect::Withhold,
        Effect::Error(random.choose(&[UNKNOWN_SERVER_ERROR, NOT_LEADER_OR_FOLLOWER])),
    ];
    if api == ApiKey::Fetch {
        effects.extend([Effect::Empty, Effect::Error(OFFSET_OUT_OF_RANGE)]);
    }
    random.choose(&effects)
}

fn any_effect(api: ApiKey, random: &mut Random) -> Effect {
    match random.below(10) {
        0 => Effect::Malformed,
        1 => Effect::Error(TOPIC_AUTHORIZATION_FAILED),
        _ => transient_effect(api, random),
    }
}

/// Restricts a fault to some of the requests, or turns it into a quota's pause.
fn vary(mut fault: Fault, scenario: &Scenario, random: &mut Random) -> Fault {
    if fault.api == ApiKey::Fetch && random.one_in(6) {
        fault.effect = Effect::Throttle(seconds(random, 70));
    }
    if random.one_in(3) {
        fault.broker = Some(random.between(1, scenario.brokers as usize) as i32);
    }
    if fault.api != ApiKey::ApiVersions && random.one_in(2) {
        fault = fault.of_topic(random.index(scenario.topics.len() - 1));
    }
    fault.links = random.choose(&[Links::All, Links::All, Links::New, Links::Reused]);
    fault.one_in = random.choose(&[1, 1, 2, 5]);
    fault
}

/// Runs both commands in the scenario of each seed, and passes their outcomes to `check`.
fn check_seeds(add_faults: fn(&mut Scenario, &mut Random), check: fn(&Scenario, &Outcome)) {
    let mut seeds = Vec::from_iter(SEEDS.chain(RARE_SEEDS));
    if std::env::var_os("SIZEGATE_SIMULATION_SEED").is_some() {
        let first = env_number("SIZEGATE_SIMULATION_SEED", 0);
        seeds = Vec::from_iter(first..first + env_number("SIZEGATE_SIMULATION_RUNS", 1));
    }
    let mut failed = Vec::new();
    for seed in seeds {
        let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut scenario = healthy_cluster(seed, &mut random);
        add_faults(&mut scenario, &mut random);
        let command = random.choose(&[gc, gc, read_by_time]);
        if catch_unwind(AssertUnwindSafe(|| check(&scenario, &command(&scenario)))).is_err() {
            let Scenario {
                brokers, faults, ..
            } = &scenario;
            let topics = scenario.topics.len();
            println!(
                "Seed {seed} failed, with {brokers} brokers and {topics} topics. Reproduce it with \
                 SIZEGATE_SIMULATION_SEED={seed}.\n{faults:?}"
            );
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
fn a_command_ends_and_has_read_a_topic_or_says_why_not_whatever_fails() {
    check_seeds(
        |scenario, random| {
            for _ in 0..random.between(1, 6) {
                let api = random.choose(&APIS);
                let mut fault = vary(Fault::new(api, any_effect(api, random)), scenario, random);
                if !random.one_in(4) {
                    fault.period = Some(Duration::ZERO..Duration::MAX);
                }
                scenario.faults.push(fault);
            }
        },
        |scenario, outcome| {
            let is_complete = outcome.read == scenario.names();
            assert_eq!(is_complete, outcome.errors.is_empty(), "{outcome:?}");
        },
    );
}

#[test]
fn one_damaged_topic_fails_no_other() {
    check_seeds(
        |scenario, random| {
            let api = random.choose(&APIS[1..]);
            let fault = Fault::new(api, any_effect(api, random));
            let damaged = random.index(scenario.topics.len() - 1);
            scenario.faults.push(fault.of_topic(damaged));
        },
        |scenario, outcome| {
            let damaged = scenario.faults[0].topic.as_ref().unwrap();
            for unread in scenario.names().difference(&outcome.read) {
                assert_eq!(unread, damaged, "{}", outcome.errors);
            }
        },
    );
}

#[test]
fn faults_that_end_within_25_seconds_fail_no_topic() {
    check_seeds(
        |scenario, random| {
            for _ in 0..random.between(1, 6) {
                let api = random.choose(&APIS);
                let fault = Fault::new(api, transient_effect(api, random));
                let mut fault = vary(fault, scenario, random);
                fault.period = Some(Duration::ZERO..seconds(random, 25));
                scenario.faults.push(fault);
            }
        },
        |scenario, outcome| assert_eq!(outcome.read, scenario.names(), "{}", outcome.errors),
    );
}
