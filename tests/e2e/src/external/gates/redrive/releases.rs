//! Tests that the `divert` commands can read the diverted copies and redriven records written by
//! earlier releases.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::{Topic, programs};

use super::{HIGH, KEPT, LOW, TIME, Topics, kafka, large, send};

/// Splits a log into its batches, each of which starts with its offset and its length.
fn batches(mut log: &[u8]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    while !log.is_empty() {
        let length = u32::from_be_bytes(log[8..12].try_into().unwrap()) as usize;
        all.push(log.split_off(..12 + length).unwrap().to_vec());
    }
    all
}

/// Reads a log segment from a fixture file, and produces its batches to a partition.
fn load(file: &str, topic: &Topic, partition: i32) {
    let fixture = std::fs::read(programs::repo().join("tests/data/diverted").join(file)).unwrap();
    for mut stored in batches(&fixture) {
        // Reset the offset, producer id, epoch and sequence number, which are valid only in the
        // cluster that stored the batch.
        stored[..8].fill(0);
        stored[43..57].fill(0xff);
        let crc = crc32c::crc32c(&stored[21..]);
        stored[17..21].copy_from_slice(&crc.to_be_bytes());
        send(&kafka().bootstrap(), topic, partition, stored.into());
    }
}

#[test]
fn copies_of_0_3_0_return_once_with_their_content_order_and_codec() {
    let topics = Topics {
        main: kafka().create_topic("origin-0.3.0", 2, 1, &[]),
        side: kafka().topic("side", 1, &KEPT),
    };
    load("0.3.0.bin", &topics.side, 0);
    let listed = &topics.run("list", LOW, 1)["topics"][0];
    assert_eq!(listed["waiting"], 10);
    assert_eq!(listed["first_expiry"], "2120-08-20T12:26:40.000Z");
    assert_eq!(listed["largest_bytes"], listed["records"][1]["size_bytes"]);
    assert_eq!(listed["records"][0]["client_id"], "shipper");
    assert_eq!(listed["records"][0]["principal"], Value::Null);

    assert_eq!(topics.run("redrive --apply", LOW, 1)["not"], 10);
    assert_eq!(topics.run("redrive", HIGH, 1)["ready"], 10);
    assert_eq!(topics.stored().len(), 0);
    let started_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 10);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back_before"], 10);
    assert_eq!(topics.run("list", LOW, 0)["topics"][0]["waiting"], 0);

    let stored = topics.stored();
    assert_eq!(stored.len(), 10);
    for (index, record) in stored.iter().enumerate() {
        assert_eq!(record["partition"], 1);
        assert_eq!(record["key"], index.to_string());
        assert_eq!(record["payload"], "A".repeat(1_500 + index % 2));
        assert!(record["ts"].as_u64().unwrap() >= started_ms);
        let own = ["sizegate.topic", "other", "sizegate.principal", "admin"];
        let time = (TIME + index as i64).to_string();
        let position = format!("{}/0/{index}", topics.side.name);
        let added = [
            "sizegate.original_timestamp",
            &time,
            "sizegate.redriven_from",
            &position,
        ];
        assert_eq!(record["headers"], json!([own, added].concat()));
    }
    let log = fetch_stored(&kafka().bootstrap(), &topics.main.name, 1, 1 << 20);
    let codecs: Vec<u8> = batches(&log).iter().map(|batch| batch[22]).collect();
    assert_eq!(codecs, [0, 0, 1, 1, 2, 2, 3, 3, 4, 4]);
    assert_eq!(kafka().latest_offset(&topics.side.name, 0), 10);
}

#[test]
fn copies_of_0_4_0_return_unless_0_4_0_has_redriven_them() {
    let [main, side] = ["origin-0.4.0", "origin-0.4.0.oversized"]
        .map(|name| kafka().create_topic(name, 2, 1, &KEPT));
    let topics = Topics { main, side };
    load("0.4.0.bin", &topics.side, 0);
    load("0.4.0-redriven.bin", &topics.main, 1);
    let applied = topics.run("redrive --apply", HIGH, 0);
    let fates = applied["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|record| &record["fate"]);
    assert!(
        fates.eq(&["back_before", "back_before", "withheld", "back", "back"]),
        "{applied}"
    );
    topics.assert_withheld(1, "repeat", 0);
    let stored = topics.stored();
    assert!(
        stored
            .iter()
            .map(|record| &record["key"])
            .eq(&["0", "1", "2", "3"])
    );
    for (record, own) in stored[2..]
        .iter()
        .zip([["trace", "abc"], ["sizegate.topic_id", "mine"]])
    {
        let headers = record["headers"].as_array().unwrap();
        assert_eq!(headers[..2], own);
        assert_eq!(headers.len(), 6);
    }
}

#[test]
fn copies_of_0_19_0_return_without_their_trailer() {
    let topics = Topics {
        main: kafka().create_topic("origin-0.19.0", 2, 1, &KEPT),
        side: kafka().topic("side", 1, &KEPT),
    };
    load("0.19.0.bin", &topics.side, 0);
    // The copies name the id that the topic had on their own broker.
    let applied = topics.run(
        "redrive --apply --include-earlier-topic --include-repeats",
        HIGH,
        0,
    );
    assert_eq!(applied["back"], 3, "{applied}");
    let stored = topics.stored();
    assert!(
        stored
            .iter()
            .map(|record| &record["key"])
            .eq(&["0", "1", "0"])
    );
    for record in stored {
        assert_eq!(record["payload"], "A".repeat(1_500));
        let headers = record["headers"].as_array().unwrap();
        assert_eq!(
            headers[..3],
            ["trace", "abc", "sizegate.original_timestamp"]
        );
        assert_eq!(headers.len(), 6);
    }
}

#[test]
fn equal_copies_of_0_3_0_are_sent_only_on_request() {
    let topics = Topics::new(&[]);
    let copy = |key| {
        let names = "topic partition client_id gate size_bytes limit_bytes".split(' ');
        let headers = names.zip([&topics.main.name, "0", "app", "record", "2009", "1000"]);
        headers.fold(large(key), |record, (name, value)| {
            record.header(&format!("sizegate.{name}"), value)
        })
    };
    let copies = sizegate_test_support::batch(["twice", "once", "twice"].map(copy));
    send(&kafka().bootstrap(), &topics.side, 0, copies.build());
    assert_eq!(topics.run("redrive --apply", HIGH, 1)["back"], 1);
    let flag = topics.assert_withheld(2, "no_refusal_id", 1);
    assert_eq!(
        topics.run(&format!("redrive --apply {flag}"), HIGH, 0)["back"],
        2
    );
    assert_eq!(topics.stored().len(), 3);
}

#[test]
fn a_new_copy_that_0_4_0_has_redriven_with_its_topic_id_is_not_sent_again() {
    let topics = Topics::new(&KEPT);
    let proxy = topics.proxy();
    for _ in 0..2 {
        topics.send_at(&proxy.node(1), TIME, [large(0)]);
    }
    let redriven = large(0).header("sizegate.topic_id", topics.main.id.to_string());
    topics.send_at(
        &kafka().bootstrap(),
        TIME + 1_000,
        [topics.as_redriven(redriven, 0)],
    );
    topics.assert_withheld(1, "repeat", 0);
    sizegate_test_support::admin::delete_records(&kafka().bootstrap(), &topics.side.name, 1);
    topics.assert_withheld(1, "repeat", 0);
}
