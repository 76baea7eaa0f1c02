//! Tests `near_limit_total` at every gate, for every codec and decode mode. The tested sizes are
//! half the limit, one byte more than half, and the limit itself. The tests derive the sizes from
//! Kafka's record format.

use std::collections::BTreeMap;

use sizegate_protocol::vocabulary::{Codec, Gate};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, batch_of_bytes,
};

use crate::external::claim::delivery::claim_check;

/// The limit for each gate that inspects the records inside a batch.
const LIMIT: usize = 1_000;
const SIZES: [usize; 3] = [LIMIT / 2, LIMIT / 2 + 1, LIMIT];
/// The number of tested sizes that count as near the limit: the two that are above half of it.
const NEAR: f64 = 2.0;
const GATES: [&str; 6] = [
    "uncompressed",
    "record",
    "estimate",
    "key",
    "value",
    "headers",
];
/// Returns a record that `gate` measures as `bytes` bytes, which must be between 500 and 1,000. The
/// calculation assumes that the record is the second of three in its batch.
fn of_size(gate: &str, bytes: usize) -> Record {
    // The overhead is the attributes, two deltas, the null key, the value's length (2 bytes) and
    // the header count. The record's own length prefix adds 2 more bytes.
    let around_value = 1 + 1 + 1 + 1 + 2 + 1;
    match gate {
        "record" => Record::filled(bytes - around_value - 2),
        // Subtract the 61-byte batch header and the two other records, which take 17 bytes each.
        "uncompressed" => Record::filled(bytes - 61 - 2 * 17 - around_value - 2),
        // `DefaultRecordBatch.estimateBatchSizeUpperBound` adds the batch header, the maximum
        // record overhead of 21 bytes, the null key, the value's length and the header count.
        "estimate" => Record::filled(bytes - 61 - 21 - 1 - 2 - 1),
        "key" => Record::filled(10).key(vec![b'k'; bytes]),
        "value" => Record::filled(bytes),
        "headers" => Record::filled(10).header("h", vec![b'h'; bytes - 1]),
        _ => unreachable!(),
    }
}

fn near(sizegate: &Sizegate, topic: &Topic) -> BTreeMap<&'static str, f64> {
    let metrics = sizegate.metrics();
    let count = |gate: &Gate| {
        let gate = gate.label();
        let labels = [("topic", topic.name.as_str()), ("gate", gate)];
        (gate, metrics.sum("near_limit_total", &labels))
    };
    let counts = Gate::ALL.iter().map(count);
    counts.filter(|(_, count)| *count > 0.0).collect()
}

fn send(connection: &mut Connection, topic: &Topic, records: bytes::Bytes) {
    let responses = connection.produce(9, -1, &[Part::new(topic, records)]);
    assert_eq!(responses[0].code, 0, "{:?}", responses[0].text);
}

#[test]
fn sizes_near_a_limit_are_counted_at_every_gate_inside_a_batch() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let rules: String = GATES
        .iter()
        .map(|gate| {
            format!("- {{name: {gate}, topics: ['{gate}-*'], limits: {{{gate}_bytes: {LIMIT}}}}}\n")
        })
        .collect();
    for decode in ["when_needed", "always"] {
        let yaml = format!("near_limit: 0.5\ninspection: {{decode: {decode}}}\nrules:\n{rules}");
        let sizegate = Sizegate::start(kafka, &yaml);
        let mut connection = Connection::open(sizegate.bootstrap());
        for gate in GATES {
            for &codec in Codec::ALL {
                let topic = kafka.topic(gate, 1, &[]);
                for bytes in SIZES {
                    let records = [Record::filled(10), of_size(gate, bytes), Record::filled(10)];
                    let records = batch(records).codec(codec).build();
                    send(&mut connection, &topic, records);
                }
                let expected = BTreeMap::from([(gate, NEAR)]);
                assert_eq!(near(&sizegate, &topic), expected, "{codec} {decode}");
            }
        }
    }
}

/// Uses large limits and a single record that compresses to a small batch.
#[test]
fn a_large_record_is_counted_as_near_its_limit_in_every_codec() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let yaml = "rules:\n- {name: record, topics: ['record-*'], limits: {record_bytes: 64KiB}}\n\
                - {name: large, topics: ['large-*'], limits: {record_bytes: 1MiB}}\n\
                - {name: uncompressed, topics: ['uncompressed-*'], limits: {uncompressed_bytes: 4MiB}}\n";
    let sizegate = Sizegate::start(kafka, yaml);
    let mut connection = Connection::open(sizegate.bootstrap());
    for &codec in Codec::ALL {
        for (stem, gate, value_bytes) in [
            ("record", "record", 60_000),
            ("large", "record", 1_020_000),
            ("uncompressed", "uncompressed", 4_194_304 / 100 * 98),
        ] {
            let topic = kafka.topic(stem, 1, &[("max.message.bytes", "5242880")]);
            let records = batch([Record::filled(value_bytes)]).codec(codec).build();
            send(&mut connection, &topic, records);
            let expected = BTreeMap::from([(gate, 1.0)]);
            assert_eq!(near(&sizegate, &topic), expected, "{codec} {stem}");
        }
    }
}

#[test]
fn sizes_near_a_limit_are_counted_for_batches_requests_and_ratios() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for decode in ["when_needed", "always", "never"] {
        let yaml = format!(
            "near_limit: 0.5\ninspection: {{decode: {decode}}}\nrules:\n\
             - {{name: batch, topics: ['batch-*'], limits: {{batch_bytes: 20000}}}}\n"
        );
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .listener("frame_bytes: 3MiB")
            .yaml(&yaml)
            .start();
        let mut connection = Connection::open(sizegate.bootstrap());
        let topic = kafka.topic("batch", 1, &[]);
        for bytes in [10_000, 10_001, 20_000] {
            send(&mut connection, &topic, batch_of_bytes(bytes).build());
        }
        let expected = BTreeMap::from([("batch", NEAR)]);
        assert_eq!(near(&sizegate, &topic), expected, "{decode}");
        let topic = kafka.topic("frame", 1, &[("max.message.bytes", "10485760")]);
        // The request is about a hundred bytes larger than its batch.
        for bytes in [1_572_000, 1_572_864, 3_145_000] {
            send(&mut connection, &topic, batch_of_bytes(bytes).build());
        }
        let expected = BTreeMap::from([("frame", NEAR)]);
        assert_eq!(near(&sizegate, &topic), expected, "{decode}");
    }
    // The ratio gate allows any batch of up to 1 MiB, regardless of its ratio. These batches are
    // small and uncompressed, so their effective limit is 1 MiB.
    let yaml =
        "near_limit: 0.5\nrules:\n- {name: ratio, topics: ['ratio-*'], limits: {ratio: 1.5}}\n";
    let sizegate = Sizegate::start(kafka, yaml);
    let mut connection = Connection::open(sizegate.bootstrap());
    let topic = kafka.topic("ratio", 1, &[("max.message.bytes", "10485760")]);
    for bytes in [524_288, 524_289, 900_000] {
        send(&mut connection, &topic, batch_of_bytes(bytes).build());
    }
    assert_eq!(near(&sizegate, &topic), BTreeMap::from([("ratio", NEAR)]));
}

/// Returns a batch of `records` records that has this size before compression.
fn batch_of(records: usize, bytes: usize, codec: Codec) -> bytes::Bytes {
    // Each small record takes 17 bytes, and the large one 11 more than its value.
    let small = (1..records).map(|_| Record::filled(10));
    let batch = batch(small.chain([Record::filled(bytes - 61 - 17 * (records - 1) - 11)]));
    assert_eq!(batch.uncompressed_bytes(), bytes);
    batch.codec(codec).build()
}

#[test]
fn a_full_batch_of_several_records_is_not_near_a_limit_that_admits_every_full_batch() {
    const MIB: usize = 1 << 20;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let rule = |gate: &str, limit: usize| {
        format!(
            "- {{name: {gate}{limit}, topics: ['{gate}{limit}-*'], limits: {{{gate}_bytes: {limit}}}}}\n"
        )
    };
    let rules = ["batch", "uncompressed", "record"].map(|gate| {
        [MIB - 1, MIB, MIB + 1]
            .map(|limit| rule(gate, limit))
            .concat()
    });
    let yaml = format!(
        "rules:\n{}- {{name: ratio, topics: ['ratio*'], limits: {{ratio: 10}}}}",
        rules.concat()
    );
    let sizegate = Sizegate::start(kafka, &yaml);
    let small_frames = Sizegate::builder(&kafka.bootstrap())
        .listener("frame_bytes: 1100000")
        .start();
    let count = |sizegate: &Sizegate, stem: &str, gate: &str, records: bytes::Bytes| {
        let topic = kafka.topic(stem, 1, &[("max.message.bytes", "5242880")]);
        send(&mut Connection::open(sizegate.bootstrap()), &topic, records);
        near(sizegate, &topic).get(gate).copied().unwrap_or(0.0)
    };
    for (gate, codec) in [("batch", Codec::None), ("uncompressed", Codec::Zstd)] {
        for (limit, records, bytes, expected) in [
            (MIB - 1, 2, 1_000_000, 1.0),
            (MIB, 2, 1_000_000, 0.0),
            (MIB, 1, 1_000_000, 1.0),
            (MIB + 1, 2, MIB - 1, 0.0),
            (MIB + 1, 2, MIB, 0.0),
            (MIB + 1, 2, MIB + 1, 1.0),
        ] {
            let counted = count(
                &sizegate,
                &format!("{gate}{limit}"),
                gate,
                batch_of(records, bytes, codec),
            );
            assert_eq!(
                counted, expected,
                "{records} records in {bytes} bytes under {gate}_bytes: {limit}"
            );
        }
    }
    for (records, expected) in [(1, 1.0), (2, 0.0)] {
        let sent = |codec| batch_of(records, 1_000_000, codec);
        assert_eq!(
            count(&sizegate, "ratio", "ratio", sent(Codec::Zstd)),
            expected
        );
        assert_eq!(
            count(&small_frames, "frame", "frame", sent(Codec::None)),
            expected
        );
        assert_eq!(
            count(
                &sizegate,
                &format!("record{MIB}"),
                "record",
                sent(Codec::None)
            ),
            1.0
        );
    }
}

#[test]
fn the_codec_gate_never_counts_a_batch_as_near_its_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let yaml = "near_limit: 0.5\nrules:\n- {name: codec, topics: ['codec-*'], codecs: {allow: [zstd], above: 20000}}\n";
    let sizegate = Sizegate::start(kafka, yaml);
    let mut connection = Connection::open(sizegate.bootstrap());
    let topic = kafka.topic("codec", 1, &[]);
    for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
        for bytes in [10_001, 19_000] {
            send(
                &mut connection,
                &topic,
                batch([Record::filled(bytes)]).codec(codec).build(),
            );
        }
    }
    assert_eq!(near(&sizegate, &topic), BTreeMap::new());
}

#[test]
fn under_an_offloading_rule_only_keys_and_headers_are_near_a_record_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let gates = ["record", "estimate", "value", "key", "headers"];
    let topics = gates.map(|gate| kafka.topic(gate, 1, &[]));
    let rules = gates.iter().zip(&topics).map(|(gate, topic)| {
        let name = &topic.name;
        format!("- {{name: {gate}, topics: [{name}], limits: {{{gate}_bytes: {LIMIT}}}, action: offload}}\n")
    });
    let yaml = format!(
        "{}rules:\n{}",
        claim_check(&store.yaml()),
        String::from_iter(rules)
    );
    let sizegate = Sizegate::start(kafka, &yaml);
    let mut connection = Connection::open(sizegate.bootstrap());
    for (gate, topic) in gates.into_iter().zip(&topics) {
        let records = [Record::filled(10), of_size(gate, LIMIT), Record::filled(10)];
        send(&mut connection, topic, batch(records).build());
        let expected = matches!(gate, "key" | "headers").then_some((gate, 1.0));
        assert_eq!(near(&sizegate, topic), BTreeMap::from_iter(expected));
    }
}
