//! A seeded, model-based test of the claim check's life cycle, with two replicas, a real broker and
//! a real S3 server.
//!
//! The test uses three topics. Two offload to the S3 server with `lifetime: age`. The third is
//! compacted, and offloads to a folder with `lifetime: reference`. After each random operation, the
//! test reads every topic from its start and checks three invariants:
//!
//! 1. Every acknowledged record is delivered intact, was removed by the log cleaner, or is in the
//!    fallback topic. It may be in the fallback topic only if the test deleted or erased its
//!    object, and its error must say which.
//! 2. A consumer receives a ticket only if the record has the header `x-claim-error`, or if the
//!    replica has `redeem: false`.
//! 3. An erased value is never delivered again.
//!
//! `SIZEGATE_MODEL_SEED` and `SIZEGATE_MODEL_ROUNDS` set the seed and the number of rounds. A round
//! runs every operation at least once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::SystemTime;

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::random::Random;
use sizegate_test_support::store_link::{Condition, StoreLink};
use sizegate_test_support::stores::{Bucket, Server};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Topic, batch, command, env_number,
    eventually, unique,
};

use super::{Received, Replica, SECRET, fetch};
use crate::external::claim::redeem::{Folder, sha256};

/// The index of the compacted topic.
const TABLE: usize = 2;
/// The keys of the compacted topic's records.
const ROWS: [&str; 3] = ["x", "y", "z"];
/// The name of the header that identifies a record. The key cannot identify it, because keys
/// repeat.
const ID: &str = "id";

#[derive(Debug, Clone, Copy)]
enum Operation {
    Produce,
    Consume,
    Reload,
    RotateKey,
    Restart,
    Outage,
    LoseObject,
    CollectGarbage,
    Redrive,
    Compact,
    MoveStores,
    Erase,
}

/// The operations of one round. They run in random order.
const ROUND: [Operation; 19] = {
    use Operation::*;
    [
        Produce,
        Produce,
        Produce,
        Produce,
        Produce,
        Consume,
        Reload,
        Reload,
        Reload,
        RotateKey,
        Restart,
        Restart,
        Outage,
        LoseObject,
        CollectGarbage,
        Redrive,
        Compact,
        MoveStores,
        Erase,
    ]
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Absent,
    Action(&'static str),
    /// Offloads only the first topic.
    Narrowed,
    /// Offloads with `redeem: false`.
    TicketsOnly,
}

const RULES: [Rule; 7] = [
    Rule::Absent,
    Rule::Action("offload"),
    Rule::Action("redeem"),
    Rule::Action("reject"),
    Rule::Action("observe"),
    Rule::Narrowed,
    Rule::TicketsOnly,
];

/// The configuration of one replica.
#[derive(Debug, Clone, Copy)]
struct Settings {
    rule: Rule,
    layout: &'static str,
    /// The index of the replica's newest key, which it uses for signing. The replica also has all
    /// earlier keys.
    newest_key: usize,
}

struct Model {
    kafka: &'static Kafka,
    random: Random,
    bucket: Bucket,
    link: StoreLink,
    linked_store: String,
    /// The parent folder of the reference store's current and earlier locations.
    references: Folder,
    /// The number of times that both stores have moved.
    moves: usize,
    stem: String,
    topics: [Topic; 3],
    replicas: Vec<(Replica, Settings)>,
    is_store_up: bool,
    /// The value of every record that was sent, by its id.
    values: BTreeMap<String, String>,
    /// The key of every record that was sent, by its id.
    keys: BTreeMap<String, String>,
    /// The id of each acknowledged record, by topic and offset.
    acknowledged: BTreeMap<(usize, i64), String>,
    /// The ids of the records whose objects the test has deleted.
    lost: BTreeSet<String>,
    deleted: Vec<(String, String)>,
    /// The ids of the records whose values were erased.
    erased: BTreeSet<String>,
    /// An earlier value that the next record must repeat, if any.
    next_value: Option<String>,
}

/// Returns the name of each store's folder after `moves` moves.
fn folder(moves: usize) -> String {
    match moves {
        0 => "all".to_owned(),
        _ => format!("moved-{moves}"),
    }
}

impl Model {
    fn start(seed: u64) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let bucket = Bucket::new(Server::S3sFs);
        let (link, linked_store) = bucket.behind_link();
        let stem = unique("model");
        let compacted = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let topics = [("a", &[][..]), ("b", &[]), ("table", &compacted)].map(|(name, configs)| {
            kafka.create_topic(&format!("{stem}-{name}.claim.missing"), 1, 1, &[]);
            kafka.create_topic(&format!("{stem}-{name}"), 1, 1, configs)
        });
        let references = Folder::new();
        fs::create_dir(references.0.join(folder(0))).unwrap();
        let mut model = Self {
            kafka,
            random: Random(seed),
            bucket,
            link,
            linked_store,
            references,
            moves: 0,
            stem,
            topics,
            replicas: Vec::new(),
            is_store_up: true,
            values: BTreeMap::new(),
            keys: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            lost: BTreeSet::new(),
            deleted: Vec::new(),
            erased: BTreeSet::new(),
            next_value: None,
        };
        for rule in [Rule::Action("offload"), Rule::Absent] {
            let settings = Settings {
                rule,
                layout: "day",
                newest_key: 0,
            };
            let replica = Replica::start(kafka, &model.yaml(settings, &model.linked_store));
            model.replicas.push((replica, settings));
        }
        model
    }

    /// Returns a replica's configuration.
    fn yaml(&self, settings: Settings, store: &str) -> String {
        let keys = (0..=settings.newest_key).rev();
        let keys: Vec<_> = keys
            .map(|n| format!("{{id: k{n}, secret: '{SECRET} {n}'}}"))
            .collect();
        let all = format!("{}-?", self.stem);
        let rule = |name: &str, topics: &str, action: &str, offload: &str| {
            let offload = match action {
                "offload" => format!(", offload: {{{offload}}}"),
                _ => String::new(),
            };
            format!(
                "{{name: {name}, topics: ['{topics}'], limits: {{record_bytes: 64KiB}}, action: {action}{offload}}}"
            )
        };
        let both = |action: &str, redeem: bool| {
            let table = &self.topics[TABLE].name;
            let redeem = format!("redeem: {redeem}");
            let by_reference = format!("{redeem}, lifetime: reference");
            vec![
                rule("r", &all, action, &redeem),
                rule("table", table, action, &by_reference),
            ]
        };
        let rules = match settings.rule {
            Rule::Absent => Vec::new(),
            Rule::Action(action) => both(action, true),
            Rule::Narrowed => vec![rule("r", &self.topics[0].name, "offload", "redeem: true")],
            Rule::TicketsOnly => both("offload", false),
        };
        format!(
            "claim_check:\n{}  keys: [{}]\n  layout: {}\n  grace: 1s\nrules: [{}]\n",
            self.stores(store),
            keys.join(", "),
            settings.layout,
            rules.join(", ")
        )
    }

    /// Returns the YAML for the current and earlier addresses of both stores. `store` is the
    /// bucket's YAML from before any move.
    fn stores(&self, store: &str) -> String {
        let by_age = |moves| format!("s3://{}/{}", self.bucket.name, folder(moves));
        let by_reference =
            |moves| format!("file://{}/{}", self.references.0.display(), folder(moves));
        format!(
            "{}  reference_store: {}\n  earlier_stores: {:?}\n  earlier_reference_stores: {:?}\n",
            store.replace(&by_age(0), &by_age(self.moves)),
            by_reference(self.moves),
            Vec::from_iter((0..self.moves).map(by_age)),
            Vec::from_iter((0..self.moves).map(by_reference)),
        )
    }

    fn reload(&mut self, replica: usize, change: impl FnOnce(&mut Settings)) {
        change(&mut self.replicas[replica].1);
        let yaml = self.yaml(self.replicas[replica].1, &self.linked_store);
        self.replicas[replica].0.reload(&yaml);
    }

    fn apply(&mut self, operation: Operation) {
        let replica = self.random.index(2);
        println!(
            "{operation:?} at replica {replica}: {:?}",
            self.replicas[replica].1
        );
        match operation {
            Operation::Produce => self.produce(replica),
            Operation::Consume => self.check(1 - replica),
            Operation::Reload => {
                let rule = self.random.choose(&RULES);
                let layout = self.random.choose(&["day", "content", "event"]);
                self.reload(replica, |settings| {
                    (settings.rule, settings.layout) = (rule, layout)
                });
            }
            Operation::RotateKey => {
                // One replica signs with the new key before the other has it.
                self.reload(replica, |settings| settings.newest_key += 1);
                let topic = self.random.index(3);
                self.offload(replica, topic);
                self.check(1 - replica);
                self.reload(1 - replica, |settings| settings.newest_key += 1);
            }
            Operation::Restart => self.restart(replica),
            Operation::Outage => self.outage(replica),
            Operation::LoseObject => self.lose_object(replica),
            Operation::CollectGarbage => {
                // The first run moves objects to the trash, and the second deletes them.
                for _ in 0..2 {
                    self.run(replica, &["gc", "--apply", "--trash-for", "1s"]);
                }
                self.restart(replica);
            }
            Operation::Redrive => {
                for (key, value) in std::mem::take(&mut self.deleted) {
                    self.bucket
                        .put(&format!("{}/{key}", folder(self.moves)), &value);
                }
                for topic in &self.topics {
                    self.run(replica, &["redrive", &topic.name, "--apply"]);
                }
            }
            Operation::Compact => self.compact(replica),
            Operation::MoveStores => self.move_stores(),
            Operation::Erase => self.erase(replica),
        }
        self.check(replica);
    }

    fn restart(&mut self, replica: usize) {
        let yaml = self.yaml(self.replicas[replica].1, &self.linked_store);
        self.replicas[replica].0.replace(&yaml);
    }

    fn run(&self, replica: usize, arguments: &[&str]) -> i32 {
        // This retention lets `claim gc` delete an unreferenced object after a few seconds.
        let store = self.bucket.yaml() + "  retention: 2s\n";
        let yaml = self.yaml(self.replicas[replica].1, &store);
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
            self.kafka.bootstrap()
        );
        let ran = command::sizegate(&[&["claim"], arguments].concat(), &yaml);
        println!("  {arguments:?} exits with {}", ran.code);
        assert!((0..=2).contains(&ran.code), "{ran:?}");
        ran.code
    }

    /// Sends one batch and returns the offsets and ids of its records, if it is acknowledged.
    fn send(
        &mut self,
        replica: usize,
        topic: usize,
        records: &[(&str, usize)],
        codec: Codec,
    ) -> Vec<(i64, String)> {
        let mut ids = Vec::new();
        let records = records.iter().map(|(key, size)| {
            let id = format!("record-{}", self.values.len());
            let value = self
                .next_value
                .take()
                .unwrap_or_else(|| format!("{id:>16}").repeat(size / 16));
            self.values.insert(id.clone(), value.clone());
            self.keys.insert(id.clone(), (*key).to_owned());
            ids.push(id.clone());
            Record::value(value).key(*key).header(ID, id)
        });
        // The broker rolls segments based on record timestamps, so use the current time.
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        let records = batch(records.collect::<Vec<_>>()).base_timestamp(now);
        let part = Part::new(&self.topics[topic], records.codec(codec).build());
        let mut connection = Connection::open(self.replicas[replica].0.bootstrap());
        let response = connection.produce(9, -1, &[part]);
        if response[0].code != 0 {
            assert!([10, 19].contains(&response[0].code), "{response:?}");
            return Vec::new();
        }
        let sent: Vec<_> = (response[0].base_offset..).zip(ids).collect();
        for (offset, id) in &sent {
            self.acknowledged.insert((topic, *offset), id.clone());
        }
        sent
    }

    fn produce(&mut self, replica: usize) {
        let count = self.random.between(1, 3);
        let records: Vec<(&str, usize)> = (0..count)
            .map(|_| {
                (
                    self.random.choose(&ROWS),
                    self.random.choose(&[160, 80_000, 160_000]),
                )
            })
            .collect();
        let topic = self.random.index(3);
        let codec = self.random.choose(Codec::ALL);
        self.send(replica, topic, &records, codec);
    }

    /// Offloads one value, whatever the replica's rule is, and returns the offset and id of its
    /// record.
    fn offload(&mut self, replica: usize, topic: usize) -> (i64, String) {
        let key = self.random.choose(&ROWS);
        self.offload_keys(replica, topic, &[key]).remove(0)
    }

    fn offload_keys(&mut self, replica: usize, topic: usize, keys: &[&str]) -> Vec<(i64, String)> {
        let rule = self.replicas[replica].1.rule;
        self.reload(replica, |settings| settings.rule = Rule::Action("offload"));
        let records: Vec<_> = keys.iter().map(|key| (*key, 80_000)).collect();
        let sent = self.send(replica, topic, &records, Codec::None);
        assert!(
            !sent.is_empty(),
            "the batch must be acknowledged while the store is up"
        );
        self.reload(replica, |settings| settings.rule = rule);
        sent
    }

    /// Offloads a new record and deletes its object. Never uses the compacted topic, because a lost
    /// value would block that topic.
    fn lose_object(&mut self, replica: usize) {
        let topic = self.random.index(2);
        let (_, id) = self.offload(replica, topic);
        let value = self.values[&id].clone();
        let digest = sha256(value.as_bytes());
        let mut objects = self.bucket.objects().into_iter();
        let object = objects.find(|object| object.sha256 == digest).unwrap();
        self.bucket.delete(&object.key);
        self.lost.insert(id);
        let (_, key) = object.key.split_once('/').unwrap();
        self.deleted.push((key.to_owned(), value));
    }

    /// Produces a batch whose middle ticket is superseded by a later record with the same key.
    /// Waits until the log cleaner has removed that ticket.
    fn compact(&mut self, replica: usize) {
        let [first, second, _] = ROWS;
        let (overwritten, _) = self.offload_keys(replica, TABLE, &[first, second, second])[1];
        eventually(
            HANG_TIMEOUT,
            "the log cleaner removes the overwritten record",
            || {
                // The log cleaner skips the active segment, and the broker rolls a segment only on
                // a write.
                self.send(replica, TABLE, &[("filler", 16)], Codec::None);
                (!self.stored_offsets(TABLE).contains(&overwritten)).then_some(())
            },
        );
    }

    /// Moves the objects of both stores, so that nothing remains at the old addresses.
    fn move_stores(&mut self) {
        for (replica, _) in &mut self.replicas {
            replica.stop_with_signal("KILL");
        }
        let from = folder(self.moves);
        let to = folder(self.moves + 1);
        self.bucket.move_folder(&from, &to);
        fs::rename(self.references.0.join(from), self.references.0.join(to)).unwrap();
        self.moves += 1;
        for replica in 0..2 {
            let yaml = self.yaml(self.replicas[replica].1, &self.linked_store);
            self.replicas[replica].0.write(&yaml);
            self.replicas[replica].0.restart();
        }
    }

    /// Offloads a new value to each store and erases it. No replica reads the value before the
    /// erasure, so it is not cached.
    fn erase(&mut self, replica: usize) {
        for topic in [self.random.index(2), TABLE] {
            let (offset, id) = self.offload(replica, topic);
            let name = &self.topics[topic].name;
            let offset = offset.to_string();
            // In the compacted topic, the command asks for a tombstone.
            assert_eq!(
                self.run(replica, &["erase", name, "0", &offset, "--apply"]),
                i32::from(topic == TABLE)
            );
            // A new record with the same value must be readable, and must not make the erased
            // record readable again.
            self.next_value = Some(self.values[&id].clone());
            self.erased.insert(id);
            self.offload(replica, topic);
        }
        self.run(replica, &["gc", "--restore", "--apply"]);
    }

    /// Makes the store unavailable while a replica restarts and clients continue to produce and
    /// consume.
    fn outage(&mut self, replica: usize) {
        self.link.set(self.random.choose(&[
            Condition::Down,
            Condition::Responds("404 Not Found", "404 page not found"),
            Condition::Responds("503 Service Unavailable", ""),
        ]));
        self.is_store_up = false;
        self.restart(replica);
        self.produce(1 - replica);
        self.check(replica);
        self.link.set(Condition::Up);
        self.is_store_up = true;
    }

    /// Reads every topic through a replica and checks the invariants. Reading may stop early if the
    /// store is down or the replica lacks a key.
    fn check(&self, replica: usize) {
        let (proxy, settings) = &self.replicas[replica];
        let has_all_keys = settings.newest_key >= self.replicas[1 - replica].1.newest_key;
        let mut connection = Connection::open(proxy.bootstrap());
        for (index, topic) in self.topics.iter().enumerate() {
            let end = self.kafka.latest_offset(&topic.name, 0);
            let mut next = 0;
            let mut delivered = BTreeMap::new();
            eventually(HANG_TIMEOUT, "the end of the topic", || {
                if next == end {
                    return Some(());
                }
                let (received, position) = fetch(&mut connection, topic, next);
                for record in received {
                    self.check_record(&record, settings);
                    delivered.insert(record.offset, record.headers[ID].clone());
                }
                let is_stopped = std::mem::replace(&mut next, position) == position;
                (is_stopped && !(self.is_store_up && has_all_keys)).then_some(())
            });
            let stored = self.stored_offsets(index);
            let mut skipped = BTreeSet::new();
            for (&(_, offset), id) in self.acknowledged.range((index, 0)..(index, next)) {
                match delivered.get(&offset) {
                    Some(delivered) => assert_eq!(delivered, id),
                    None if !stored.contains(&offset) => assert_eq!(index, TABLE, "{id} is gone"),
                    // The fallback record of an erased value may be written after the record is
                    // skipped.
                    None if self.erased.contains(id) => {
                        skipped.insert(offset);
                    }
                    None => assert!(
                        self.fallback_offsets(topic).contains(&offset),
                        "{id} was skipped"
                    ),
                }
            }
            eventually(
                HANG_TIMEOUT,
                "the erased records are in the fallback topic",
                || {
                    skipped
                        .is_subset(&self.fallback_offsets(topic))
                        .then_some(())
                },
            );
        }
    }

    /// Returns the offsets at which the broker has records.
    fn stored_offsets(&self, topic: usize) -> BTreeSet<i64> {
        let topic = &self.topics[topic];
        let end = self.kafka.latest_offset(&topic.name, 0);
        let mut connection = Connection::open(self.kafka.bootstrap());
        let mut next = 0;
        let mut offsets = BTreeSet::new();
        while next < end {
            let (stored, position) = fetch(&mut connection, topic, next);
            offsets.extend(stored.iter().map(|record| record.offset));
            next = position;
        }
        offsets
    }

    fn check_record(&self, record: &Received, settings: &Settings) {
        let id = &record.headers[ID];
        assert_eq!(record.key, self.keys[id]);
        let is_intact = record.sha256 == sha256(self.values[id].as_bytes());
        assert!(!(is_intact && self.erased.contains(id)), "{id} was erased");
        let is_ticket = record.headers.contains_key("x-claim-check");
        assert!(is_intact != is_ticket, "{record:?}");
        let is_allowed =
            settings.rule == Rule::TicketsOnly || record.headers.contains_key("x-claim-error");
        assert!(is_intact || is_allowed, "{settings:?} leaked {record:?}");
    }

    /// Returns the original offsets of the records in the fallback topic. Asserts that each record
    /// is there because the test deleted or erased its object.
    fn fallback_offsets(&self, topic: &Topic) -> BTreeSet<i64> {
        let name = format!("{}.claim.missing", topic.name);
        let stored =
            sizegate_test_support::admin::fetch_stored(&self.kafka.bootstrap(), &name, 0, 16 << 20);
        let records = super::decode(stored, 0).0.into_iter();
        let offsets = records.map(|record| {
            let expected = match record.headers["x-claim-error"].as_str() {
                "erased" => &self.erased,
                _ => &self.lost,
            };
            assert!(
                expected.contains(&record.headers[ID]),
                "{record:?} was lost"
            );
            record.headers["x-original-offset"].parse().unwrap()
        });
        offsets.collect()
    }
}

#[test]
fn no_sequence_of_operations_loses_a_record_or_leaks_a_ticket() {
    let seed = env_number("SIZEGATE_MODEL_SEED", 1);
    println!("SIZEGATE_MODEL_SEED={seed}");
    let mut model = Model::start(seed);
    for topic in [0, TABLE] {
        model.offload(0, topic);
    }
    for _ in 0..env_number("SIZEGATE_MODEL_ROUNDS", 2) {
        let mut operations = ROUND.to_vec();
        while !operations.is_empty() {
            let next = model.random.index(operations.len());
            model.apply(operations.swap_remove(next));
        }
    }
    for replica in 0..2 {
        model.reload(replica, |settings| settings.rule = Rule::Absent);
        model.restart(replica);
        model.check(replica);
    }
}
