//! Tests that the remedy in a refusal names the cause, uses the client's own setting names, and
//! solves the problem. Clients that cannot handle an error message safely receive only the error
//! code.

use std::sync::OnceLock;

use serde_json::{Value, json};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_256_USER};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate,
    Topic, admin, batch, command, eventually, http,
};

fn pair() -> (&'static Kafka, &'static Sizegate) {
    static SIZEGATE: OnceLock<Sizegate> = OnceLock::new();
    let kafka = Kafka::shared(LATEST_KAFKA);
    let start = || {
        Sizegate::builder(&kafka.bootstrap())
            .yaml(
                "rules:\n\
                 - {name: r10, topics: ['r10-*'], limits: {record_bytes: 2000}}\n\
                 - {name: r44, topics: ['r44-*'], limits: {record_bytes: 2000}, error_code: POLICY_VIOLATION}\n\
                 - {name: r87, topics: ['r87-*'], limits: {record_bytes: 2000}, error_code: INVALID_RECORD}\n\
                 - {name: left, topics: ['left-*'], limits: {batch_bytes: none}}\n",
            )
            .listener("frame_bytes: 9MiB")
            .start()
    };
    (kafka, SIZEGATE.get_or_init(start))
}

/// Returns the message of a topic's latest refusal. The client, the log and the API all receive the
/// same message.
fn told(sizegate: &Sizegate, topic: &str) -> String {
    let listed = sizegate.json(&format!("/api/v1/refusals?topic={topic}"));
    let first = &listed["refusals"][0]["text"];
    first
        .as_str()
        .unwrap_or_else(|| panic!("{topic}: {listed}"))
        .to_owned()
}

fn field(text: &str, name: &str) -> Option<u64> {
    let (_, rest) = text.split_once(&format!(" {name}="))?;
    rest.split([' ', ']']).next()?.parse().ok()
}

/// librdkafka applications read the error string of each failed record. Up to version 2.16.0, that
/// string points into freed memory, so the application would read garbage. sizegate therefore sends
/// no error message to librdkafka. The broker does not send one for an oversized batch either.
#[test]
fn librdkafka_receives_the_error_code_of_a_refusal_without_a_message() {
    let (kafka, sizegate) = pair();
    let own = |stem: &str, configs: &[(&str, &str)]| kafka.topic(stem, 1, configs);
    let topics: Vec<(Topic, usize, i64)> = vec![
        (own("r10", &[]), 3_000, 10),
        (own("r44", &[]), 3_000, 44),
        (own("r87", &[]), 3_000, 87),
        (own("learned", &[("max.message.bytes", "2000")]), 3_000, 10),
        (own("left", &[("max.message.bytes", "2000")]), 3_000, 10),
        (own("frame", &[]), 9_600_000, 10),
    ];
    let sends = topics
        .iter()
        .map(|(topic, bytes, _)| format!("{}:{bytes}", topic.name));
    let sends = sends.collect::<Vec<_>>().join(",");
    let learned = &topics[3].0.name;
    let control = Program::python("errstr.py")
        .arg("bootstrap", kafka.bootstrap())
        .arg("sends", format!("{learned}:3000"))
        .arg("rounds", 1)
        .run();
    let control = &control.lines[0];
    assert_eq!(
        (&control["code"], &control["errstr"]),
        (&json!(10), &Value::Null)
    );
    for software in [
        vec![],
        vec![
            ("c.client.software.name", "confluent-kafka-dotnet"),
            ("c.client.software.version", "2.16.0"),
        ],
        vec![
            ("c.client.software.name", "orders-service"),
            ("c.client.software.version", "1.0-librdkafka-2.16.0"),
        ],
    ] {
        let mut program = Program::python("errstr.py")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("sends", &sends)
            .arg("rounds", 12);
        for (name, value) in &software {
            program = program.arg(name, value);
        }
        let seen = program.run();
        assert_eq!(seen.lines.len(), 12 * topics.len(), "{seen:?}");
        for (topic, _, code) in &topics {
            for line in seen.lines_where("topic", topic.name.as_str()) {
                assert_eq!(line["code"], *code, "{line}");
                // As with the broker, the error string is null, so the application falls back to
                // librdkafka's own text.
                assert_eq!(line["errstr"], Value::Null, "{software:?}: {line}");
            }
        }
    }
    // The full message is still available from sizegate.
    for (topic, _, _) in &topics {
        let whole = if topic.name.starts_with("left") {
            sizegate.log_line(&["sizegate forwarded a batch", &topic.name])
        } else {
            sizegate.log_line(&[&topic.name, "id="]);
            told(sizegate, &topic.name)
        };
        assert!(whole.contains(&topic.name), "{whole}");
    }
}

/// Sends the same batch under different client software names.
#[test]
fn the_error_message_is_sent_only_to_clients_that_handle_it_safely() {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("r87", 1, &[]);
    for (software, version, has_text) in [
        ("apache-kafka-java", "4.3.0", true),
        ("librdkafka", "2.16.0", false),
        ("confluent-kafka-python", "2.16.1-rdkafka-2.16.0", false),
        ("kgo", "v1.22.0", true),
    ] {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.api_versions(software, version);
        let records = batch([Record::random(3_000, 1)]).build();
        let responses = connection.produce(9, -1, &[Part::new(&topic, records)]);
        assert_eq!(responses[0].code, 87, "{software}");
        assert_eq!(
            responses[0].text.is_some(),
            has_text,
            "{software}: {responses:?}"
        );
        assert_eq!(responses[0].record_errors, [(0, None)], "{software}");
    }
}

fn produce(
    sizegate: &Sizegate,
    topic: &Topic,
    client_id: &str,
    records: impl Into<bytes::Bytes>,
) -> String {
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.client_id = Some(client_id.to_owned());
    let responses = connection.produce(9, -1, &[Part::new(topic, records.into())]);
    assert_eq!(responses[0].code, 10, "{responses:?}");
    let text = told(sizegate, &topic.name);
    assert_eq!(
        responses[0].text.as_ref(),
        Some(&text),
        "the client and the API must get the same message"
    );
    text
}

fn hex(bytes: usize) -> Vec<u8> {
    let noise = sizegate_test_support::batch::random(bytes, 7);
    noise
        .iter()
        .map(|byte| b"0123456789abcdef"[usize::from(byte & 15)])
        .collect()
}

#[test]
fn the_remedy_depends_on_whether_compression_shrank_or_grew_the_batch() {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("codec", 1, &[]);
    // Compression shrinks the value by at most half, so the batch still exceeds the limit.
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd, Codec::Snappy] {
        let built = batch([Record::value(hex(2_600_000))]).codec(codec);
        let uncompressed = built.uncompressed_bytes() as u64;
        let records = built.build();
        let wire = records.len() as u64;
        assert!(wire > 1_048_588, "{codec}: {wire}");
        let text = produce(sizegate, &topic, "app", records);
        let known = field(&text, "uncompressed_bytes");
        assert!(known.is_none_or(|bytes| bytes == uncompressed), "{text}");
        let least = field(&text, "uncompressed_at_least_bytes");
        assert!(
            least.is_none_or(|bytes| bytes >= wire && bytes <= uncompressed),
            "{text}"
        );
        assert!(text.contains("is already compressed with"), "{text}");
        assert!(
            !text.contains("enable compression"),
            "the batch is already compressed: {text}"
        );
        assert!(
            text.contains("Send smaller records, or set max.message.bytes on the topic."),
            "{text}"
        );
    }
    // Random data grows when it is compressed. These batches would fit uncompressed.
    for (codec, bytes) in [
        (Codec::Gzip, 1_048_450),
        (Codec::Lz4, 1_048_512),
        (Codec::Zstd, 1_048_512),
        (Codec::Snappy, 1_048_512),
    ] {
        let built = batch([Record::random(bytes, 3)]).codec(codec);
        let uncompressed = built.uncompressed_bytes();
        let records = built.build();
        assert!(
            records.len() > 1_048_588 && uncompressed <= 1_048_588,
            "{codec}"
        );
        let text = produce(sizegate, &topic, "app", records);
        let said = format!(
            "{codec} made the batch larger: uncompressed, it is {} bytes and would fit.",
            grouped(uncompressed)
        );
        assert!(text.contains(&said), "{said}: {text}");
        assert!(
            text.contains("Disable compression in the producer, or "),
            "{text}"
        );
    }
    // The batch is too large and is not compressed.
    let text = produce(
        sizegate,
        &topic,
        "app",
        batch([Record::random(1_100_000, 3)]).build(),
    );
    assert!(
        text.contains("The batch is not compressed (codec=none).")
            && text.contains("enable compression"),
        "{text}"
    );
    let text = produce(
        sizegate,
        &topic,
        "kgo",
        batch([Record::random(1_100_000, 3)]).build(),
    );
    assert!(
        text.contains("or franz-go skipped it because the data did not shrink"),
        "{text}"
    );
}

fn grouped(number: usize) -> String {
    let digits: Vec<char> = number.to_string().chars().rev().collect();
    let groups: Vec<String> = digits
        .chunks(3)
        .map(|group| group.iter().collect())
        .collect();
    groups.join(",").chars().rev().collect()
}

#[test]
fn a_refusal_names_the_oversized_record_and_says_if_not_all_records_were_measured() {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("among", 1, &[]);
    let small = |n: usize| (0..n).map(|seed| Record::random(900, seed as u64));
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Zstd,
        Codec::Lz4,
        Codec::Snappy,
    ] {
        let records = small(20)
            .chain([Record::random(1_100_000, 99)])
            .chain(small(5));
        let text = produce(sizegate, &topic, "app", batch(records).codec(codec).build());
        assert!(text.contains("number 21 of 26 (1,100,0"), "{codec}: {text}");
        assert!(
            text.contains("Send smaller records") && !text.contains("producer's batch size"),
            "{text}"
        );
        // The batch is too large, but no single record is.
        let text = produce(
            sizegate,
            &topic,
            "app",
            batch(small(1_300)).codec(codec).build(),
        );
        assert!(
            text.contains("No single record is too large (the largest of 1,300 is 91"),
            "{text}"
        );
        assert!(text.contains("Lower the producer's batch size"), "{text}");
        // sizegate decompresses only a limited amount to build a refusal message, and this batch is
        // far larger than that.
        if codec != Codec::None {
            let text = produce(
                sizegate,
                &topic,
                "app",
                batch(small(8_000)).codec(codec).build(),
            );
            assert!(text.contains("Not all records were measured"), "{text}");
            assert!(
                text.contains("Lower the producer's batch size")
                    && text.contains("shrink any record that is too large on its own"),
                "{text}"
            );
        }
    }
    // A record's size is known from its length prefix, even if sizegate does not decompress the
    // whole record.
    let huge = [Record::random(900, 1), Record::random(6_000_000, 2)];
    let text = produce(
        sizegate,
        &topic,
        "app",
        batch(huge).codec(Codec::Gzip).build(),
    );
    assert!(
        text.contains("the largest measured is number 2 of 2 (6,000,0"),
        "{text}"
    );
}

#[test]
fn a_refusal_mentions_headers_only_if_the_record_would_fit_without_them() {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("traced", 1, &[]);
    // The batch exceeds the limit by about 3,900 bytes, so it would fit without its 4,000 bytes of
    // headers.
    let record = Record::random(1_048_400, 1).header("trace", vec![b'x'; 3_995]);
    let text = produce(sizegate, &topic, "app", batch([record]).build());
    assert!(text.contains("headers account for 4,000 bytes."), "{text}");
    assert!(text.contains("Send fewer or shorter headers"), "{text}");
    let record = Record::random(1_060_000, 1).header("trace", vec![b'x'; 3_995]);
    let text = produce(sizegate, &topic, "app", batch([record]).build());
    assert!(
        !text.contains("headers"),
        "the record would not fit even without its headers: {text}"
    );
    // The same advice is given when a rule's record limit causes the refusal.
    let guarded = kafka.topic("r10", 1, &[]);
    let record = Record::random(1_960, 1).header("t", vec![b'x'; 38]);
    let text = produce(sizegate, &guarded, "app", batch([record]).build());
    assert!(
        text.contains("headers account for 39 bytes.")
            && text.contains("Send fewer or shorter headers"),
        "{text}"
    );
}

#[test]
fn a_remedy_uses_the_setting_names_of_the_clients_library() {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("called", 1, &[("max.message.bytes", "5000")]);
    let many = || batch((0..10).map(|seed| Record::random(900, seed))).build();
    for (client_id, words) in [
        (
            "kafkajs",
            "Split the messages over more send() calls, enable compression, or raise",
        ),
        ("aiokafka-producer-1", "Lower the producer's max_batch_size"),
        ("sarama", "Set the producer's Flush.MaxMessages"),
        ("kgo", "Lower the producer's ProducerBatchMaxBytes"),
        (
            "orders",
            "Lower the producer's batch size, enable compression",
        ),
    ] {
        let text = produce(sizegate, &topic, client_id, many());
        assert!(text.contains(words), "{client_id}: {text}");
    }
}

/// The broker refuses a batch with a wrong record count. Size is not the cause, so sizegate
/// forwards that error unchanged.
#[test]
fn a_brokers_refusal_of_a_malformed_batch_is_not_reported_as_a_size_error() {
    let (kafka, sizegate) = pair();
    let plain = kafka.topic("broken", 1, &[]);
    let limited = kafka.topic("broken", 1, &[("max.decompressed.message.bytes", "2000")]);
    for codec in [Codec::Gzip, Codec::Zstd, Codec::Lz4, Codec::Snappy] {
        let broken = || batch([Record::filled(500)]).codec(codec).count(2).build();
        for topic in [&plain, &limited] {
            let told = |address: String| {
                let responses =
                    Connection::open(address).produce(9, -1, &[Part::new(topic, broken())]);
                (responses[0].code, responses[0].text.clone())
            };
            assert_eq!(
                told(sizegate.bootstrap()),
                told(kafka.bootstrap()),
                "{codec}"
            );
        }
        let large = batch([Record::filled(3_000)]).codec(codec).build();
        let responses =
            Connection::open(sizegate.bootstrap()).produce(9, -1, &[Part::new(&limited, large)]);
        let text = responses[0].text.as_deref().unwrap_or_default();
        assert_eq!(responses[0].code, 87);
        assert!(
            text.contains("max.decompressed.message.bytes (2,000)"),
            "{codec}: {responses:?}"
        );
    }
}

fn java(sizegate: &Sizegate, cases: &[String]) -> sizegate_test_support::programs::Output {
    let mut program =
        Program::java("SendCases", LATEST_KAFKA).arg("bootstrap", sizegate.bootstrap());
    for (at, case) in cases.iter().enumerate() {
        program = program.arg(&format!("case.{at}"), case);
    }
    program.run()
}

/// Applies the remedy from each refusal and sends again.
#[test]
fn following_a_refusals_remedy_gets_the_record_accepted() {
    let (kafka, sizegate) = pair();
    let topic = kafka.topic("followed", 1, &[]);
    let name = &topic.name;
    let guarded = kafka.topic("r10", 1, &[]);
    let larger = "max.request.size=8388608";
    // Each entry has a case that is refused, the expected remedy, and the same case with that
    // remedy applied.
    let pairs = [
        (
            format!("{name}|1500000|||1|hex|{larger}"),
            "enable compression",
            format!("{name}|1500000|||1|hex|{larger},compression.type=gzip"),
        ),
        (
            format!("{name}|1048450|||1|random|{larger},compression.type=gzip"),
            "Set compression.type=none in the producer, or ",
            format!("{name}|1048450|||1|random|{larger},compression.type=none"),
        ),
        (
            format!("{name}|1048400||1x5:3995|1|random|{larger}"),
            "Send fewer or shorter headers",
            format!("{name}|1048400|||1|random|{larger}"),
        ),
        (
            format!("{}|1960||1x1:38|1|random|", guarded.name),
            "Send fewer or shorter headers",
            format!("{}|1960|||1|random|", guarded.name),
        ),
        (
            format!("{}|3000|||1|random|", guarded.name),
            "Send smaller records",
            format!("{}|1500|||1|random|", guarded.name),
        ),
    ];
    let cases: Vec<String> = pairs
        .iter()
        .flat_map(|(refused, _, mended)| [refused.clone(), mended.clone()])
        .collect();
    let seen = java(sizegate, &cases);
    for (at, (refused, says, mended)) in pairs.iter().enumerate() {
        let line = seen.only("case", 2 * at);
        assert_eq!(line["ok"], false, "{refused}");
        assert!(
            line["text"].as_str().unwrap().contains(says),
            "{says}: {line}"
        );
        let line = seen.only("case", 2 * at + 1);
        assert_eq!(line["ok"], true, "{mended}: {line}");
    }
    // librdkafka and kafkajs never split a batch, so their remedy is to send fewer records per
    // batch.
    let many = kafka.topic("followed", 1, &[("max.message.bytes", "10000")]);
    let confluent = |more: &[(&str, &str)]| {
        let mut program = Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &many.name)
            .arg("values", ["1000"; 15].join(","))
            .arg("together", true);
        for (key, value) in more {
            program = program.arg(key, value);
        }
        program.run().lines_where("ok", true).len()
    };
    assert_eq!(confluent(&[]), 0);
    let text = told(sizegate, &many.name);
    assert!(
        text.contains("Lower the producer's batch.size, enable compression, or raise"),
        "{text}"
    );
    assert_eq!(confluent(&[("c.batch.size", "5000")]), 15);
    let kafkajs = |sends: &str| {
        let seen = Program::node("kafkajs.js")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &many.name)
            .arg("sends", sends)
            .run();
        seen.lines_where("ok", false).len()
    };
    assert_eq!(kafkajs("0:6000,0:6000"), 1);
    let text = told(sizegate, &many.name);
    assert!(
        text.contains("Split the messages over more send() calls") && !text.contains("batch.size"),
        "{text}"
    );
    assert_eq!(kafkajs("0:6000;0:6000"), 0);
    // The other remedy in the message, raising the topic's `max.message.bytes`, also works.
    kafka.alter_topic_config(&many.name, &[("max.message.bytes", Some("20000"))]);
    assert_eq!(kafkajs("0:6000,0:6000"), 0);
}

/// Sends a record that exceeds the limits of a topic, of its dead-letter topic and of that topic's
/// writer. Then follows the message: gives it to `explain`, and makes the changes in their order,
/// each through sizegate.
#[test]
fn following_a_refusal_in_a_default_family_gets_the_record_accepted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("payments", 1, &[]).name;
    let dead_letters = kafka.create_topic(&format!("{main}-dlt"), 1, 1, &[]).name;
    let family = |writer: &str| {
        format!(
            "families: {{members: [{{main: {main}, dead_letter: [{dead_letters}], {writer}}}]}}"
        )
    };
    let send = |sizegate: &Sizegate, bytes: usize| {
        let case = format!("{main}|{bytes}|||1|random|max.request.size=3000000");
        java(sizegate, &[case]).only("case", 0).clone()
    };
    let mut sizegate = Sizegate::start(kafka, &family(""));
    assert_eq!(send(&sizegate, 950_000)["ok"], true);
    let refused = send(&sizegate, 2_000_000);
    let text = refused["text"].as_str().unwrap();
    let advice = "Send smaller records. To allow this size, an administrator can run sizegate explain --error with this message.";
    assert!(text.contains(advice) && !text.contains("raise"), "{text}");

    let cluster = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n",
        kafka.bootstrap()
    );
    let arguments = ["explain", "--error", text, "--output", "json"];
    let answer = command::sizegate(&arguments, &(cluster + &family(""))).json();
    for change in answer["changes"].as_array().unwrap() {
        let paste = change["paste"].as_str().unwrap();
        match change["kind"].as_str().unwrap() {
            "topic" => {
                let (_, bytes) = paste.split_once("max.message.bytes=").unwrap();
                let topic = change["name"].as_str().unwrap();
                let configs = [("max.message.bytes", Some(bytes))];
                admin::alter_topic_config(&sizegate.bootstrap(), topic, &configs);
            }
            "family" => sizegate = Sizegate::start(kafka, &family(paste)),
            kind => assert!(["member_producer", "members"].contains(&kind), "{change}"),
        }
    }
    // The broker processes metadata changes in order, so it enforces the new limits once this topic
    // exists.
    kafka.topic("next", 1, &[]);
    assert_eq!(send(&sizegate, 2_000_000)["ok"], true, "{answer:#}");
}

/// Returns the response of the explain API, or `None` if the proxy does not know the topic yet.
fn explained(sizegate: &Sizegate, question: &Value) -> Option<Value> {
    let (status, body) = http::request(
        sizegate.admin(),
        "POST",
        "/api/v1/explain",
        &question.to_string(),
    )
    .unwrap();
    assert!([200, 404].contains(&status), "{body}");
    (status == 200).then(|| serde_json::from_str(&body).unwrap())
}

/// Applies the settings that `explain` advises, exactly as it prints them.
#[test]
fn applying_the_settings_that_explain_advises_gets_the_record_accepted() {
    let (kafka, sizegate) = pair();
    let command = |step: usize, question: &Value| {
        eventually(HANG_TIMEOUT, "explain knows the topic", || {
            let response = explained(sizegate, question)?;
            response["remedy"][step]["command"]
                .as_str()
                .map(str::to_owned)
        })
    };
    let topic = kafka.topic("told", 1, &[("max.message.bytes", "9000000")]);
    let name = &topic.name;
    // Follow the advice for the client's own limits.
    let own = command(0, &json!({"topic": name, "value_bytes": 2_000_000}));
    assert!(own.starts_with("max.request.size="), "{own}");
    let memory = command(
        0,
        &json!({"topic": name, "value_bytes": 3_000_000, "max_request_size": 8_000_000, "buffer_memory": 2_000_000}),
    );
    assert!(memory.starts_with("buffer.memory="), "{memory}");
    let both = command(
        0,
        &json!({"topic": name, "value_bytes": 5_000_000, "buffer_memory": 4_000_000}),
    );
    assert_eq!(both.lines().count(), 2, "{both}");
    let seen = java(
        sizegate,
        &[
            format!("{name}|2000000|||1|random|max.request.size=1048576"),
            format!("{name}|2000000|||1|random|{own}"),
            format!("{name}|3000000|||1|random|max.request.size=8000000,buffer.memory=2000000"),
            format!("{name}|3000000|||1|random|max.request.size=8000000,{memory}"),
            format!("{name}|5000000|||1|random|{}", both.replace('\n', ",")),
        ],
    );
    let fates: Vec<bool> = (0..5)
        .map(|at| seen.only("case", at)["ok"] == true)
        .collect();
    assert_eq!(fates, [false, true, false, true, true], "{seen:?}");
    let own = command(
        0,
        &json!({"topic": name, "value_bytes": 1_500_000, "client": "librdkafka"}),
    );
    let (setting, needed) = own.split_once('=').unwrap();
    assert_eq!(setting, "message.max.bytes");
    let needed: usize = needed.parse().unwrap();
    for (most, is_sent) in [(1_000_000, false), (needed, true)] {
        let seen = Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", name)
            .arg("values", "1500000")
            .arg("max", most)
            .run();
        assert_eq!(seen.only("record", 0)["ok"], is_sent, "{seen:?}");
    }
    // Follow the advice for the topic's limits. Each attempt sends all three cases from a single
    // Java process.
    let keys = [
        (
            "max.message.bytes",
            vec![("max.message.bytes", "2000")],
            3_000,
            "random",
        ),
        (
            "segment.bytes",
            vec![
                ("max.message.bytes", "9000000"),
                ("segment.bytes", "1048576"),
            ],
            2_000_000,
            "random",
        ),
        (
            "max.decompressed.message.bytes",
            vec![("max.decompressed.message.bytes", "2000")],
            3_000,
            "a",
        ),
    ];
    let topics = keys
        .each_ref()
        .map(|(_, configs, ..)| kafka.topic("told", 1, configs));
    let codec = |content: &str| if content == "a" { "gzip" } else { "none" };
    let cases: Vec<String> = keys
        .iter()
        .zip(&topics)
        .map(|((_, _, value, content), topic)| {
            format!(
                "{}|{value}|||1|{content}|max.request.size=8000000,compression.type={}",
                topic.name,
                codec(content)
            )
        })
        .collect();
    let fates = || {
        let seen = java(sizegate, &cases);
        [0, 1, 2].map(|at| seen.only("case", at)["ok"] == true)
    };
    assert_eq!(fates(), [false; 3]);
    let needed: Vec<usize> = keys
        .iter()
        .zip(&topics)
        .map(|((key, _, value, content), topic)| {
            let mut question =
                json!({"topic": topic.name, "value_bytes": value, "max_request_size": 8_000_000});
            if *content == "a" {
                question["compressed_bytes"] = json!(150);
            }
            let line = command(1, &question);
            let (_, rest) = line
                .split_once(&format!("{key}="))
                .unwrap_or_else(|| panic!("{key}: {line}"));
            rest.split(|c: char| !c.is_ascii_digit())
                .next()
                .unwrap()
                .parse()
                .unwrap()
        })
        .collect();
    for (((key, ..), topic), needed) in keys.iter().zip(&topics).zip(&needed) {
        kafka.alter_topic_config(&topic.name, &[(key, Some(&needed.to_string()))]);
    }
    // A broker reports a new setting before it enforces it. It processes metadata changes in order,
    // so create another topic: once that topic exists, the earlier changes are in effect.
    kafka.topic("next", 1, &[]);
    assert_eq!(fates(), [true; 3], "{needed:?}");
    // For a batch of many small records, `explain` advises a smaller `batch.size` in the producer.
    let topic = kafka.topic("told", 1, &[("max.message.bytes", "10000")]);
    let question =
        json!({"topic": topic.name, "value_bytes": 1_000, "records": 15, "client": "librdkafka"});
    let response = eventually(HANG_TIMEOUT, "explain knows the topic", || {
        let response = explained(sizegate, &question)?;
        (response["passes"] == false).then_some(response)
    });
    let verdict = response["verdict"].as_str().unwrap();
    let step = &response["remedy"][0];
    assert!(
        verdict.contains("No single record is too large"),
        "{verdict}"
    );
    assert_eq!(step["command"], "batch.size=9000", "{step}");
}

#[test]
fn explain_does_not_vouch_for_records_that_a_refusal_did_not_measure() {
    use sizegate_test_support::{Record, batch, command};
    let kafka = Kafka::shared(sizegate_test_support::LATEST_KAFKA);
    let topic = kafka.topic("unmeasured", 1, &[]);
    let limits = "limits: {uncompressed_bytes: 1MiB}";
    let sizegate = Sizegate::start(kafka, limits);
    let records = std::iter::repeat_n(400, 12_000)
        .chain([3_000_000])
        .map(Record::filled);
    let part = Part::new(
        &topic,
        batch(records)
            .codec(sizegate_protocol::vocabulary::Codec::Lz4)
            .build(),
    );
    let refusal = Connection::open(sizegate.node(1))
        .produce(9, -1, &[part])
        .remove(0)
        .text
        .unwrap();
    assert!(
        refusal.contains("Not all records were measured"),
        "{refusal}"
    );
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{limits}",
        kafka.bootstrap()
    );
    let answer =
        command::sizegate(&["explain", "--error", &refusal, "--output", "json"], &yaml).json();
    assert!(
        !answer.to_string().contains("No single record")
            && answer.to_string().contains("may be much larger"),
        "{answer:#}"
    );
}

/// In this test, sizegate has no permission to read the broker's settings, so it does not know
/// `socket.request.max.bytes`.
#[test]
fn a_broker_disconnect_on_a_large_produce_is_logged_once_with_the_request_size() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    }
    .property(
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    )
    .property("super.users", "User:ANONYMOUS")
    .property("socket.request.max.bytes", "500000");
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let topic = kafka.create_topic("large", 1, 1, &[]);
    let (username, password) = SCRAM_256_USER;
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: SCRAM-SHA-256, username: {username}, password: {password}}}}}"
        ))
        .start();
    let close_on = |bytes: usize| {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
        let records = batch([Record::random(bytes, 1)]).build();
        connection.send_produce(9, -1, &[Part::new(&topic, records)]);
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    };
    for _ in 0..20 {
        close_on(600_000);
    }
    let line = sizegate.log_line(&["socket.request.max.bytes", "request_bytes="]);
    let bytes: u64 = field(&line, "request_bytes").unwrap();
    assert!((600_000..601_000).contains(&bytes), "{line}");
    let lines = sizegate.log();
    let lines = lines
        .lines()
        .filter(|line| line.contains("request_bytes="))
        .count();
    assert_eq!(
        lines,
        1,
        "the warning must be logged at most once a minute: {}",
        sizegate.log()
    );
}
