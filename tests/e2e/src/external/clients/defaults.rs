//! Tests that clients with default settings can send full batches under every published policy. A
//! policy is published if it is in a shipped configuration file or in the manual.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use regex::Regex;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{
    Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, eventually, programs,
};

const VERSION: &str = LATEST_KAFKA;
const CLIENTS: [&str; 5] = ["java", "librdkafka", "franz", "sarama", "kafkajs"];
const RECORDS: i64 = 4_000;
const VALUE_BYTES: usize = 500;

/// Extracts the policy from a configuration: its `limits`, `rules` and `families` sections. Removes
/// comments, and moves each section to the top level.
fn policy_of(yaml: &str) -> String {
    let section = Regex::new(r"^( *)(limits|rules|families):").unwrap();
    let indent_of = |line: &str| line.len() - line.trim_start().len();
    let mut policy = String::new();
    let mut base = None;
    for line in yaml
        .lines()
        .map(|line| line.split(" #").next().unwrap().trim_end())
    {
        if line.is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        if base.is_none_or(|base| indent_of(line) <= base) {
            // A manifest's `resources.limits` is not a policy.
            let is_policy = section.is_match(line) && !line.contains("memory");
            base = is_policy.then(|| indent_of(line));
        }
        if let Some(base) = base {
            policy += &format!("{}\n", &line[base..]);
        }
    }
    policy
}

/// Returns the published policies without duplicates. Skips those that deliberately limit the batch
/// size or the codecs.
fn policies() -> BTreeSet<String> {
    let read = |path: &Path| std::fs::read_to_string(programs::repo().join(path)).unwrap();
    let shipped = [
        "config/libraryd.yaml",
        "config/sizegate.yaml",
        "deploy/compose/sizegate.yaml",
        "deploy/kubernetes/sidecar.yaml",
    ];
    let mut configs: Vec<String> = shipped.iter().map(|path| read(Path::new(path))).collect();
    let block = Regex::new(r"(?s)```yaml\n(.*?)```").unwrap();
    let pages = ["docs", "docs/reference"]
        .into_iter()
        .flat_map(|folder| std::fs::read_dir(programs::repo().join(folder)).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file());
    for page in pages.chain(["README.md".into()]).map(|path| read(&path)) {
        configs.extend(block.captures_iter(&page).map(|found| found[1].to_owned()));
    }
    let deliberate = Regex::new(r"batch_bytes: \d|codecs:").unwrap();
    let policies = configs.iter().map(|config| policy_of(config));
    policies
        .filter(|policy| !policy.is_empty() && !deliberate.is_match(policy))
        .collect()
}

/// Returns a topic that the policy's first family or rule applies to.
fn topic_of(policy: &str) -> String {
    let named =
        |pattern: &str| Some(Regex::new(pattern).unwrap().captures(policy)?[1].replace('*', "1"));
    let first = named(r#"main: "?([\w.*-]+)"#).or_else(|| named(r#"topics: \["?([\w.*-]+)"#));
    first.unwrap_or_else(|| "orders".to_owned())
}

/// Sends the records, and returns how many the client reports as failed.
fn send(client: &str, bootstrap: &str, topic: &str) -> u64 {
    let program = match client {
        "java" => Program::java("DefaultLoad", VERSION),
        "kafkajs" => Program::node("defaults.js"),
        "librdkafka" => {
            let file = new_dir("kcat").join("records");
            std::fs::write(
                &file,
                format!("{}\n", "x".repeat(VALUE_BYTES)).repeat(RECORDS as usize),
            )
            .unwrap();
            let mut kcat = Command::new(programs::script("install/debian.sh", &["kcat"]));
            let output = kcat
                .args(["-P", "-b", bootstrap, "-t", topic, "-l"])
                .arg(file)
                .output()
                .unwrap();
            return String::from_utf8_lossy(&output.stderr)
                .matches("Delivery failed")
                .count() as u64;
        }
        _ => Program::go("defaults").arg("client", client),
    };
    let program = program.arg("bootstrap", bootstrap).arg("topic", topic);
    let output = program
        .arg("records", RECORDS)
        .arg("bytes", VALUE_BYTES)
        .run();
    output.lines[0]["failed"].as_u64().unwrap()
}

#[test]
fn small_records_pass_every_published_policy_as_they_pass_a_direct_connection() {
    let kafka = Kafka::start(VERSION, KafkaOptions::default());
    let policies = policies();
    assert!(policies.len() >= 10, "{policies:#?}");
    let topics: BTreeSet<String> = policies.iter().map(|policy| topic_of(policy)).collect();
    for topic in &topics {
        for suffix in ["", "-retry", "-dlt"] {
            kafka.create_topic(&format!("{topic}{suffix}"), 1, 1, &[]);
        }
    }
    // Returns, for each client, the number of records that failed and the number that were stored.
    let results = |bootstrap: &str, topic: &str| {
        CLIENTS.map(|client| {
            let before = kafka.latest_offset(topic, 0);
            let failed = send(client, bootstrap, topic);
            // With acks=1, the high watermark may advance only after the response.
            let stored = eventually(Duration::from_mins(1), "the records are stored", || {
                let stored = kafka.latest_offset(topic, 0) - before;
                (stored + failed as i64 >= RECORDS).then_some(stored)
            });
            (client, failed, stored)
        })
    };
    let direct = results(&kafka.bootstrap(), "orders");
    assert_eq!(direct, CLIENTS.map(|client| (client, 0, RECORDS)));

    let claim_check = format!(
        "claim_check: {{store: 'file://{}', reference_store: 'file://{}', keys: [{{id: k1, secret: '{}'}}]}}\n",
        new_dir("store").display(),
        new_dir("references").display(),
        "s".repeat(32)
    );
    for policy in &policies {
        let more = if policy.contains("offload") {
            &*claim_check
        } else {
            ""
        };
        let sizegate = Sizegate::start(&kafka, &format!("{more}{policy}"));
        let topic = topic_of(policy);
        assert_eq!(results(&sizegate.bootstrap(), &topic), direct, "{policy}");
        let largest = sizegate
            .metrics()
            .sum("largest_bytes", &[("topic", &topic), ("gate", "batch")]);
        assert!(largest >= 999_000.0, "no batch was full: {largest}");
    }
}
