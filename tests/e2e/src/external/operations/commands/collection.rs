//! Tests that `claim gc` misses no ticket that was written with `acks=1`.

use std::sync::RwLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::UNIX_EPOCH;

use kafka_protocol::messages::ApiKey;
use serde_json::Value;
use sizegate_test_support::admin::{assign_replicas, delete_records, leader, log_end_offset};
use sizegate_test_support::command::{CommandOutput, sizegate};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic,
    batch, eventually,
};

use super::taps::{EpochEnds, Imitation, Taps, limit_connections};
use crate::external::claim::delivery::{claim_check, rule};
use crate::external::claim::deployment::{assert_mentions, folder_of, set_modified};

/// Sends a value that is offloaded, and returns whether it was acknowledged.
fn send(connection: &mut Connection, topic: &Topic, seed: u64) -> bool {
    let part = Part::new(topic, batch([Record::random(70_000, seed)]).build());
    connection.produce(9, 1, &[part])[0].code == 0
}

/// Makes every object old enough to be collected.
pub(super) fn age(store: &Store) {
    for key in store.keys() {
        set_modified(&folder_of(store).join(key), UNIX_EPOCH);
    }
}

fn collect(taps: &Taps, yaml: &str) -> CommandOutput {
    taps.next_command();
    sizegate(&["claim", "gc", "--apply", "--output=json"], yaml)
}

pub(super) fn total(report: &Value, counter: &str) -> u64 {
    let topics = report["topics"].as_array().into_iter().flatten();
    topics.map(|topic| topic[counter].as_u64().unwrap()).sum()
}

#[test]
fn the_end_of_the_leader_epoch_protects_a_ticket_if_the_log_end_is_refused() {
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([2]));
    let follower = kafka.add_broker();
    let topic = kafka.create_topic("lagging", 1, 2, &[("min.insync.replicas", "2")]);
    // Move the leader, so that the partition is no longer in its first leader epoch.
    for replicas in [[follower, 1], [1, follower]] {
        assign_replicas(&kafka.node(1), &topic.name, 0, &replicas);
    }
    let store = Store::folder();
    let policy = claim_check(&store.yaml()) + &rule(&topic.name, "offload");
    let proxy = Sizegate::start(&kafka, &policy);
    let taps = Taps::default();
    let yaml = taps.cluster(&[kafka.node(1)]) + &policy;
    kafka.kill(follower);
    let mut connection = Connection::open(proxy.node(1));
    eventually(HANG_TIMEOUT, "the ticket is acknowledged", || {
        send(&mut connection, &topic, 1).then_some(())
    });
    age(&store);
    let stored = store.keys();

    for (ends, requests, words) in [
        (EpochEnds::Real, 1, "the log ends at offset 1, but"),
        (EpochEnds::UndefinedOnce, 2, "the log ends at offset 1, but"),
        (EpochEnds::Denied, 1, "not authorized to read topic lagging"),
    ] {
        taps.imitate(Imitation::RefusedReplica(ends));
        let collected = collect(&taps, &yaml);
        assert_eq!(collected.code, 2, "{collected:?}");
        assert_mentions(&collected.json()["doubts"], words);
        assert_eq!(
            taps.counts().requests(ApiKey::OffsetForLeaderEpoch),
            requests
        );
        assert_eq!(store.keys(), stored);
    }
}

#[test]
fn no_referenced_object_is_moved_while_leaders_change_and_connections_are_limited() {
    const RUNS: usize = 8;
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(3));
    let create = |n| kafka.create_topic(&format!("busy-{n}"), 1, 3, &[]);
    let topics = Vec::from_iter((0..12).map(create));
    let emptied = create(12);
    let store = Store::folder();
    let policy = claim_check(&store.yaml()) + &rule("busy-*", "offload");
    let proxy = Sizegate::start(&kafka, &policy);
    let taps = Taps::default();
    let yaml = taps.cluster(&[1, 2, 3].map(|id| kafka.node(id))) + &policy;
    limit_connections(&kafka, 4);

    let seeds = AtomicU64::new(1);
    let send_to_leader = |topic: &Topic| {
        let leader = leader(&kafka.bootstrap(), &topic.name, 0);
        let id = (1..=3).find(|id| kafka.node(*id) == leader).unwrap();
        let seed = seeds.fetch_add(1, Relaxed);
        send(&mut Connection::open(proxy.node(id)), topic, seed)
    };
    eventually(HANG_TIMEOUT, "an object has lost its ticket", || {
        send_to_leader(&emptied).then_some(())
    });
    eventually(HANG_TIMEOUT, "the ticket is replicated", || {
        (kafka.latest_offset(&emptied.name, 0) == 1).then_some(())
    });
    delete_records(
        &leader(&kafka.bootstrap(), &emptied.name, 0),
        &emptied.name,
        1,
    );

    // Objects are aged between two sends, so that each run starts just after the latest tickets
    // were written.
    let sending = RwLock::new(());
    let reports = std::thread::scope(|threads| {
        let collector = threads.spawn(|| {
            let runs = (0..RUNS).map(|run| {
                taps.imitate(match run % 2 {
                    0 => Imitation::Nothing,
                    _ => Imitation::RefusedReplica(EpochEnds::Real),
                });
                let paused = sending.write().unwrap();
                age(&store);
                drop(paused);
                collect(&taps, &yaml)
            });
            Vec::from_iter(runs)
        });
        let leaders = [[1, 2, 3], [2, 3, 1], [3, 1, 2], [2, 1, 3], [1, 3, 2]];
        let mut moves = topics.iter().cycle().zip(leaders.iter().cycle());
        while !collector.is_finished() {
            std::thread::scope(|round| {
                for topics in topics.chunks(6) {
                    round.spawn(|| {
                        for topic in topics.iter() {
                            let _sending = sending.read().unwrap();
                            send_to_leader(topic);
                        }
                    });
                }
                for (topic, replicas) in moves.by_ref().take(3) {
                    assign_replicas(&kafka.bootstrap(), &topic.name, 0, replicas);
                }
            });
        }
        collector.join().unwrap()
    });

    for Topic { name, .. } in &topics {
        eventually(HANG_TIMEOUT, "the last ticket is replicated", || {
            let log_end = log_end_offset(&kafka.bootstrap(), name, 0);
            (kafka.latest_offset(name, 0) == log_end).then_some(())
        });
    }
    // If a run moved a referenced object to the trash, a later run would restore it.
    let last = collect(&taps, &yaml);
    assert_eq!(last.code, 0, "{last:?}");
    for report in reports.iter().chain([&last]) {
        assert_eq!(total(&report.json(), "restored"), 0, "{report:?}");
    }
    let moved = reports.iter().map(|it| total(&it.json(), "into_trash"));
    assert!(moved.sum::<u64>() > 0, "{reports:?}");
    let tickets = topics.iter().map(|it| kafka.latest_offset(&it.name, 0));
    let tickets = tickets.sum::<i64>() as u64;
    assert!(tickets > 0);
    assert_eq!(total(&last.json(), "with_ticket"), tickets, "{last:?}");
}
