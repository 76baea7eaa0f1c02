//! Tests `action: divert`, which writes oversized records to a side topic and forwards the others.

mod clients;
mod compacted;
mod dividing;
mod failures;
mod observe;
mod offsets;
mod paused_broker;
mod placeholders;
mod trailer;

use serde_json::Value;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::batch::Codec;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Response, Sizegate, Topic, batch, programs,
};

const VERSION: &str = LATEST_KAFKA;
const LIMIT: usize = 32 * 1024;
/// The base offset that stays negative when a client adds a record's index.
const UNKNOWN_OFFSET: i64 = -(1 << 31);
const RULE: &str =
    "rules: [{name: logs, topics: ['logs*'], limits: {record_bytes: 32KiB}, action: divert}]\n";

/// Creates a topic and its side topic.
fn topics(kafka: &Kafka) -> (Topic, Topic) {
    let main = kafka.topic("logs", 1, &[]);
    let side = kafka.create_topic(&format!("{}.oversized", main.name), 1, 1, &[]);
    (main, side)
}

fn send(sizegate: &Sizegate, topic: &Topic, batch: bytes::Bytes) -> Response {
    let parts = [Part::new(topic, batch)];
    Connection::open(sizegate.node(1))
        .produce(9, -1, &parts)
        .remove(0)
}

/// Returns a batch of three records, of which the second is too large.
fn mixed() -> sizegate_test_support::batch::Batch {
    batch([
        Record::value("first"),
        Record::random(40_000, 1),
        Record::value("last"),
    ])
}

/// Reads a topic with kcat, directly from the broker.
fn stored(kafka: &Kafka, topic: &Topic) -> Vec<Value> {
    let mut kcat = std::process::Command::new(programs::script("install/debian.sh", &["kcat"]));
    kcat.args([
        "-C",
        "-e",
        "-q",
        "-J",
        "-X",
        "check.crcs=true",
        "-X",
        "fetch.wait.max.ms=10",
    ]);
    let output = kcat
        .args(["-b", &kafka.bootstrap(), "-t", &topic.name])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    lines
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn counts(kafka: &Kafka, main: &Topic, side: &Topic) -> (i64, i64) {
    (
        kafka.latest_offset(&main.name, 0),
        kafka.latest_offset(&side.name, 0),
    )
}

#[test]
fn copies_and_the_other_records_keep_their_content_order_and_codec() {
    let kafka = Kafka::shared(VERSION);
    let sizegate = Sizegate::start(kafka, RULE);
    const TIME: i64 = 1_790_000_000_000;
    for &codec in Codec::ALL {
        let (main, side) = topics(kafka);
        let records = (0..200).map(|index| Record {
            timestamp_delta: 1_000 - index,
            ..Record::filled(if index % 100 == 7 {
                LIMIT + index as usize
            } else {
                10
            })
            .key(index.to_string())
            .header("trace", "abc")
        });
        let response = send(
            &sizegate,
            &main,
            batch(records).base_timestamp(TIME).codec(codec).build(),
        );
        assert_eq!(
            (response.code, response.base_offset),
            (0, UNKNOWN_OFFSET),
            "{response:?}"
        );

        let key = |record: &Value| record["key"].as_str().unwrap().parse::<i64>().unwrap();
        let rest = stored(kafka, &main);
        let copies = stored(kafka, &side);
        let expected: Vec<i64> = (0..200).filter(|index| index % 100 != 7).collect();
        assert_eq!(rest.iter().map(key).collect::<Vec<_>>(), expected);
        assert_eq!(copies.iter().map(key).collect::<Vec<_>>(), [7, 107]);
        for record in rest.iter().chain(&copies) {
            assert_eq!(record["ts"], TIME + 1_000 - key(record), "{codec}");
        }
        assert_eq!(rest[197]["offset"], 197);
        assert_eq!(copies[0]["payload"], "A".repeat(LIMIT + 7));
        // The record's size is its value plus 7 bytes of fixed fields, a 2-byte key, a 3-byte value
        // length and 11 bytes of headers.
        let size = (LIMIT + 7 + 7 + 2 + 3 + 11).to_string();
        let client = Connection::open(sizegate.node(1)).client_id.unwrap();
        let listed = &sizegate.json("/api/v1/refusals")["refusals"][0];
        let attempt = copies[0]["headers"][3].as_str().unwrap();
        assert!(attempt.ends_with("/0"), "{attempt}");
        assert_eq!(
            copies[0]["headers"],
            serde_json::json!([
                "trace",
                "abc",
                "sizegate.attempt",
                attempt,
                "sizegate.sequence",
                "",
                "sizegate.topic_id",
                main.id.to_string(),
                "sizegate.topic",
                main.name,
                "sizegate.partition",
                "0",
                "sizegate.client_id",
                client,
                "sizegate.gate",
                "record",
                "sizegate.size_bytes",
                size,
                "sizegate.limit_bytes",
                "32768",
                "sizegate.principal",
                "",
                "sizegate.address",
                listed["address"],
                "sizegate.refusal_id",
                listed["id"]
            ])
        );
        for topic in [&main, &side] {
            let attributes = fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20)[22];
            assert_eq!(Codec::from_attributes(attributes.into()), Some(codec));
        }
        let metrics = sizegate.metrics();
        assert_eq!(
            metrics.sum("diverted_records_total", &[("topic", &main.name)]),
            2.0
        );
        assert_eq!(
            metrics.sum(
                "produce_batches_total",
                &[("topic", &main.name), ("verdict", "diverted")]
            ),
            1.0
        );
        assert_eq!(
            metrics.sum("produce_batches_total", &[("topic", &main.name)]),
            1.0
        );
    }
    let listed = &sizegate.json("/api/v1/refusals")["refusals"][0];
    assert_eq!(listed["action"], "divert");
    assert!(
        listed["text"]
            .as_str()
            .unwrap()
            .contains("2 records went to logs"),
        "{listed}"
    );
}

#[test]
fn a_record_is_diverted_only_above_the_limit() {
    let kafka = Kafka::shared(VERSION);
    let ((main, side), sizegate) = (topics(kafka), Sizegate::start(kafka, RULE));
    let overhead = Record::filled(LIMIT).encode(0).len() - LIMIT;
    let records = [LIMIT - 1, LIMIT, LIMIT + 1].map(|bytes| Record::filled(bytes - overhead));
    assert_eq!(send(&sizegate, &main, batch(records).build()).code, 0);
    assert_eq!(counts(kafka, &main, &side), (2, 1));
}

#[test]
fn sizegate_acknowledges_a_batch_whose_records_are_all_diverted() {
    let kafka = Kafka::shared(VERSION);
    let ((main, side), other) = (topics(kafka), kafka.topic("other", 1, &[]));
    let sizegate = Sizegate::start(kafka, RULE);
    let large = batch((0..25).map(|seed| Record::random(40_000, seed))).build();
    let parts = [Part::new(&main, large), Part::new(&other, mixed().build())];
    let mut connection = Connection::open(sizegate.node(1));
    let mut responses = connection.produce(9, 1, &parts);
    responses.sort_by_key(|response| response.topic != main.name);
    let results: Vec<_> = responses
        .iter()
        .map(|response| (response.code, response.base_offset))
        .collect();
    assert_eq!(results, [(0, UNKNOWN_OFFSET), (0, 0)], "{responses:?}");
    assert_eq!(counts(kafka, &main, &side), (0, 25));

    // With acks=0, the connection stays open and later requests keep their order.
    connection.send_produce(9, 0, &parts[..1]);
    connection.send_produce(9, 0, &[Part::new(&main, mixed().build())]);
    let last = connection.produce(
        9,
        -1,
        &[Part::new(&main, batch([Record::value("x")]).build())],
    );
    assert_eq!((last[0].code, last[0].base_offset), (0, 2));
    assert_eq!(counts(kafka, &main, &side), (3, 51));
}

#[test]
fn a_record_above_the_topics_own_limit_is_diverted_to_a_larger_side_topic() {
    let kafka = Kafka::shared(VERSION);
    let main = kafka.topic("logs", 1, &[]);
    let side = kafka.topic("shared-side", 1, &[("max.message.bytes", "5000000")]);
    let rule = format!(
        "rules: [{{name: all, topics: ['*'], action: divert, divert: {{topic: {}}}}}]",
        side.name
    );
    let sizegate = Sizegate::start(kafka, &rule);
    let with = |bytes| {
        batch([Record::value("small"), Record::random(bytes, 1)])
            .codec(Codec::Lz4)
            .build()
    };
    assert_eq!(send(&sizegate, &main, with(2_000_000)).code, 0);
    assert_eq!(counts(kafka, &main, &side), (1, 1));
    // The side topic does not divert to itself.
    assert_eq!(send(&sizegate, &side, with(6_000_000)).code, 10);
}

#[test]
fn observe_mode_and_explain_predict_the_diversion() {
    let kafka = Kafka::shared(VERSION);
    let (main, side) = topics(kafka);
    let sizegate = Sizegate::start(kafka, &format!("mode: observe\n{RULE}"));
    assert_eq!(send(&sizegate, &main, mixed().build()).code, 0);
    assert_eq!(counts(kafka, &main, &side), (3, 0));
    sizegate.log_line(&["would divert from", &main.name]);

    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{RULE}",
        kafka.bootstrap()
    );
    let run = |arguments: &[&str]| sizegate_test_support::command::sizegate(arguments, &yaml).out;
    let explained = |client| {
        run(&[
            "explain",
            &main.name,
            "--value-bytes",
            "40000",
            "--client",
            client,
            "--details",
        ])
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
    };
    let text = explained("sarama");
    assert!(
        text.contains(&format!("so it is written to {} instead", side.name)),
        "{text}"
    );
    let text = explained("java");
    assert!(
        text.contains("It is not diverted, because the producer is assumed to be idempotent, as java is by default"),
        "{text}"
    );
    let text = run(&["scan", &main.name]);
    assert!(text.contains("would have records diverted"), "{text}");
}
