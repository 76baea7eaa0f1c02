//! A randomised stress test on three brokers. Topics are created, deleted and recreated, partitions
//! are added, the control plane's permissions are revoked and restored, and brokers are paused so
//! that they lag. Producers address topics by name and by id, on old and new connections. A record
//! above the rule's limit must never reach a broker. A record within the limit must be accepted
//! eventually if the client retries.
//!
//! `SIZEGATE_STRESS_SECONDS` sets the duration, which is 20 seconds by default. `make stress` runs
//! the test for two minutes.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::text;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Random, Record, Sizegate, Topic, admin, batch,
    env_number, lock, unique,
};

use super::live;
use super::live::OverWhenDropped;

/// The maximum time until a valid record is accepted. It allows for paused brokers, leader
/// elections and a busy machine.
const MAX_ACCEPT_TIME: Duration = Duration::from_mins(1);
const BROKERS: i32 = 3;
const TOPICS: usize = 4;
const MAX_PARTITIONS: i32 = 6;
const WRITERS: u64 = 6;
/// The rule's `record_bytes`.
const LIMIT: usize = 1_000;

/// One incarnation of a topic, from its creation to its deletion. A recreated topic is a new `Life`
/// with a new topic id.
#[derive(Debug, Clone)]
struct Life {
    topic: Topic,
    partitions: i32,
}

/// The cluster, the proxy and the state that the test's threads share.
struct World {
    kafka: Kafka,
    sizegate: Sizegate,
    stem: String,
    /// The topics that exist, by name.
    lives: Mutex<BTreeMap<String, Life>>,
    /// The most recently deleted topics. Producers continue to send to them.
    gone: Mutex<Vec<Life>>,
    is_over: AtomicBool,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    created: AtomicU64,
    deleted: AtomicU64,
    grown: AtomicU64,
    denied: AtomicU64,
    paused: AtomicU64,
    taken: AtomicU64,
    retries: AtomicU64,
    given_up: AtomicU64,
    refused: AtomicU64,
    unknown: AtomicU64,
    longest_ms: AtomicU64,
    read_back: AtomicU64,
}

impl Counts {
    /// Returns whether each required kind of event has happened at least once.
    fn has_all(&self) -> bool {
        let all = [
            &self.created,
            &self.grown,
            &self.denied,
            &self.paused,
            &self.taken,
            &self.refused,
        ];
        all.iter()
            .all(|counter| counter.load(Ordering::Relaxed) > 0)
    }
}

fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

#[test]
fn a_rule_is_enforced_while_topics_partitions_and_acls_change_and_brokers_pause() {
    let seconds = env_number("SIZEGATE_STRESS_SECONDS", 20);
    let kafka = live::guarded(BROKERS);
    let stem = unique("stress");
    let rule = format!(
        "rules: [{{name: small, topics: ['{stem}-*'], limits: {{record_bytes: {LIMIT}}}}}]"
    );
    let sizegate = live::proxy(&kafka, "500ms", &rule);
    let world = World {
        kafka,
        sizegate,
        stem,
        lives: Mutex::default(),
        gone: Mutex::default(),
        is_over: AtomicBool::new(false),
        counts: Counts::default(),
    };
    std::thread::scope(|scope| {
        let is_over = OverWhenDropped(&world.is_over);
        let mut threads = vec![
            scope.spawn(|| until_over(&world, || world.change_topics(&mut Random(1)))),
            scope.spawn(|| until_over(&world, || world.change_rights())),
            scope.spawn(|| until_over(&world, || world.pause_brokers(&mut Random(2)))),
        ];
        for writer in 0..WRITERS {
            let world = &world;
            threads.push(scope.spawn(move || {
                until_over(world, || Writer::new(world, 10 + writer).write());
            }));
        }
        let begun = Instant::now();
        // On a busy machine, some events may not have happened in the configured time. Run longer
        // until they have.
        let longest = || {
            if world.counts.has_all() {
                Duration::from_secs(seconds)
            } else {
                Duration::from_secs(seconds) + HANG_TIMEOUT
            }
        };
        // A failed assertion in any thread stops the whole test.
        while begun.elapsed() < longest() && !world.is_over() {
            std::thread::sleep(Duration::from_millis(50));
        }
        drop(is_over);
        for thread in threads {
            thread.join().expect("no thread may fail an assertion");
        }
    });
    let lives: Vec<Life> = lock(&world.lives).values().cloned().collect();
    for life in &lives {
        world.read_back(life);
    }
    let counts = &world.counts;
    println!("{seconds} s: {counts:?}");
    assert!(counts.has_all(), "{counts:?}");
    assert!(counts.read_back.load(Ordering::Relaxed) > 0, "{counts:?}");
}

/// Runs `act`, and signals the other threads to stop when it returns or panics.
fn until_over(world: &World, act: impl FnOnce()) {
    let is_over = OverWhenDropped(&world.is_over);
    act();
    drop(is_over);
}

impl World {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Sleeps for `ms` milliseconds, or until the test ends.
    fn pause(&self, ms: u64) {
        let until = Instant::now() + Duration::from_millis(ms);
        while Instant::now() < until && !self.is_over() {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn names(&self) -> Vec<String> {
        (0..TOPICS).map(|n| format!("{}-{n}", self.stem)).collect()
    }

    /// Changes random topics until the test ends. Each step creates a topic, adds a partition to
    /// one, or deletes one. Some deleted topics are recreated immediately.
    fn change_topics(&self, random: &mut Random) {
        while !self.is_over() {
            let name = random.try_choose(&self.names()).unwrap();
            let life = lock(&self.lives).get(&name).cloned();
            match life {
                None => self.create(&name, 1 + random.below(2) as i32),
                Some(life) if random.one_in(3) => {
                    self.delete(&life);
                    if random.one_in(2) {
                        self.create(&name, 1 + random.below(3) as i32);
                    }
                }
                Some(life) if life.partitions < MAX_PARTITIONS => {
                    admin::request_partitions(&self.kafka.node(1), &name, life.partitions + 1);
                    add(&self.counts.grown);
                    if let Some(life) = lock(&self.lives).get_mut(&name) {
                        life.partitions += 1;
                    }
                }
                Some(_) => {}
            }
            self.pause(100 + random.below(500));
        }
    }

    /// Creates a topic without waiting for the brokers, so that they learn of it at different
    /// times.
    fn create(&self, name: &str, partitions: i32) {
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000);
        let response = Connection::open(self.kafka.node(1)).ask(&request, 7);
        let created = &response.topics[0];
        assert_matches!(created.error_code, 0 | 36, "{created:?}");
        if created.error_code == 0 {
            add(&self.counts.created);
            let topic = Topic {
                name: name.to_owned(),
                id: created.topic_id,
            };
            lock(&self.lives).insert(name.to_owned(), Life { topic, partitions });
        }
    }

    /// Checks a topic's stored records, and then deletes the topic.
    fn delete(&self, life: &Life) {
        self.read_back(life);
        lock(&self.lives).remove(&life.topic.name);
        let mut gone = lock(&self.gone);
        if gone.len() >= TOPICS {
            gone.remove(0);
        }
        gone.push(life.clone());
        drop(gone);
        admin::delete_topic(&self.kafka.node(1), &life.topic.name);
        add(&self.counts.deleted);
    }

    /// Repeatedly hides all topics from the control plane. The duration is random, and can be
    /// shorter or longer than the control plane's refresh interval.
    fn change_rights(&self) {
        let mut random = Random(3);
        while !self.is_over() {
            self.pause(500 + random.below(2_000));
            live::deny_describe(&self.kafka, true);
            add(&self.counts.denied);
            self.pause(200 + random.below(3_000));
            live::deny_describe(&self.kafka, false);
        }
    }

    /// Repeatedly pauses node 2 or node 3. Node 1 is never paused, because it serves the test's
    /// admin requests.
    fn pause_brokers(&self, random: &mut Random) {
        while !self.is_over() {
            self.pause(1_500 + random.below(2_000));
            let id = 2 + random.below(2) as i32;
            self.kafka.pause(id);
            add(&self.counts.paused);
            self.pause(100 + random.below(900));
            self.kafka.resume(id);
        }
    }

    /// Reads a topic from the brokers, and asserts that every stored value is within the limit.
    fn read_back(&self, life: &Life) {
        for partition in 0..life.partitions {
            let address = self.kafka.node(1);
            // This call waits until the partition has a leader that serves it.
            admin::latest_offset(&address, &life.topic.name, partition);
            let stored = admin::fetch_stored(&address, &life.topic.name, partition, 64 << 20);
            for batch in live::batches(&stored) {
                let plain = decoded(batch);
                let longest = plain.chunk_by(|a, b| a == b).map(<[u8]>::len).max();
                assert!(
                    longest.is_none_or(|longest| longest < LIMIT),
                    "{life:?}-{partition}: {longest:?} bytes are stored"
                );
                add(&self.counts.read_back);
            }
        }
    }
}

/// Returns the decompressed records of a stored batch. Each value repeats one letter, so the
/// longest run of equal bytes is the size of the largest value.
#[allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "what is read back is not the product's to decode"
)]
fn decoded(batch: &[u8]) -> Vec<u8> {
    let payload = &batch[61..];
    if batch[22] & 7 == 0 {
        return payload.to_vec();
    }
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(payload)
        .read_to_end(&mut plain)
        .expect("gzip");
    plain
}

/// A producer that keeps a connection to each broker, and occasionally replaces one.
struct Writer<'a> {
    world: &'a World,
    random: Random,
    kept: BTreeMap<i32, Connection>,
    sent: i64,
}

impl<'a> Writer<'a> {
    fn new(world: &'a World, seed: u64) -> Self {
        Self {
            world,
            random: Random(seed),
            kept: BTreeMap::new(),
            sent: 1_700_000_000_000 + (seed as i64) * 1_000_000_000,
        }
    }

    fn write(&mut self) {
        while !self.world.is_over() {
            let mut lives: Vec<Life> = lock(&self.world.lives).values().cloned().collect();
            if self.random.one_in(2) {
                self.violate(&mut lives);
            } else if let Some(life) = self.random.try_choose(&lives) {
                self.comply(&life);
            } else {
                self.world.pause(20);
            }
        }
    }

    /// Sends a record above the limit to a random broker, and asserts that sizegate refuses it. The
    /// topic may have been deleted, and the partition may not exist.
    fn violate(&mut self, lives: &mut Vec<Life>) {
        lives.extend(lock(&self.world.gone).iter().cloned());
        let Some(life) = self.random.try_choose(lives) else {
            return self.world.pause(20);
        };
        let partition = self.random.below(life.partitions as u64 + 2) as i32;
        let node = 1 + self.random.below(BROKERS as u64) as i32;
        let version = [9, 13][self.random.below(2) as usize];
        let records = self.records(1_500);
        let response = self.send(node, version, Part::at(&life.topic, partition, records));
        // The error must come from sizegate. An error such as `NOT_LEADER_OR_FOLLOWER (6)` would
        // mean that a broker received the batch.
        let text = response.1.as_deref().unwrap_or_default();
        assert!(
            matches!(response.0, 3 | 10 | 100) && text.starts_with("sizegate"),
            "v{version} at {node}, {life:?}-{partition}: {response:?}"
        );
        add(match response.0 {
            10 => &self.world.counts.refused,
            _ => &self.world.counts.unknown,
        });
    }

    /// Sends a record within the limit. Like a real client, it refreshes its metadata and retries
    /// after a retriable error.
    fn comply(&mut self, life: &Life) {
        let partition = self.random.below(life.partitions as u64) as i32;
        let version = [9, 13][self.random.below(2) as usize];
        let begun = Instant::now();
        let mut node = 1 + self.random.below(BROKERS as u64) as i32;
        while !self.world.is_over() {
            let records = self.records(500);
            let (code, text) = self.send(node, version, Part::at(&life.topic, partition, records));
            let took = begun.elapsed();
            if code == 0 {
                let took = took.as_millis() as u64;
                self.world
                    .counts
                    .longest_ms
                    .fetch_max(took, Ordering::Relaxed);
                return add(&self.world.counts.taken);
            }
            assert_matches!(
                code,
                3 | 5 | 6 | 7 | 9 | 13 | 100,
                "v{version} {life:?}-{partition}: {code} {text:?}"
            );
            add(&self.world.counts.retries);
            let is_alive = || {
                let lives = lock(&self.world.lives);
                lives
                    .get(&life.topic.name)
                    .is_some_and(|now| now.topic == life.topic)
            };
            if !is_alive() {
                return add(&self.world.counts.given_up);
            }
            assert!(
                took < MAX_ACCEPT_TIME,
                "v{version} {life:?}-{partition}: {code} {text:?}"
            );
            self.world.pause(50);
            let asked = 1 + self.random.below(BROKERS as u64) as i32;
            node = self.leader(asked, life, partition).unwrap_or(node);
        }
    }

    /// Looks up a partition's leader with a Metadata request through the proxy.
    fn leader(&mut self, node: i32, life: &Life, partition: i32) -> Option<i32> {
        let mut connection = self.take(node);
        let metadata = admin::metadata(&mut connection, &[&life.topic.name]);
        self.kept.insert(node, connection);
        let topic = metadata.topics.first()?;
        let mut parts = topic.partitions.iter();
        let part = parts.find(|part| part.partition_index == partition)?;
        Some(part.leader_id.0).filter(|leader| *leader > 0)
    }

    /// Sends one batch, and returns the response's error code and message.
    fn send(&mut self, node: i32, version: i16, part: Part) -> (i16, Option<String>) {
        let mut connection = self.take(node);
        let response = connection.produce(version, -1, &[part]).remove(0);
        self.kept.insert(node, connection);
        (response.code, response.text)
    }

    /// Returns a connection to a node. Nine times out of ten, it reuses the existing connection if
    /// there is one. Otherwise it opens a new one.
    fn take(&mut self, node: i32) -> Connection {
        let kept = self.kept.remove(&node).filter(|_| !self.random.one_in(10));
        kept.unwrap_or_else(|| live::session(self.world.sizegate.node(node)))
    }

    /// Returns a batch with one value of `bytes` bytes. Each batch has a new timestamp, so it is
    /// not treated as a resend.
    fn records(&mut self, bytes: usize) -> Bytes {
        self.sent += 1;
        let codec = [Codec::None, Codec::Gzip][self.random.below(2) as usize];
        batch([Record::filled(bytes)])
            .base_timestamp(self.sent)
            .codec(codec)
            .build()
    }
}
