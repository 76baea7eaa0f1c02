//! Tests that the `config` gate, the commands, the page's data and the margin's metric agree about
//! retention.

use regex::Regex;
use serde_json::{Value, json};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, admin, eventually,
};

use super::delivery::rule;
use super::deployment::{Deployment, WEEK, assert_mentions, claim_text, diagnosed};
use crate::governed::{create, set};

const MARGIN: &str = "claim_retention_margin_seconds";
const MONTH_MS: &str = "2592000000";

/// Returns a deployment that offloads the topic whose name is its `stem`.
fn deploy() -> Deployment {
    let mut deployment = Deployment::new(Kafka::shared(LATEST_KAFKA), "kept", Store::folder());
    deployment.rules = rule(&deployment.stem, "offload");
    deployment
}

/// Returns the findings of `check --cluster` about the claim check of the deployment's topics.
fn findings(deployment: &Deployment) -> Vec<Value> {
    let mut report = deployment
        .run(&["check", "--cluster", "--output", "json"])
        .json();
    let mut findings = std::mem::take(report["findings"].as_array_mut().unwrap());
    findings.retain(|finding| {
        finding["rule"].as_str().unwrap().starts_with("claim_")
            && finding["topics"].to_string().contains(&deployment.stem)
    });
    findings
}

fn wait_for_margin(proxy: &Sizegate, topic: &str, seconds: f64) {
    eventually(HANG_TIMEOUT, "the topic's margin is exported", || {
        (proxy.metrics().sum(MARGIN, &[("topic", topic)]) == seconds).then_some(())
    });
}

#[test]
fn a_fallback_topic_may_have_any_retention_but_must_not_be_compacted() {
    let deployment = deploy();
    let main = deployment.create_topic("", 1, &WEEK).name;
    let fallback = format!("{main}.claim.missing");
    let proxy = deployment.start();
    let mut connection = Connection::open(proxy.bootstrap());
    let month = [("retention.ms", Some(MONTH_MS))];
    let (code, said) = create(&mut connection, 7, &[(&fallback, &month)]).remove(0);
    assert_eq!(code, 0, "{said}");
    for retention_ms in ["-1", MONTH_MS] {
        let change = [(0, "retention.ms", Some(retention_ms))];
        let (code, said) = set(&mut connection, &fallback, &change);
        assert_eq!(code, 0, "{said}");
        admin::wait_for_changes(&deployment.kafka.bootstrap());
        assert_eq!(findings(&deployment), [] as [Value; 0]);
        assert_eq!(diagnosed(&deployment.yaml(), "retention"), [] as [Value; 0]);
        let row = &deployment.json(&["retention-check"], 0)["topics"][1];
        assert_eq!(
            json!([row["topic"], row["verdict"], row["margin_seconds"]]),
            json!([fallback, "enough", null])
        );
        // A proxy publishes all margins together.
        let fresh = deployment.start();
        wait_for_margin(&fresh, &main, 86_400.0);
        let (_, metrics) = fresh.get("/metrics");
        assert!(!metrics.contains(&format!("{MARGIN}{{topic=\"{fallback}")));
        let claims = fresh.json("/api/v1/claims");
        assert_eq!(claims["short_retention_topics"], json!([]), "{claims}");
    }

    let compact = [(0, "cleanup.policy", Some("compact"))];
    let (code, said) = set(&mut connection, &fallback, &compact);
    assert_eq!(code, 44, "{said}");
    assert_mentions(&said, "needed=forever kept=16d");
    let compact = [("cleanup.policy", Some("compact,delete"))];
    deployment.kafka.alter_topic_config(&fallback, &compact);
    assert_eq!(findings(&deployment)[0]["rule"], "claim_compacted");
    let row = &deployment.json(&["retention-check"], 1)["topics"][1];
    assert_eq!(row["verdict"], "compacted");
    wait_for_margin(&deployment.start(), &fallback, f64::NEG_INFINITY);
    deployment.kafka.delete_topic(&fallback);
}

#[test]
fn every_advised_retention_clears_the_check_and_the_alert() {
    let mut deployment = deploy();
    let main = deployment.stem.clone();
    let proxy = deployment.start();
    deployment.create_topic(".claim.missing", 1, &[]);
    let mut connection = Connection::open(proxy.bootstrap());
    let advised_days = |pattern: &str, text: &str| -> u64 {
        let found = Regex::new(pattern).unwrap().captures(text);
        let found = found.unwrap_or_else(|| panic!("no `{pattern}` in {text}"));
        let days = found.iter().skip(1).flatten();
        days.map(|days| days.as_str().parse::<u64>().unwrap()).sum()
    };

    let month = [("retention.ms", Some(MONTH_MS))];
    deployment.create_topic("", 1, &WEEK);
    let change = [(0, "retention.ms", Some(MONTH_MS))];
    let (_, said) = set(&mut connection, &main, &change);
    assert_mentions(&said, "needed=38d kept=16d");
    assert_mentions(&said, "at least two days below 16d");
    let mut advised = vec![advised_days(r"expiry to (\d+)d,", &said)];

    deployment.kafka.alter_topic_config(&main, &month);
    let fix = findings(&deployment)[0]["fix"].to_string();
    advised.push(advised_days(r"retention: (\d+)d", &fix));
    let remedy = diagnosed(&deployment.yaml(), "retention")[0]["remedy"].to_string();
    advised.push(advised_days(r"retention: (\d+)d", &remedy));
    for retention in ["16d", "38d"] {
        deployment.options = format!("  retention: {retention}\n");
        let checked = claim_text(&deployment.yaml(), &["retention-check"], 1);
        advised.push(advised_days(r"expiry to (\d+)d", &checked.out));
    }
    assert_eq!(advised, [30 + 7 + 2; 5]);

    deployment.options = "  retention: 39d\n".to_owned();
    assert_eq!(findings(&deployment), [] as [Value; 0]);
    claim_text(&deployment.yaml(), &["retention-check"], 0);
    // `SizegateClaimMargin` fires below this margin.
    wait_for_margin(&deployment.start(), &main, 86_400.0);
}
