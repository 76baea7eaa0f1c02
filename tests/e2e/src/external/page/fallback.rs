//! Tests that the log, the API and the page report a missing fallback topic.

use std::assert_matches;

use sizegate_test_support::stores::Store;
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, eventually};

use crate::external::claim::delivery::{Replica, claim_check, rule};

#[test]
fn a_missing_fallback_topic_is_reported_until_it_is_created() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("scans", 1, &[]);
    let fallback = format!("{}.claim.missing", topic.name);
    let yaml = claim_check(&store.yaml()) + &rule(&topic.name, "offload");
    let proxy = Replica::start(
        kafka,
        &format!("cluster: {{admin: {{refresh_interval: 1s}}}}\n{yaml}"),
    );
    proxy.log_line(&["level=warn", "fallback topics are missing", &fallback]);
    let page = Program::browser("replicas.mjs")
        .arg("url", format!("http://{}", proxy.admin()))
        .arg("phase", "fallback")
        .arg("topic", &fallback)
        .run();
    assert_matches!(&page.lines[..], [check] if check.get("error").is_none());

    kafka.create_topic(&fallback, 1, 1, &[]);
    eventually(HANG_TIMEOUT, "the warning is gone", || {
        let missing = proxy.json("/api/v1/claims")["missing_fallback_topics"].take();
        (missing == serde_json::json!([])).then_some(())
    });
}
