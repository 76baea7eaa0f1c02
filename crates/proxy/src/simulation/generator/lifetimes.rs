//! Generates small scenarios in which large records meet long retentions, compaction, families and
//! settings that cannot be read.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::Random;

use crate::simulation::rules::{Limits, Rule, Rules};
use crate::simulation::scenario::claims::{ClaimPlan, OFFLOAD, SCANS};
use crate::simulation::scenario::lifetimes::{
    DEAD_LETTERS, FamilyPlan, LifetimePlan, MEMBERS, OVERSIZED_LOGS, PARKED, Retention,
    TopicSettings,
};
use crate::simulation::scenario::{
    Acks, BatchPlan, ClientPlan, FAULTS_END, Fault, FaultKind, KIB, LOGS, Operation, RequestPlan,
    Scenario, Topic,
};
use crate::simulation::time::Time;

/// The topics to which clients produce. Only [`LOGS`] diverts.
const TOPICS: [Topic; 4] = [SCANS, DEAD_LETTERS, PARKED, LOGS];
/// The time of the last request.
const LAST_REQUEST: Time = 20_000;

pub(in crate::simulation) fn generate_lifetimes(seed: u64) -> Scenario {
    let random = &mut Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let topics = TOPICS.into_iter().chain([OVERSIZED_LOGS]);
    let lifetimes = LifetimePlan {
        topics: topics.map(|topic| (topic, settings(random))).collect(),
        family: (!random.one_in(3)).then(|| FamilyPlan {
            member: random.choose(&MEMBERS),
            trusts_tickets: random.one_in(4),
        }),
        has_reference_store: random.one_in(3),
    };
    // A declared member without a rule inherits its main topic's.
    let declared = lifetimes.family.map(|family| family.member);
    let inheriting = declared.filter(|_| random.one_in(2));
    let ruled = TOPICS
        .into_iter()
        .filter(|topic| Some(*topic) != inheriting);
    let restart_at = random.one_in(3).then(|| random.below(LAST_REQUEST));
    let restart = Operation::Restart {
        drain_timeout_ms: 30_000,
    };
    Scenario {
        rules: Rules {
            rules: ruled.map(rule).collect(),
            ..Rules::default()
        },
        clients: TOPICS
            .map(|topic| producer(random, topic, restart_at))
            .into(),
        faults: faults(random),
        operations: Vec::from_iter(restart_at.map(|at| (at, restart))),
        claims: Some(ClaimPlan::healthy(FAULTS_END)),
        lifetimes,
        ..Scenario::sidecar()
    }
}

fn settings(random: &mut Random) -> TopicSettings {
    // Eight days is the longest retention that the objects cover.
    let days = [7, 7, 7, 8, 8, 9, 30].map(Retention::Days);
    let others = [
        Retention::Forever,
        Retention::Compacted,
        Retention::Compacted,
    ];
    TopicSettings {
        retention: random.choose(&[&days[..], &others].concat()),
        is_denied: random.one_in(8),
    }
}

fn rule(topic: Topic) -> Rule {
    Rule {
        topic,
        limits: Limits {
            record_bytes: Some(32 * KIB),
            ..Limits::default()
        },
        codecs: None,
        action: if topic == LOGS { "divert" } else { OFFLOAD },
    }
}

/// Returns a fault of DescribeConfigs for both brokers, or none. Most begin before the proxy has
/// read anything.
fn faults(random: &mut Random) -> Vec<Fault> {
    let slow = |delay_ms| Some(FaultKind::SlowConfigs { delay_ms });
    let failing = Some(FaultKind::NoConfigs);
    let kind = random.choose(&[None, None, failing, failing, slow(1000), slow(8000)]);
    let from = random.choose(&[0, 0, 0, 3000]);
    let period = from..=from + random.choose(&[6000, 15_000, 40_000]);
    let fault = |broker| {
        let period = period.clone();
        kind.map(|kind| Fault {
            broker,
            kind,
            period,
        })
    };
    (0..2).filter_map(fault).collect()
}

/// Returns a producer of large values. One of its requests reaches a proxy that has just started.
fn producer(random: &mut Random, topic: Topic, restart_at: Option<Time>) -> ClientPlan {
    let mut times = Vec::from_iter((0..3).map(|_| random.below(LAST_REQUEST)));
    times.push(restart_at.map_or(200, |at| at + 1));
    times.sort_unstable();
    let requests = times.into_iter().map(|at| {
        let mut values = vec![1000; random.choose(&[0, 0, 3])];
        values.push(random.choose(&[20_000, 100_000, 100_000, 125_000, 200_000]));
        let batch = BatchPlan {
            topic,
            partition: 0,
            codec: random.choose(&[Codec::None, Codec::None, Codec::Lz4]),
            is_compressible: random.one_in(2),
            values,
        };
        (at, RequestPlan::Produce(vec![batch]))
    });
    let mut client = ClientPlan::healthy(requests.collect());
    client.acks = random.choose(&[Acks::None, Acks::Leader, Acks::All, Acks::All]);
    if topic != LOGS && random.one_in(3) {
        client.acks = Acks::Idempotent;
    }
    client
}
