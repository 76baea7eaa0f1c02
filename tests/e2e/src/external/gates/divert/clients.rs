//! Tests that real clients lose none of their small records when a rule diverts a large one.

use sizegate_test_support::{HANG_TIMEOUT, Kafka, Program, Sizegate, eventually};

use super::{RULE, VERSION, counts, stored, topics};
use crate::external::advice::applications::small_records::rsyslog_with_lines;

#[test]
fn rsyslog_loses_no_line() {
    let kafka = Kafka::shared(VERSION);
    let (main, side) = topics(kafka);
    let sizegate = Sizegate::start(kafka, &RULE.replace("32KiB", "256KiB"));
    let small: Vec<String> = (0..40).map(|number| format!("line {number}")).collect();
    let mut lines = small.clone();
    lines.insert(20, "x".repeat(300_000));
    let _rsyslog = rsyslog_with_lines(&sizegate, &main, &[], &lines);
    eventually(HANG_TIMEOUT, "all lines are stored", || {
        (counts(kafka, &main, &side) == (40, 1)).then_some(())
    });
    let payloads = |topic| {
        stored(kafka, topic)
            .into_iter()
            .map(|record| record["payload"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(payloads(&main), small);
    assert_eq!(payloads(&side), lines[20..21]);
}

#[test]
fn clients_without_idempotence_report_every_record_as_delivered() {
    let kafka = Kafka::shared(VERSION);
    let sizegate = Sizegate::start(kafka, RULE);
    let librdkafka = || Program::python("produce.py").arg("client", "confluent");
    let clients: [(&str, &dyn Fn() -> Program); 5] = [
        ("librdkafka", &|| librdkafka().arg("codec", "lz4")),
        ("librdkafka, acks=0", &|| librdkafka().arg("acks", 0)),
        ("sarama", &|| Program::go("sarama").arg("codec", "snappy")),
        ("sarama, acks=0", &|| Program::go("sarama").arg("acks", 0)),
        ("aiokafka", &|| {
            Program::python("produce.py").arg("client", "aiokafka")
        }),
    ];
    for (name, program) in clients {
        for (values, expected) in [("100,100,40000,100,100", (4, 1)), ("40000,50000", (0, 2))] {
            let (main, side) = topics(kafka);
            let program = program()
                .arg("bootstrap", sizegate.bootstrap())
                .arg("topic", &main.name);
            let output = program.arg("values", values).arg("together", true).run();
            assert_eq!(
                output.lines_where("ok", true).len() as i64,
                expected.0 + expected.1,
                "{name}: {output:?}"
            );
            eventually(HANG_TIMEOUT, name, || {
                (counts(kafka, &main, &side) == expected).then_some(())
            });
        }
    }
}
