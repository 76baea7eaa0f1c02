//! Tests that the page stops asking for attention when a client's trouble has ended. The checks are
//! in `tests/browser/ended.mjs`.

use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, eventually,
};

use super::{BROWSING, assert_all_passed, connect, send};

#[test]
fn a_consumer_that_was_stuck_needs_attention_for_ten_minutes() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let topic = kafka.topic("ended", 1, &[]).name;
    let sizegate = Sizegate::start(&kafka, "");
    let mut client = connect(&sizegate, "shop", "librdkafka", "2.16.1");
    assert_eq!(send(&mut client, &topic, &[300_000]), [0]);
    eventually(HANG_TIMEOUT, "the consumer is stuck", || {
        fetch_stored(&sizegate.bootstrap(), &topic, 0, 1 << 20);
        sizegate.json("/api/v1/fetch")["stuck"].get(0).map(drop)
    });
    let browser = Program::browser("ended.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("topic", &topic);
    assert_all_passed(&browser.limit(BROWSING).run(), 2);
}
