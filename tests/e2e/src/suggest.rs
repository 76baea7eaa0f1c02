//! Tests that `sizegate suggest` turns metrics into rules that `check` accepts.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use sizegate_test_support::sizegate::program;

pub fn sizegate(args: &[&str]) -> Output {
    let output = Command::new(program()).args(args).output();
    output.unwrap()
}

pub fn stdout(output: &Output) -> String {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Asserts that `check` accepts `yaml` unchanged, and returns its JSON output.
pub fn check(yaml: &str) -> Value {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("suggested.yaml");
    std::fs::write(&file, yaml).unwrap();
    let output = sizegate(&[
        "check",
        "--output",
        "json",
        "--config",
        file.to_str().unwrap(),
    ]);
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(found["ok"], true, "{yaml}\n{found:#}");
    found
}

/// Renders one histogram of a topic in the Prometheus format. Each bucket is an upper bound and a
/// cumulative count.
fn histogram(name: &str, topic: &str, buckets: &[(u64, u64)]) -> String {
    let mut text = String::new();
    for (bound, count) in buckets {
        text += &format!("sizegate_{name}_bucket{{topic=\"{topic}\",le=\"{bound}\"}} {count}\n");
    }
    let (_, count) = buckets.last().unwrap();
    text + &format!("sizegate_{name}_bucket{{topic=\"{topic}\",le=\"+Inf\"}} {count}\n")
}

fn written(dir: &Path, text: &str) -> String {
    let file = dir.join("metrics.txt");
    std::fs::write(&file, text).unwrap();
    file.display().to_string()
}

#[test]
fn a_metrics_file_becomes_rules_that_check_accepts() {
    let dir = tempfile::tempdir().unwrap();
    let text = [
        histogram(
            "record_bytes",
            "orders",
            &[
                (1_024, 99_980),
                (2_048, 99_980),
                (65_536, 100_000),
                (131_072, 100_000),
            ],
        ),
        histogram(
            "batch_wire_bytes",
            "orders",
            &[(16_384, 9_000), (65_536, 9_100)],
        ),
        histogram(
            "batch_uncompressed_bytes",
            "orders",
            &[(16_384, 8_000), (4_194_304, 9_000)],
        ),
        histogram("record_bytes", "logs", &[(512, 1_000)]),
        histogram(
            "batch_wire_bytes",
            "logs",
            &[(1_048_576, 900), (1_048_588, 900), (2_097_152, 903)],
        ),
        histogram(
            "record_bytes",
            "scans",
            &[
                (1_024, 900),
                (65_536, 900),
                (262_144, 900),
                (524_288, 1_000),
            ],
        ),
        histogram("record_bytes", "quiet", &[(512, 7)]),
        histogram("record_bytes", "_other", &[(512, 70_000)]),
        histogram("record_bytes", "app-store-changelog", &[(512, 1_000)]),
        histogram(
            "record_bytes",
            "mm2-offset-syncs.west.internal",
            &[(512, 1_000)],
        ),
        histogram("record_bytes", "connect-offsets", &[(512, 7)]),
    ];
    let from = written(dir.path(), &text.concat());
    let yaml = stdout(&sizegate(&["suggest", "--from", &from]));
    let config = check(&yaml)["config"].clone();
    assert_eq!(config["rules"].as_array().unwrap().len(), 3, "{yaml}");
    let rule = |name: &str| {
        let rules = config["rules"].as_array().unwrap();
        rules
            .iter()
            .find(|rule| rule["name"] == name)
            .unwrap_or_else(|| panic!("{name}: {config:#}"))["limits"]
            .clone()
    };
    let orders = rule("orders");
    assert_eq!(
        (
            &orders["record_bytes"],
            &orders["uncompressed_bytes"],
            &orders["batch_bytes"]
        ),
        (&"128KiB".into(), &"8MiB".into(), &"inherit".into()),
        "{yaml}"
    );
    assert_eq!(rule("logs")["batch_bytes"], "4MiB", "{yaml}");
    assert_eq!(rule("logs")["record_bytes"], "16KiB", "{yaml}");
    for words in [
        "record_bytes: 128KiB   # refuses none of 100000 records; p99.9 + 25%: 16KiB, refuses 20 of 100000 records (0.02%)",
        "# app-store-changelog: skipped because it is one of Kafka Streams' topics",
        "# mm2-offset-syncs.west.internal: skipped because it is one of MirrorMaker's topics",
        "# connect-offsets: skipped because it is one of Kafka Connect's topics",
        "# quiet: no suggestion: 7 records measured, fewer than 100",
        "# Topics without their own metric label",
        "batch_bytes: inherit   # 9100 batches, none above 64KiB; a limit under 1MiB makes clients lose small records",
        "batch_bytes: 4MiB   # refuses none of 903 batches",
        "# the claim check would offload 100 of 1000 records and at least 96% of the topic's uncompressed bytes",
        "# The broker addresses are unknown. Replace this placeholder",
    ] {
        assert!(yaml.contains(words), "{words} in\n{yaml}");
    }
    let tight = stdout(&sizegate(&[
        "suggest",
        "--from",
        &from,
        "--keep",
        "p99.9",
        "--topic",
        "logs",
        "--at-least",
        "1",
    ]));
    check(&tight);
    assert!(
        tight.contains("record_bytes: 16KiB   # refuses none of 1000 records"),
        "{tight}"
    );
    assert!(
        !tight.contains("orders") && !tight.contains("claim check"),
        "{tight}"
    );

    let json = stdout(&sizegate(&["suggest", "--from", &from, "--output", "json"]));
    let json: Value = serde_json::from_str(&json).unwrap();
    let topics: Vec<_> = json["topics"]
        .as_array()
        .unwrap()
        .iter()
        .map(|topic| &topic["topic"])
        .collect();
    assert_eq!(topics, ["logs", "orders", "quiet", "scans"]);
    assert_eq!(json["topics"][3]["offload"]["records"], 100.0);
    assert_eq!(json["topics"][0]["offload"], Value::Null);
    assert_eq!(
        json["left_out"],
        serde_json::json!([
            "app-store-changelog",
            "connect-offsets",
            "mm2-offset-syncs.west.internal"
        ])
    );
    assert_eq!(json["topics"][1]["record_bytes"]["refuses"], 0.0);
}

#[test]
fn an_unreadable_metrics_source_is_reported_with_advice() {
    let dir = tempfile::tempdir().unwrap();
    let empty = written(dir.path(), "up 1\n");
    for (from, words) in [
        ("/no/such/file", "No such file"),
        ("/dev/zero", "exceeds the limit of 256MiB"),
        ("127.0.0.1:1", "use http://127.0.0.1:1"),
        ("http://127.0.0.1:1", "refused"),
        ("ftp://127.0.0.1:9644", "only http:// and https:// URLs"),
        (empty.as_str(), "no sizes were measured for any topic"),
    ] {
        let output = sizegate(&["suggest", "--from", from]);
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(from) && said.contains(words), "{said}");
    }
    assert_eq!(
        sizegate(&["suggest", "--keep", "most"]).status.code(),
        Some(64)
    );
}

#[test]
fn an_exception_names_the_unmeasured_batches_that_it_is_for() {
    let dir = tempfile::tempdir().unwrap();
    let mut text = histogram("record_bytes", "shop.small", &[(256, 120)]);
    text += &histogram("record_bytes", "shop.big", &[(256, 120)]);
    text += "sizegate_unmeasured_max_bytes{topic=\"shop.big\",gate=\"record\"} 2500013\n";
    let from = written(dir.path(), &text);
    let yaml = stdout(&sizegate(&[
        "suggest", "--from", &from, "--topic", "shop.*",
    ]));
    for comment in [
        "Unmeasured batches may hold a record of up to 2500013 bytes, in shop.big.",
        "The largest measured record has at most 256 bytes, in shop.small.",
    ] {
        assert!(yaml.contains(comment), "{yaml}");
    }
}

#[test]
fn a_member_gets_no_rule() {
    let dir = tempfile::tempdir().unwrap();
    let mut text = histogram("record_bytes", "orders", &[(65_536, 100)]);
    for topic in [
        "orders-dlt",
        "parked",
        "of-unmeasured",
        "cycle-a",
        "cycle-b",
    ] {
        text += &histogram("record_bytes", topic, &[(512, 100)]);
    }
    text += &histogram("record_bytes", "orders-retry", &[(1 << 20, 1)]);
    for (main, member) in [
        ("orders-dlt", "parked"),
        ("unmeasured", "of-unmeasured"),
        ("cycle-a", "cycle-b"),
        ("cycle-b", "cycle-a"),
    ] {
        text += &format!("sizegate_family_aligned{{main=\"{main}\",member=\"{member}\"}} 1\n");
    }
    let from = written(dir.path(), &text);
    for (topic, expected) in [
        ("orders", Some("128KiB")),
        ("orders-dlt", None),
        ("parked", None),
        ("orders-retry", None),
        ("of-unmeasured", None),
        ("cycle-b", None),
    ] {
        let yaml = stdout(&sizegate(&["suggest", "--from", &from, "--topic", topic]));
        assert_eq!(
            check(&yaml)["config"]["rules"][0]["limits"]["record_bytes"].as_str(),
            expected,
            "{yaml}"
        );
    }
}

#[test]
fn metrics_are_read_from_standard_input_and_in_utf_16() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("metrics.txt");
    let text = histogram("record_bytes", "orders", &[(512, 100)]).replace('\n', "\r\n");
    let text = format!("\u{feff}{text}").repeat(2);
    for bytes in [
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.into_bytes(),
    ] {
        std::fs::write(&file, bytes).unwrap();
        for from in ["-", file.to_str().unwrap()] {
            let input = std::fs::File::open(&file).unwrap();
            let yaml = stdout(
                &Command::new(program())
                    .args(["suggest", "--from", from])
                    .stdin(input)
                    .output()
                    .unwrap(),
            );
            assert!(
                yaml.contains("16KiB   # refuses none of 200 records"),
                "{yaml}"
            );
        }
    }
}
