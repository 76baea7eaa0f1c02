//! Tests two cases of redeeming: values that together exceed the memory budget, and tickets in
//! aborted transactions.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_response::FetchResponse;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::Decoders;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::fixtures::tickets::{VERSION, request};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, batch, env_number,
    eventually,
};
use sizegate_ticket::{Digest, OpenBatch, offset_delta};

use crate::claim_hostile::{budget, sizegate};

/// Returns the number of 5 MiB values to produce. For a long run, set `CLAIM_VALUES=2000` and
/// `CLAIM_BUDGET_MIB=256`, and point `SIZEGATE_BIN` at a release build.
fn many() -> u64 {
    env_number("CLAIM_VALUES", 24)
}

#[test]
fn three_consumers_read_more_than_the_memory_budget_without_busy_polling() {
    const VALUE: usize = 5 << 20;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = new_dir("claims");
    let mut sizegate = sizegate(&kafka.bootstrap(), &folder);
    let topic = kafka.topic("claims", 1, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    let value = |n: u64| {
        // The values are distinct and cheap to generate.
        let mut value = vec![n as u8; VALUE];
        value[..8].copy_from_slice(&n.to_be_bytes());
        value
    };
    for n in 0..many() {
        let sent = batch([Record::value(value(n))]).build();
        eventually(HANG_TIMEOUT, "the record is stored", || {
            let response = connection.produce(9, -1, &[Part::new(&topic, sent.clone())]);
            (response[0].code == 0).then_some(())
        });
    }
    let bootstrap = sizegate.bootstrap();
    let read = || {
        let mut connection = Connection::open(bootstrap.as_str());
        let mut seen: BTreeMap<i64, u64> = BTreeMap::new();
        let mut next = 0;
        while next < many() as i64 {
            let asked = Instant::now();
            let response = connection.ask(&request(&topic.name, next), VERSION);
            let before = next;
            next = take(&response, next, VALUE, &mut seen);
            if next == before {
                // The proxy must delay an empty response, so that the consumer does not busy-poll.
                assert!(asked.elapsed() >= Duration::from_millis(900));
            }
        }
        let expected: BTreeMap<i64, u64> = (0..many()).map(|n| (n as i64, n)).collect();
        assert_eq!(seen, expected);
    };
    std::thread::scope(|scope| {
        let groups: Vec<_> = (0..3).map(|_| scope.spawn(read)).collect();
        groups.into_iter().for_each(|group| group.join().unwrap());
    });
    let peak = sizegate.process().peak_rss_bytes();
    println!("{} values, {} MiB at the peak", many(), peak >> 20);
    assert!(peak <= 2 * budget(), "the peak RSS is {} MiB", peak >> 20);
    let _ = fs::remove_dir_all(&folder);
}

fn take(
    response: &FetchResponse,
    mut next: i64,
    value_bytes: usize,
    seen: &mut BTreeMap<i64, u64>,
) -> i64 {
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    let mut left = partition.records.clone().unwrap_or_default();
    while !left.is_empty() {
        let length = i32::from_be_bytes(left[8..12].try_into().unwrap());
        let bytes = left.split_to(12 + length as usize);
        let header = BatchHeader::read(&bytes).unwrap();
        let batch = OpenBatch::open(&bytes, u64::MAX, &mut Decoders::new()).unwrap();
        for (_, parts) in batch.parts() {
            let delta = offset_delta(batch.records(), &parts).unwrap();
            let value = &batch.records()[parts.value.unwrap()];
            let n = u64::from_be_bytes(value[..8].try_into().unwrap());
            assert!(value[8..] == vec![n as u8; value_bytes - 8]);
            seen.insert(header.base_offset + i64::from(delta), n);
        }
        next = header.base_offset + i64::from(header.last_offset_delta) + 1;
    }
    next
}

#[test]
fn read_committed_does_not_redeem_the_tickets_of_an_aborted_transaction() {
    const PAD: usize = 100_000;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = new_dir("claims");
    let sizegate = sizegate(&kafka.bootstrap(), &folder);
    let topic = kafka.topic("claims", 1, &[]);
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    Program::java("Transactions", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("large", 100)
        .arg("pad", PAD)
        .run();
    // The broker acknowledges a commit before it writes the transaction marker, so wait for the
    // marker.
    eventually(HANG_TIMEOUT, "the last marker", || {
        let stored = fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
        let last = BatchHeader::read(&batches(&stored).pop()?).unwrap();
        last.is_control().then_some(())
    });
    let of = [("topic", topic.name.as_str())];
    assert!(sizegate.metrics().sum("claim_offloaded_records_total", &of) >= 6.0);
    // Delete the object of the aborted record.
    let aborted = format!("aborted-1 {}", "x".repeat(PAD));
    let aborted = Digest::of(aborted.as_bytes()).hex();
    let object = eventually(HANG_TIMEOUT, "the object of the aborted record", || {
        find(&folder, &aborted)
    });
    fs::remove_file(object).unwrap();
    let output = Program::java("ReadAll", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("p.isolation.level", "read_committed")
        .run();
    let read = output.lines[0]["values"].to_string();
    for n in 1..=4 {
        assert!(read.contains(&format!("committed-{n}")), "{read}");
    }
    assert!(!read.contains("aborted-1"), "{read}");
    let metrics = sizegate.metrics();
    assert_eq!(metrics.sum("claim_redeem_failures_total", &of), 0.0);
    assert_eq!(
        kafka.latest_offset(&format!("{}.claim.missing", topic.name), 0),
        0
    );
    // A `read_uncommitted` consumer does need the aborted value, so its record goes to the fallback
    // topic.
    let output = Program::java("ReadAll", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .run();
    assert!(!output.lines[0]["values"].to_string().contains("aborted-1"));
    assert_eq!(
        kafka.latest_offset(&format!("{}.claim.missing", topic.name), 0),
        1
    );
}

fn find(folder: &std::path::Path, name: &str) -> Option<PathBuf> {
    let mut folders = vec![folder.to_path_buf()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.file_name().unwrap().to_string_lossy() == name {
                return Some(path);
            }
        }
    }
    None
}
