//! Tests the commands on topics whose records are in Kafka's tiered storage.

use std::time::{Duration, UNIX_EPOCH};

use sizegate_test_support::admin::{delete_records, wait_for_changes};
use sizegate_test_support::command::{CommandOutput, sizegate};
use sizegate_test_support::kafka::TieredKafka;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KafkaOptions, Part, Record, Sizegate, Topic, batch, eventually,
};

use super::collection::{age, total};
use crate::external::claim::delivery::{claim_check, rule};

pub(super) const REMOTE_QUOTA: &str = "remote.log.manager.fetch.max.bytes.per.second";
const REMOTE_WAIT: &str = "remote.fetch.max.wait.ms";

/// Sends one batch with a different value to each partition.
fn fill(address: &str, topic: &Topic, partitions: i32, value_bytes: usize) {
    let now = UNIX_EPOCH.elapsed().unwrap();
    let parts = (0..partitions).map(|partition| {
        let seed = now.as_nanos() as u64 + partition as u64;
        let records = batch([Record::random(value_bytes, seed)]);
        let records = records.base_timestamp(now.as_millis() as i64);
        Part::at(topic, partition, records.build())
    });
    let responses = Connection::open(address).produce(9, -1, &Vec::from_iter(parts));
    assert!(responses.iter().all(|it| it.code == 0), "{responses:?}");
}

/// Creates a topic for each number of partitions, whose only batches are remote.
pub(super) fn remote_topics(tiered: &TieredKafka, partitions: &[i32], value_bytes: usize) {
    let mut topics = Vec::new();
    for (number, &partitions) in partitions.iter().enumerate() {
        let topic = tiered.topic(&format!("tiered-{number}"), partitions);
        fill(&tiered.kafka.bootstrap(), &topic, partitions, value_bytes);
        topics.push((topic, partitions));
    }
    for (topic, partitions) in topics {
        tiered.wait_until_remote(&topic, partitions);
    }
}

fn run(tiered: &TieredKafka, command: &str, policy: &str) -> CommandOutput {
    let servers = tiered.kafka.bootstrap();
    let yaml = format!("cluster: {{bootstrap_servers: ['{servers}']}}\n{policy}");
    sizegate(&Vec::from_iter(command.split(' ')), &yaml)
}

/// Asserts that a scan with these further arguments reads this many batches, and nothing fails.
#[track_caller]
pub(super) fn assert_scans(tiered: &TieredKafka, arguments: &str, batches: u64) {
    let scanned = run(
        tiered,
        &format!("scan tiered-* --output=json{arguments}"),
        "",
    );
    assert_eq!(scanned.code, 0, "{scanned:?}");
    assert_eq!(total(&scanned.json(), "batches"), batches);
}

pub(super) fn set_on_brokers(tiered: &TieredKafka, key: &str, value: &str) {
    tiered.kafka.alter_broker_config("", &[(key, Some(value))]);
    wait_for_changes(&tiered.kafka.bootstrap());
}

/// Asserts that a scan gives up with advice that names a setting, and that this value helps.
fn assert_raising_helps(tiered: &TieredKafka, key: &str, value: &str, batches: u64) {
    let stalled = run(tiered, "scan tiered-*", "");
    assert_eq!(stalled.code, 2, "{stalled:?}");
    for words in ["at offset 0 cannot be read", key] {
        assert!(stalled.err.contains(words), "{stalled:?}");
    }
    set_on_brokers(tiered, key, value);
    assert_scans(tiered, "", batches);
}

#[test]
fn more_partitions_than_the_brokers_queue_holds_are_scanned_by_time() {
    let tiered = TieredKafka::start(KafkaOptions::default());
    remote_topics(&tiered, &[120, 6, 6, 6, 6, 6], 100);
    // The broker has ten threads for remote reads, and a queue of 100.
    tiered.delay_reads(Duration::from_millis(50));
    assert_scans(&tiered, " --last 1d", 150);
}

#[test]
fn a_slow_remote_read_is_named_and_a_longer_wait_helps() {
    let tiered = TieredKafka::start(KafkaOptions::default());
    remote_topics(&tiered, &[1], 100);
    tiered.delay_reads(Duration::from_secs(2));
    assert_raising_helps(&tiered, REMOTE_WAIT, "20000", 1);
}

#[test]
fn a_remote_quota_that_withholds_records_is_named_and_raising_it_helps() {
    // One read uses up the quota for the rest of this window.
    let window = "remote.log.manager.fetch.quota.window.size.seconds";
    let options = KafkaOptions::default().property(window, "600");
    let tiered = TieredKafka::start(options);
    remote_topics(&tiered, &[1], 500_000);
    assert_scans(&tiered, "", 1);
    set_on_brokers(&tiered, REMOTE_QUOTA, "1");
    assert_raising_helps(&tiered, REMOTE_QUOTA, "100000000", 1);
}

#[test]
fn gc_keeps_the_objects_of_remote_tickets_and_outlasts_a_failure_of_the_remote_store() {
    let tiered = TieredKafka::start(KafkaOptions::default());
    let kafka = &tiered.kafka;
    let topics = Vec::from_iter((0..4).map(|n| tiered.topic(&format!("tiered-{n}"), 3)));
    let store = Store::folder();
    let policy = claim_check(&store.yaml()) + &rule("tiered-*", "offload");
    let proxy = Sizegate::start(kafka, &policy);
    fill(&proxy.node(1), &topics[0], 1, 70_000);
    let orphan = store.keys().pop().unwrap();
    delete_records(&kafka.bootstrap(), &topics[0].name, 1);
    for topic in &topics {
        fill(&proxy.node(1), topic, 3, 70_000);
    }
    for topic in &topics {
        tiered.wait_until_remote(topic, 3);
    }
    age(&store);
    let mut referenced = store.keys();
    referenced.retain(|key| *key != orphan);

    tiered.fail_reads();
    let collected = std::thread::scope(|threads| {
        let gc = threads.spawn(|| run(&tiered, "claim gc --apply --output=json", &policy));
        eventually(HANG_TIMEOUT, "a remote read has failed", || {
            tiered.has_failed_a_read().then_some(())
        });
        std::thread::sleep(Duration::from_secs(3));
        tiered.delay_reads(Duration::ZERO);
        gc.join().unwrap()
    });

    assert_eq!(collected.code, 0, "{collected:?}");
    assert_eq!(total(&collected.json(), "with_ticket"), 12);
    assert_eq!(total(&collected.json(), "into_trash"), 1);
    let (trashed, kept): (Vec<_>, Vec<_>) = store
        .keys()
        .into_iter()
        .partition(|it| it.contains("/trash/"));
    assert_eq!(kept, referenced);
    assert_eq!(trashed.len(), 1);
    assert_eq!(trashed[0].replace("/trash/", "/"), orphan);
}
