//! Tests that `sizegate claim gc` moves unreferenced objects to the trash and deletes them later,
//! in every kind of store. The command must keep or restore referenced objects, even while
//! producers are running.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use serde_json::Value;
use sizegate_cluster::{PartitionRange, Position};
use sizegate_protocol::codec::Decoders;
use sizegate_test_support::admin::{delete_records, fetch_stored};
use sizegate_test_support::batch::random;
use sizegate_test_support::command::{CommandOutput, sizegate};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch,
    eventually, unique,
};
use sizegate_ticket::{Namespace, OpenBatch, Ticket};
use tokio_util::sync::CancellationToken;

use crate::control_plane::{runtime, unpolled};

/// The time after which a test continues even if `gc` has deleted too few objects.
const MAX_DELETION_WAIT: Duration = Duration::from_mins(1);
const SECRET: &str = "a secret of thirty-two bytes, yes";

struct Setup {
    kafka: &'static Kafka,
    store: Store,
    /// The store for lifetime by age.
    unused: Store,
    stem: String,
    retention: &'static str,
    /// A scripted S3 server that replaces `store`, if set.
    s3: Option<S3>,
}

impl Setup {
    fn new(store: Store) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let stem = unique("gc");
        Self {
            kafka,
            store,
            unused: Store::folder(),
            stem,
            retention: "2s",
            s3: None,
        }
    }

    /// Returns the claim check configuration. `gc` may collect an object once its age exceeds
    /// `retention / 2 + grace`. Every topic outlives such a retention, so its values go to the
    /// reference store.
    fn claims(&self) -> String {
        let store = self.s3.as_ref().map_or_else(|| self.store.yaml(), S3::yaml);
        format!(
            "claim_check:\n{}{}  keys: [{{id: k1, secret: '{SECRET}'}}]\n  retention: {}\n  grace: 2s\n\
             rules:\n- name: large\n  topics: ['{}*']\n  limits: {{record_bytes: 64KiB}}\n  action: offload\n",
            self.unused.yaml(),
            store.replace("  store", "  reference_store"),
            self.retention,
            self.stem
        )
    }

    fn topic(&self) -> Topic {
        self.kafka.create_topic(&self.stem, 1, 1, &[])
    }

    fn start(&self) -> Sizegate {
        Sizegate::start(self.kafka, &self.claims())
    }

    fn run(&self, words: &[&str]) -> CommandOutput {
        let servers = self.kafka.bootstrap();
        let claims = self.claims();
        let yaml = format!("cluster: {{bootstrap_servers: ['{servers}']}}\n{claims}");
        sizegate(&[&["claim"], words].concat(), &yaml)
    }

    fn gc(&self, words: &[&str], code: i32) -> Value {
        let ran = self.run(&[&["gc", "--output", "json"], words].concat());
        assert_eq!(ran.code, code, "{words:?}: {ran:?}");
        ran.json()
    }
}

fn produce(connection: &mut Connection, topic: &Topic, value: Vec<u8>) -> bool {
    let sent = batch([Record::value(value).key("k")]).build();
    connection.produce(9, -1, &[Part::new(topic, sent)])[0].code == 0
}

/// Returns the named counters of the only topic in a `gc` report.
fn numbers(found: &Value, names: [&str; 5]) -> [u64; 5] {
    names.map(|name| found["topics"][0][name].as_u64().unwrap())
}

const NUMBERS: [&str; 5] = [
    "objects",
    "with_ticket",
    "into_trash",
    "in_trash",
    "removed",
];

#[test]
fn gc_moves_unreferenced_objects_to_the_trash_and_deletes_them_later() {
    for store in [
        Store::folder(),
        Store::bucket(Server::S3sFs),
        Store::bucket(Server::Moto),
    ] {
        let setup = Setup::new(store);
        let topic = setup.topic();
        let proxy = setup.start();
        let mut connection = Connection::open(proxy.bootstrap());
        for n in 0..3 {
            assert!(produce(&mut connection, &topic, random(100_000, n)));
        }
        let keys = setup.store.keys();
        assert_eq!(keys.len(), 3);
        let (prefix, _) = keys[0].split_once("dt=").unwrap();
        setup
            .store
            .put(&format!("{prefix}readme.txt"), "somebody's own");
        delete_records(&setup.kafka.bootstrap(), &topic.name, 2);
        // Without `--apply`, `gc` only prints a plan and moves nothing.
        let plan = eventually(
            HANG_TIMEOUT,
            "all objects are old enough to collect",
            || {
                let ran = setup.run(&["gc", "--output", "json"]);
                let plan = ran.json();
                (numbers(&plan, NUMBERS) == [3, 1, 2, 0, 0]).then_some((ran.code, plan))
            },
        );
        assert_eq!(plan.0, 1);
        assert_eq!(plan.1["foreign_objects"], 1);
        assert_eq!(setup.store.keys().len(), 4);
        let table = setup.run(&["gc"]);
        assert!(
            table.out.contains("Use --apply to make these changes"),
            "{table:?}"
        );
        // The first run moves two objects to the trash. The second changes nothing, because they
        // are too recent to delete.
        let done = setup.gc(&["--apply"], 0);
        assert_eq!(numbers(&done, NUMBERS), [3, 1, 2, 0, 0]);
        let trash = |key: &String| key.starts_with(&format!("{prefix}trash/dt="));
        assert_eq!(
            setup.store.keys().iter().filter(|key| trash(key)).count(),
            2
        );
        let again = setup.gc(&["--apply"], 0);
        assert_eq!(numbers(&again, NUMBERS), [1, 1, 0, 2, 0]);
        // Restore the objects, then move them to the trash again.
        assert_eq!(setup.gc(&["--restore"], 1)["topics"][0]["restored"], 2);
        assert_eq!(
            setup.gc(&["--restore", "--apply"], 0)["topics"][0]["restored"],
            2
        );
        let back: Vec<String> = setup.store.keys();
        assert!(keys.iter().all(|key| back.contains(key)), "{back:?}");
        // The two objects may reach the minimum age at different times, so add up the results of
        // several runs.
        let mut moved = 0;
        let mut gone = 0;
        eventually(HANG_TIMEOUT, "both objects are in the trash again", || {
            moved += numbers(&setup.gc(&["--apply"], 0), NUMBERS)[2];
            (moved == 2).then_some(())
        });
        // The objects are deleted once they have been in the trash for `--trash-for`.
        eventually(HANG_TIMEOUT, "both objects are deleted", || {
            let done = setup.gc(&["--apply", "--trash-for", "1s"], 0);
            gone += numbers(&done, NUMBERS)[4];
            (gone == 2).then_some(())
        });
        let left = setup.store.keys();
        assert_eq!(left.len(), 2, "{left:?}");
        assert!(left.contains(&format!("{prefix}readme.txt")));
        assert_eq!(setup.run(&["verify", &topic.name]).code, 0);
    }
}

#[test]
fn a_referenced_object_in_the_trash_is_readable_and_gc_restores_it() {
    for store in [Store::folder(), Store::bucket(Server::S3sFs)] {
        let setup = Setup::new(store);
        let topic = setup.topic();
        let proxy = setup.start();
        let mut connection = Connection::open(proxy.bootstrap());
        assert!(produce(&mut connection, &topic, random(100_000, 7)));
        let key = setup.store.keys().remove(0);
        let trash = key.replacen("/dt=", "/trash/dt=", 1);
        setup.store.rename(&key, &trash);
        let read = fetch_stored(&proxy.bootstrap(), &topic.name, 0, 1 << 20);
        assert!(read.windows(100_000).any(|part| part == random(100_000, 7)));
        assert_eq!(setup.run(&["verify", &topic.name]).code, 0);
        assert_eq!(setup.run(&["verify", &topic.name, "--sizes-only"]).code, 0);
        // A referenced object is restored even if its time in the trash has expired.
        let plan = setup.gc(&["--trash-for", "0s"], 1);
        assert_eq!(plan["topics"][0]["restored"], 1, "{plan:#}");
        setup.gc(&["--apply", "--trash-for", "0s"], 0);
        assert_eq!(setup.store.keys(), [key]);
    }
}

#[test]
fn objects_of_topics_whose_tickets_were_not_read_are_left_alone() {
    let setup = Setup::new(Store::folder());
    let topic = setup.topic();
    let proxy = setup.start();
    let mut connection = Connection::open(proxy.bootstrap());
    assert!(produce(&mut connection, &topic, random(100_000, 8)));
    let other = setup.kafka.topic("others", 1, &[]);
    let key = setup.store.keys().remove(0);
    // Write the object of `other` last, because the test waits only for that one to be old enough.
    // The object of `gone` is then old enough too.
    for name in ["gone", &other.name] {
        setup
            .store
            .put(&key.replace(&topic.name, name), "of another topic");
    }
    let of = |found: &Value, name: &str, field: &str| {
        let topics = found["topics"].as_array().unwrap();
        let of = topics.iter().find(|of| of["topic"] == name);
        of.map(|of| of[field].as_u64().unwrap())
    };
    let gone = "gone (no such topic)";
    let left = setup.gc(&[], 0);
    assert_eq!(of(&left, &other.name, "left"), Some(1), "{left:#}");
    assert_eq!(of(&left, gone, "left"), Some(1));
    // `gc` collects such an object only in two cases: its topic is named on the command line, or
    // its topic does not exist and `--gone-topics` is set.
    eventually(HANG_TIMEOUT, "the object is old enough to collect", || {
        let done = setup.gc(&[&other.name, "--apply"], 0);
        (of(&done, &other.name, "into_trash") == Some(1)).then_some(())
    });
    let done = setup.gc(&["--gone-topics", "--apply"], 0);
    assert_eq!(of(&done, gone, "into_trash"), Some(1), "{done:#}");
    assert_eq!(of(&done, &topic.name, "with_ticket"), Some(1));
}

/// The object is unreferenced when `gc` reads the topics, but gets a new ticket before `gc` acts on
/// it.
#[test]
fn gc_keeps_an_object_whose_value_is_produced_again_during_the_run() {
    for (method, retention, outcome) in [
        // `gc` has read the topics and is about to list the objects. The new ticket reuses the
        // object, which is still recent.
        ("GET", "10m", "young"),
        // `gc` is about to move an old object to the trash. The proxy then rewrites the object for
        // the new ticket.
        ("HEAD", "2s", "written_again"),
    ] {
        let s3 = S3::start();
        let setup = Setup {
            retention,
            s3: Some(s3.clone()),
            ..Setup::new(Store::folder())
        };
        let topic = setup.kafka.create_topic(&setup.stem, 2, 1, &[]);
        let proxy = setup.start();
        let mut connection = Connection::open(proxy.bootstrap());
        let mut send = |partition| {
            let sent = batch([Record::value(random(100_000, 9)).key("k")]).build();
            let response = connection.produce(9, -1, &[Part::at(&topic, partition, sent)]);
            assert_eq!(response[0].code, 0, "{:?}", response[0].text);
        };
        send(0);
        delete_records(&setup.kafka.bootstrap(), &topic.name, 1);
        // Wait until the object is older than `grace`, and old enough to be collected under the 2 s
        // retention.
        std::thread::sleep(Duration::from_secs(4));
        let resume = CancellationToken::new();
        s3.script(method, [Fault::Held(resume.clone())]);
        let done = std::thread::scope(|scope| {
            let gc = scope.spawn(|| setup.gc(&["--apply"], 0));
            eventually(HANG_TIMEOUT, "gc's request reaches the store", || {
                (s3.request_count("HELD") == 1).then_some(())
            });
            send(1);
            resume.cancel();
            gc.join().unwrap()
        });
        let of = &done["topics"][0];
        let verified = setup.run(&["verify", &topic.name]);
        assert_eq!(verified.code, 0, "{method}: {verified:?}");
        assert_eq!(
            (&of[outcome], &of["into_trash"]),
            (&1.into(), &0.into()),
            "{done:#}"
        );
    }
}

/// Returns the keys of the objects that the topic's tickets refer to.
fn named(kafka: &Kafka, store: &Store, topic: &Topic) -> BTreeSet<String> {
    let Store::Folder(folder) = store else {
        panic!("the store must be a folder");
    };
    let namespace = Namespace::new(&format!("file://{}", folder.display()), "any");
    let mut keys = BTreeSet::new();
    runtime().block_on(async {
        let mut reader = unpolled(&kafka.bootstrap(), &[])
            .reader(&topic.name)
            .await
            .unwrap();
        for partition in reader.partitions() {
            let start = reader.offset(partition, Position::Start).await.unwrap();
            let end = reader.offset(partition, Position::End).await.unwrap();
            let mut batches = reader.batches([PartitionRange::new(partition, start..end)]);
            while let Some(stored) = batches.next().await.unwrap() {
                let batch = OpenBatch::open(&stored.bytes, u64::MAX, &mut Decoders::new()).unwrap();
                for (_, parts) in batch.parts() {
                    let ticket = Ticket::from_json(&batch.records()[parts.value.unwrap()]).unwrap();
                    keys.insert(namespace.key_of(&ticket.uri).unwrap().to_owned());
                }
            }
        }
    });
    keys
}

/// Sends each value to partition 0, where the test deletes tickets immediately. Later sends most
/// values again to partition 1, where tickets are kept.
///
/// At the second send, the object may be in any state: recent, old, about to be moved, in the trash
/// or deleted. No value is sent a third time, so an object that `gc` deletes by mistake stays
/// missing.
fn send_twice(
    setup: &Setup,
    proxy: &Sizegate,
    topic: &Topic,
    seeds: std::ops::Range<u64>,
    is_over: &AtomicBool,
) {
    let mut connection = Connection::open(proxy.bootstrap());
    let mut again: VecDeque<(Instant, u64)> = VecDeque::new();
    let send = |connection: &mut Connection, partition: i32, seed: u64| {
        let sent = batch([Record::value(random(70_000, seed)).key("k")]).build();
        eventually(HANG_TIMEOUT, "the record is stored", || {
            let response = connection.produce(9, -1, &[Part::at(topic, partition, sent.clone())]);
            (response[0].code == 0).then_some(())
        });
    };
    for seed in seeds {
        if is_over.load(Relaxed) {
            return;
        }
        send(&mut connection, 0, seed);
        if seed % 4 != 0 {
            // The delay ranges from 1 to 11 s, so some values are resent before the minimum age for
            // collection (7 s) and some after it.
            let due = Duration::from_millis(1_000 + seed * 997 % 10_000);
            let at = again.partition_point(|(other, _)| *other < Instant::now() + due);
            again.insert(at, (Instant::now() + due, seed));
        }
        while let Some((_, seed)) = again.pop_front_if(|(due, _)| *due <= Instant::now()) {
            send(&mut connection, 1, seed);
        }
        std::thread::sleep(Duration::from_millis(40));
    }
    panic!("{}: ran out of values before the test ended", setup.stem);
}

#[test]
fn gc_deletes_no_referenced_object_while_producers_are_running() {
    let setup = Setup {
        retention: "10s",
        ..Setup::new(Store::folder())
    };
    let topic = setup.kafka.create_topic(&setup.stem, 2, 1, &[]);
    let proxy = setup.start();
    let is_over = AtomicBool::new(false);
    let mut moved = [0; 5];
    std::thread::scope(|scope| {
        for producer in 0..3 {
            let seeds = 100_000 * (producer + 1)..100_000 * (producer + 2);
            let setup = &setup;
            let proxy = &proxy;
            let topic = &topic;
            let is_over = &is_over;
            scope.spawn(move || send_twice(setup, proxy, topic, seeds, is_over));
        }
        let count = |found: &Value| numbers(found, NUMBERS);
        let began = Instant::now();
        eventually(
            HANG_TIMEOUT,
            "objects are moved to the trash and deleted",
            || {
                let end = setup.kafka.latest_offset(&topic.name, 0);
                delete_records(&setup.kafka.bootstrap(), &topic.name, end);
                let done = setup.gc(&["--apply", "--trash-for", "1s"], 0);
                let all = moved.iter_mut().zip(count(&done));
                all.for_each(|(sum, n)| *sum += n);
                // If too few objects have been deleted in time, stop waiting anyway, so that the
                // assertions below can report any lost objects.
                let is_in_vain = began.elapsed() > MAX_DELETION_WAIT;
                (moved[2] >= 60 && (moved[4] >= 30 || is_in_vain)).then_some(())
            },
        );
        is_over.store(true, Relaxed);
    });
    let named = named(setup.kafka, &setup.store, &topic);
    assert!(named.len() > 10, "{}", named.len());
    let verified = setup.run(&["verify", &topic.name]);
    assert_eq!(verified.code, 0, "{verified:?}");
    // A final run restores any object that is in the trash but has a new ticket.
    setup.gc(&["--apply"], 0);
    let keys: BTreeSet<String> = setup.store.keys().into_iter().collect();
    let lost: Vec<&String> = named.difference(&keys).collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert!(moved[4] >= 30, "{moved:?}");
}
