//! Tests that `divert list` and `divert redrive` limit their read rate, and read only the part of
//! the origin topic that can contain redriven records.

use std::time::Instant;

use sizegate_test_support::{Record, batch};

use super::{HIGH, Topics, kafka, large, now_ms, send};

#[test]
fn records_before_the_copy_and_other_partitions_are_not_read() {
    let topics = Topics::new(&[]);
    let direct = kafka().bootstrap();
    let time = now_ms();
    // This batch decompresses to 300 MB, which the broker accepts but the commands refuse. A
    // command therefore fails if it reads this batch, which shows the test what was read.
    let unreadable = |timestamp_ms| {
        let records = batch(vec![Record::filled(1_000_000); 300]);
        records
            .codec(super::Codec::Zstd)
            .base_timestamp(timestamp_ms)
            .build()
    };
    let earlier = unreadable(time - 1);
    topics.send_at(&direct, time - 1, [Record::value("first")]);
    send(&direct, &topics.main, 0, earlier.clone());
    send(&direct, &topics.main, 1, earlier);
    let proxy = topics.proxy();
    topics.send_at(&proxy.node(1), time, [large(0)]);
    for back in [1, 0] {
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], back);
    }
    topics.run("list", HIGH, 0);

    topics.send_at(&proxy.node(1), time - 1, [large(1)]);
    let error = &topics.run("redrive", HIGH, 2)["error"];
    assert!(
        error.as_str().unwrap().contains("offset 1 cannot be read"),
        "{error}"
    );
}

#[test]
fn a_redrive_is_found_although_the_producers_clock_is_ahead() {
    for timestamp_type in ["CreateTime", "LogAppendTime"] {
        let topics = Topics::new(&[("message.timestamp.type", timestamp_type)]);
        let proxy = topics.proxy();
        let time = now_ms() + 3_000;
        topics.send_at(&proxy.node(1), time, [large(0)]);
        for back in [1, 0] {
            assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], back);
        }
        std::thread::sleep(std::time::Duration::from_millis(
            (time + 1 - now_ms()).max(0) as u64,
        ));
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back_before"], 1);
    }
}

#[test]
fn max_rate_paces_the_side_topic_and_the_origin() {
    let topics = Topics::new(&[]);
    let time = now_ms();
    topics.send_at(&topics.proxy().node(1), time, [Record::filled(200_000)]);
    topics.send_at(&kafka().bootstrap(), time - 1, [Record::value("first")]);
    topics.send_at(&kafka().bootstrap(), time, [Record::filled(200_000)]);
    for name in ["list", "redrive"] {
        let started = Instant::now();
        topics.run(&format!("{name} --max-rate 100000"), HIGH, 1);
        assert!(started.elapsed().as_secs() >= 4, "{name}");
    }
}
