//! Tests how each client library handles a refused batch of five records. Either the middle record
//! or the batch as a whole is too large. These tests verify the behaviour described in
//! docs/reference/clients.md.

use std::sync::OnceLock;

use serde_json::Value;
use sizegate_test_support::programs::Output;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, Topic};

/// The rules, by topic prefix. `guilty*` limits a record to 2,000 bytes. `large*` limits a record
/// to 20,000 bytes, which is more than a Java producer's default `batch.size`. `whole*` limits a
/// batch to 2,000 bytes.
const RULES: &str = r#"
rules:
  - {name: guilty, topics: ["guilty*"], limits: {batch_bytes: none, record_bytes: 2000}}
  - {name: large, topics: ["large*"], limits: {batch_bytes: none, record_bytes: 20000}}
  - {name: whole, topics: ["whole*"], limits: {batch_bytes: 2000}}
"#;

/// The value sizes of five records, of which the middle one is too large for `guilty*`.
const ONE_GUILTY: &str = "100,100,3000,100,100";
/// The value sizes of five records that each fit the limit of `whole*`, but exceed it together.
const NONE_GUILTY: &str = "500,500,500,500,500";
/// [`ONE_GUILTY`] and [`NONE_GUILTY`], each paired with the prefix of the topics on which it is
/// refused.
const BOTH: [(&str, &str); 2] = [("guilty", ONE_GUILTY), ("whole", NONE_GUILTY)];

fn pair() -> (&'static Kafka, &'static Sizegate) {
    static PROXY: OnceLock<Sizegate> = OnceLock::new();
    let kafka = Kafka::shared(LATEST_KAFKA);
    (kafka, PROXY.get_or_init(|| Sizegate::start(kafka, RULES)))
}

fn topic(stem: &str) -> Topic {
    pair().0.topic(stem, 2, &[])
}

fn run(program: Program, topic: &Topic, values: &str) -> Output {
    program
        .arg("bootstrap", pair().1.bootstrap())
        .arg("topic", &topic.name)
        .arg("values", values)
        .arg("together", true)
        .run()
}

/// Sends `values` with the Java producer, followed by one small record. The long `linger.ms` puts
/// `values` into one batch.
fn java(version: &str, topic: &Topic, values: &str) -> Output {
    let program = Program::java("SendSizes", version)
        .arg("p.linger.ms", 10_000)
        .arg("then", 100);
    run(program, topic, values)
}

/// Sends `values` with a Python producer. One small record goes first, to initialize the producer's
/// state, and two more follow.
fn python(client: &str, idempotent: bool, topic: &Topic, values: &str) -> Output {
    let program = Program::python("produce.py")
        .arg("client", client)
        .arg("idempotent", idempotent)
        .arg("first", 100)
        .arg("then", "100,100");
    run(program, topic, values)
}

/// Runs `hold` on all cases in parallel.
fn at_once<T: Sync>(cases: &[T], hold: impl Fn(&T) + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            let hold = &hold;
            scope.spawn(move || hold(case));
        }
    });
}

/// Returns the output lines that describe records, in record order.
fn records(output: &Output) -> Vec<&Value> {
    let mut lines: Vec<&Value> = output
        .lines
        .iter()
        .filter(|line| line.get("record").is_some())
        .collect();
    lines.sort_by_key(|line| line["record"].as_i64());
    lines
}

/// Returns `+` for each delivered record and `-` for each failed one. Asserts that the number of
/// stored records equals the number of delivered ones.
fn fates(output: &Output, topic: &Topic) -> String {
    let fates: String = records(output)
        .iter()
        .map(|line| if line["ok"] == true { '+' } else { '-' })
        .collect();
    let delivered = fates.matches('+').count() as i64;
    assert_eq!(
        pair().0.latest_offset(&topic.name, 0),
        delivered,
        "the number of stored records for {fates}"
    );
    fates
}

/// Returns the exception class and message of each failed record.
fn failures(output: &Output) -> Vec<(&str, &str)> {
    records(output)
        .iter()
        .filter(|line| line["ok"] == false)
        .map(|line| {
            (
                line["exception"].as_str().unwrap(),
                line["text"].as_str().unwrap(),
            )
        })
        .collect()
}

fn refused(topic: &Topic) -> f64 {
    let labels = [("topic", topic.name.as_str()), ("verdict", "refused")];
    pair().1.metrics().sum("produce_batches_total", &labels)
}

fn loops(topic: &Topic) -> f64 {
    let labels = [("topic", topic.name.as_str())];
    pair().1.metrics().sum("refusal_loops_total", &labels)
}

fn our_text(topic: &Topic) -> String {
    format!("sizegate refused {}-0: ", topic.name)
}

/// Checks that the log and `/api/v1/refusals` have the refusal's text, which the client may not
/// show.
fn is_in_log_and_api(topic: &Topic) {
    let sizegate = pair().1;
    sizegate.log_line(&[&our_text(topic), "error_code=10"]);
    let (status, body) = sizegate.get(&format!("/api/v1/refusals?topic={}", topic.name));
    assert!(status == 200 && body.contains(&our_text(topic)), "{body}");
}

/// Asserts that every failed record has this `exception` class. Its message must contain `words`
/// and must not mention sizegate.
fn all_say_only(output: &Output, exception: &str, words: &str) {
    for (class, text) in failures(output) {
        assert_eq!(class, exception);
        assert!(text.contains(words) && !text.contains("sizegate"), "{text}");
    }
}

#[test]
fn java_3_9_gets_a_final_error_at_once_if_splitting_cannot_help() {
    for ((stem, values), gate) in BOTH.into_iter().zip(["gate=record", "gate=batch"]) {
        let topic = topic(&format!("{stem}-java39"));
        let output = java("3.9.1", &topic, values);
        assert_eq!(fates(&output, &topic), "-----+");
        for (class, text) in failures(&output) {
            assert_eq!(class, "InvalidRecordException");
            assert!(
                text.starts_with(&our_text(&topic)) && text.contains(gate),
                "{text}"
            );
        }
        assert_eq!((refused(&topic), loops(&topic)), (1.0, 0.0));
    }
}

#[test]
fn java_4_1s_batch_splitting_loop_is_ended_at_the_second_refusal() {
    for ((stem, values), gate) in BOTH.into_iter().zip(["gate=record", "gate=batch"]) {
        let topic = topic(&format!("{stem}-java41"));
        let output = java("4.1.1", &topic, values);
        // This client never makes the batch smaller, so all five records fail.
        assert_eq!(fates(&output, &topic), "-----+");
        for (class, text) in failures(&output) {
            assert_eq!(class, "InvalidRecordException");
            assert!(text.starts_with(&our_text(&topic)), "{text}");
            assert!(text.contains(gate), "{text}");
        }
        assert_eq!((refused(&topic), loops(&topic)), (2.0, 1.0));
        is_in_log_and_api(&topic);
        let ended = pair().1.log_line(&[&our_text(&topic), "is_loop=true"]);
        assert!(ended.contains("error_code=87"), "{ended}");
        assert!(
            ended.contains("The client keeps resending the batch"),
            "{ended}"
        );
    }
}

#[test]
fn java_is_not_told_to_lower_batch_size_if_only_a_few_bytes_follow_the_oversized_record() {
    for version in ["3.9.1", LATEST_KAFKA] {
        let topic = topic("large-followed");
        let program = Program::java("SendSizes", version)
            .arg("p.linger.ms", 10_000)
            .arg("p.batch.size", 16_384);
        let output = run(program, &topic, "30000,1");
        assert_eq!(fates(&output, &topic), "--");
        for (class, text) in failures(&output) {
            assert_eq!(class, "InvalidRecordException");
            assert!(!text.contains("set batch.size"), "{text}");
        }
    }
}

#[test]
fn java_3_9_with_a_limit_above_its_batch_size_loses_only_the_oversized_record() {
    let topic = topic("large-java39");
    let program = Program::java("SendSizes", "3.9.1")
        .arg("p.linger.ms", 10_000)
        .arg("p.batch.size", 16_384)
        .arg("then", 100);
    let output = run(program, &topic, "100,100,30000,100,100");
    assert_eq!(fates(&output, &topic), "++-+++");
    let (class, text) = failures(&output)[0];
    assert_eq!(class, "RecordTooLargeException");
    assert!(text.starts_with(&our_text(&topic)), "{text}");
    assert_eq!((refused(&topic), loops(&topic)), (1.0, 0.0));
    is_in_log_and_api(&topic);
}

#[test]
fn java_4_3_loses_only_the_oversized_record_and_shows_the_refusal_message() {
    let guilty = topic("guilty-java43");
    let output = java("4.3.0", &guilty, ONE_GUILTY);
    assert_eq!(fates(&output, &guilty), "++-+++");
    let (class, text) = failures(&output)[0];
    assert_eq!(class, "RecordTooLargeException");
    assert!(
        text.starts_with(&format!(
            "{}record 1 of 1 is 3,009 bytes",
            our_text(&guilty)
        )),
        "{text}"
    );
    assert_eq!(loops(&guilty), 0.0);
    is_in_log_and_api(&guilty);

    let whole = topic("whole-java43");
    let output = java("4.3.0", &whole, NONE_GUILTY);
    assert_eq!(fates(&output, &whole), "++++++");
    assert!(refused(&whole) >= 1.0);
    assert_eq!(loops(&whole), 0.0);
}

#[test]
fn librdkafka_loses_the_batch_without_the_refusal_message_and_recovers() {
    for idempotent in [false, true] {
        for (stem, values) in BOTH {
            let topic = topic(&format!("{stem}-librdkafka"));
            let output = python("confluent", idempotent, &topic, values);
            assert_eq!(fates(&output, &topic), "+-----++");
            all_say_only(&output, "KafkaException", "MSG_SIZE_TOO_LARGE,val=10");
            assert_eq!((refused(&topic), loops(&topic)), (1.0, 0.0));
            is_in_log_and_api(&topic);
        }
    }
}

#[test]
fn kafka_python_loses_the_oversized_record_and_if_idempotent_everything_after_it() {
    let fates_of = [(false, "+++-++++"), (true, "+++-----")];
    at_once(&fates_of, |&(idempotent, expected)| {
        let guilty = topic("guilty-kafkapython");
        let output = python("kafka-python", idempotent, &guilty, ONE_GUILTY);
        assert_eq!(fates(&output, &guilty), expected);
        for (class, text) in failures(&output) {
            assert_eq!(class, "MessageSizeTooLargeError");
            assert!(text.contains(&our_text(&guilty)), "{text}");
        }
        is_in_log_and_api(&guilty);

        let whole = topic("whole-kafkapython");
        let output = python("kafka-python", idempotent, &whole, NONE_GUILTY);
        assert_eq!(fates(&output, &whole), "++++++++");
        assert!(refused(&whole) >= 1.0);
    });
}

#[test]
fn aiokafka_loses_the_batch_and_if_idempotent_everything_after_it() {
    let fates_of = [(false, "+-----++"), (true, "+-------")];
    at_once(&fates_of, |&(idempotent, expected)| {
        at_once(&BOTH, |&(stem, values)| {
            let topic = topic(&format!("{stem}-aiokafka"));
            let output = python("aiokafka", idempotent, &topic, values);
            assert_eq!(fates(&output, &topic), expected);
            let failures = failures(&output);
            for (class, text) in &failures[..5] {
                assert_eq!(*class, "MessageSizeTooLargeError");
                assert!(!text.contains("sizegate"), "Produce v7 has no text: {text}");
            }
            for (class, _) in &failures[5..] {
                assert_eq!(*class, "OutOfOrderSequenceNumber");
            }
            is_in_log_and_api(&topic);
        });
    });
}

#[test]
fn kafkajs_fails_the_whole_send_and_if_idempotent_silently_loses_a_later_record() {
    let send = |topic: &Topic, idempotent: bool, sends: &str| {
        Program::node("kafkajs.js")
            .arg("bootstrap", pair().1.bootstrap())
            .arg("topic", &topic.name)
            .arg("sends", sends)
            .arg("idempotent", idempotent)
            .run()
    };
    for (stem, sends) in [
        ("guilty", "0:100,0:100,0:3000,0:100,0:100;0:100"),
        ("whole", "0:500,0:500,0:500,0:500,0:500;0:100"),
    ] {
        let topic = topic(&format!("{stem}-kafkajs"));
        let output = send(&topic, false, sends);
        let refused = output.only("send", 0);
        assert_eq!(refused["code"], 10);
        let text = refused["text"].as_str().unwrap();
        assert!(!text.contains("sizegate"), "Produce v7 has no text: {text}");
        assert_eq!(output.only("send", 1)["ok"], true);
        assert_eq!(pair().0.latest_offset(&topic.name, 0), 1);
        is_in_log_and_api(&topic);
    }

    // The broker accepted partition 0 of the second send. kafkajs treats the whole send as failed
    // and reuses the sequence numbers of partition 0, so the broker discards the third send as a
    // duplicate.
    let two = topic("guilty-kafkajs");
    let output = send(&two, true, "0:100,1:100;0:100,1:3000;0:100");
    let fates = [0, 1, 2].map(|n| output.only("send", n)["ok"].clone());
    assert_eq!(fates, [true, false, true]);
    assert_eq!(
        pair().0.latest_offset(&two.name, 0),
        2,
        "only the first two sends are stored"
    );
    assert_eq!(pair().0.latest_offset(&two.name, 1), 1);
}

#[test]
fn franz_go_and_sarama_lose_the_batch_without_the_refusal_message_and_recover() {
    for (program, class, words) in [
        ("franz", "*fmt.wrapError", "MESSAGE_TOO_LARGE"),
        ("sarama", "sarama.KError", "Message was too large"),
    ] {
        for (stem, values) in BOTH {
            let topic = topic(&format!("{stem}-{program}"));
            let output = run(Program::go(program).arg("then", 100), &topic, values);
            assert_eq!(fates(&output, &topic), "-----+");
            all_say_only(&output, class, words);
            assert_eq!((refused(&topic), loops(&topic)), (1.0, 0.0));
            is_in_log_and_api(&topic);
        }
    }
}
