//! Tests that a refusal advises compression where that works, and that it can be pasted into a
//! shell.

use std::process::Command;

use serde_json::Value;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::fixtures::cli::err;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch};

/// Sends a JSON record of 2 MB to a default topic, uncompressed and in gzip. Returns the first
/// refusal and the second error code.
fn send_under(rule: &str) -> (String, i16) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("json", 1, &[]);
    let yaml = format!("rules: [{{name: r, topics: [{}], {rule}}}]", topic.name);
    let sizegate = Sizegate::start(kafka, &yaml);
    let json = String::from_iter((0..100_000).map(|n| format!("{{\"order\": \"{n:06}\"}}\n")));
    let [plain, gzip] = [Codec::None, Codec::Gzip].map(|codec| {
        let records = batch([Record::value(json.clone())]).codec(codec).build();
        Connection::open(sizegate.node(1))
            .produce(9, -1, &[Part::new(&topic, records)])
            .remove(0)
    });
    (plain.text.unwrap(), gzip.code)
}

#[test]
fn compression_is_advised_exactly_if_it_gets_the_record_accepted() {
    for (rule, helps) in [
        ("codecs: {allow: [zstd, gzip]}", true),
        ("limits: {ratio: 100}", true),
        ("codecs: {allow: [none]}", false),
        (
            "codecs: {allow: [zstd, gzip]}, limits: {record_bytes: 1500000}",
            false,
        ),
    ] {
        let (text, code) = send_under(rule);
        assert_eq!(
            (text.contains("enable compression"), code == 0),
            (helps, helps),
            "{rule}: {text}"
        );
    }
}

#[test]
fn a_refusal_can_be_pasted_between_double_quotes_and_one_with_backticks_is_understood_too() {
    let (text, _) = send_under("limits: {record_bytes: 1500000}");
    let explain = |quoted: &str| {
        let line = format!("\"$0\" explain --output json --error \"{quoted}\"");
        let output = Command::new("bash")
            .args(["-c", &line, program()])
            .output()
            .unwrap();
        assert_eq!(err(&output), "", "{line}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let answer = explain(&text);
    assert!(answer["diagnosis"]["causes"][0].is_object(), "{answer}");
    // Release 0.11.0 wrote the command between backticks.
    let earlier = text.replace("sizegate explain --error", r"\`sizegate explain --error\`");
    assert_ne!(earlier, text);
    assert_eq!(explain(&earlier), answer);
}
