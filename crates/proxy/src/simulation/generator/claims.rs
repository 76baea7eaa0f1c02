//! Generates scenarios in which producers offload values, and consumers of all speeds read them
//! next to a plain backlog.
//!
//! The slowest consumer determines the length of a run. Most faults and operations are scheduled
//! near a time at which a client sends a request.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::Random;

use crate::simulation::rules::Rules;
use crate::simulation::scenario::claims::{
    ClaimPlan, ConsumerPlan, Damage, DamageKind, MAX_ABSENCE_MS, OFFLOAD, OFFLOADED_TOPICS,
    Protocol, SCANS, StoreFault, StoreFaultKind, THRESHOLD_BYTES,
};
use crate::simulation::scenario::{
    Acks, BatchPlan, ClientPlan, Fault, FaultKind, KIB, LOGS, MIB, Operation, RequestPlan,
    Scenario, Topic,
};
use crate::simulation::time::Time;

const START: Time = 2000;
/// The absences to choose from. Most are close to one of the manual's times.
const ABSENCES_MS: [u64; 14] = [
    0,
    0,
    50,
    400,
    950,
    1100,
    3000,
    8000,
    14_000,
    20_000,
    28_000,
    40_000,
    90_000,
    MAX_ABSENCE_MS,
];
const VALUE_BYTES: [usize; 8] = [
    200,
    3000,
    THRESHOLD_BYTES,
    THRESHOLD_BYTES + 1,
    6000,
    6000,
    12_000,
    40_000,
];

struct Generator {
    random: Random,
    scenario: Scenario,
    claims: ClaimPlan,
    /// The offloaded partitions. All clients use the first group of partitions.
    partitions: Vec<(Topic, usize)>,
    /// The times at which clients send requests.
    moments: Vec<Time>,
}

pub(in crate::simulation) fn generate_claims(seed: u64) -> Scenario {
    let mut random = Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let paces_ms = Vec::from_iter((0..random.between(1, 3)).map(|_| random.choose(&ABSENCES_MS)));
    let max_latency_ms = random.choose(&[5, 50, 300, 700, 1000]);
    let claims = ClaimPlan {
        grace_ms: random.choose(&[0, 5000, 20_000]),
        latency_ms: random.choose(&[5, max_latency_ms])..=max_latency_ms,
        lock_ms: random.choose(&[15_000, 30_000, 30_000]),
        delivery_limit: random.choose(&[2, 5, 5]),
        ..ClaimPlan::healthy(60_000 + 6 * paces_ms.iter().max().unwrap())
    };
    let partitions =
        [(SCANS, 0), (SCANS, 2), (OFFLOADED_TOPICS[1], 0)][..random.between(1, 3)].to_vec();
    let scenario = Scenario {
        rules: Rules::offloading(OFFLOAD),
        ..Scenario::sidecar()
    };
    let mut generator = Generator {
        random,
        scenario,
        claims,
        partitions,
        moments: Vec::new(),
    };
    // Large values exhaust the memory of the smallest proxy.
    let has_large_values = generator.random.one_in(12);
    if has_large_values {
        generator.scenario.memory_limit_mib = Some(64);
    }
    generator.add_backlog();
    for _ in 0..generator.random.between(1, 2) {
        generator.add_producer(has_large_values);
    }
    for pace_ms in paces_ms {
        generator.add_consumer(pace_ms);
    }
    if !generator.random.one_in(5) {
        generator.add_troubles();
    }
    if generator.random.one_in(3) {
        generator.add_object_fault();
    }
    generator.scenario.operations.sort_by_key(|(at, _)| *at);
    Scenario {
        claims: Some(generator.claims),
        ..generator.scenario
    }
}

impl Generator {
    /// Returns a time before the run is calm, usually one that is close to a client's request.
    fn moment(&mut self) -> Time {
        let anchor = match self.random.try_choose(&self.moments) {
            Some(anchor) if !self.random.one_in(4) => anchor,
            _ => START + self.random.below(self.claims.calm_at),
        };
        let spread_ms = self.random.choose(&[50, 1000, 8000]);
        (anchor + self.random.below(2 * spread_ms))
            .saturating_sub(spread_ms)
            .clamp(500, self.claims.calm_at - 1000)
    }

    /// Returns a period that ends before the run is calm.
    fn period(&mut self) -> std::ops::RangeInclusive<Time> {
        let from = self.moment();
        from..=self
            .claims
            .calm_at
            .min(from + self.random.choose(&[300, 3000, 10_000, 40_000, 100_000]))
    }

    /// Adds a producer that fills the plain topic at once, and then adds a few more records.
    fn add_backlog(&mut self) {
        let batch = BatchPlan {
            topic: LOGS,
            partition: 0,
            codec: Codec::None,
            is_compressible: false,
            values: vec![3000; 2],
        };
        let mut times = vec![START; self.random.choose(&[0, 10, 40, 80])];
        times.extend((0..4).map(|_| self.moment()));
        times.sort_unstable();
        let requests = times
            .into_iter()
            .map(|at| (at, RequestPlan::Produce(vec![batch.clone()])));
        self.scenario
            .clients
            .push(ClientPlan::healthy(requests.collect()));
    }

    fn add_producer(&mut self, has_large_values: bool) {
        let codec = self.random.choose(Codec::ALL);
        let mut times = Vec::new();
        for _ in 0..self.random.between(1, 3) {
            let at = if times.is_empty() && !self.random.one_in(3) {
                START
            } else {
                self.moment()
            };
            times.extend(vec![at; self.random.between(1, 5)]);
            self.moments.push(at);
        }
        times.sort_unstable();
        let random = &mut self.random;
        let requests = times.into_iter().map(|at| {
            let first = random.index(self.partitions.len());
            let batches = self.partitions[first..]
                .iter()
                .take(random.between(1, 2))
                .map(|&(topic, partition)| {
                    let values = (0..random.between(1, 3)).map(|_| {
                        let is_large = has_large_values && random.one_in(3);
                        random.choose(if is_large {
                            &[300_000, 900_000]
                        } else {
                            &VALUE_BYTES
                        })
                    });
                    let values = values.collect();
                    BatchPlan {
                        topic,
                        partition,
                        codec,
                        is_compressible: !has_large_values && random.one_in(2),
                        values,
                    }
                });
            (at, RequestPlan::Produce(batches.collect()))
        });
        let client = ClientPlan::healthy(requests.collect());
        self.scenario.clients.push(ClientPlan {
            acks: random.choose(&[Acks::Leader, Acks::All, Acks::Idempotent, Acks::Idempotent]),
            produce_version: random.choose(&[7, 9, 13]),
            max_in_flight: random.choose(&[1, 5, 5]),
            ..client
        });
    }

    fn add_consumer(&mut self, pace_ms: u64) {
        let connects_at = match self.random.below(3) {
            0 => 1000,
            1 => 12_000,
            _ => self.moment(),
        };
        self.moments
            .extend((0..4).map(|poll| connects_at + poll * pace_ms));
        let random = &mut self.random;
        let protocol = if random.one_in(2) {
            Protocol::Fetch {
                version: random.choose(&[11, 12, 17]),
                has_session: !random.one_in(4),
                partition_max_bytes: random.choose(&[8 * KIB, 32 * KIB, 64 * KIB]),
            }
        } else {
            Protocol::ShareFetch {
                group: random.index(2),
                max_records: random.choose(&[4, 20, 500]),
                acknowledges_separately: random.one_in(3),
            }
        };
        let mut absences_ms = vec![pace_ms];
        if random.one_in(4) {
            absences_ms.extend([0, random.below(pace_ms + 1)]);
        }
        let mut partitions = self.partitions.clone();
        partitions.insert(random.index(partitions.len() + 1), (LOGS, 0));
        let consumer = ConsumerPlan {
            partitions,
            protocol,
            max_bytes: random.choose(&[24 * KIB, 100 * KIB, 50 * MIB, 50 * MIB]),
            absences_ms,
            reconnects_after: random.one_in(5).then(|| random.between(1, 4)),
        };
        self.scenario
            .clients
            .push(ClientPlan::consumer(connects_at, consumer));
    }

    /// Makes the requests for one object fail, while the rest of the store works. Such a failure
    /// must not pass for a loss.
    fn add_object_fault(&mut self) {
        let fault = StoreFault {
            kind: self
                .random
                .choose(&[StoreFaultKind::Hang, StoreFaultKind::Fail]),
            period: self.moment()..=self.claims.calm_at,
            ticket: Some(self.random.index(50)),
        };
        self.claims.store_faults.push(fault);
    }

    /// Adds faults of the store and the brokers, damaged objects and operations.
    fn add_troubles(&mut self) {
        use {DamageKind as Harm, StoreFaultKind as Store};
        for _ in 0..self.random.choose(&[0, 1, 1, 2, 3]) {
            let slow = Store::Slow {
                latency_ms: self.random.choose(&[1500, 3000, 6000, 7900, 8000]),
            };
            let kind = self.random.choose(&[
                slow,
                slow,
                Store::Hang,
                Store::Fail,
                Store::FailAfterWrite,
                Store::Deny,
            ]);
            let period = self.period();
            self.claims.store_faults.push(StoreFault {
                kind,
                period,
                ticket: None,
            });
        }
        for _ in 0..self.random.choose(&[0, 0, 1, 2, 4]) {
            let kind = self.random.choose(&[
                Harm::Erase,
                Harm::Erase,
                Harm::Lose,
                Harm::Lose,
                Harm::Corrupt,
                Harm::Truncate,
            ]);
            let damage = Damage {
                at: self.moment(),
                ticket: self.random.index(50),
                kind,
            };
            self.claims.damages.push(damage);
        }
        for _ in 0..self.random.choose(&[0, 0, 0, 1, 2]) {
            let errors = FaultKind::errors(self.random.one_in(3), self.random.below(5));
            let slow = FaultKind::Slow {
                delay_ms: self.random.choose(&[200, 3000]),
            };
            let moves = FaultKind::MoveLeaders;
            let kind = self.random.choose(&[
                errors,
                errors,
                slow,
                moves,
                moves,
                FaultKind::Kill,
                FaultKind::Silence,
            ]);
            let fault = Fault {
                broker: self.random.index(2),
                kind,
                period: self.period(),
            };
            self.scenario.faults.push(fault);
        }
        for _ in 0..self.random.choose(&[0, 0, 1, 1, 2]) {
            let operation = match self.random.below(6) {
                0 => Operation::Reload(Rules::default()),
                1 => Operation::Reload(Rules::offloading("offload, offload: {above: 16KiB}")),
                2 => Operation::Reload(Rules {
                    is_observing: self.random.one_in(2),
                    ..Rules::offloading(OFFLOAD)
                }),
                _ => Operation::Restart {
                    drain_timeout_ms: self.random.choose(&[1000, 25_000, 25_000]),
                },
            };
            let at = self.moment();
            self.scenario.operations.push((at, operation));
        }
    }
}
