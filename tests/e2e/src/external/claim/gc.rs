//! Provides the shared setup for the tests of `claim gc` and `claim erase`. They cover both stores,
//! compacted topics, trusted copies and mirrors.

mod compaction;
mod doubts;
mod erasure;
mod incomplete_erasure;
mod mirrors;
mod procedures;
mod redriven_headers;
mod released;
mod restored;
mod shared_objects;
mod trust;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;

use serde_json::Value;
use sizegate_protocol::batch::{BatchHeader, Headers};
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate,
    Topic, admin, batch, eventually,
};

use crate::external::claim::deployment::{Deployment, KEYS, both_stores, claim, folder_of};
use crate::external::claim::redeem::{Ask, open, seen, sha256};

const OPTIONS: &str = "  grace: 1s\n  layout: content\n";

/// Starts a proxy with both stores. Topics whose names start with `STEM-age` use `lifetime: age`,
/// and those that start with `STEM-ref` use `lifetime: reference`. `STEM` is the deployment's
/// `stem`.
fn deploy() -> Deployment {
    let mut deployment = Deployment::with_both_stores(Kafka::shared(LATEST_KAFKA), "collect");
    deployment.options = OPTIONS.to_owned();
    deployment.rules = rules(&deployment.stem);
    deployment.started()
}

impl Deployment {
    /// Creates the topic `STEM-NAME` and its fallback topic.
    fn topic(&self, name: &str, configs: &[(&str, &str)]) -> Topic {
        self.create_topic(&format!("-{name}.claim.missing"), 1, &[]);
        self.create_topic(&format!("-{name}"), 1, configs)
    }

    fn produce(&self, topic: &Topic, key: &str, seed: u64) {
        let record = Record::value(value(seed)).key(key);
        send(&self.proxy().bootstrap(), topic, record);
    }

    /// Makes the objects older than `claim_check.retention`, runs `claim gc --apply` and returns
    /// its report.
    fn collect(&self, yaml: &str, flags: &[&str]) -> Value {
        self.age_by_days(30);
        claim(yaml, &[&["gc", "--apply"], flags].concat(), 0)
    }
}

/// Returns the mirror cluster. Unrelated tests must not use this cluster, because `gc` reads every
/// topic in it.
fn mirror_cluster() -> &'static Kafka {
    static MIRROR: LazyLock<Kafka> = LazyLock::new(|| {
        Kafka::start(
            LATEST_KAFKA,
            KafkaOptions::default().cluster_id("bWlycm9yIG9mIHRlc3RzLg"),
        )
    });
    &MIRROR
}

fn cluster_id(kafka: &Kafka) -> String {
    let metadata = admin::metadata(&mut Connection::open(kafka.bootstrap()), &[]);
    metadata.cluster_id.unwrap().to_string()
}

fn rules(stem: &str) -> String {
    format!(
        "rules:\n\
         - {{name: age, topics: ['{stem}-age*'], limits: {{record_bytes: 64KiB}}, action: offload}}\n\
         - {{name: ref, topics: ['{stem}-ref*'], limits: {{record_bytes: 64KiB}}, action: offload, \
         offload: {{lifetime: reference}}}}\n"
    )
}

/// Returns the `claim_check` section that [`deploy`] uses, with the given stores instead of its
/// own.
fn claim_check(age: &Store, reference: &Store) -> String {
    let stores = both_stores(age, reference);
    format!("claim_check:\n{stores}  keys: {KEYS}\n{OPTIONS}")
}

fn value(seed: u64) -> Vec<u8> {
    sizegate_test_support::batch::random(70_000, seed)
}

fn digest(seed: u64) -> String {
    sha256(&value(seed))
}

/// Returns the path of a value's object.
fn object_of(store: &Store, seed: u64) -> PathBuf {
    let name = digest(seed);
    let key = store.keys().into_iter().find(|key| key.ends_with(&name));
    folder_of(store).join(key.expect("an object"))
}

/// Returns the path that an object has in the trash.
fn in_trash(object: &Path) -> PathBuf {
    let trash = object.with_file_name("trash");
    std::fs::create_dir_all(&trash).unwrap();
    trash.join(object.file_name().unwrap())
}

/// Asserts the exact contents of a store. `in_place` lists the values outside the trash, and
/// `trashed` lists those inside it. Values are identified by their seeds.
#[track_caller]
fn assert_holds(store: &Store, in_place: &[u64], trashed: &[u64]) {
    let found = store.keys().into_iter().map(|key| {
        let name = key.rsplit('/').next().unwrap().to_owned();
        (name, key.contains("/trash/"))
    });
    let in_place = in_place.iter().map(|seed| (digest(*seed), false));
    let trashed = trashed.iter().map(|seed| (digest(*seed), true));
    let expected: BTreeSet<_> = in_place.chain(trashed).collect();
    assert_eq!(found.collect::<BTreeSet<_>>(), expected);
}

fn send(address: &str, topic: &Topic, record: Record) {
    let mut connection = Connection::open(address);
    // The broker rolls segments based on record timestamps, so use the current time.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let records = batch([record]).base_timestamp(now).build();
    eventually(HANG_TIMEOUT, "the record is stored", || {
        let responses = connection.produce(9, -1, &[Part::new(topic, records.clone())]);
        assert!([0, 6, 19].contains(&responses[0].code), "{responses:?}");
        (responses[0].code == 0).then_some(())
    });
}

/// Reads partition 0 from the offset `from` to its end. `address` may be that of a broker or a
/// proxy.
fn read(address: &str, topic: &Topic, from: i64) -> Vec<(i64, Record)> {
    let end = admin::latest_offset(address, &topic.name, 0);
    let mut connection = Connection::open(address);
    let mut records = Vec::new();
    let mut next = from;
    eventually(HANG_TIMEOUT, "the end of the partition", || {
        if next >= end {
            return Some(());
        }
        for bytes in batches(&Ask::at(12, next).send(&mut connection, topic)) {
            let header = BatchHeader::read(&bytes).unwrap();
            let requested = next;
            next = header.base_offset + i64::from(header.last_offset_delta) + 1;
            if header.records_count == 0 {
                continue;
            }
            let batch = open(&bytes);
            let copied = |range: std::ops::Range<usize>| batch.records()[range].to_vec();
            // A filler's only record precedes the requested offset.
            for (_, parts) in batch
                .parts()
                .filter(|(_, parts)| batch.offset(parts) >= Some(requested))
            {
                let headers = Headers::of(&parts, batch.records()).map(|header| {
                    let name = String::from_utf8(copied(header.name)).unwrap();
                    (name, header.value.map(copied))
                });
                let record = Record {
                    headers: headers.collect(),
                    key: parts.key.clone().map(copied),
                    value: parts.value.clone().map(copied),
                    timestamp_delta: 0,
                };
                records.push((batch.offset(&parts).unwrap(), record));
            }
        }
        (next >= end).then_some(())
    });
    records
}

/// Returns a record as the broker stores it.
fn stored(kafka: &Kafka, topic: &Topic, offset: i64) -> Record {
    read(&kafka.bootstrap(), topic, offset).swap_remove(0).1
}

/// Reads `records` records with librdkafka, and returns their offsets and digests.
fn consume(proxy: &Sizegate, topic: &Topic, records: usize) -> Vec<(i64, String)> {
    let consumer = Program::python("originals.py")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("records", records);
    seen(&consumer.run().lines)
}
