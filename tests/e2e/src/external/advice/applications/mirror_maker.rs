//! Tests the advice for MirrorMaker 2. It writes uncompressed batches, so a record that fits its
//! source topic can be too large for the target topic.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, command,
    eventually, fixtures, unique,
};

use crate::external::claim::mirror_maker::MirrorMaker;

#[test]
fn mirror_maker_copies_the_record_after_either_advice() {
    let source = Kafka::second();
    let target = Kafka::shared(LATEST_KAFKA);
    let proxy = Sizegate::start(target, "");
    let stem = unique("mirrored");
    let topic = source.create_topic(&stem, 1, 1, &[]);
    let records = batch([Record::filled(1_770_000)])
        .codec(Codec::Zstd)
        .build();
    assert_eq!(
        Connection::open(source.bootstrap()).produce(9, -1, &[Part::new(&topic, records)])[0].code,
        0
    );
    let start = |aliases: &[String; 2], more: &[String]| {
        let base = [
            format!("TARGET.bootstrap.servers={}", proxy.bootstrap()),
            "TARGET.producer.max.request.size=4000000".to_owned(),
        ];
        MirrorMaker::start_with(
            source,
            target,
            &stem,
            aliases.clone(),
            &[&base, more].concat(),
        )
    };

    let aliases = [unique("east"), unique("west")];
    let failing = start(&aliases, &[]);
    let copy = format!("{}.{stem}", failing.east);
    let refusal = eventually(HANG_TIMEOUT, "a refusal", || {
        assert!(
            failing.running.is_running(),
            "{}",
            failing.running.output_tail()
        );
        proxy.json(&format!("/api/v1/refusals?topic={copy}"))["refusals"][0]["text"]
            .as_str()
            .map(str::to_owned)
    });
    failing.running.signal("TERM");
    drop(failing);
    assert!(
        refusal.contains("raise the limit of its source topic") && !refusal.contains("divert"),
        "{refusal}"
    );
    let url = format!("http://{}", proxy.admin());
    let arguments = [
        "explain",
        &copy,
        "--error",
        "RecordTooLargeException",
        "--proxy",
        &url,
        "--output",
        "json",
    ];
    let answer: serde_json::Value =
        serde_json::from_slice(&fixtures::cli::sizegate(&arguments, &[]).stdout).unwrap();
    let [change] = &answer["changes"].as_array().unwrap()[..] else {
        panic!("{answer:#}");
    };
    assert!(answer["safest"].is_null(), "{answer:#}");

    // Different cluster aliases create a second target topic, so the two remedies are tested
    // independently.
    let mut words = change["text"].as_str().unwrap().split(' ');
    let compress = words
        .find(|word| word.starts_with("TARGET.producer."))
        .unwrap();
    let compressing = start(&[unique("east"), unique("west")], &[compress.to_owned()]);
    compressing.copy_of(&topic);
    compressing.stop()();

    let raise = change["paste"].as_str().unwrap();
    command::kafka_tool(
        &raise
            .replace("SOURCE_BROKER:9092", &source.bootstrap())
            .replace("SOURCE_TOPIC", &stem),
    );
    let restarted = start(&aliases, &[]);
    restarted.copy_of(&topic);
    restarted.stop()();
}
