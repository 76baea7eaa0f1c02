//! Tests that a family's limit applies to each record as if it were alone in a batch, and never to
//! the sum of a batch's records.

use bytes::Bytes;
use sizegate_test_support::batch::Codec;
use sizegate_test_support::client::produce_request;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Response, Sizegate, Topic, batch, batch_of_bytes,
};

/// The dead-letter topic's limit minus the headroom.
const LIMIT: usize = 200_000 - 65_536;

/// Creates a main topic with default settings and a dead-letter topic with `member_configs`. Then
/// starts a proxy that treats them as a family.
fn family(member_configs: &[(&str, &str)], rules: &str) -> (Topic, Sizegate) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("records", 1, &[]);
    kafka.create_topic(&format!("{}-dlt", main.name), 1, 1, member_configs);
    let yaml = format!(
        "families: {{members: [{{main: MAIN, dead_letter: [MAIN-dlt], writer_max_request_size: none}}]}}\n{rules}"
    );
    let sizegate = Sizegate::start(kafka, &yaml.replace("MAIN", &main.name));
    (main, sizegate)
}

fn send(sizegate: &Sizegate, topic: &Topic, batch: Bytes) -> Response {
    let parts = [Part::new(topic, batch)];
    Connection::open(sizegate.node(1))
        .produce(9, -1, &parts)
        .remove(0)
}

/// Returns 700 KB of small records, with `large` inserted as the third record.
fn among_small(large: Option<Record>) -> Vec<Record> {
    let mut records: Vec<Record> = (0..700).map(|seed| Record::random(1_000, seed)).collect();
    records.splice(2..2, large);
    records
}

/// Returns a record that, alone in an uncompressed batch, makes that batch `batch_bytes` bytes
/// long.
fn record_alone(batch_bytes: usize) -> Record {
    let overhead = batch([Record::filled(LIMIT)]).build().len() - LIMIT;
    Record::filled(batch_bytes - overhead)
}

#[test]
fn a_members_limit_applies_to_each_record_and_not_to_the_whole_batch() {
    let rule = |key: &str| {
        format!("rules: [{{name: dlt, topics: [MAIN-dlt], limits: {{{key}: 200000}}}}]")
    };
    for (configs, rules, gate) in [
        (
            &[("max.message.bytes", "200000")][..],
            String::new(),
            "batch",
        ),
        (&[], rule("batch_bytes"), "batch"),
        (&[], rule("uncompressed_bytes"), "uncompressed"),
    ] {
        let (main, sizegate) = family(configs, &rules);
        let with = |bytes| {
            send(
                &sizegate,
                &main,
                batch(among_small(Some(record_alone(bytes)))).build(),
            )
        };
        assert_eq!([with(LIMIT - 1).code, with(LIMIT).code], [0, 0], "{rules}");
        let refused = with(LIMIT + 1);
        let text = refused.text.unwrap();
        assert_eq!(refused.code, 10, "{text}");
        assert!(
            text.contains("record 3 of 701, as a batch of its own, is 134,465 bytes"),
            "{text}"
        );
        assert!(
            text.contains(&format!(
                "[gate={gate} size_bytes=134465 limit_bytes={LIMIT} source=family"
            )),
            "{text}"
        );
    }
}

#[test]
fn a_record_is_measured_in_the_codec_of_its_batch() {
    let (main, sizegate) = family(&[("max.message.bytes", "200000")], "");
    for &codec in Codec::ALL {
        let code = |large| {
            send(
                &sizegate,
                &main,
                batch(among_small(large)).codec(codec).build(),
            )
            .code
        };
        assert_eq!(code(None), 0, "{codec}");
        assert_eq!(code(Some(Record::random(LIMIT - 1_000, 1))), 0, "{codec}");
        assert_eq!(code(Some(Record::random(LIMIT, 1))), 10, "{codec}");
        let compressible = if codec == Codec::None { 10 } else { 0 };
        assert_eq!(code(Some(Record::filled(300_000))), compressible, "{codec}");
    }
}

#[test]
fn a_member_inherits_its_main_topics_batch_limit_for_each_record() {
    let (main, sizegate) = family(
        &[],
        "rules: [{name: main, topics: [MAIN], limits: {batch_bytes: 100000}}]",
    );
    let member = Topic {
        name: format!("{}-dlt", main.name),
        ..main.clone()
    };
    assert_eq!(
        send(&sizegate, &main, batch(among_small(None)).build()).code,
        10
    );
    assert_eq!(
        send(&sizegate, &member, batch(among_small(None)).build()).code,
        0
    );
    let large = among_small(Some(Record::filled(200_000)));
    assert_eq!(send(&sizegate, &member, batch(large).build()).code, 0);
    let observed = [
        ("topic", &*member.name),
        ("gate", "batch"),
        ("action", "observe"),
    ];
    assert_eq!(sizegate.metrics().sum("violations_total", &observed), 1.0);
}

#[test]
fn a_family_limit_applies_to_a_transactional_batch() {
    let (main, sizegate) = family(&[("max.message.bytes", "200000")], "");
    let large = batch_of_bytes(LIMIT + 1)
        .producer(7, 0, 0)
        .transactional()
        .build();
    let request = produce_request(Some("transfer"), -1, &[Part::new(&main, large)]);
    let response = Connection::open(sizegate.node(1)).ask(&request, 9);
    let result = &response.responses[0].partition_responses[0];
    assert_eq!(result.error_code, 10, "{result:?}");
    assert!(
        result
            .error_message
            .as_ref()
            .unwrap()
            .contains("source=family"),
        "{result:?}"
    );
}
