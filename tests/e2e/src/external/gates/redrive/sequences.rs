//! Tests two cases of redriving. Identical records from an idempotent producer must all be redriven
//! if their sequence numbers differ. A copy with an old event time must be retained and redriven.

use std::time::Duration;

use sizegate_test_support::batch::Codec;
use sizegate_test_support::{Record, Sizegate, admin, batch, eventually};

use super::{HIGH, LOW, Topics, kafka, large, now_ms, send};

const WEEK_MS: i64 = 7 * 24 * 3_600_000;

/// Creates an origin topic and a side topic, both with a retention of seven days. The side topic
/// uses `LogAppendTime`, as the guide recommends, and also gets the settings in `side`.
fn with_append_time(side: &[(&str, &str)]) -> Topics {
    let week = ("retention.ms", "604800000");
    let append_time = ("message.timestamp.type", "LogAppendTime");
    Topics {
        main: kafka().topic("origin", 1, &[week]),
        side: kafka().topic("side", 1, &[&[week, append_time], side].concat()),
    }
}

#[test]
fn equal_records_with_different_sequence_numbers_all_return_and_their_retries_do_not() {
    let topics = with_append_time(&[]);
    let rules = topics
        .rules(LOW)
        .replace("divert: {", "divert: {placeholder: '{}', ");
    let proxy = Sizegate::start(kafka(), &rules);
    let (id, epoch) = admin::init_producer_id(&kafka().bootstrap());
    for index in 0..15 {
        let records = batch([Record::value("small"), large("same")])
            .producer(id, epoch, 2 * index)
            .base_timestamp(now_ms())
            .build();
        for _attempt in 0..=index % 2 {
            send(&proxy.node(1), &topics.main, 0, records.clone());
        }
    }
    let copy = admin::fetch_stored(&kafka().bootstrap(), &topics.side.name, 0, 1);
    let header = format!("{id}/{epoch}/1");
    assert!(String::from_utf8_lossy(&copy).contains(&header), "{copy:?}");
    let applied = topics.run("redrive --apply", HIGH, 0);
    assert_eq!([&applied["back"], &applied["withheld"]], [15, 7]);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back_before"], 15);
    let stored = topics.stored();
    assert_eq!(stored.len(), 45);
    assert_eq!(stored[44]["headers"].as_array().unwrap().len(), 4);
}

#[test]
fn a_record_with_an_old_event_time_returns_without_flags_after_its_origin_has_deleted_a_segment() {
    // With `zstd`, the broker recompresses the copy and rebuilds its batch. The producer's
    // timestamp must be preserved even then.
    for compression in ["producer", "zstd"] {
        let topics = with_append_time(&[("compression.type", compression)]);
        let broker = kafka().bootstrap();
        let old_ms = now_ms() - WEEK_MS - 86_400_000;
        topics.send_at(&broker, now_ms() - 60_000, [Record::value("deleted")]);
        topics.send_at(&broker, now_ms() - 30_000, [Record::value("current")]);
        admin::delete_records(&broker, &topics.main.name, 1);
        let records = batch([large(0)]).base_timestamp(old_ms).codec(Codec::Lz4);
        send(&topics.proxy().node(1), &topics.main, 0, records.build());

        let listed = &topics.run("list", HIGH, 1)["topics"][0];
        assert!(listed["records"][0]["timestamp_ms"].as_i64().unwrap() > old_ms + WEEK_MS);
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 1);
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back_before"], 1);
        assert_eq!(topics.stored()[1]["headers"][1], old_ms.to_string());
    }
}

#[test]
fn a_redrive_by_0_6_0_is_recognised_although_it_has_the_sequence_header_and_the_copys_timestamp() {
    let topics = with_append_time(&[]);
    let proxy = topics.proxy();
    // The second copy simulates a retry. It remains after the first copy is deleted below.
    for produced_ms in [now_ms() - 1_000; 2] {
        topics.send_at(&proxy.node(1), produced_ms, [large(0)]);
    }
    let listed = &topics.run("list", HIGH, 1)["topics"][0];
    let written_ms = listed["records"][0]["timestamp_ms"].to_string();
    let redriven = large(0)
        .header("sizegate.sequence", "")
        .header("sizegate.original_timestamp", written_ms)
        .header(
            "sizegate.redriven_from",
            format!("{}/0/0", topics.side.name),
        );
    topics.send_at(&kafka().bootstrap(), now_ms(), [redriven]);
    let applied = topics.run("redrive --apply", HIGH, 0);
    assert_eq!([&applied["back_before"], &applied["back"]], [1, 0]);

    admin::delete_records(&kafka().bootstrap(), &topics.side.name, 1);
    eventually(Duration::from_mins(1), "the first copy is deleted", || {
        (topics.run("redrive", HIGH, 0)["back_before"] == 0).then_some(())
    });
    topics.assert_withheld(1, "repeat", 0);
}
