//! Tests that divided and diverted records keep their order, and that a failing side topic does not
//! affect other side topics.

use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::batch::Codec;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Program, Record, Sizegate, Topic, batch, eventually,
};

use super::{RULE, VERSION, counts, mixed, send, stored, topics};

fn keys(kafka: &Kafka, topic: &Topic) -> Vec<u64> {
    stored(kafka, topic)
        .iter()
        .map(|record| record["key"].as_str().unwrap().parse().unwrap())
        .collect()
}

/// Returns a record with a 500-byte value. The values alternate between 500 compressible and 500
/// random ones, so the average compression ratio does not predict the compressed size of a part of
/// a batch.
fn line(key: u64) -> Record {
    let record = if key % 1_000 < 500 {
        Record::filled(500)
    } else {
        Record::random(500, key)
    };
    record.key(key.to_string())
}

#[test]
fn good_records_whose_sum_is_too_large_are_stored_in_order_without_a_side_topic() {
    let kafka = Kafka::shared(VERSION);
    let sizegate = Sizegate::start(kafka, RULE);
    for &codec in Codec::ALL {
        let topic = kafka.topic("logs", 1, &[("max.message.bytes", "100000")]);
        let mut connection = Connection::open(sizegate.node(1));
        for (acks, keys) in [(-1, 0..1_000), (0, 1_000..2_000), (1, 2_000..2_001)] {
            connection.send_produce(
                13,
                acks,
                &[Part::new(
                    &topic,
                    batch(keys.map(line)).codec(codec).build(),
                )],
            );
        }
        for offset in [0, 2_000] {
            let results = connection.receive_produce(13).unwrap().1;
            assert_eq!(
                (results.len(), results[0].code, results[0].base_offset),
                (1, 0, offset),
                "{results:?}"
            );
        }
        assert!(keys(kafka, &topic).into_iter().eq(0..2_001), "{codec}");
        let attributes = fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20)[22];
        assert_eq!(Codec::from_attributes(attributes.into()), Some(codec));
    }
    assert_eq!(sizegate.metrics().sum("divided_batches_total", &[]), 10.0);
}

#[test]
fn the_records_that_remain_after_diverting_are_divided_unless_they_have_sequence_numbers() {
    let kafka = Kafka::shared(VERSION);
    let (main, side) = topics(kafka);
    let sizegate = Sizegate::start(
        kafka,
        &RULE.replace("32KiB", "32KiB, uncompressed_bytes: 100000"),
    );
    let records = (0..600)
        .map(line)
        .chain([Record::filled(40_000)])
        .chain((600..1_000).map(line));
    assert_eq!(
        send(&sizegate, &main, batch(records).codec(Codec::Zstd).build()).code,
        0
    );
    assert_eq!(
        send(
            &sizegate,
            &main,
            batch((0..1_000).map(line)).producer(7, 0, 0).build()
        )
        .code,
        10
    );
    assert_eq!(counts(kafka, &main, &side), (1_000, 1));
    assert!(keys(kafka, &main).into_iter().eq(0..1_000));
}

#[test]
fn sarama_with_its_defaults_delivers_every_line_to_a_topic_with_a_small_limit() {
    let kafka = Kafka::shared(VERSION);
    let topic = kafka.topic("logs", 2, &[("max.message.bytes", "20000")]);
    let sizegate = Sizegate::start(kafka, RULE);
    let producer = Program::go("defaults")
        .arg("client", "sarama")
        .arg("bootstrap", sizegate.bootstrap());
    let output = producer
        .arg("topic", &topic.name)
        .arg("records", 5_000)
        .arg("bytes", 500)
        .run();
    assert_eq!(output.lines_where("failed", 0).len(), 1, "{output:?}");
    assert_eq!(
        kafka.latest_offset(&topic.name, 0) + kafka.latest_offset(&topic.name, 1),
        5_000
    );
    assert!(sizegate.metrics().sum("divided_batches_total", &[]) > 0.0);
}

#[test]
fn the_copies_of_pipelined_requests_keep_their_order() {
    let kafka = Kafka::shared(VERSION);
    let ((main, side), sizegate) = (topics(kafka), Sizegate::start(kafka, RULE));
    let batches = (0..10).map(|key| {
        batch([Record::filled([900_000, 40_000][key % 2]).key(key.to_string())])
            .codec(Codec::Gzip)
            .build()
    });
    let mut connection = Connection::open(sizegate.node(1));
    for records in batches.collect::<Vec<_>>() {
        connection.send_produce(9, -1, &[Part::new(&main, records)]);
    }
    (0..10).for_each(|_| assert_eq!(connection.receive_produce(9).unwrap().1[0].code, 0));
    assert!(keys(kafka, &side).into_iter().eq(0..10));
}

#[test]
fn the_brokers_record_errors_refer_to_the_clients_batch() {
    let kafka = Kafka::shared(VERSION);
    let main = kafka.topic("logs", 1, &[("message.timestamp.after.max.ms", "3600000")]);
    kafka.create_topic(&format!("{}.oversized", main.name), 1, 1, &[]);
    let large = || Record::filled(40_000).key("large");
    let future = Record {
        timestamp_delta: 1 << 41,
        ..Record::value("in 70 years")
    };
    let records = [large(), line(1), large(), future, large()];
    let result = send(&Sizegate::start(kafka, RULE), &main, batch(records).build());
    assert_eq!(
        (result.code, result.record_errors[0].0),
        (32, 3),
        "{result:?}"
    );
}

#[test]
fn a_failing_side_topic_gives_retriable_errors_and_does_not_affect_another() {
    let kafka = Kafka::start(
        VERSION,
        sizegate_test_support::KafkaOptions::nodes(3).apart([3]),
    );
    let ((healthy, healthy_side), (failing, failing_side)) = (topics(&kafka), topics(&kafka));
    for (topic, node) in [
        (&healthy, 1),
        (&healthy_side, 1),
        (&failing, 1),
        (&failing_side, 3),
    ] {
        sizegate_test_support::admin::move_partition(&kafka.bootstrap(), &topic.name, 0, node);
    }
    let sizegate = Sizegate::start(&kafka, &format!("memory: {{limit: 64MiB}}\n{RULE}"));
    kafka.kill(3);
    let records = batch([Record::filled(3_000_000)])
        .codec(Codec::Zstd)
        .build();
    std::thread::scope(|scope| {
        for (topic, code) in [(&failing, 19); 16].into_iter().chain([(&healthy, 0)]) {
            let address = sizegate.node(1);
            let parts = [Part::new(topic, records.clone())];
            scope.spawn(move || {
                let result = Connection::open(address).produce(9, -1, &parts).remove(0);
                assert_eq!(result.code, code, "{result:?}");
                assert!(
                    result
                        .text
                        .is_none_or(|text| !text.contains("request timeout"))
                );
            });
        }
    });
    kafka.restart(3);
    eventually(HANG_TIMEOUT, "diverting recovers", || {
        (send(&sizegate, &failing, mixed().build()).code == 0).then_some(())
    });
}
