//! Tests the commands against the limits on their concurrency: quotas, memory, file descriptors and
//! round trips.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::admin::{leader, set_quota};
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::Server;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, batch, command,
    eventually, tcp,
};

use super::site::{Output, Site};
use super::taps::Imitation;

#[test]
fn a_throttled_redrive_that_is_killed_and_repeated_stores_at_most_one_record_twice() {
    const REDRIVE: &str = "divert redrive logs --exceed-rule --apply";
    let site = Site::start(Server::S3sFs);
    let logs = site.diverting_topic("logs", 12);
    site.send_values(&logs, 12, 48, 200_000);
    // The broker allows a burst of ten seconds' quota, which is half of the records.
    set_quota(
        &site.kafka.bootstrap(),
        "sizegate",
        "producer_byte_rate",
        480_000.0,
    );
    let mut first = site.spawn(REDRIVE);
    eventually(HANG_TIMEOUT, "the quota applies", || {
        (site.records_in(&logs, 12) > 24).then_some(())
    });
    // Any write that follows a throttled answer is now waiting at the broker.
    std::thread::sleep(Duration::from_millis(500));
    first.kill().unwrap();
    first.wait().unwrap();
    assert!(site.records_in(&logs, 12) < 48);
    site.run(REDRIVE).assert(0, "");
    // Wait for the quota's window, within which the broker resumes reading the throttled
    // connection.
    std::thread::sleep(Duration::from_secs(11));
    let stored = site.records_in(&logs, 12);
    assert!((48..=49).contains(&stored), "{stored}");
}

#[test]
fn a_redrive_finishes_on_a_throttling_store_and_uploads_no_fresh_object() {
    let site = Site::start(Server::S3sFs);
    let scans = site.topic("scans", 1);
    site.send_values(&scans, 1, 32, 100_000);
    site.lose_and_restore(32);
    let (sent_before, _) = site.store_link.traffic_bytes();
    site.store_link.set(Condition::RateLimited(20));
    site.run("claim redrive scans --apply").assert(0, "");
    assert_eq!(site.records_in(&scans, 1), 64);
    let sent = site.store_link.traffic_bytes().0 - sent_before;
    assert!(sent < 200_000, "{sent}");
}

#[test]
fn a_name_without_a_topic_or_a_record_fails_but_a_deleted_topics_records_are_listed() {
    let site = Site::start(Server::S3sFs);
    site.send_values(&site.topic("scans", 1), 1, 1, 20_000);
    site.topic("archive", 1);
    site.lose_and_restore(1);
    for command in ["fallback", "redrive"] {
        for name in ["scan*", "scnas"] {
            site.run(&format!("claim {command} {name}"))
                .assert(2, &format!("there is no topic {name}"));
        }
        site.run(&format!("claim {command} archive")).assert(0, "");
    }
    site.kafka.delete_topic("scans");
    site.run("claim fallback scans").assert(1, "missing");
}

#[test]
fn paced_readers_hold_one_decompressed_batch() {
    let site = Site::start(Server::S3sFs);
    for topic in 0..8 {
        let large = batch([Record::filled(30_000_000)]).codec(Codec::Gzip);
        site.send(
            &site.diverting_topic(&format!("logs-{topic}"), 1),
            [(0, large)],
        );
    }
    let limited = site.spawn_after("ulimit -d 150000", "divert list --max-rate 100KiB");
    Output::of(limited).assert(1, "logs-7");
}

#[test]
fn a_redrive_to_more_partitions_than_the_soft_limit_has_descriptors_finishes() {
    let site = Site::start(Server::S3sFs);
    let logs = site.diverting_topic("logs", 100);
    site.send_values(&logs, 100, 100, 9_000);
    let limited = site.spawn_after("ulimit -Sn 64", "divert redrive logs --exceed-rule --apply");
    Output::of(limited).assert(0, "");
    assert_eq!(site.records_in(&logs, 100), 100);
}

#[test]
fn records_that_arrive_with_a_throttle_time_are_downloaded_once() {
    let site = Site::start(Server::S3sFs);
    site.send_values(&site.topic("wide", 50), 50, 50, 40_000);
    site.taps.imitate(Imitation::ThrottledRecords);
    site.run("scan wide").assert(0, "50 batches");
    let (_, bytes) = site.broker_link.traffic_bytes();
    assert!((2_000_000..2_400_000).contains(&bytes), "{bytes}");
}

/// Relays to a broker with a delay, and stores the largest number of sequential round trips in
/// `trips`.
fn count_trips(broker: String, trips: Arc<AtomicUsize>) -> SocketAddr {
    tcp::listen(move |client| {
        let depth = AtomicUsize::new(0);
        let requests = |mut from: &TcpStream, mut to: &TcpStream| {
            let mut buffer = vec![0; 1 << 20];
            while let bytes @ 1.. = from.read(&mut buffer)? {
                depth.store(trips.load(SeqCst) + 1, SeqCst);
                std::thread::sleep(Duration::from_millis(100));
                to.write_all(&buffer[..bytes])?;
            }
            Ok(())
        };
        tcp::forward(client, &broker, requests, |from, to| {
            loop {
                let frame = tcp::read_frame(from)?;
                trips.fetch_max(depth.load(SeqCst), SeqCst);
                tcp::write_frame(to, &frame)?;
            }
        })
    })
}

#[test]
fn a_scan_of_many_small_partitions_on_three_brokers_takes_few_round_trips() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(3));
    let topic = kafka.create_topic("wide", 240, 1, &[]);
    for partition in 0..240 {
        let mut connection = Connection::open(leader(&kafka.node(1), "wide", partition).as_str());
        for seed in 0..2 {
            let part = Part::at(
                &topic,
                partition,
                batch([Record::random(16_000, seed)]).build(),
            );
            assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
        }
    }
    let trips = Arc::<AtomicUsize>::default();
    let relays = [1, 2, 3].map(|id| {
        (
            kafka.node(id),
            count_trips(kafka.node(id), Arc::clone(&trips)),
        )
    });
    let addresses = relays
        .iter()
        .map(|(node, relay)| format!("{{advertised: '{node}', connect: '{relay}'}}"));
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}'], broker_addresses: [{}]}}",
        relays[0].1,
        Vec::from_iter(addresses).join(", ")
    );
    let scanned = command::sizegate(&["scan", "wide", "--output", "json"], &yaml);
    assert_eq!(
        (scanned.code, &scanned.json()["topics"][0]["batches"]),
        (0, &480.into()),
        "{scanned:?}"
    );
    println!("{trips:?} trips");
    assert!(trips.load(SeqCst) <= 30);
}
