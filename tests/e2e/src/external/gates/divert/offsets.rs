//! Tests that a producer is never told an offset at which its record is not stored.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, batch,
};

use super::{RULE, UNKNOWN_OFFSET, VERSION, counts, send, stored, topics};

#[test]
fn clients_report_no_offset_for_a_batch_that_has_lost_a_record() {
    let kafka = Kafka::shared(VERSION);
    let sizegate = Sizegate::start(kafka, RULE);
    let python = |client| Program::python("produce.py").arg("client", client);
    for (name, program) in [
        ("librdkafka", python("confluent")),
        ("kafka-python", python("kafka-python")),
        ("aiokafka", python("aiokafka")),
        ("sarama", Program::go("sarama")),
        (
            "Java",
            Program::java("SendSizes", LATEST_KAFKA).arg("p.enable.idempotence", false),
        ),
    ] {
        let (main, side) = topics(kafka);
        let program = program
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &main.name);
        let output = program
            .arg("values", "100,40000,100,100")
            .arg("together", true)
            .arg("then", 100)
            .run();
        assert_eq!(counts(kafka, &main, &side), (4, 1), "{name}");
        let mut offsets = Vec::from_iter(output.lines_where("ok", true).iter().map(|line| {
            // Some clients report an unknown offset as null.
            line["offset"].as_i64().filter(|offset| *offset >= 0)
        }));
        offsets.sort_unstable();
        assert_eq!(
            offsets,
            [None, None, None, None, Some(3)],
            "{name}: {output:?}"
        );
    }
}

#[test]
fn a_divided_batch_has_a_base_offset_exactly_if_its_parts_are_consecutive() {
    let kafka = Kafka::shared(VERSION);
    let topic = kafka.topic("logs", 1, &[]);
    let sizegate = Sizegate::start(
        kafka,
        &RULE.replace("record_bytes: 32KiB", "batch_bytes: 1000"),
    );
    let divide = |round: usize| {
        let records = (0..20).map(|_| Record::filled(600).key(round.to_string()));
        let response = send(&sizegate, &topic, batch(records).build());
        assert_eq!(response.code, 0, "{response:?}");
        response.base_offset
    };
    let mut reported = vec![divide(0)];
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut other = Connection::open(kafka.bootstrap());
            while !is_done.load(Relaxed) {
                other.produce(
                    9,
                    -1,
                    &[Part::new(&topic, batch([Record::value("other")]).build())],
                );
            }
        });
        let sent = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            Vec::from_iter((1..10).map(divide))
        }));
        is_done.store(true, Relaxed);
        reported.extend(sent.unwrap());
    });
    let stored = stored(kafka, &topic);
    for (round, base_offset) in reported.iter().enumerate() {
        let own = stored
            .iter()
            .filter(|record| record["key"] == *round.to_string());
        let offsets = Vec::from_iter(own.map(|record| record["offset"].as_i64().unwrap()));
        let expected = if offsets[19] - offsets[0] == 19 {
            offsets[0]
        } else {
            UNKNOWN_OFFSET
        };
        assert_eq!(*base_offset, expected, "{offsets:?}");
    }
    assert!(
        reported[0] == 0 && reported.iter().any(|offset| *offset < 0),
        "{reported:?}"
    );
}
