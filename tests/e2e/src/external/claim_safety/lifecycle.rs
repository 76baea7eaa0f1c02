//! A seeded, model-based test of the claim check's life cycle, with two replicas, a real broker and a real S3 server.
//!
//! After each random operation, every topic is read from its start and two invariants are checked:
//!
//! 1. Every acknowledged record is delivered intact, or its object was deleted by the test and it is in the fallback
//!    topic.
//! 2. No consumer receives a ticket without `x-claim-error` unless the replica's `redeem` setting excludes it.
//!
//! `SIZEGATE_MODEL_SEED` and `SIZEGATE_MODEL_ROUNDS` select another or a longer run. A round has each operation once.

use std::collections::{BTreeMap, BTreeSet};

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::random::Random;
use sizegate_test_support::store_link::{Condition, StoreLink};
use sizegate_test_support::stores::{Bucket, Server};
use sizegate_test_support::{
    Connection, Kafka, Part, Record, Topic, batch, command, eventually, number_from, unique,
};

use super::{PATIENCE, Received, Replica, SECRET, fetch};
use crate::external::claim_consume::sha256;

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
}

/// The operations of one round, which runs them in random order.
const ROUND: [Operation; 16] = {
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
    /// It has the keys up to this one, and signs with the last.
    newest_key: usize,
}

struct Model {
    kafka: &'static Kafka,
    random: Random,
    bucket: Bucket,
    link: StoreLink,
    linked_store: String,
    stem: String,
    topics: [Topic; 2],
    replicas: Vec<(Replica, Settings)>,
    is_store_up: bool,
    /// The value of every record that was sent, by its key.
    values: BTreeMap<String, String>,
    /// The key of each acknowledged record, by topic and offset.
    acknowledged: BTreeMap<(usize, i64), String>,
    /// The keys of the records whose objects the test has deleted, and the objects that it has yet to restore.
    lost: BTreeSet<String>,
    deleted: Vec<(String, String)>,
}

impl Model {
    fn start(seed: u64) -> Self {
        let kafka = Kafka::shared("4.4.0");
        let bucket = Bucket::new(Server::S3sFs);
        let (link, linked_store) = bucket.behind_link();
        let stem = unique("model");
        let topics = ["a", "b"].map(|name| {
            kafka.create_topic(&format!("{stem}-{name}.claim.missing"), 1, 1, &[]);
            kafka.create_topic(&format!("{stem}-{name}"), 1, 1, &[])
        });
        let mut model = Self {
            kafka,
            random: Random(seed),
            bucket,
            link,
            linked_store,
            stem,
            topics,
            replicas: Vec::new(),
            is_store_up: true,
            values: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            lost: BTreeSet::new(),
            deleted: Vec::new(),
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

    /// With this retention and grace, `claim gc` may delete an unreferenced object after a few seconds.
    fn yaml(&self, settings: Settings, store: &str) -> String {
        let keys = (0..=settings.newest_key).rev();
        let keys: Vec<_> = keys
            .map(|n| format!("{{id: k{n}, secret: '{SECRET} {n}'}}"))
            .collect();
        let all = format!("{}-?", self.stem);
        let rule = match settings.rule {
            Rule::Absent => None,
            Rule::Action(action) => Some((&all, action)),
            Rule::Narrowed => Some((&self.topics[0].name, "offload")),
            Rule::TicketsOnly => Some((&all, "offload, offload: {redeem: false}")),
        };
        let rules = rule.map_or(String::new(), |(topics, action)| {
            format!("rules: [{{name: r, topics: ['{topics}'], limits: {{record_bytes: 64KiB}}, action: {action}}}]\n")
        });
        format!(
            "claim_check:\n{store}  keys: [{}]\n  layout: {}\n  retention: 2s\n  grace: 1s\n{rules}",
            keys.join(", "),
            settings.layout
        )
    }

    fn reload(&mut self, replica: usize, change: impl FnOnce(&mut Settings)) {
        change(&mut self.replicas[replica].1);
        let yaml = self.yaml(self.replicas[replica].1, &self.linked_store);
        self.replicas[replica].0.reload(&yaml);
    }

    fn apply(&mut self, operation: Operation) {
        let replica = self.random.place(2);
        println!(
            "{operation:?} at replica {replica}: {:?}",
            self.replicas[replica].1
        );
        match operation {
            Operation::Produce => self.produce(replica),
            Operation::Consume => self.check(1 - replica),
            Operation::Reload => {
                let rule = self.random.of(&RULES);
                let layout = self.random.of(&["day", "content", "event"]);
                self.reload(replica, |settings| {
                    (settings.rule, settings.layout) = (rule, layout)
                });
            }
            Operation::RotateKey => {
                // One replica signs with the new key before the other has it.
                self.reload(replica, |settings| settings.newest_key += 1);
                self.offload(replica);
                self.check(1 - replica);
                self.reload(1 - replica, |settings| settings.newest_key += 1);
            }
            Operation::Restart => self.restart(replica),
            Operation::Outage => self.outage(replica),
            Operation::LoseObject => self.lose_object(replica),
            Operation::CollectGarbage => {
                // The second run deletes what the first has moved to the trash.
                for _ in 0..2 {
                    self.run(replica, &["gc", "--apply", "--trash-for", "1s"]);
                }
                self.restart(replica);
            }
            Operation::Redrive => {
                for (key, value) in std::mem::take(&mut self.deleted) {
                    self.bucket.put(&key, &value);
                }
                for topic in &self.topics {
                    self.run(replica, &["redrive", &topic.name, "--apply"]);
                }
            }
        }
        self.check(replica);
    }

    fn restart(&mut self, replica: usize) {
        let yaml = self.yaml(self.replicas[replica].1, &self.linked_store);
        self.replicas[replica].0.replace(&yaml);
    }

    fn run(&self, replica: usize, arguments: &[&str]) {
        let yaml = self.yaml(self.replicas[replica].1, &self.bucket.yaml());
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
            self.kafka.bootstrap()
        );
        let ran = command::sizegate(&[&["claim"], arguments].concat(), &yaml);
        println!("  {arguments:?} exits with {}", ran.code);
        assert!((0..=2).contains(&ran.code), "{ran:?}");
    }

    /// Sends one batch and returns the keys of its records, if it is acknowledged.
    fn send(&mut self, replica: usize, sizes: &[usize], codec: Codec) -> Vec<String> {
        let mut keys = Vec::new();
        let records = sizes.iter().map(|size| {
            let key = format!("record-{}", self.values.len());
            let value = format!("{key:>16}").repeat(size / 16);
            self.values.insert(key.clone(), value.clone());
            keys.push(key.clone());
            Record::value(value).key(key)
        });
        let records = batch(records.collect::<Vec<_>>()).codec(codec).build();
        let topic = self.random.place(2);
        let mut connection = Connection::open(self.replicas[replica].0.bootstrap());
        let response = connection.produce(9, -1, &[Part::new(&self.topics[topic], records)]);
        if response[0].code != 0 {
            assert!([10, 19].contains(&response[0].code), "{response:?}");
            return Vec::new();
        }
        for (key, offset) in keys.iter().zip(response[0].base_offset..) {
            self.acknowledged.insert((topic, offset), key.clone());
        }
        keys
    }

    fn produce(&mut self, replica: usize) {
        let count = self.random.between(1, 3);
        let sizes: Vec<usize> = (0..count)
            .map(|_| self.random.of(&[160, 80_000, 160_000]))
            .collect();
        let codec = self.random.of(Codec::ALL);
        self.send(replica, &sizes, codec);
    }

    /// Offloads one value, whatever the replica's rule is, and returns the key of its record.
    fn offload(&mut self, replica: usize) -> Option<String> {
        let rule = self.replicas[replica].1.rule;
        self.reload(replica, |settings| settings.rule = Rule::Action("offload"));
        let key = self.send(replica, &[80_000], Codec::None).pop();
        self.reload(replica, |settings| settings.rule = rule);
        key
    }

    fn lose_object(&mut self, replica: usize) {
        let key = self.offload(replica).expect("the store is up");
        let value = self.values[&key].clone();
        let digest = sha256(value.as_bytes());
        let mut objects = self.bucket.objects().into_iter();
        let object = objects.find(|object| object.sha256 == digest).unwrap();
        self.bucket.delete(&object.key);
        self.lost.insert(key);
        self.deleted.push((object.key, value));
    }

    /// A replica restarts, and clients keep producing and consuming, while the store is unavailable.
    fn outage(&mut self, replica: usize) {
        self.link.set(self.random.of(&[
            Condition::Down,
            Condition::Answers("404 Not Found", "404 page not found"),
            Condition::Answers("503 Service Unavailable", ""),
        ]));
        self.is_store_up = false;
        self.restart(replica);
        self.produce(1 - replica);
        self.check(replica);
        self.link.set(Condition::Up);
        self.is_store_up = true;
    }

    /// Reads every topic through a replica and checks the invariants. A replica that lacks the store or a key may stop.
    fn check(&self, replica: usize) {
        let (proxy, settings) = &self.replicas[replica];
        let has_all_keys = settings.newest_key >= self.replicas[1 - replica].1.newest_key;
        let mut connection = Connection::open(proxy.bootstrap());
        for (index, topic) in self.topics.iter().enumerate() {
            let end = self.kafka.latest_offset(&topic.name, 0);
            let (mut next, mut delivered) = (0, BTreeMap::new());
            eventually(PATIENCE, "the end of the topic", || {
                if next == end {
                    return Some(());
                }
                let (received, position) = fetch(&mut connection, topic, next);
                for record in received {
                    self.check_record(&record, settings);
                    delivered.insert(record.offset, record.key);
                }
                let is_stopped = std::mem::replace(&mut next, position) == position;
                (is_stopped && !(self.is_store_up && has_all_keys)).then_some(())
            });
            let in_fallback = self.fallback_offsets(topic);
            for (&(_, offset), key) in self.acknowledged.range((index, 0)..(index, next)) {
                match delivered.get(&offset) {
                    Some(delivered) => assert_eq!(delivered, key),
                    None => assert!(in_fallback.contains(&offset), "{key} was skipped"),
                }
            }
        }
    }

    fn check_record(&self, record: &Received, settings: &Settings) {
        let is_intact = record.sha256 == sha256(self.values[&record.key].as_bytes());
        let is_ticket = record.headers.contains_key("x-claim-check");
        assert!(is_intact != is_ticket, "{record:?}");
        let is_allowed =
            settings.rule == Rule::TicketsOnly || record.headers.contains_key("x-claim-error");
        assert!(is_intact || is_allowed, "{settings:?} leaked {record:?}");
    }

    /// Returns the offsets that the fallback topic records, all of which must have lost their objects to the test.
    fn fallback_offsets(&self, topic: &Topic) -> BTreeSet<i64> {
        let name = format!("{}.claim.missing", topic.name);
        let stored =
            sizegate_test_support::admin::fetch_stored(&self.kafka.bootstrap(), &name, 0, 16 << 20);
        let records = super::decode(stored, 0).0.into_iter();
        let offsets = records.map(|record| {
            assert!(self.lost.contains(&record.key), "{record:?} was lost");
            record.headers["x-original-offset"].parse().unwrap()
        });
        offsets.collect()
    }
}

#[test]
fn no_sequence_of_operations_loses_a_record_or_leaks_a_ticket() {
    let seed = number_from("SIZEGATE_MODEL_SEED", 1);
    println!("SIZEGATE_MODEL_SEED={seed}");
    let mut model = Model::start(seed);
    model.offload(0).expect("the store is up");
    for _ in 0..number_from("SIZEGATE_MODEL_ROUNDS", 2) {
        let mut operations = ROUND.to_vec();
        while !operations.is_empty() {
            let next = model.random.place(operations.len());
            model.apply(operations.swap_remove(next));
        }
    }
    for replica in 0..2 {
        model.reload(replica, |settings| settings.rule = Rule::Absent);
        model.restart(replica);
        model.check(replica);
    }
}
