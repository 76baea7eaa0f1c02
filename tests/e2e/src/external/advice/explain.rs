//! Tests that `sizegate explain` predicts what a real broker and a real Java client do, and that
//! the HTTP API gives the same answers as the command.

pub(crate) mod changes;
mod errors;

use serde_json::{Value, json};
use sizegate_test_support::command::CommandOutput;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, command, http};

const MIB: u64 = 1 << 20;

fn yaml(kafka: &Kafka, more: &str) -> String {
    let servers: Vec<String> = kafka.bootstrap().split(',').map(str::to_owned).collect();
    format!(
        "cluster: {{bootstrap_servers: [{}]}}\n{more}\n",
        servers.join(", ")
    )
}

fn run(kafka: &Kafka, topic: &str, arguments: &[String]) -> CommandOutput {
    let arguments: Vec<&str> = ["explain", topic]
        .into_iter()
        .chain(arguments.iter().map(String::as_str))
        .collect();
    command::sizegate(&arguments, &yaml(kafka, ""))
}

/// Sends records of several sizes through sizegate with a real Java producer, and compares each
/// result with the verdict of `explain`.
#[test]
fn explain_predicts_which_layer_refuses_a_java_producers_record() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let wide = kafka.topic("foretold", 1, &[("max.message.bytes", "2097152")]);
    let plain = kafka.topic("foretold", 1, &[]);
    let segment = kafka.topic(
        "foretold",
        1,
        &[
            ("max.message.bytes", "2097152"),
            ("segment.bytes", "1048576"),
        ],
    );
    let uncompressed = kafka.topic("foretold", 1, &[("compression.type", "uncompressed")]);
    for (topic, max_request_size, codec, sizes) in [
        (&plain, MIB, "none", vec![1_048_489, 1_048_490, 2_000_000]),
        (&plain, 8 * MIB, "none", vec![1_048_516, 1_048_517]),
        (&wide, 8 * MIB, "none", vec![2_097_078, 2_097_079]),
        (&segment, 8 * MIB, "none", vec![1_048_502, 1_048_505]),
        (&uncompressed, 8 * MIB, "gzip", vec![900_000, 1_880_000]),
    ] {
        let values: Vec<String> = sizes.iter().map(u64::to_string).collect();
        let sent = Program::java("SendSizes", kafka.version())
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("values", values.join(","))
            .arg("content", if codec == "none" { "random" } else { "a" })
            .arg("p.max.request.size", max_request_size)
            .arg("p.compression.type", codec)
            .run();
        for bytes in sizes {
            let mut arguments = vec![
                "--output=json".to_owned(),
                format!("--value-bytes={bytes}"),
                format!("--max-request-size={max_request_size}"),
            ];
            if codec != "none" {
                // A value that repeats one letter compresses to about 2,000 bytes at most.
                arguments.push("--compressed-bytes=2000".to_owned());
            }
            let foretold = run(kafka, &topic.name, &arguments);
            let seen = sent.only("value_bytes", bytes);
            let text = seen["text"].as_str().unwrap_or_default();
            let by = match (seen["ok"].as_bool(), seen["local"].as_bool()) {
                (Some(true), _) => Value::Null,
                (_, Some(true)) => json!("client"),
                _ if text.starts_with("sizegate refused ") => json!("sizegate"),
                _ => json!("broker"),
            };
            assert_eq!(
                foretold.json()["refused_by"],
                by,
                "{} {bytes}: {seen}\n{foretold:?}",
                topic.name
            );
            assert_eq!(foretold.code, i32::from(by != Value::Null), "{foretold:?}");
        }
    }
}

#[test]
fn explain_reports_an_unknown_topic_an_impossible_size_and_an_unreachable_cluster() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let absent = run(kafka, "no-such-topic", &[]);
    assert_eq!((absent.code, absent.out.as_str()), (2, ""));
    assert!(
        absent
            .err
            .contains("the cluster has no topic no-such-topic"),
        "{absent:?}"
    );
    let impossible = run(kafka, "orders", &["--value-bytes=3000000000".to_owned()]);
    assert_eq!(impossible.code, 64, "{impossible:?}");
    let nobody = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n";
    let down = command::sizegate(&["explain", "orders"], nobody);
    assert_eq!(down.code, 2, "{down:?}");
    assert!(
        down.err
            .contains("the cluster could not be read: connect 127.0.0.1:1"),
        "{down:?}"
    );
}

#[test]
fn the_explain_api_matches_the_command_and_rejects_invalid_requests() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("http", 1, &[("max.message.bytes", "65536")]);
    let sizegate = Sizegate::start(kafka, "");
    let ask =
        |body: &str| http::request(sizegate.admin(), "POST", "/api/v1/explain", body).unwrap();
    let question = json!({"topic": topic.name, "value_bytes": 65_465}).to_string();
    let found = sizegate_test_support::eventually(
        std::time::Duration::from_mins(1),
        "the topic is known",
        || {
            let (status, body) = ask(&question);
            assert_eq!(status, 200, "{body}");
            let found: Value = serde_json::from_str(&body).unwrap();
            (found["limits"][0]["limit_bytes"] == 65_536).then_some(found)
        },
    );
    assert_eq!(found["refused_by"], "sizegate", "{found:#}");
    let chain = found["limits"][0]["chain"].as_array().unwrap();
    assert!(
        chain
            .iter()
            .any(|part| part["bytes"] == 65_536 && part["role"] == "in force"),
        "{chain:?}"
    );
    assert!(
        chain
            .iter()
            .any(|part| part["bytes"] == 1_048_588 && part["role"] == "overridden"),
        "{chain:?}"
    );
    let printed = run(
        kafka,
        &topic.name,
        &["--output=json".to_owned(), "--value-bytes=65465".to_owned()],
    );
    assert_eq!(printed.json()["verdict"], found["verdict"]);

    // The API and the command read a size with the same result.
    for size in [
        "64KiB", "70,000", "1.5 MiB", "0", "200.000", "1m", "1,5", "-1", "many",
    ] {
        let printed = run(
            kafka,
            &topic.name,
            &["--output=json".to_owned(), format!("--value-bytes={size}")],
        );
        let (status, body) = ask(&json!({"topic": topic.name, "value_bytes": size}).to_string());
        let found: Value = serde_json::from_str(&body).unwrap();
        if printed.code == 64 {
            assert_eq!(
                (status, &found["field"]),
                (400, &json!("value_bytes")),
                "{size}"
            );
        } else {
            assert_eq!(
                (status, &found["record"]),
                (200, &printed.json()["record"]),
                "{size}"
            );
        }
    }

    for (body, status, words) in [
        ("", 400, "EOF"),
        ("{", 400, "EOF"),
        ("{}", 400, "topic"),
        (
            r#"{"topic": "orders", "colour": 1}"#,
            400,
            "unknown field `colour`",
        ),
        (
            r#"{"topic": "orders", "value_bytes": -1}"#,
            400,
            "value_bytes",
        ),
        (
            r#"{"topic": "orders", "value_bytes": 3000000000}"#,
            400,
            "the maximum size of a record",
        ),
    ] {
        let (found, response) = ask(body);
        assert_eq!(found, status, "{body}: {response}");
        assert!(response.contains(words), "{body}: {response}");
    }
    let (status, _) = ask(&format!(r#"{{"topic": "{}"}}"#, "a".repeat(10_000)));
    assert_eq!(status, 400);
    let (status, _) = sizegate.get("/api/v1/explain");
    assert_eq!(status, 405, "the endpoint must require POST");
    // The response for an unknown topic says that the topic does not exist.
    let (status, body) = ask(r#"{"topic": "no-such-topic", "value_bytes": 10}"#);
    assert_eq!(status, 404, "{body}");
    assert_eq!(
        serde_json::from_str::<Value>(&body).unwrap(),
        json!({"error": "the cluster has no topic no-such-topic", "field": "topic"})
    );
}

/// The dead-letter topic has the broker's default limit, so the main topic's effective limit is
/// that default minus the headroom.
#[test]
fn the_explain_api_and_the_command_apply_the_same_family_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("kept", 1, &[("max.message.bytes", "5000000")]);
    let dead = kafka.topic("kept-dead", 1, &[]);
    let families = format!(
        "families: {{headroom: 64KiB, members: [{{main: {}, dead_letter: [{}], alignment: enforce}}]}}\n",
        main.name, dead.name
    );
    let sizegate = Sizegate::start(kafka, &families);
    let question = json!({"topic": main.name, "value_bytes": 1_000_000}).to_string();
    let printed = command::sizegate(
        &[
            "explain",
            &main.name,
            "--output=json",
            "--value-bytes=1000000",
        ],
        &yaml(kafka, &families),
    );
    let printed = printed.json();
    assert_eq!(printed["limits"][0]["limit_bytes"], 983_052, "{printed:#}");
    sizegate_test_support::eventually(
        std::time::Duration::from_mins(1),
        "the API gives the same verdict as the command",
        || {
            let (_, body) =
                http::request(sizegate.admin(), "POST", "/api/v1/explain", &question).unwrap();
            let found: Value = serde_json::from_str(&body).unwrap();
            let is_same = found["limits"][0]["limit_bytes"] == 983_052
                && found["verdict"] == printed["verdict"];
            is_same.then_some(())
        },
    );
}

/// Each fixture contains the same 20 KB record, as the Java producer sent it with one codec. The
/// tolerance is wide enough for two implementations of the same codec to differ, but narrow enough
/// to detect a wrong codec.
#[test]
fn explain_compresses_a_record_from_files_to_about_the_java_producers_size() {
    use kafka_protocol::records::RecordBatchDecoder;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("explain-file", 1, &[]).name;
    let yaml = format!(
        "cluster: {{bootstrap_servers: [{:?}]}}\n",
        kafka.bootstrap()
    );
    let read = |codec: &str| {
        let file = format!("tests/data/batches/java-4.3.0-{codec}-one-json-20000.bin");
        std::fs::read(sizegate_test_support::programs::repo().join(file)).unwrap()
    };
    let mut plain = bytes::Bytes::from(read("none"));
    let record = RecordBatchDecoder::decode(&mut plain)
        .unwrap()
        .records
        .remove(0);
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let value = path("value");
    let key = path("key");
    std::fs::write(&value, record.value.unwrap()).unwrap();
    std::fs::write(&key, record.key.unwrap()).unwrap();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let arguments = [
            "explain",
            &topic,
            "--value-file",
            &value,
            "--key-file",
            &key,
            "--compression",
            codec,
            "--output",
            "json",
        ];
        let ran = command::sizegate(&arguments, &yaml);
        assert_eq!(ran.code, 0, "{ran:?}");
        let found = ran.json()["record"]["batch_bytes"].as_u64().unwrap();
        let java = read(codec).len() as u64;
        let most = if codec == "none" { 0 } else { java / 5 };
        assert!(found.abs_diff(java) <= most, "{codec}: {found} for {java}");
    }
    let nowhere = ["explain", &topic, "--value-file", "/nowhere/at/all"];
    let missing = command::sizegate(&nowhere, &yaml);
    assert_eq!(missing.code, 64, "{missing:?}");
    assert!(missing.err.contains("/nowhere/at/all"), "{missing:?}");
}
