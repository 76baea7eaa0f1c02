//! Tests sizegate's advice by applying it to the real client or tool that it is meant for.

mod debezium;
mod mirror_maker;
mod offloaded;
pub mod small_records;
mod syslog_ng;

use serde_json::Value;
use sizegate_test_support::{Kafka, command};

/// Returns a configuration for commands such as `explain` and `check`.
fn config(kafka: &Kafka, yaml: &str) -> String {
    format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
        kafka.bootstrap()
    )
}

/// Runs `explain` and returns its JSON.
fn explain(config: &str, topic: &str, arguments: &[&str]) -> Value {
    let words = [&["explain", topic, "--output", "json"], arguments].concat();
    command::sizegate(&words, config).json()
}

/// Returns the `KEY=VALUE` settings from the remedy steps that require a change.
fn advised_settings(explanation: &Value) -> Vec<(String, String)> {
    let steps = explanation["remedy"].as_array().unwrap().iter();
    steps
        .filter(|step| step["state"] == "change")
        .flat_map(|step| step["command"].as_str().unwrap_or_default().lines())
        .map(|line| {
            let (key, value) = line.split_once('=').unwrap();
            (key.trim().to_owned(), value.trim().to_owned())
        })
        .collect()
}

/// Returns the findings of one kind from `check --cluster`.
fn findings(config: &str, rule: &str) -> Vec<Value> {
    let found = command::sizegate(&["check", "--cluster", "--output", "json"], config).json();
    let all = found["findings"].as_array().unwrap().iter();
    all.filter(|finding| finding["rule"] == rule)
        .cloned()
        .collect()
}
