//! Tests the page's verdicts for a refusal with a lower bound. The checks are in
//! `tests/browser/verdicts.mjs`.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make;
use sizegate_test_support::{
    Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, batch,
};

use super::{BROWSING, assert_all_passed, connect};

#[test]
fn a_lower_bound_keeps_its_verdict_and_a_small_neighbour_is_not_called_accepted() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let actions = ["reject", "divert", "offload", "observe"];
    let topics = actions.map(|name| kafka.topic(name, 1, &[]));
    let side = kafka
        .topic("side", 1, &[("max.message.bytes", "8000000")])
        .name;
    let [_, divert, offload, observe] = topics.each_ref().map(|topic| &topic.name);
    let store = tempfile::tempdir().unwrap();
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: '{}'}}]}}\nlimits: {{record_bytes: 64KiB}}\n\
         rules: [{{name: a, topics: [{divert}], action: divert, divert: {{topic: {side}}}}}, \
         {{name: b, topics: [{offload}], action: offload}}, {{name: c, topics: [{observe}], action: observe}}]",
        store.path().display(),
        "s".repeat(32)
    );
    let sizegate = Sizegate::start(&kafka, &yaml);
    let records = batch([1_000, 3_000_000].map(|bytes| Record::value(make::text(1, bytes))));
    let part = Part::new(&topics[0], records.codec(Codec::Zstd).build());
    let refused = connect(&sizegate, "shop", "sarama", "1.46.0")
        .produce(9, 1, &[part])
        .remove(0);
    let mut browser = Program::browser("verdicts.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("message", refused.text.unwrap());
    for (action, topic) in actions.iter().zip(&topics) {
        browser = browser.arg(action, &topic.name);
    }
    assert_all_passed(&browser.limit(BROWSING).run(), 3);
}
