//! Provides the shared setup for the delivery tests. They check that the claim check never loses a
//! record, leaks a ticket or stalls a consumer.

mod lifecycle;
mod losses;
mod ordering;
mod progress;
mod proof;
mod read_ahead;
mod redemption;
mod released;
mod shapes;
mod share_groups;
mod store_variants;
mod waiting;

use std::collections::BTreeMap;
use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use bytes::Bytes;
use kafka_protocol::messages::FetchResponse;
use sizegate_protocol::batch::{BatchHeader, Headers};
use sizegate_protocol::codec::Decoders;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Record, Sizegate, Topic, batch, eventually,
};
use sizegate_ticket::OpenBatch;

use crate::external::claim::redeem::{Ask, sha256};

pub(crate) const SECRET: &str = "a secret of thirty-two bytes, yes";

/// Returns a `claim_check` section with the key `k1`. `store` is the YAML that configures the
/// store.
pub(crate) fn claim_check(store: &str) -> String {
    format!("claim_check:\n{store}  keys: [{{id: k1, secret: '{SECRET}'}}]\n  grace: 1s\n")
}

/// Returns a `rules` section with one rule, which matches the pattern `topics`.
pub(crate) fn rule(topics: &str, action: &str) -> String {
    format!(
        "rules:\n- name: large\n  topics: ['{topics}']\n  limits: {{record_bytes: 64KiB}}\n  action: {action}\n"
    )
}

/// Returns a configuration that offloads the topics whose names start with `claims`.
pub(crate) fn offloading(store: &str) -> String {
    claim_check(store) + &rule("claims*", "offload")
}

/// A proxy whose configuration can be replaced.
pub(crate) struct Replica {
    sizegate: Sizegate,
    dir: PathBuf,
}

impl Replica {
    pub(crate) fn start(kafka: &Kafka, yaml: &str) -> Self {
        let dir = new_dir("replica");
        let file = dir.join("sizegate.yaml");
        fs::write(&file, yaml).unwrap();
        let builder = Sizegate::builder(&kafka.bootstrap()).file(file.to_str().unwrap());
        Self {
            sizegate: builder.start(),
            dir,
        }
    }

    pub(crate) fn write(&self, yaml: &str) {
        let next = self.dir.join("next.yaml");
        fs::write(&next, yaml).unwrap();
        fs::rename(next, self.dir.join("sizegate.yaml")).unwrap();
    }

    /// Writes a new configuration and waits until it is applied. Triggers two reloads, because the
    /// first one to finish may have read the old file.
    pub(crate) fn reload(&mut self, yaml: &str) {
        self.write(yaml);
        for _ in 0..2 {
            let reloads = |proxy: &Sizegate| proxy.log().matches("configuration reloaded").count();
            let before = reloads(self);
            self.process().signal("HUP");
            eventually(HANG_TIMEOUT, "the reload", || {
                (reloads(self) > before).then_some(())
            });
        }
    }

    /// Kills the process and starts a new one at the same addresses, with the configuration `yaml`.
    /// No in-memory state survives.
    pub(crate) fn replace(&mut self, yaml: &str) {
        self.stop_with_signal("KILL");
        self.write(yaml);
        self.restart();
    }

    pub(crate) fn count(&self, metric: &str, topic: &Topic) -> f64 {
        self.metrics().sum(metric, &[("topic", &topic.name)])
    }
}

impl Deref for Replica {
    type Target = Sizegate;

    fn deref(&self) -> &Sizegate {
        &self.sizegate
    }
}

impl DerefMut for Replica {
    fn deref_mut(&mut self) -> &mut Sizegate {
        &mut self.sizegate
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Produces each value in a batch of its own, retrying as a client does, and returns the digests by
/// offset.
pub(crate) fn produce(
    proxy: &Sizegate,
    topic: &Topic,
    partition: i32,
    values: &[Vec<u8>],
) -> Digests {
    let mut connection = Connection::open(proxy.bootstrap());
    let stored = values.iter().map(|value| {
        let sent = batch([Record::value(value.clone()).key("k")]).build();
        let offset = eventually(HANG_TIMEOUT, "the record is stored", || {
            let response = connection.produce(9, -1, &[Part::at(topic, partition, sent.clone())]);
            assert!([0, 6, 19].contains(&response[0].code), "{response:?}");
            (response[0].code == 0).then_some(response[0].base_offset)
        });
        (offset, sha256(value))
    });
    stored.collect()
}

/// The SHA-256 of each value, by offset.
pub(crate) type Digests = BTreeMap<i64, String>;

/// A record as a consumer receives it.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) offset: i64,
    pub(crate) key: String,
    pub(crate) sha256: String,
    pub(crate) headers: BTreeMap<String, String>,
}

/// Decodes the complete batches in `records`. Returns the records from offset `from` on, and the
/// next offset to fetch.
pub(crate) fn decode(mut records: Bytes, from: i64) -> (Vec<Received>, i64) {
    let mut received = Vec::new();
    let mut next = from;
    while let Ok(header) = BatchHeader::read(&records)
        && header.wire_bytes() <= records.len() as u64
    {
        let bytes = records.split_to(header.wire_bytes() as usize);
        next = next.max(header.base_offset + i64::from(header.last_offset_delta) + 1);
        if header.records_count == 0 || header.is_control() {
            continue;
        }
        let batch = OpenBatch::open(&bytes, u64::MAX, &mut Decoders::new()).unwrap();
        let text = |range: Option<std::ops::Range<usize>>| {
            String::from_utf8_lossy(&batch.records()[range.unwrap_or(0..0)]).into_owned()
        };
        // A filler's only record precedes the requested offset too.
        for (_, parts) in batch
            .parts()
            .filter(|(_, parts)| batch.offset(parts) >= Some(from))
        {
            let headers = Headers::of(&parts, batch.records());
            received.push(Received {
                offset: batch.offset(&parts).unwrap(),
                headers: headers
                    .map(|of| (text(Some(of.name)), text(of.value)))
                    .collect(),
                key: text(parts.key),
                sha256: sha256(&batch.records()[parts.value.unwrap()]),
            });
        }
    }
    (received, next)
}

/// Returns the records of each partition, in the order of the response.
fn records_of(response: &FetchResponse) -> Vec<Bytes> {
    let partitions = response.responses.iter().flat_map(|of| &of.partitions);
    partitions
        .map(|of| of.records.clone().unwrap_or_default())
        .collect()
}

/// Sends one Fetch request for partition 0. Returns the records and the next offset to fetch.
pub(crate) fn fetch(connection: &mut Connection, topic: &Topic, from: i64) -> (Vec<Received>, i64) {
    decode(Ask::at(12, from).send(connection, topic), from)
}

/// Reads partition 0 from its start up to `end`.
pub(crate) fn read(proxy: &Sizegate, topic: &Topic, end: usize) -> Digests {
    let mut connection = Connection::open(proxy.bootstrap());
    let mut digests = Digests::new();
    let mut next = 0;
    eventually(HANG_TIMEOUT, "the end of the partition", || {
        let (received, position) = fetch(&mut connection, topic, next);
        digests.extend(received.into_iter().map(|of| (of.offset, of.sha256)));
        next = position;
        (next >= end as i64).then_some(())
    });
    digests
}

/// Asserts that partition 0 is held, which means that the proxy neither delivers nor skips a
/// record. Fetches until a log line contains all of `words`, and then fetches twice more. Returns
/// that log line.
pub(crate) fn assert_held(proxy: &Sizegate, topic: &Topic, words: &[&str]) -> String {
    let mut connection = Connection::open(proxy.bootstrap());
    let mut fetch_nothing = || {
        let (received, next) = fetch(&mut connection, topic, 0);
        assert_eq!(next, 0, "{received:?}\n{}", proxy.log());
    };
    let line = eventually(HANG_TIMEOUT, &format!("a log line with {words:?}"), || {
        fetch_nothing();
        let log = proxy.log();
        let mut lines = log.lines().filter(|line| line.contains(&topic.name));
        let line = lines.find(|line| words.iter().all(|word| line.contains(word)));
        line.map(str::to_owned)
    });
    fetch_nothing();
    fetch_nothing();
    let held = [("topic", topic.name.as_str())];
    assert_eq!(proxy.metrics().sum("claim_held_partitions", &held), 1.0);
    line
}

/// Returns `count` distinct values of the same size.
pub(crate) fn values(count: u64, bytes: usize) -> Vec<Vec<u8>> {
    let value = |seed| sizegate_test_support::batch::random(bytes, seed + 1);
    (0..count).map(value).collect()
}
