//! Tests the `codec` gate against real brokers: large batches must use one of the rule's codecs,
//! unless they are incompressible.

use serde_json::json;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::{Batch, random};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Response, Sizegate,
    Topic, batch, batch_of_bytes,
};

const ABOVE: usize = 10_000;

fn rule(more: &str) -> String {
    format!(
        "rules: [{{name: packed, topics: ['codec-*'], codecs: {{allow: [zstd, lz4], above: {ABOVE}{more}}}}}]\n"
    )
}

/// Returns a highly compressible batch whose uncompressed size is exactly `bytes`.
fn of_bytes(bytes: usize, codec: Codec) -> Batch {
    batch_of_bytes(bytes).codec(codec)
}

fn produce(connection: &mut Connection, version: i16, topic: &Topic, batch: Batch) -> Response {
    let parts = [Part::new(topic, batch.build())];
    connection.produce(version, -1, &parts).remove(0)
}

#[test]
fn a_batch_above_the_threshold_must_use_an_allowed_codec() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, &rule(""));
    let topic = kafka.topic("codec", 1, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    for version in [8, 12, 13] {
        for codec in Codec::ALL.iter().copied() {
            for (bytes, is_above) in [(ABOVE - 1, false), (ABOVE, false), (ABOVE + 1, true)] {
                let response = produce(&mut connection, version, &topic, of_bytes(bytes, codec));
                let is_allowed = matches!(codec, Codec::Zstd | Codec::Lz4);
                let expected = if is_above && !is_allowed { 44 } else { 0 };
                assert_eq!(response.code, expected, "{codec} {bytes}: {response:?}");
                if expected == 44 {
                    let text = response.text.as_deref().unwrap();
                    let size = if codec == Codec::None {
                        "size_bytes=10001"
                    } else {
                        "at_least_bytes=10001"
                    };
                    for part in [
                        format!(
                            "sizegate refused {}-0: the batch of 1 record is ",
                            topic.name
                        ),
                        format!(
                            "uses codec={codec}; above 10,000 bytes, rule \"packed\" allows only these codecs: zstd, lz4."
                        ),
                        "Set compression.type=zstd".to_owned(),
                        format!(
                            "[gate=codec {size} limit_bytes=10000 source=rule rule=packed allow=zstd,lz4 topic="
                        ),
                    ] {
                        assert!(text.contains(&part), "{part}: {text}");
                    }
                    assert!(response.record_errors.is_empty(), "{response:?}");
                }
            }
        }
    }
    let refused = sizegate.metrics().sum(
        "violations_total",
        &[
            ("topic", &topic.name),
            ("gate", "codec"),
            ("action", "reject"),
        ],
    );
    assert_eq!(refused, 9.0);
    let listed = sizegate.json(&format!("/api/v1/refusals?topic={}&gate=codec", topic.name));
    let listed = listed["refusals"].as_array().unwrap();
    assert_eq!(listed.len(), 9);
    assert_eq!(listed[0]["error_code"], json!(44));
    sizegate.log_line(&["gate=codec", "error_code=44", &topic.name]);
}

#[test]
fn the_neighbours_of_a_refused_batch_are_stored_with_and_without_acks() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, &rule(""));
    let governed = kafka.topic("codec", 3, &[]);
    let free = kafka.topic("free", 1, &[]);
    let large = || of_bytes(3 * ABOVE, Codec::None).build();
    let parts = [
        Part::at(&governed, 0, of_bytes(3 * ABOVE, Codec::Zstd).build()),
        Part::at(&governed, 1, large()),
        Part::at(&governed, 2, of_bytes(100, Codec::None).build()),
        Part::at(&free, 0, large()),
    ];
    let mut connection = Connection::open(sizegate.bootstrap());
    let responses = connection.produce(13, -1, &parts);
    let refused: Vec<_> = responses
        .iter()
        .filter(|response| response.code != 0)
        .collect();
    assert_eq!((responses.len(), refused.len()), (4, 1), "{responses:?}");
    assert_eq!((refused[0].partition, refused[0].code), (1, 44));
    connection.send_produce(13, 0, &parts);
    connection.api_versions("still-open", "1");
    let stored = |topic: &Topic, partition| kafka.latest_offset(&topic.name, partition);
    sizegate_test_support::eventually(HANG_TIMEOUT, "the allowed batches are stored", || {
        let all = [stored(&governed, 0), stored(&governed, 2), stored(&free, 0)];
        (all == [2, 2, 2]).then_some(())
    });
    assert_eq!(stored(&governed, 1), 0);
}

#[test]
fn an_incompressible_batch_passes_unless_the_rule_disables_the_exemption() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let lenient = Sizegate::start(kafka, &rule(""));
    let strict = Sizegate::start(kafka, &rule(", unless_incompressible: false"));
    let topic = kafka.topic("codec", 1, &[]);
    // The value imitates an image: a short text header followed by incompressible data.
    let picture = || {
        let mut value = b"{\"kind\":\"jpeg\"}".to_vec();
        value.extend(random(500_000, 7));
        batch([Record::value(value)])
    };
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy] {
        let passes = |sizegate: &Sizegate| {
            let mut connection = Connection::open(sizegate.bootstrap());
            produce(&mut connection, 13, &topic, picture().codec(codec))
        };
        assert_eq!(passes(&lenient).code, 0, "{codec}");
        let refused = passes(&strict);
        assert_eq!(refused.code, 44, "{codec}");
        let text = refused.text.unwrap();
        assert!(
            text.contains(" A sample of the batch does not shrink with lz4."),
            "{text}"
        );
    }
    // Half of this value is compressible text, so the batch is not exempt.
    let mut value = vec![b' '; 250_000];
    value.extend(random(250_000, 8));
    let mut connection = Connection::open(lenient.bootstrap());
    let response = produce(&mut connection, 13, &topic, batch([Record::value(value)]));
    assert_eq!(response.code, 44, "{response:?}");
}

#[test]
fn malformed_batches_and_requests_with_many_batches_do_not_bypass_the_codec_gate() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, &rule(""));
    let topic = kafka.topic("codec", 1, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    // A batch that cannot be decoded is refused with `INVALID_RECORD (87)`.
    let broken = batch([Record::filled(100)])
        .codec(Codec::Gzip)
        .payload(random(200, 3));
    let response = produce(&mut connection, 13, &topic, broken);
    let text = response.text.as_deref().unwrap();
    assert!(
        response.code == 87 && text.contains("gate=codec reason="),
        "{response:?}"
    );
    // A batch with a wrong checksum gets the broker's error, `CORRUPT_MESSAGE (2)`.
    let wrong = of_bytes(2 * ABOVE, Codec::None).invalid_crc();
    assert_eq!(produce(&mut connection, 13, &topic, wrong).code, 2);
    // A batch for a partition that does not exist gets `UNKNOWN_TOPIC_OR_PARTITION (3)`.
    let parts = [Part::at(
        &topic,
        7,
        of_bytes(2 * ABOVE, Codec::None).build(),
    )];
    assert_eq!(connection.produce(12, -1, &parts)[0].code, 3);
    // This request has too much data to decode on the connection's thread. Each of its batches is
    // still checked.
    let topic = kafka.topic("codec", 60, &[]);
    let parts: Vec<Part> = (0..60)
        .map(|at| Part::at(&topic, at, of_bytes(100_000, Codec::Gzip).build()))
        .collect();
    let responses = connection.produce(13, -1, &parts);
    assert!(
        responses.iter().all(|response| response.code == 44),
        "{responses:?}"
    );
}

#[test]
fn the_codec_gate_honours_observe_mode_and_a_rules_error_code_and_remedy() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("codec", 1, &[]);
    let large = || of_bytes(2 * ABOVE, Codec::None);
    for mode in ["observe", "enforce"] {
        let yaml =
            format!("mode: {mode}\n{}", rule("")).replace("codecs:", "action: observe, codecs:");
        let sizegate = Sizegate::start(kafka, &yaml);
        let mut connection = Connection::open(sizegate.bootstrap());
        assert_eq!(
            produce(&mut connection, 13, &topic, large()).code,
            0,
            "{mode}"
        );
        sizegate.log_line(&["would refuse", "gate=codec", &topic.name]);
        let observed = sizegate.metrics().sum(
            "violations_total",
            &[("gate", "codec"), ("action", "observe")],
        );
        assert_eq!(observed, 1.0, "{mode}");
    }
    for (code, number) in [
        ("MESSAGE_TOO_LARGE", 10),
        ("INVALID_RECORD", 87),
        ("POLICY_VIOLATION", 44),
    ] {
        let yaml = rule("").replace(
            "codecs:",
            &format!("error_code: {code}, remedy: Ask us., codecs:"),
        );
        let sizegate = Sizegate::start(kafka, &yaml);
        let mut connection = Connection::open(sizegate.bootstrap());
        let response = produce(&mut connection, 13, &topic, large());
        assert_eq!(response.code, number);
        assert!(response.text.unwrap().contains(" Ask us. [gate=codec "));
    }
}

/// The remedy names the compression setting of the client's library, even if that library never
/// shows the message to its application.
#[test]
fn a_codec_refusal_names_the_compression_setting_of_each_client() {
    let version = LATEST_KAFKA;
    let kafka = Kafka::shared(version);
    // These programs send random data, so disable the exemption for incompressible batches.
    let sizegate = Sizegate::start(kafka, &rule(", unless_incompressible: false"));
    let clients = [
        (
            "Java",
            Program::java("SendSizes", version),
            true,
            "compression.type=zstd",
        ),
        (
            "librdkafka",
            Program::python("produce.py").arg("client", "confluent"),
            false,
            "compression.type=zstd",
        ),
        (
            "kafka-python",
            Program::python("produce.py").arg("client", "kafka-python"),
            true,
            "compression_type='zstd'",
        ),
        (
            "franz-go",
            Program::go("franz"),
            false,
            "kgo.ProducerBatchCompression(kgo.ZstdCompression())",
        ),
        (
            "sarama",
            Program::go("sarama"),
            false,
            "Producer.Compression = sarama.CompressionZSTD",
        ),
    ];
    for (client, program, shows_text, setting) in clients {
        let topic = kafka.topic("codec", 1, &[]);
        let output = program
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("values", "100,20000")
            .run();
        let refused = output.lines_where("ok", false);
        let api = sizegate.json(&format!("/api/v1/refusals?topic={}", topic.name));
        let listed = api["refusals"].as_array().unwrap();
        assert!(
            listed.iter().all(|refusal| refusal["text"]
                .as_str()
                .unwrap()
                .contains(&format!("Set {setting} "))),
            "{client}: {api}"
        );
        assert!(
            !listed.is_empty() && !refused.is_empty(),
            "{client}: {output:?}"
        );
        let shown = refused[0]["text"].as_str().unwrap_or_default();
        assert_eq!(
            shown.contains("sizegate refused"),
            shows_text,
            "{client}: {shown}"
        );
    }
    let topic = kafka.topic("codec", 1, &[]);
    let helped = Program::java("SendSizes", version)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("p.compression.type", "zstd")
        .arg("values", "100,20000")
        .run();
    assert!(helped.lines_where("ok", false).is_empty(), "{helped:?}");
}
