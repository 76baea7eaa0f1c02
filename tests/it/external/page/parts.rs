//! Breaks and repairs one part at a time while the page is open. The checks are in
//! `tests/browser/parts.mjs`.

use std::fs;
use std::path::Path;

use sizegate_test_support::command::{CommandOutput, sizegate_without_config};
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::programs::Running;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, eventually, unique,
};

use super::{BROWSING, assert_all_passed, connect, send};

const NOT_ENOUGH_REPLICAS: i16 = 19;
const MESSAGE_TOO_LARGE: i16 = 10;

/// A browser that keeps the page open. The browser and the test take turns.
struct Watcher(Running);

impl Watcher {
    /// Opens the page, and waits until it has been checked before the failure.
    fn open(sizegate: &Sizegate, part: &str, arguments: &[(&str, &str)]) -> Self {
        let mut browser = Program::browser("parts.mjs")
            .arg("url", format!("http://{}", sizegate.admin()))
            .arg("part", part);
        for (key, value) in arguments {
            browser = browser.arg(key, value);
        }
        if let Ok(folder) = std::env::var("SIZEGATE_SCREENSHOTS") {
            browser = browser.arg("folder", folder);
        }
        let signals = browser.dir().display().to_string();
        let watcher = Self(browser.arg("signals", signals).limit(BROWSING).spawn());
        watcher.wait_for("opened");
        watcher
    }

    fn wait_for(&self, step: &str) {
        self.0.line(step, |line| line["seen"] == step);
    }

    /// Lets the browser check the state after this step.
    fn show(&self, step: &str) {
        fs::write(self.0.dir().join(step), "").unwrap();
        self.wait_for(step);
    }

    fn finish(self) {
        assert_all_passed(&self.0.finish(), 4);
    }
}

fn scan(sizegate: &Sizegate, topic: &str) -> i16 {
    let mut scanner = connect(sizegate, "scanner", "librdkafka", "2.16.1");
    send(&mut scanner, topic, &[200_000])[0]
}

/// Runs `explain --proxy` for the value that [`scan`] sends. Returns its exit code, and its text on
/// one line.
fn explain(sizegate: &Sizegate, topic: &str) -> (i32, String) {
    let line = format!(
        "explain {topic} --value-bytes 200000 --client librdkafka --proxy http://{}",
        sizegate.admin()
    );
    let CommandOutput { code, out, .. } = sizegate_without_config(&Vec::from_iter(line.split(' ')));
    (code, Vec::from_iter(out.split_whitespace()).join(" "))
}

fn wait_until_healthy(sizegate: &Sizegate) {
    eventually(HANG_TIMEOUT, "the proxy is healthy", || {
        (sizegate.json("/api/v1/status")["health"] == "ready").then_some(())
    });
}

/// Returns a configuration that offloads these topics, with `more` keys in `claim_check`.
fn offloading(store: &Path, more: &str, topics: &str) -> String {
    format!(
        "claim_check: {{store: 'file://{}', {more}, keys: [{{id: k1, secret: '{}'}}]}}\n\
         rules: [{{name: documents, topics: [{topics}], action: offload, offload: {{above: 32KiB}}}}]",
        store.display(),
        "s".repeat(32)
    )
}

#[test]
fn a_stale_password_is_blamed_on_the_control_plane_and_the_settings_but_not_on_the_store() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    kafka.create_topic("documents", 1, 1, &[("retention.ms", "86400000")]);
    kafka.create_topic("fallback", 1, 1, &[]);
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    fs::write(&password, "stale").unwrap();
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .cluster(&format!(
            "admin: {{bootstrap_servers: ['{}'], refresh_interval: 1s, sasl: {{mechanism: PLAIN, username: {}, password_file: {}}}}}",
            kafka.sasl_bootstrap(),
            PLAIN_USER.0,
            password.display()
        ))
        .yaml(&offloading(
            &folder.path().join("store"),
            "retention: 30d, fallback: {topic: fallback}",
            "documents",
        ))
        .start();
    let watcher = Watcher::open(
        &sizegate,
        "settings",
        &[("topic", "documents"), ("name", "documents")],
    );

    assert_eq!(scan(&sizegate, "documents"), NOT_ENOUGH_REPLICAS);
    let (code, text) = explain(&sizegate, "documents");
    assert_eq!(code, 2, "{text}");
    assert!(
        text.contains("The settings of documents cannot be read"),
        "{text}"
    );
    assert!(!text.contains("claim doctor"), "{text}");
    assert_eq!(sizegate.get("/readyz").0, 200);
    watcher.show("broken");

    fs::write(&password, PLAIN_USER.1).unwrap();
    wait_until_healthy(&sizegate);
    assert_eq!(explain(&sizegate, "documents").0, 0);
    watcher.show("repaired");
    watcher.finish();
    assert_eq!(scan(&sizegate, "documents"), 0);
}

#[test]
fn a_broken_reference_store_stays_failing_while_the_main_store_takes_writes() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let brief = kafka
        .topic("brief", 1, &[("retention.ms", "86400000")])
        .name;
    let kept = kafka.topic("kept", 1, &[("retention.ms", "-1")]).name;
    let fallback = kafka.topic("fallback", 1, &[]).name;
    let folder = tempfile::tempdir().unwrap();
    let [store, reference, away] = ["store", "reference", "away"].map(|it| folder.path().join(it));
    let name = format!("file://{}", reference.display());
    let more =
        format!("retention: 30d, reference_store: '{name}', fallback: {{topic: {fallback}}}");
    let sizegate = Sizegate::start(
        &kafka,
        &offloading(&store, &more, &format!("{brief}, {kept}")),
    );
    let mut other = connect(&sizegate, "other", "librdkafka", "2.16.1");
    assert_eq!(send(&mut other, &kept, &[100_000]), [0]);
    let watcher = Watcher::open(&sizegate, "reference", &[("topic", &kept), ("name", &name)]);

    fs::rename(&reference, &away).unwrap();
    fs::write(&reference, "").unwrap();
    assert_eq!(scan(&sizegate, &kept), NOT_ENOUGH_REPLICAS);
    assert_eq!(scan(&sizegate, &brief), 0);
    let (code, text) = explain(&sizegate, &kept);
    assert_eq!(code, 2, "{text}");
    assert!(text.contains("Last failure: "), "{text}");
    let (code, text) = explain(&sizegate, &brief);
    assert_eq!(code, 0, "{text}");
    assert!(!text.contains("failing"), "{text}");
    watcher.show("broken");

    fs::remove_file(&reference).unwrap();
    fs::rename(&away, &reference).unwrap();
    eventually(HANG_TIMEOUT, "the reference store works", || {
        (scan(&sizegate, &kept) == 0).then_some(())
    });
    wait_until_healthy(&sizegate);
    assert_eq!(explain(&sizegate, &kept).0, 0);
    watcher.show("repaired");
    watcher.finish();
}

#[test]
fn the_failure_of_a_missing_side_topic_ends_with_its_creation() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let logs = kafka.topic("logs", 1, &[]).name;
    let side = unique("side");
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .cluster("admin: {refresh_interval: 1s}")
        .yaml(&format!(
            "rules: [{{name: logs, topics: [{logs}], limits: {{record_bytes: 64KiB}}, action: divert, divert: {{topic: {side}}}}}]"
        ))
        .start();
    let watcher = Watcher::open(&sizegate, "side", &[("topic", &logs), ("name", &side)]);

    assert_eq!(scan(&sizegate, &logs), MESSAGE_TOO_LARGE);
    assert_eq!(explain(&sizegate, &logs).0, 1);
    watcher.show("broken");

    kafka.create_topic(&side, 1, 1, &[]);
    wait_until_healthy(&sizegate);
    let (code, text) = explain(&sizegate, &logs);
    assert_eq!(code, 0, "{text}");
    watcher.show("repaired");
    watcher.finish();
}

#[test]
fn the_failure_of_a_compacted_side_topic_ends_with_its_compaction() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let logs = kafka.topic("logs", 1, &[]).name;
    let side = kafka
        .topic("side", 1, &[("cleanup.policy", "compact")])
        .name;
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .cluster("admin: {refresh_interval: 1s}")
        .yaml(&format!(
            "rules: [{{name: logs, topics: [{logs}], limits: {{record_bytes: 64KiB}}, action: divert, divert: {{topic: {side}}}}}]"
        ))
        .start();
    assert_eq!(scan(&sizegate, &logs), MESSAGE_TOO_LARGE);
    let status = sizegate.json("/api/v1/status");
    assert_eq!(status["health"], "degraded", "{status}");
    assert_eq!(status["failures"][0]["name"], side, "{status}");

    kafka.alter_topic_config(&side, &[("cleanup.policy", Some("delete"))]);
    wait_until_healthy(&sizegate);
    assert_eq!(scan(&sizegate, &logs), 0);
}

#[test]
fn the_failure_of_a_store_ends_with_the_rule_that_offloads() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let topic = kafka
        .topic("brief", 1, &[("retention.ms", "86400000")])
        .name;
    let folder = tempfile::tempdir().unwrap();
    let [store, away] = ["store", "away"].map(|it| folder.path().join(it));
    let mut sizegate = Sizegate::start(&kafka, &offloading(&store, "retention: 30d", &topic));
    assert_eq!(scan(&sizegate, &topic), 0);
    fs::rename(&store, &away).unwrap();
    fs::write(&store, "").unwrap();
    assert_eq!(scan(&sizegate, &topic), NOT_ENOUGH_REPLICAS);
    fs::remove_file(&store).unwrap();
    fs::rename(&away, &store).unwrap();
    assert_eq!(sizegate.json("/api/v1/status")["health"], "degraded");

    let config = sizegate.process().dir().join("sizegate.yaml");
    let offloading = fs::read_to_string(&config).unwrap();
    let redeeming =
        offloading.replace("action: offload, offload: {above: 32KiB}", "action: redeem");
    fs::write(&config, redeeming).unwrap();
    wait_until_healthy(&sizegate);
    let (code, text) = explain(&sizegate, &topic);
    assert!(code == 0 && !text.contains("failing"), "{text}");
}

#[test]
fn a_rejected_reload_degrades_the_status_but_not_the_readiness() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let mut sizegate = Sizegate::start(&kafka, "");
    let config = sizegate.process().dir().join("sizegate.yaml");
    let good = fs::read_to_string(&config).unwrap();
    let watcher = Watcher::open(&sizegate, "reload", &[]);

    fs::write(&config, format!("{good}\nrule: []\n")).unwrap();
    eventually(HANG_TIMEOUT, "the reload fails", || {
        sizegate.json("/api/v1/status")["reload"]["error"]
            .is_string()
            .then_some(())
    });
    assert_eq!(sizegate.get("/readyz").0, 200);
    watcher.show("broken");

    fs::write(&config, good).unwrap();
    wait_until_healthy(&sizegate);
    watcher.show("repaired");
    watcher.finish();
}
