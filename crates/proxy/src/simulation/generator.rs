//! Derives a scenario from a seed.
//!
//! A few healthy clients send requests throughout the run. The scenario also has crowds, which are
//! groups of similar clients that share one problem, such as a slow link. Most faults and
//! operations are scheduled while a crowd is active, because independently chosen times would
//! rarely overlap.

mod claims;
mod lifetimes;
mod rewriting;
mod workload;

use sizegate_test_support::Random;

pub(super) use self::claims::generate_claims;
pub(super) use self::lifetimes::generate_lifetimes;
pub(super) use self::rewriting::{generate_placeholders, generate_rewrites};
use self::workload::Workload;
use super::network::Path;
use super::rules::{Limits, Rule, Rules};
use super::scenario::{
    Acks, ClientPlan, Exit, FAULTS_END, Fault, FaultKind, Habit, KIB, MIB, Operation, RequestPlan,
    Scenario, Service, TOPICS,
};
use super::time::Time;

/// The latest time at which a crowd starts. This leaves time to observe its effects before
/// [`FAULTS_END`].
const LAST_START: Time = 20_000;
/// The maximum number of bytes that one crowd sends, which limits the wall-clock time of a run.
const MAX_CROWD_BYTES: usize = 32 * MIB;
/// The memory limits to choose from. A crowd can exhaust only the smallest one.
const LIMITS_MIB: [Option<usize>; 8] = [
    Some(64),
    Some(64),
    Some(64),
    Some(64),
    Some(128),
    Some(128),
    Some(256),
    None,
];

pub(super) fn generate(seed: u64) -> Scenario {
    // Scramble the seed, because a linear congruential generator starts with similar numbers for
    // neighbouring seeds.
    let mut random = Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let scenario = Scenario {
        memory_limit_mib: random.choose(&LIMITS_MIB),
        brokers: random.between(2, 3),
        max_request_bytes: random.choose(&[8 * MIB, 100 * MIB, 100 * MIB, 100 * MIB]),
        ..Scenario::sidecar()
    };
    let mut generator = Generator {
        random,
        scenario,
        episodes: Vec::new(),
    };
    generator.scenario.rules = generator.rules();
    for _ in 0..generator.random.between(1, 3) {
        generator.add_crowd();
    }
    for _ in 0..generator.random.choose(&[0, 0, 1, 1, 2, 3]) {
        generator.add_fault();
    }
    for _ in 0..generator.random.choose(&[0, 0, 1, 1, 2]) {
        generator.add_operation();
    }
    for _ in 0..generator.random.between(3, 4) {
        generator.add_healthy_client();
    }
    if generator.random.one_in(3) {
        generator.add_group_member();
    }
    generator.scenario.operations.sort_by_key(|(at, _)| *at);
    generator.scenario
}

struct Generator {
    random: Random,
    scenario: Scenario,
    episodes: Vec<Episode>,
}

/// The start time, partition group and workload of one crowd.
#[derive(Clone, Copy)]
struct Episode {
    at: Time,
    group: usize,
    workload: Workload,
}

impl Generator {
    fn time(&mut self, from: Time, to: Time) -> Time {
        from + self.random.below(to - from + 1)
    }

    /// Picks the episode of a random crowd. Occasionally replaces its time and partition group with
    /// random ones.
    fn episode(&mut self) -> Episode {
        let mut episode = self.random.choose(&self.episodes);
        if self.random.one_in(5) {
            episode.at = self.time(2000, LAST_START);
            episode.group = self.random.index(self.scenario.brokers);
        }
        episode
    }

    fn rules(&mut self) -> Rules {
        let mut rules = Rules {
            is_observing: self.random.one_in(5),
            ..Rules::default()
        };
        if self.random.one_in(4) {
            return rules;
        }
        if self.random.one_in(4) {
            rules.limits = self.limits();
        }
        for topic in TOPICS {
            if !self.random.one_in(3) {
                let limits = self.limits();
                let action = self
                    .random
                    .choose(&["reject", "observe", "divert", "divert"]);
                rules.rules.push(Rule {
                    topic,
                    limits,
                    codecs: None,
                    action,
                });
            }
        }
        rules
    }

    fn limits(&mut self) -> Limits {
        let random = &mut self.random;
        Limits {
            record_bytes: random.choose(&[None, Some(32 * KIB), Some(32 * KIB), Some(128 * KIB)]),
            batch_bytes: random.choose(&[None, None, None, Some(256 * KIB)]),
            uncompressed_bytes: random.choose(&[None, None, None, Some(4 * MIB)]),
        }
    }

    fn client(&mut self, group: usize) -> ClientPlan {
        ClientPlan {
            connects_at: 0,
            group,
            acks: self
                .random
                .choose(&[Acks::None, Acks::Leader, Acks::All, Acks::Idempotent]),
            produce_version: self.random.choose(&[7, 9, 12, 13]),
            max_in_flight: self.random.choose(&[1, 3, 5, 5]),
            timeout_ms: 30_000,
            has_odd_requests: self.random.one_in(8),
            path: Path::LOCAL,
            service: Service::Normal,
            habit: Habit::None,
            requests: Vec::new(),
            consumer: None,
        }
    }

    /// Adds a client that is active during an episode. It often sends the same kind of requests as
    /// the crowd.
    fn add_healthy_client(&mut self) {
        let episode = self.episode();
        let mut client = self.client(episode.group);
        client.connects_at = if self.random.one_in(2) {
            1000
        } else {
            episode.at + self.time(0, 3000)
        };
        let is_consumer = self.random.one_in(8);
        let mut at = client.connects_at.max(episode.at - 500);
        for _ in 0..self.random.between(3, 5) {
            let bytes = self
                .random
                .choose(&[1000, 50_000, 300_000, 800_000, 800_000, 1_000_000]);
            let mut workload = Workload::new(&mut self.random, bytes, is_consumer);
            if episode.workload.bytes <= 2_000_000 && self.random.one_in(3) {
                workload = episode.workload;
            }
            at += self.random.choose(&[0, 500, 1000, 1000, 2000, 8000]);
            client.requests.push((
                at,
                workload.request(&mut self.random, episode.group, self.scenario.brokers),
            ));
            if client.has_odd_requests && !is_consumer {
                client.requests.push((at, RequestPlan::Produce(Vec::new())));
            }
        }
        self.scenario.clients.push(client);
    }

    /// Adds a consumer that is busy during an episode: it either waits to join its group or
    /// processes fetched records.
    fn add_group_member(&mut self) {
        let Episode { at, group, .. } = self.episode();
        let mut client = self.client(group);
        let held_ms = self.random.choose(&[0, 3000, 20_000]);
        let processing_ms = self.random.choose(&[500, 4000, 15_000]);
        let max_bytes = self.random.choose(&[1_000_000, 4_000_000]);
        client.connects_at = at - 1000;
        client.max_in_flight = 1;
        client.habit = Habit::Prefetch { processing_ms };
        client.requests = vec![(at - 500, RequestPlan::Fetch { max_bytes }); 3];
        client.requests[0].1 = RequestPlan::JoinGroup { held_ms };
        self.scenario.clients.push(client);
    }

    fn add_crowd(&mut self) {
        let at = self.time(2000, LAST_START);
        let group = self.random.index(self.scenario.brokers);

        let mut template = self.client(group);
        let (bytes, requests, size);
        let kind = self.random.below(20);
        let is_consumer = kind < 2;
        if kind == 0 && self.random.one_in(3) {
            // Very many consumers stop reading at once.
            bytes = 800_000;
            requests = 1;
            size = 250;
            template.habit = Habit::StopReading {
                at: at - 10,
                duration_ms: 25_000,
            };
        } else if kind < 18 {
            let sizes: &[usize] = if is_consumer {
                &[100_000, 1_000_000, 4_000_000]
            } else {
                &[
                    1000, 100_000, 1_000_000, 1_000_000, 1_000_000, 1_000_000, 2_000_000,
                    2_000_000, 6_000_000, 20_000_000,
                ]
            };
            bytes = self.random.choose(sizes);
            size = self
                .random
                .choose::<usize>(&[1, 2, 8, 10, 12, 12])
                .min(MAX_CROWD_BYTES / bytes);
            requests = self
                .random
                .choose::<usize>(&[1, 1, 2, 3])
                .min(MAX_CROWD_BYTES / bytes / size);
            self.add_trouble(&mut template, at, bytes);
        } else {
            // A producer keeps a deep pipeline of small requests full, and its broker is the
            // bottleneck.
            bytes = 16_000;
            requests = 600;
            size = 1;
            template.max_in_flight = self.random.choose(&[64, 200]);
            template.service = Service::Slow {
                bytes_per_second: 1_000_000,
            };
        }
        let workload = Workload::new(&mut self.random, bytes, is_consumer);
        self.episodes.push(Episode {
            at,
            group,
            workload,
        });
        let is_spread = self.random.one_in(4);
        for member in 0..size {
            let mut client = template.clone();
            client.connects_at = at - self.time(500, 1000);
            if is_spread {
                client.group = (group + member) % self.scenario.brokers;
            }
            let at = at + self.time(0, 200);
            let group = client.group;
            let brokers = self.scenario.brokers;
            client.requests.extend(
                (0..requests).map(|_| (at, workload.request(&mut self.random, group, brokers))),
            );
            self.scenario.clients.push(client);
        }
    }

    /// Gives a client a random problem: a misbehaviour, a slow link, or a slow or dead broker. The
    /// client's requests have `bytes` bytes each and start at time `at`.
    fn add_trouble(&mut self, client: &mut ClientPlan, at: Time, bytes: usize) {
        let duration_ms = self.random.choose(&[500, 2000, 2000, 8000, 15_000]);
        match self.random.below(14) {
            0..=2 => {
                client.path.bytes_per_second =
                    Some((bytes / self.random.choose::<usize>(&[3, 12, 12])).max(10_000))
            }
            3..=5 => {
                // Favour pauses near the end of a request. If the proxy drops such a request, a
                // client with `acks=0` cannot detect the loss.
                let from_bytes = self.random.choose(&[1, bytes - bytes / 10]);
                let after_bytes = self.random.between(from_bytes, bytes);
                client.habit = Habit::Pause {
                    after_bytes,
                    duration_ms,
                };
            }
            6 => {
                client.habit = Habit::StopReading {
                    at: at + self.time(0, 200),
                    duration_ms,
                }
            }
            7..=9 => {
                client.service = Service::Quota {
                    bytes_per_second: self.random.choose(&[20_000, 100_000]),
                }
            }
            10 => {
                client.service = Service::Slow {
                    bytes_per_second: 1_000_000,
                }
            }
            11 => client.path.delay_ms = 15,
            12 => self.scenario.faults.push(Fault {
                broker: client.group,
                kind: FaultKind::Silence,
                period: at - 100..=at - 100,
            }),
            _ => {}
        }
        if client.habit == Habit::None {
            let at = at + self.time(100, 3000);
            let exit = self
                .random
                .choose(&[Exit::Close, Exit::Reset, Exit::Silence]);
            let timeout_ms = self.time(500, 5000);
            client.habit = self.random.choose(&[
                Habit::None,
                Habit::None,
                Habit::GiveUp { timeout_ms },
                Habit::Vanish { at, exit },
            ]);
        }
    }

    fn add_fault(&mut self) {
        let Episode {
            at: episode_at,
            group: broker,
            ..
        } = self.episode();
        let delay_ms = self.random.choose(&[200, 3000]);
        let after_append = self.random.one_in(2);
        let kind = self.random.choose(&[
            FaultKind::Slow { delay_ms },
            FaultKind::errors(after_append, episode_at),
            FaultKind::MoveLeaders,
            FaultKind::Refuse,
            FaultKind::Kill,
            FaultKind::Silence,
            FaultKind::Silence,
        ]);
        let offset_ms = self.random.choose(&[400, 600, 4000]);
        let from = episode_at - 400 + self.time(0, offset_ms);
        let duration_ms = match kind {
            FaultKind::MoveLeaders => 0,
            // With a duration of 0, only the existing connections are lost.
            FaultKind::Silence => self.random.choose(&[0, 0, 0, 5000, 30_000]),
            _ => self.random.choose(&[500, 5000, 12_000]),
        };
        let period = from..=FAULTS_END.min(from + duration_ms);
        self.scenario.faults.push(Fault {
            broker,
            kind,
            period,
        });
    }

    fn add_operation(&mut self) {
        let at = self.episode().at + self.time(0, 3000);
        let operation = if self.random.one_in(2) {
            Operation::Reload(self.rules())
        } else {
            Operation::Restart {
                drain_timeout_ms: self.random.choose(&[5000, 25_000]),
            }
        };
        self.scenario.operations.push((at, operation));
    }
}
