//! Tests how the page describes the limits of main topics and members. The checks are in
//! `tests/browser/families.mjs`.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::{
    Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, batch,
};

use super::{BROWSING, NO_TIME, assert_all_passed, connect};

#[test]
fn a_familys_batch_limit_is_compared_with_one_record_and_a_member_only_reports() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let [burst, member, shared] =
        ["burst", "failed", "shared"].map(|name| kafka.topic(name, 1, &[]));
    let [observed, compressed] = ["observed", "compressed"]
        .map(|name| kafka.topic(name, 1, &[("max.message.bytes", "4194304")]));
    let families = [
        (&burst, &member),
        (&observed, &shared),
        (&compressed, &shared),
    ]
    .map(|(main, member)| {
        format!(
            "{{main: {}, dead_letter: [{}], writer_max_request_size: none}}",
            main.name, member.name
        )
    });
    let yaml = format!(
        "rules: [{{name: watched, topics: [{}], action: observe}}, {{name: free, topics: [{}], limits: {{record_bytes: none}}}}]\n\
         limits: {{record_bytes: 1500000}}\nfamilies: {{detect: false, members: [{}]}}",
        observed.name,
        compressed.name,
        families.join(", ")
    );
    let sizegate = Sizegate::start(&kafka, &yaml);
    let mut client = connect(&sizegate, "shop", "librdkafka", "2.16.1");
    for (topic, records, bytes, codec) in [
        (&burst, 50, 19_950, Codec::None),
        (&observed, 1, 2_000_000, Codec::None),
        (&compressed, 1, 1_200_000, Codec::Zstd),
    ] {
        let records = batch((0..records).map(|_| Record::filled(bytes)))
            .codec(codec)
            .base_timestamp(NO_TIME)
            .build();
        assert_eq!(
            client.produce(9, 1, &[Part::new(topic, records)])[0].code,
            0
        );
    }
    let browser = Program::browser("families.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("burst", &burst.name)
        .arg("observed", &observed.name)
        .arg("compressed", &compressed.name)
        .arg("member", &member.name);
    assert_all_passed(&browser.limit(BROWSING).run(), 5);
}
