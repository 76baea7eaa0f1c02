//! Tests `deploy/prometheus` and `deploy/grafana` with a real Prometheus that scrapes a running
//! proxy. Every alert fires when it should, every rule evaluates, and every dashboard query returns
//! data. The run provokes failures, because some queries are empty on a healthy system.

mod bypass;
mod conditions;
mod namespaces;
mod series;
mod trouble;
mod values;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::programs::script;
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, eventually, http, ports};
use trouble::Trouble;

use crate::dashboards::{DASHBOARDS, board, deploy, panels};

/// The values for Grafana's `$__rate_interval` and `$__range`. The first spans several scrapes, and
/// the second the whole run.
const RATE_INTERVAL: &str = "10s";
const RANGE: &str = "60s";

/// The alerts that a late scrape on a busy machine can make pending.
pub(crate) const OUTAGE_ALERTS: [&str; 3] = [
    "SizegateDown",
    "SizegateControlPlaneDown",
    "SizegateLimitsStale",
];

fn promtool() -> PathBuf {
    script("install/debian.sh", &["promtool"])
}

fn alert_names() -> Vec<String> {
    let alerts = std::fs::read_to_string(deploy("prometheus/alerts.yml")).unwrap();
    let names = alerts
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let names = Vec::from_iter(names.map(str::to_owned));
    assert!(names.len() > 10);
    names
}

/// Runs `promtool test rules` on the content of a test file.
#[track_caller]
fn assert_promtool_passes(what: &str, tests: &Value) {
    let file = new_dir("promtool").join("test.json");
    std::fs::write(&file, tests.to_string()).unwrap();
    let output = Command::new(promtool())
        .args(["test", "rules"])
        .arg(file)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{what}: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

#[test]
fn promtool_accepts_the_rules_and_each_alert_fires_when_it_should_and_not_before() {
    let rules = |name: &str| deploy("prometheus").join(name);
    for (words, file) in [
        (&["check", "config"], "prometheus.yml"),
        (&["test", "rules"], "alerts.test.yml"),
    ] {
        let output = Command::new(promtool())
            .args(words)
            .arg(rules(file))
            // promtool otherwise spends a fifth of its time on garbage collection.
            .env("GOGC", "800")
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{words:?} {file}\n{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let tests = std::fs::read_to_string(rules("alerts.test.yml")).unwrap();
    for name in alert_names() {
        let tested = format!("alertname: {name}\n");
        assert!(
            tests.matches(&tested).count() >= 2,
            "{name} needs a test in which it fires and one in which it does not"
        );
    }
}

/// A real Prometheus with the shipped rules, scraping and evaluating every second.
pub(crate) struct Prometheus {
    process: Supervised,
    address: std::net::SocketAddr,
}

impl Prometheus {
    pub(crate) fn start(sizegate: &Sizegate) -> Self {
        Self::start_with(sizegate, "")
    }

    /// Starts Prometheus with further entries of `scrape_configs`.
    fn start_with(sizegate: &Sizegate, jobs: &str) -> Self {
        let dir = new_dir("prometheus");
        let rules = |name: &str| deploy("prometheus").join(name).display().to_string();
        let shipped = std::fs::read_to_string(rules("prometheus.yml")).unwrap();
        let config = shipped
            .replace("15s", "1s")
            .replace("localhost:9644", &sizegate.admin().to_string())
            .replace("- recording.yml", &format!("- {}", rules("recording.yml")))
            .replace("- alerts.yml", &format!("- {}", rules("alerts.yml")));
        std::fs::write(dir.join("prometheus.yml"), config + jobs).unwrap();
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], ports::free_ports(1)));
        let mut command = Command::new(promtool().with_file_name("prometheus"));
        command
            .arg(format!("--config.file={}/prometheus.yml", dir.display()))
            .arg(format!("--storage.tsdb.path={}/data", dir.display()))
            .arg(format!("--web.listen-address={address}"));
        let process = Supervised::spawn(&command, &dir);
        let prometheus = Self { process, address };
        eventually(HANG_TIMEOUT, "Prometheus is ready", || {
            assert!(
                prometheus.process.is_running(),
                "{}",
                prometheus.process.output_tail()
            );
            matches!(http::get(address, "/-/ready"), Ok((200, _))).then_some(())
        });
        prometheus
    }

    fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> Value {
        let query: Vec<String> = parameters
            .iter()
            .map(|(key, value)| format!("{key}={}", escaped(value)))
            .collect();
        let path = format!("/api/v1/{path}?{}", query.join("&"));
        let (status, body) = http::get(self.address, &path).unwrap();
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()["data"].clone()
    }

    /// Returns the state of each rule of one kind, which is `record` or `alert`.
    pub(crate) fn rules(&self, kind: &str) -> Vec<Value> {
        let data = self.ask("rules", &[("type", kind)]);
        let groups = data["groups"].as_array().unwrap().iter();
        groups
            .flat_map(|group| group["rules"].as_array().unwrap().clone())
            .collect()
    }

    /// Returns the number of samples that a query currently returns, excluding NaN.
    pub(crate) fn values(&self, expr: &str) -> usize {
        let data = self.ask("query", &[("query", expr)]);
        let is_number = |sample: &&Value| sample["value"][1] != "NaN";
        data["result"]
            .as_array()
            .unwrap()
            .iter()
            .filter(is_number)
            .count()
    }
}

fn escaped(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'-' | b'.' => {
                char::from(byte).to_string()
            }
            byte => format!("%{byte:02X}"),
        })
        .collect()
}

/// One query of a dashboard, with the dashboard's variables substituted.
struct Query {
    place: String,
    expr: String,
}

fn queries(dashboard: &str, topic: &str, gate: &str) -> Vec<Query> {
    queries_over(dashboard, topic, gate, [RANGE, RATE_INTERVAL], 1)
}

fn queries_over(
    dashboard: &str,
    topic: &str,
    gate: &str,
    [range, rate_interval]: [&str; 2],
    step_seconds: u32,
) -> Vec<Query> {
    let board = board(dashboard);
    let filled = |expr: &str| {
        let expr = expr
            .replace("$__rate_interval", rate_interval)
            .replace("$__range", range)
            .replace("${__interval_ms}", "$__interval_ms")
            .replace("$__interval_ms", &format!("{step_seconds}000"))
            .replace("$__interval", &format!("{step_seconds}s"))
            .replace("\"$job\"", "\".*\"")
            .replace("\"$instance\"", "\".*\"")
            .replace("\"$topic\"", &format!("\"{topic}\""))
            .replace("\"$gate\"", &format!("\"{gate}\""));
        assert!(!expr.contains('$'), "{dashboard}: {expr}");
        expr
    };
    let mut queries = Vec::new();
    let array = |value: &Value| value.as_array().cloned().unwrap_or_default();
    for panel in array(&board["panels"]) {
        for target in array(&panel["targets"]) {
            queries.push(Query {
                place: format!("{dashboard}: {} ({})", panel["title"], target["refId"]),
                expr: filled(target["expr"].as_str().unwrap()),
            });
        }
    }
    for annotation in array(&board["annotations"]["list"]) {
        queries.push(Query {
            place: format!("{dashboard}: annotation {}", annotation["name"]),
            expr: filled(annotation["expr"].as_str().unwrap()).replace("[1m]", "[60s]"),
        });
    }
    // A variable's query is `label_values(metric, label)`. Query the series that its values come
    // from.
    for variable in array(&board["templating"]["list"]) {
        let Some(query) = variable["query"]["query"].as_str() else {
            continue;
        };
        let (series, label) = query
            .trim_start_matches("label_values(")
            .trim_end_matches(')')
            .rsplit_once(", ")
            .unwrap();
        queries.push(Query {
            place: format!("{dashboard}: variable {}", variable["name"]),
            expr: format!("count by ({label}) ({})", filled(series)),
        });
    }
    queries
}

#[test]
fn every_query_of_every_dashboard_returns_data_from_a_real_run() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let mut trouble = Trouble::start(kafka);
    let prometheus = Prometheus::start(trouble.sizegate());
    let topic = trouble.topic().to_owned();

    let all: Vec<Query> = DASHBOARDS
        .iter()
        .flat_map(|dashboard| queries(dashboard, &topic, "batch"))
        .collect();
    assert!(all.len() > 60, "{}", all.len());

    // Keep provoking failures until every query has data, because rates need several scrapes.
    let begun = Instant::now();
    let mut empty: Vec<&Query> = all.iter().collect();
    loop {
        trouble.make();
        empty.retain(|query| prometheus.values(&query.expr) == 0);
        let lacking: Vec<String> = empty
            .iter()
            .map(|query| format!("{}\n    {}", query.place, query.expr))
            .chain(rules_that_do_not_show_it(&prometheus))
            .collect();
        if lacking.is_empty() {
            break;
        }
        assert!(
            begun.elapsed() < HANG_TIMEOUT,
            "without data:\n{}\n{}",
            lacking.join("\n"),
            prometheus.process.output_tail()
        );
    }
    assert_bars_are_named_by_labels_of_their_queries(&prometheus, &all, &mut trouble);
}

fn assert_bars_are_named_by_labels_of_their_queries(
    prometheus: &Prometheus,
    all: &[Query],
    trouble: &mut Trouble,
) {
    for panel in panels().filter(|panel| panel["type"] == "bargauge") {
        // The topic dashboard has a table with the title of a later gauge.
        let query = all
            .iter()
            .rfind(|query| query.place.contains(&panel["title"].to_string()))
            .unwrap();
        let samples = eventually(HANG_TIMEOUT, &query.place, || {
            let samples = prometheus.ask("query", &[("query", &query.expr)])["result"]
                .as_array()
                .unwrap()
                .clone();
            if samples.is_empty() {
                trouble.make();
            }
            (!samples.is_empty()).then_some(samples)
        });
        let name = panel["fieldConfig"]["defaults"]["displayName"]
            .as_str()
            .unwrap();
        for variable in name.split("${__field.labels.").skip(1) {
            let (label, _) = variable.split_once('}').unwrap();
            assert!(
                samples
                    .iter()
                    .all(|sample| sample["metric"][label].is_string()),
                "{name}: {samples:?}"
            );
        }
    }
}

/// Lists the rules that do not reflect the injected faults. Every rule must evaluate, every
/// recorded series must have data, and the faults must raise their alerts. Panics if an outage
/// alert fires.
fn rules_that_do_not_show_it(prometheus: &Prometheus) -> Vec<String> {
    let recording = prometheus.rules("record");
    let alerts = prometheus.rules("alert");
    assert!(!recording.is_empty() && alerts.len() > 10);
    let name = |rule: &Value| rule["name"].as_str().unwrap().to_owned();
    let mut lacking: Vec<String> = recording
        .iter()
        .chain(&alerts)
        .filter(|rule| rule["health"] != "ok")
        .map(Value::to_string)
        .collect();
    let recorded = recording.iter().map(name);
    lacking.extend(recorded.filter(|name| prometheus.values(name) == 0));
    let of_state = |is: &dyn Fn(&Value) -> bool| -> BTreeSet<String> {
        alerts.iter().filter(|rule| is(rule)).map(name).collect()
    };
    let told = of_state(&|rule| rule["state"] != "inactive");
    let expected = [
        "SizegateBrokerRefusals",
        "SizegateClaimFallback",
        "SizegateClaimFallbackFails",
        "SizegateClaimForged",
        "SizegateClaimHeld",
        "SizegateConfigRefused",
        "SizegateFamilyMisaligned",
        "SizegateLingering",
        "SizegateNearLimit",
        "SizegateRecordsLost",
        "SizegateRefusalLoop",
        "SizegateRefusals",
        "SizegateReloadFailed",
        "SizegateStuckConsumer",
        "SizegateWouldRefuse",
    ];
    let untold = expected.iter().filter(|name| !told.contains(**name));
    lacking.extend(untold.map(|name| format!("alert {name}")));
    // Check only that the outage alerts do not fire. A late scrape on a busy machine can make them
    // pending, but they fire only after a full minute.
    let firing = of_state(&|rule| rule["state"] == "firing");
    for name in OUTAGE_ALERTS {
        assert!(!firing.contains(name), "{name}: {firing:?}");
    }
    lacking
}
