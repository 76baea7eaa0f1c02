//! Tests `explain --error` and `explain --proxy`. Also tests that `explain` says which information
//! it lacks.

use std::io::Write as _;
use std::process::{Command, Stdio};

use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, command, http,
};

/// Runs `explain` without a configuration, and returns the exit code and the output as one line.
fn explain(arguments: &[&str], input: &str) -> (i32, String) {
    let mut command = Command::new(program());
    command
        .arg("explain")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (
        output.status.code().unwrap(),
        text.split_whitespace().collect::<Vec<_>>().join(" "),
    )
}

fn assert_says(output: (i32, String), expected: i32, phrases: &[&str]) {
    let (code, text) = output;
    assert!(
        code == expected && phrases.iter().all(|phrase| text.contains(phrase)),
        "{code}: {text}"
    );
}

#[test]
fn explain_derives_every_required_change_from_a_refusal_that_names_every_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("pasted", 1, &[]);
    let rules = format!(
        "rules: [{{name: small, topics: [{}], limits: {{record_bytes: 256KiB}}}}]",
        topic.name
    );
    let sizegate = Sizegate::start(kafka, &rules);
    let part = Part::new(&topic, batch([Record::random(5_000_000, 1)]).build());
    let refusal = Connection::open(sizegate.node(1))
        .produce(9, -1, &[part])
        .remove(0)
        .text
        .unwrap();
    assert!(
        refusal.contains("the broker's message.max.bytes")
            && refusal.contains("record_bytes of \"small\" (262,144)"),
        "{refusal}"
    );

    let raise_topic = "--add-config max.message.bytes=5767168";
    assert_says(
        explain(&["--error", "-"], &refusal),
        1,
        &[
            "sizegate refused the record",
            "To list the steps",
            "--proxy",
        ],
    );
    let proxy = format!("http://{}", sizegate.admin());
    let line = sizegate.log_line(&["sizegate refused", &topic.name]);
    for error in [&refusal, &line] {
        assert_says(
            explain(&["--error", error, "--proxy", &proxy], ""),
            1,
            &[raise_topic, "rule \"small\": limits: record_bytes: 5632KiB"],
        );
    }
    assert_says(
        explain(
            &[
                &topic.name,
                "--error",
                "MESSAGE_TOO_LARGE",
                "--proxy",
                &proxy,
            ],
            "",
        ),
        1,
        &["The latest refusal", raise_topic, "record_bytes: 5632KiB"],
    );
    let (_, details) = explain(&["--error", &refusal, "--proxy", &proxy, "--details"], "");
    assert!(!details.contains("as given"), "{details}");
    let body = serde_json::json!({"error": refusal}).to_string();
    let (status, body) =
        http::request(sizegate.admin(), "POST", "/api/v1/diagnose", &body).unwrap();
    assert!(
        status == 200 && body.contains("\"value_bytes\":5000000"),
        "{body}"
    );
    let long = serde_json::json!({"error": "x".repeat(128 * 1024)}).to_string();
    let (status, body) =
        http::request(sizegate.admin(), "POST", "/api/v1/diagnose", &long).unwrap();
    assert!(
        status == 400 && body.contains("exceeds the limit of 131072 bytes"),
        "{body}"
    );

    let sizes = [
        &*topic.name,
        "--value-bytes",
        "300,000",
        "--client",
        "confluent-kafka-python",
    ];
    assert_says(
        explain(&[&sizes[..], &["--proxy", &proxy]].concat(), ""),
        1,
        &["sizegate refuses it first"],
    );
    let without_rules = explain(
        &[&sizes[..], &["--bootstrap-servers", &kafka.bootstrap()]].concat(),
        "",
    );
    assert_says(
        without_rules,
        0,
        &["sizegate may still refuse", "No configuration was loaded"],
    );
    assert_says(
        explain(&[&topic.name, "--proxy", &sizegate.bootstrap()], ""),
        2,
        &["admin port"],
    );
    assert_says(
        explain(&["--error", "NullPointerException"], ""),
        2,
        &["no known size error"],
    );
}

#[test]
fn a_value_that_the_broker_cannot_parse_is_refused() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("units", 1, &[]);
    let arguments = [
        &*topic.name,
        "--bootstrap-servers",
        &kafka.bootstrap(),
        "--set",
        "max.message.bytes=20MB",
    ];
    assert_says(
        explain(&arguments, ""),
        1,
        &["INVALID_CONFIG (40)", "Write max.message.bytes=20000000"],
    );
}

#[test]
fn the_fix_for_a_rule_above_its_topic_leaves_no_finding() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("above", 1, &[]);
    let findings = || {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nrules: [{{name: wide, topics: [{}], limits: {{batch_bytes: 6MB}}}}]",
            kafka.bootstrap(),
            topic.name
        );
        let mut found =
            command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json();
        let mut findings = std::mem::take(found["findings"].as_array_mut().unwrap());
        findings.retain(|finding| finding["topics"].to_string().contains(&topic.name));
        findings
    };
    let found = findings();
    assert_eq!(found[0]["rule"], "rule_above_topic");
    command::kafka_tool(found[0]["fix"].as_str().unwrap());
    assert!(findings().is_empty(), "{:?}", findings());
}

#[test]
fn the_broker_validates_a_change_without_making_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("validated", 1, &[]).name;
    let servers = kafka.bootstrap();
    let run = |name: &str, more: &[&str]| {
        explain(
            &[&[name, "--bootstrap-servers", &servers], more].concat(),
            "",
        )
    };
    let new = format!("{topic}-new");
    for name in [&topic, &new] {
        for change in ["compression.type=brotli", "message.max.bytes=5000000"] {
            assert_says(run(name, &["--set", change]), 1, &["INVALID_CONFIG"]);
        }
        let (code, text) = run(name, &["--set", "max.message.bytes=5000000"]);
        assert!(
            code == 0 && !text.contains("broker has not checked"),
            "{text}"
        );
    }
    assert!(!run(&topic, &[]).1.contains("5,000,000"));
    assert_says(run(&new, &[]), 2, &["has no topic"]);
}

#[test]
fn input_beyond_the_limit_is_reported() {
    assert_says(
        explain(&["--error", "-"], &" ".repeat((16 << 20) + 1)),
        2,
        &["only the first 16 MiB"],
    );
}

#[test]
fn offline_answers_need_no_broker_and_no_secret() {
    let yaml = "
cluster:
  bootstrap_servers: ['127.0.0.1:1']
  admin: {sasl: {mechanism: PLAIN, username: u, password_file: /no/such/file}}
families: {members: [{main: 'orders', dead_letter: ['{main}-dlt']}]}
rules:
- {name: etl, topics: [orders], clients: {principals: [etl]}, limits: {record_bytes: 500}}
- {name: small, topics: [orders], limits: {record_bytes: 64KiB}, topic_config: {max_message_bytes: {max: 2MiB}}}";
    for (arguments, code, words) in [
        ("orders --value-bytes 1000", 0, "No known limit"),
        ("orders --value-bytes 70000", 1, "were not checked: \"etl\""),
        ("orders --value-bytes 1000 --principal etl", 1, "(rule etl)"),
        (
            "orders-dlt --value-bytes 140000",
            0,
            "accepts records above the limits that it inherits",
        ),
        (
            "orders --set max.message.bytes=3000000",
            1,
            "more than the maximum",
        ),
        (
            "orders --set max.message.bytes=2000000",
            0,
            "broker has not checked",
        ),
    ] {
        let arguments: Vec<_> = ["explain", "--offline"]
            .into_iter()
            .chain(arguments.split(' '))
            .collect();
        let ran = command::sizegate(&arguments, yaml);
        let text = (ran.out + &ran.err)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        assert_says(
            (ran.code, text),
            code,
            &[words, "the settings of the topics and brokers"],
        );
    }
}
