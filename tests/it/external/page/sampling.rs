//! Tests that the page shows large records, and tells sampled sizes from exact ones. The checks are
//! in `tests/browser/sampling.mjs`.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make;
use sizegate_test_support::{
    Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, batch,
};

use super::{BROWSING, NO_TIME, assert_all_passed, connect};

#[test]
fn sampled_sizes_are_marked_and_exact_ones_are_not() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let [exact, sampled, unmeasured, unruled] =
        ["exact", "sampled", "unmeasured", "unruled"].map(|name| kafka.topic(name, 1, &[]));
    let yaml = "rules: [{name: large, topics: ['exact*', 'sampled*', 'unmeasured*'], limits: {record_bytes: 4MiB, value_bytes: 4MiB}}]";
    let sizegate = Sizegate::start(&kafka, yaml);
    let mut client = connect(&sizegate, "shop", "librdkafka", "2.16.1");
    // Each batch is large enough for an extra sample.
    for (topic, records, bytes) in [
        (&exact, 300, 500),
        (&sampled, 300, 500),
        (&sampled, 1, 3_000_000),
        (&unmeasured, 1, 3_000_000),
        (&unruled, 1, 2_400_000),
    ] {
        let records = batch((0..records).map(|seed| Record::value(make::text(seed, bytes))));
        let records = records.codec(Codec::Zstd).base_timestamp(NO_TIME).build();
        assert!(records.len() > 16 * 1024);
        assert_eq!(
            client.produce(9, 1, &[Part::new(topic, records)])[0].code,
            0
        );
    }
    let browser = Program::browser("sampling.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("exact", &exact.name)
        .arg("sampled", &sampled.name)
        .arg("unmeasured", &unmeasured.name)
        .arg("unruled", &unruled.name);
    assert_all_passed(&browser.limit(BROWSING).run(), 6);
}
