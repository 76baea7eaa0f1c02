//! Tests how much the commands read, and what they do if a partition's last offset is gone, as on
//! Redpanda after compaction.

use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic, admin, batch,
    command, unique,
};

use super::relay::{OldBrokers, Versions};
use crate::external::claim::delivery::{claim_check, produce, rule, values};
use crate::external::claim::deployment::{assert_mentions, folder_of, set_modified};

const VERSIONS: Versions = &[
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Metadata, 8),
    (ApiKey::DescribeConfigs, 2),
];

#[test]
fn a_missing_last_offset_is_explained_and_affects_only_its_own_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let stem = unique("ends");
    // These are more topics than are read at a time.
    let topics =
        Vec::from_iter((0..10).map(|n| kafka.create_topic(&format!("{stem}-{n}"), 1, 1, &[])));
    let policy = claim_check(&store.yaml()) + &rule(&format!("{stem}-*"), "offload");
    let proxy = Sizegate::start(kafka, &policy);
    let stuck = &topics[3];
    for topic in &topics {
        produce(&proxy, topic, 0, &values(2, 70_000));
        if topic.name != stuck.name {
            admin::delete_records(&kafka.bootstrap(), &topic.name, 1);
        }
    }
    for key in store.keys() {
        set_modified(&folder_of(&store).join(key), SystemTime::UNIX_EPOCH);
    }
    let relay = OldBrokers::start(&[kafka.bootstrap()], VERSIONS);
    relay.compacted.set(stuck.name.clone()).unwrap();
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{policy}",
        relay.address(1)
    );
    let scan = ["scan", &stuck.name, &topics[4].name, "--output=json"];
    let (scanned, collected) = std::thread::scope(|threads| {
        let scanned = threads.spawn(|| command::sizegate(&scan, &yaml));
        let collected = command::sizegate(&["claim", "gc", "--apply", "--output=json"], &yaml);
        (scanned.join().unwrap(), collected)
    });

    assert_eq!(
        (scanned.code, collected.code),
        (2, 2),
        "{scanned:?} {collected:?}"
    );
    let scanned = scanned.json();
    let collected = collected.json();
    for said in [
        &scanned["error"],
        &scanned["incomplete"],
        &collected["doubts"],
    ] {
        assert_mentions(said, &format!("{}-0 at offset 1", stuck.name));
        assert_mentions(said, "an idle partition: write a record to it");
    }
    assert_eq!(
        [0, 1].map(|index| &scanned["topics"][index]["batches"]),
        [1, 1],
        "{scanned}"
    );
    let trashed = Vec::from_iter(
        store
            .keys()
            .into_iter()
            .filter(|key| key.contains("/trash/")),
    );
    assert_eq!(trashed.len(), 9, "{trashed:?}");
    assert!(
        !trashed.iter().any(|key| key.contains(&stuck.name)),
        "{trashed:?}"
    );
}

#[test]
fn check_samples_16_mib_of_the_topics_that_probably_hold_no_tickets_and_counts_the_rest() {
    const BATCH_BYTES: usize = 500_000;
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    // Reading one batch from every topic would exceed the limit, even allowing for the batches in
    // flight.
    let topics: Vec<Topic> = (0..48)
        .map(|n| kafka.create_topic(&format!("t{n}"), 1, 1, &[]))
        .collect();
    let mut connection = Connection::open(kafka.bootstrap());
    for topic in topics.iter().cycle().take(4 * topics.len()) {
        let part = Part::new(topic, batch([Record::filled(BATCH_BYTES)]).build());
        assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
    }
    let relay = OldBrokers::start(&[kafka.bootstrap()], VERSIONS);
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{}",
        relay.address(1),
        rule("*", "reject")
    );
    let checked = command::sizegate(&["check", "--cluster", "--output=json"], &yaml).json();
    // Each of the eight concurrent reads may have a batch in flight when the limit is reached.
    let fetched_bytes = relay.fetched_bytes.load(Relaxed);
    assert!(
        (16 << 20..(16 << 20) + 9 * BATCH_BYTES).contains(&fetched_bytes),
        "{fetched_bytes}"
    );
    assert!(!checked.to_string().contains("claim_check"), "{checked}");
    // A fallback topic is evidence of a removed claim check.
    for name in ["scans", "scans.claim.missing"] {
        kafka.create_topic(name, 1, 1, &[]);
    }
    let checked = command::sizegate(&["check", "--cluster", "--output=json"], &yaml).json();
    assert_mentions(
        &checked["advice"],
        " of the 49 topics with a rule were not sampled",
    );
}
