//! Tests that ordinary traffic under the manual's configuration raises no alert, counter or
//! finding.

use std::path::Path;

use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::guide::Guide;
use sizegate_test_support::inspect::make;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, command, eventually,
};

use crate::external::claim::delivery::claim_check;
use crate::external::claim::deployment::WEEK;
use crate::external::monitoring::dashboards::{OUTAGE_ALERTS, Prometheus};

/// The main topic of the manual's family, and a topic without a rule.
const TOPICS: [&str; 2] = ["orders", "clicks"];
const MEMBERS: [&str; 2] = ["orders-retry-0", "orders-dlt"];
/// The topic of the claim check's guide.
const OFFLOADED: &str = "scans";
const RECORDS: usize = 2_000;
const VALUE_BYTES: usize = 2_000;

/// Returns a burst for each topic, in the format of `rehearsals/backlog.rs`.
fn bursts() -> String {
    let text = make::text(1, RECORDS * VALUE_BYTES);
    let letter = |byte: &u8| {
        if byte.is_ascii_graphic() {
            char::from(*byte)
        } else {
            '_'
        }
    };
    let burst = |topic| {
        String::from_iter(text.chunks(VALUE_BYTES).map(|value| {
            format!(
                "{topic} 0  {}\n",
                String::from_iter(value.iter().map(letter))
            )
        }))
    };
    // A producer learns the partitions from these records first. librdkafka would otherwise send
    // partial batches while it does.
    let first = TOPICS.map(|topic| format!("{topic} 0  first\n")).concat();
    format!("{first}\n{}", TOPICS.map(burst).concat())
}

/// Sends the bursts with both clients, with and without zstd.
fn send(sizegate: &Sizegate, file: &Path) {
    for codec in ["none", "zstd"] {
        // librdkafka's batches end at their default size or at the final flush, however slow the
        // machine is.
        let librdkafka = Program::python("backlog.py").arg("p.linger.ms", 60_000);
        for program in [librdkafka, Program::java("Backlog", LATEST_KAFKA)] {
            let output = program
                .arg("bootstrap", sizegate.bootstrap())
                .arg("file", file.display())
                .arg("p.compression.type", codec)
                .run();
            assert_eq!(output.lines[0]["failed"], serde_json::json!([]));
        }
    }
}

/// Sends one value just below the threshold for offloading and one above it, and reads both.
fn offload(sizegate: &Sizegate) {
    let client = |name| {
        let program = Program::java(name, LATEST_KAFKA).arg("topic", OFFLOADED);
        program.arg("bootstrap", sizegate.bootstrap())
    };
    let sent = client("SendSizes").arg("values", "60000,300000").run();
    assert_eq!(sent.lines_where("ok", true).len(), 2);
    let read = client("Originals").arg("records", 2).run();
    assert_eq!(read.lines[1]["bytes"], 300_000);
}

impl Prometheus {
    /// Waits for a scrape that has all the batches so far.
    fn wait_for_scrape(&self, sizegate: &Sizegate) {
        let batches = sizegate.metrics().sum("produce_batches_total", &[]);
        let query = format!("sum(sizegate_produce_batches_total) == {batches}");
        eventually(HANG_TIMEOUT, "a scrape", || {
            (self.values(&query) == 1).then_some(())
        });
    }

    /// Waits until every alert has been evaluated twice, because an evaluation in progress may have
    /// started too early.
    fn wait_for_evaluation(&self) {
        for _ in 0..2 {
            let earlier = self.rules("alert");
            eventually(HANG_TIMEOUT, "an evaluation", || {
                let mut pairs = earlier.iter().zip(self.rules("alert"));
                pairs
                    .all(|(earlier, now)| earlier["lastEvaluation"] != now["lastEvaluation"])
                    .then_some(())
            });
        }
    }
}

#[test]
fn bursts_of_default_producers_raise_no_alert_or_finding_and_no_share_above_a_limit() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    for name in TOPICS.iter().chain(&MEMBERS) {
        kafka.create_topic(name, 1, 1, &[]);
    }
    for name in [OFFLOADED, "scans.claim.missing"] {
        kafka.create_topic(name, 1, 1, &WEEK);
    }
    let store = Store::folder();
    let offloading = Guide::read("docs/claim-check.md").block("name: scans");
    let yaml = crate::external::advice::rollout::enforced_rule()
        + offloading.strip_prefix("rules:\n").unwrap()
        + &Guide::read("docs/families.md").block("families:")
        + &claim_check(&store.yaml());
    let sizegate = Sizegate::start(&kafka, &yaml);
    let prometheus = Prometheus::start(&sizegate);
    // `SizegateClaimStoreFails` needs these series before the first failure.
    let failures = r#"sizegate_claim_store_requests_total{outcome=~"transient|config"} == 0"#;
    eventually(HANG_TIMEOUT, "a scrape", || {
        (prometheus.values("sizegate_build_info") == 1).then_some(())
    });
    assert_eq!(
        prometheus.values(failures),
        2 * ["put", "get", "list"].len()
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bursts()).unwrap();
    // `increase` ignores the first sample of a series, so the counters must rise after a scrape.
    for _ in 0..2 {
        send(&sizegate, file.path());
        offload(&sizegate);
        prometheus.wait_for_scrape(&sizegate);
    }
    prometheus.wait_for_evaluation();
    for topic in TOPICS {
        assert_eq!(kafka.latest_offset(topic, 0), 8 * (RECORDS as i64 + 1));
        // librdkafka fills a batch to 1,000,000 bytes, so each of its two uncompressed bursts has
        // at least three full ones.
        let stored = batches(&fetch_stored(&kafka.bootstrap(), topic, 0, 40 << 20));
        let full = stored
            .iter()
            .filter(|batch| (995_000..=1_000_000).contains(&batch.len()))
            .count();
        assert!(full >= 6, "{topic}: {full} full batches");
    }

    assert_eq!(
        sizegate.metrics().sum("claim_offloaded_records_total", &[]),
        2.0
    );

    let mut problems = Vec::new();
    for alert in prometheus.rules("alert") {
        let is_outage = OUTAGE_ALERTS.iter().any(|name| alert["name"] == *name);
        if alert["health"] != "ok" || alert["state"] != "inactive" && !is_outage {
            problems.push(format!(
                "{} is {} and {}: {}",
                alert["name"], alert["health"], alert["state"], alert["alerts"]
            ));
        }
    }
    let near = sizegate.metrics().sum("near_limit_total", &[]);
    problems.extend((near != 0.0).then(|| format!("sizegate_near_limit_total is {near}")));
    let config = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
        kafka.bootstrap()
    );
    let checked = command::sizegate(&["check", "--cluster"], &config);
    problems.extend(
        (checked.code != 0 || !checked.out.contains("0 errors, 0 warnings"))
            .then(|| format!("{checked:?}")),
    );
    let browsed = Program::browser("healthy.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("topics", TOPICS.join(","))
        .arg("offloaded", OFFLOADED)
        .run();
    assert_eq!(browsed.lines.len(), 2);
    let errors = browsed
        .lines
        .iter()
        .filter_map(|line| line["error"].as_str());
    problems.extend(errors.map(str::to_owned));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
