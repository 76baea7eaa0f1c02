//! Tests the commands with inputs that take minutes under a quota or over a slow link, with MinIO
//! as the store.

use std::time::{Duration, Instant, SystemTime};

use sizegate_test_support::KafkaOptions;
use sizegate_test_support::kafka::TieredKafka;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::Server;

use super::site::Site;
use super::tiered::{REMOTE_QUOTA, assert_scans, remote_topics, set_on_brokers};

/// Runs a command, and asserts that it downloads at most 1.2 times `data_bytes` from the broker.
fn read(site: &Site, command: &str, data_bytes: u64, code: i32, words: &str) {
    let started = SystemTime::now();
    let before = site.broker_link.traffic_bytes().1;
    site.run(command).assert(code, words);
    let ratio = (site.broker_link.traffic_bytes().1 - before) as f64 / data_bytes as f64;
    let seconds = started.elapsed().unwrap_or(Duration::ZERO).as_secs_f64();
    println!("`{command}`: {seconds:.0} s, {ratio:.2} times {data_bytes} bytes");
    assert!((1.0..=1.2).contains(&ratio), "{ratio}");
}

fn with_eight_topics(batches: i32) -> Site {
    let site = Site::start(Server::Minio);
    for topic in 0..8 {
        site.send_values(
            &site.topic(&format!("plain-{topic}"), 1),
            1,
            batches,
            900_000,
        );
    }
    site
}

#[test]
#[ignore = "make stress: a minute"]
fn side_topics_with_large_records_are_listed_under_a_quota() {
    let site = Site::start(Server::Minio);
    for topic in 0..8 {
        site.send_values(
            &site.diverting_topic(&format!("logs-{topic}"), 1),
            1,
            3,
            5_000_000,
        );
    }
    site.limit_fetches(2e6);
    read(&site, "divert list", 120_000_000, 1, "logs-7");
}

#[test]
#[ignore = "make stress: two minutes"]
fn topics_are_scanned_under_a_quota() {
    let site = with_eight_topics(20);
    site.limit_fetches(1e6);
    read(&site, "scan plain-*", 144_000_000, 0, "plain-7");
}

#[test]
#[ignore = "make stress: a minute"]
fn the_references_of_objects_are_collected_under_a_quota() {
    let site = Site::start(Server::Minio);
    let archive = site.topic("archive", 1);
    site.send_values(&archive, 1, 1, 20_000);
    // The fallback topic may hold tickets, so it is read too.
    let fallback = sizegate_test_support::Topic {
        name: super::site::FALLBACK.to_owned(),
        id: uuid::Uuid::nil(),
    };
    site.send_values(&fallback, 1, 24, 5_000_000);
    site.limit_fetches(2e6);
    read(&site, "claim gc", 120_000_000, 0, "archive");
}

#[test]
#[ignore = "make stress: a minute"]
fn topics_are_scanned_over_a_slow_link() {
    let site = with_eight_topics(6);
    site.broker_link.set(Condition::Throttled(800_000));
    read(&site, "scan plain-*", 43_200_000, 0, "plain-7");
}

#[test]
#[ignore = "make stress: four minutes"]
fn many_small_topics_are_scanned_over_a_very_slow_link() {
    let site = Site::start(Server::Minio);
    for topic in 0..64 {
        site.send_values(&site.topic(&format!("plain-{topic}"), 1), 1, 3, 100_000);
    }
    site.broker_link.set(Condition::Throttled(100_000));
    read(&site, "scan plain-*", 19_200_000, 0, "plain-63");
}

#[test]
#[ignore = "make stress: needs MinIO"]
fn large_values_are_redriven_over_a_slow_link_and_to_a_throttling_store() {
    for condition in [Condition::Throttled(2_000_000), Condition::RateLimited(20)] {
        let site = Site::start(Server::Minio);
        let scans = site.topic("scans", 1);
        site.send_values(&scans, 1, 32, 1_000_000);
        site.lose_and_restore(32);
        site.store_link.set(condition);
        // With the shortest retention, every object is old enough to be uploaded again.
        let renewing = site.spawn_after(
            "export SIZEGATE__CLAIM_CHECK__RETENTION=1s",
            "claim redrive scans --apply",
        );
        super::site::Output::of(renewing).assert(0, "");
        assert_eq!(site.records_in(&scans, 1), 64);
        assert!(site.store_link.traffic_bytes().0 > 32_000_000);
    }
}

#[test]
#[ignore = "make stress: two minutes"]
fn more_tiered_topics_than_turns_are_scanned_under_a_remote_quota() {
    let tiered = TieredKafka::start(KafkaOptions::default());
    remote_topics(&tiered, &[1; 72], 300_000);
    set_on_brokers(&tiered, REMOTE_QUOTA, "100000");
    let started = Instant::now();
    assert_scans(&tiered, "", 72);
    let elapsed = started.elapsed();
    assert!(
        elapsed > Duration::from_mins(1),
        "the quota was too high: {elapsed:?}"
    );
}
