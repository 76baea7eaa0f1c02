//! Tests copies that may already have been redriven. If retention or topic deletion may have
//! removed the redriven record, `redrive` cannot rule out a duplicate, so it sends the copy only on
//! request.

use sizegate_test_support::{Record, admin};

use super::{HIGH, Topics, kafka, large, now_ms};

fn delete_below(topics: &Topics, offset: i64) {
    admin::delete_records(&kafka().bootstrap(), &topics.main.name, offset);
}

#[test]
fn copies_are_uncertain_once_the_origin_has_deleted_their_redrives() {
    let topics = Topics::new(&[]);
    topics.send_at(&topics.proxy().node(1), now_ms(), (0..5).map(large));
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 5);
    delete_below(&topics, 2);
    topics.assert_withheld(2, "origin_deleted", 1);
    delete_below(&topics, 5);
    topics.assert_withheld(5, "origin_deleted", 1);
    topics.send_at(&kafka().bootstrap(), now_ms(), [Record::value("later")]);
    let flag = topics.assert_withheld(5, "origin_deleted", 1);
    assert!(
        topics
            .text(&format!("redrive {flag}"), 1)
            .contains(&format!("--apply {flag}"))
    );
    for back in [5, 0] {
        assert_eq!(
            topics.run(&format!("redrive --apply {flag}"), HIGH, 0)["back"],
            back
        );
    }
    assert_eq!(topics.run("list", HIGH, 0)["topics"][0]["withheld"], 0);
}

#[test]
fn deleting_earlier_records_or_those_of_another_partition_needs_no_flag() {
    let topics = Topics::new(&[]);
    topics.divert([large("in partition 1")]);
    topics.send_at(&kafka().bootstrap(), now_ms(), [Record::value("old")]);
    delete_below(&topics, 1);
    topics.send_at(
        &topics.proxy().node(1),
        now_ms(),
        [Record::value("small"), large(0)],
    );
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 2);
}

#[test]
fn a_deleted_record_with_a_future_timestamp_hides_no_redrive() {
    let topics = Topics::new(&[("segment.bytes", "1048576")]);
    let broker = kafka().bootstrap();
    let now_ms = now_ms();
    topics.send_at(
        &broker,
        now_ms + 1_800_000,
        [Record::value("from the future")],
    );
    // The second of these two records starts a new segment.
    for _ in 0..2 {
        topics.send_at(&broker, now_ms - 600_000, [Record::filled(600_000)]);
    }
    delete_below(&topics, 1);
    topics.send_at(&topics.proxy().node(1), now_ms, [large(0)]);
    for back in [1, 0, 0] {
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], back);
    }
    let scanned = sizegate_test_support::command::sizegate(
        &["scan", &topics.main.name, "--last", "5m"],
        &topics.yaml(HIGH),
    );
    assert!(scanned.out.contains("3 batches"), "{scanned:?}");
    // The redriven record is found even if the partition's last batch has an old timestamp.
    topics.send_at(&broker, now_ms - 600_000, [Record::value("late")]);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 0);
}

#[test]
fn copies_are_withheld_from_a_later_topic_of_the_same_name() {
    let mut topics = Topics::new(&[]);
    topics.divert((0..5).map(large));
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 5);
    kafka().delete_topic(&topics.main.name);
    topics.main = kafka().create_topic(&topics.main.name, 2, 1, &[]);
    topics.divert([large("new")]);
    assert_eq!(topics.run("redrive --apply", HIGH, 1)["back"], 1);
    let flag = topics.assert_withheld(5, "earlier_topic", 1);
    for back in [5, 0] {
        assert_eq!(
            topics.run(&format!("redrive --apply {flag}"), HIGH, 0)["back"],
            back
        );
    }
}
