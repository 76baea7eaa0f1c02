//! Generates small scenarios in which most batches exceed the limit of a diverting rule. Some
//! batches are also subject to a codec rule, or go to a topic that recompresses them.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::Random;

use super::workload::Workload;
use super::{Episode, Generator};
use crate::simulation::rules::{Codecs, Limits, Rule, Rules, WITH_PLACEHOLDER};
use crate::simulation::scenario::{
    AUDIT, Acks, BatchPlan, EVENTS, Fault, FaultKind, KIB, LOGS, Operation, RequestPlan, Scenario,
    Service, Topic,
};
use crate::simulation::time::Time;

const TOPICS: [Topic; 3] = [LOGS, EVENTS, AUDIT];
const START: Time = 2000;

pub(in crate::simulation) fn generate_rewrites(seed: u64) -> Scenario {
    let mut random = Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let episode = Episode {
        at: START,
        group: 0,
        workload: Workload::new(&mut random, 1000, false),
    };
    let scenario = Scenario {
        rules: rules(&mut random),
        ..Scenario::sidecar()
    };
    let mut generator = Generator {
        random,
        scenario,
        episodes: vec![episode],
    };
    for _ in 0..generator.random.between(1, 2) {
        generator.add_rewritten_client();
    }
    if generator.random.one_in(4) {
        generator.add_fault();
    }
    if generator.random.one_in(3) {
        generator.add_errors();
    }
    if generator.random.one_in(4) {
        let reload = Operation::Reload(rules(&mut generator.random));
        let at = START + generator.time(0, 1000);
        generator.scenario.operations.push((at, reload));
    }
    generator.scenario
}

/// Generates a scenario like [`generate_rewrites`], but with placeholders. Most producers are
/// idempotent and have five requests in flight.
pub(in crate::simulation) fn generate_placeholders(seed: u64) -> Scenario {
    let mut scenario = generate_rewrites(!seed);
    let mut random = Random(seed);
    let reloaded = scenario
        .operations
        .iter_mut()
        .filter_map(|(_, operation)| match operation {
            Operation::Reload(rules) => Some(rules),
            _ => None,
        });
    for rule in reloaded
        .chain([&mut scenario.rules])
        .flat_map(|rules| &mut rules.rules)
    {
        if rule.action == "divert" {
            rule.action = WITH_PLACEHOLDER;
        }
        // Use mostly record limits. An idempotent batch cannot be divided, so it would be refused
        // if it exceeded a batch limit.
        rule.limits.record_bytes = Some(32 * KIB);
        rule.limits.batch_bytes = rule.limits.batch_bytes.filter(|_| random.one_in(3));
    }
    for client in &mut scenario.clients {
        if !random.one_in(4) {
            client.acks = Acks::Idempotent;
            client.max_in_flight = 5;
        }
    }
    scenario
}

fn rules(random: &mut Random) -> Rules {
    let rules = TOPICS.map(|topic| Rule {
        topic,
        limits: Limits {
            record_bytes: random.choose(&[None, Some(32 * KIB), Some(32 * KIB)]),
            batch_bytes: random.choose(&[None, Some(50_000), Some(64 * KIB)]),
            uncompressed_bytes: random.choose(&[None, None, None, Some(100 * KIB)]),
        },
        codecs: random.one_in(3).then_some(Codecs {
            allow: Codec::Zstd,
            above_bytes: 16 * KIB,
        }),
        action: random.choose(&["divert", "divert", "divert", "divert", "reject"]),
    });
    Rules {
        is_observing: random.one_in(10),
        rules: rules.into(),
        ..Rules::default()
    }
}

impl Generator {
    /// Makes one of the two brokers fail every batch for a while. The first broker receives the
    /// clients' batches, and the second receives the diverted copies.
    fn add_errors(&mut self) {
        let from = START + self.time(0, 40);
        let fault = Fault {
            broker: self.random.index(2),
            kind: FaultKind::errors(self.random.one_in(4), from),
            period: from..=from + self.random.choose(&[5, 500, 6000, 6000]),
        };
        self.scenario.faults.push(fault);
    }
    /// Adds a client that pipelines all its requests. Their total duration may exceed the timeout
    /// of a single request.
    fn add_rewritten_client(&mut self) {
        let mut client = self.client(0);
        let random = &mut self.random;
        client.connects_at = START - 500;
        client.acks = random.choose(&[Acks::All, Acks::All, Acks::All, Acks::Leader, client.acks]);
        if random.one_in(3) {
            client.max_in_flight = 6;
            client.timeout_ms = 2000;
            client.service = Service::Slow {
                bytes_per_second: 200_000,
            };
        }
        let codec = random.choose(Codec::ALL);
        for _ in 0..random.between(3, 6) {
            let topics = TOPICS.into_iter().cycle().skip(random.index(TOPICS.len()));
            let batches = topics
                .take(random.between(1, 3))
                .map(|topic| batch(random, topic, codec));
            client
                .requests
                .push((START, RequestPlan::Produce(batches.collect())));
        }
        self.scenario.clients.push(client);
    }
}

/// Returns a batch of 1 kB records with up to two large records among them.
fn batch(random: &mut Random, topic: Topic, codec: Codec) -> BatchPlan {
    let mut values = vec![1000; random.choose(&[0, 5, 20, 100, 300])];
    for _ in 0..random.between(values.is_empty().into(), 2) {
        values.insert(
            random.index(values.len() + 1),
            random.choose(&[20_000, 40_000, 150_000]),
        );
    }
    BatchPlan {
        topic,
        partition: 0,
        codec,
        is_compressible: !random.one_in(4),
        values,
    }
}
