//! Tests that no value is offloaded to an object that expires before its record, and that the
//! predictions agree with the proxy.

mod config_gate;
mod members;
mod unread;

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Response, Sizegate,
    Topic, batch, eventually,
};

use super::deployment::{Deployment, WEEK, assert_mentions, both_stores, claim_text};
use crate::governed::create;

const MONTH: (&str, &str) = ("retention.ms", "2592000000");
const COMPACTED: (&str, &str) = ("cleanup.policy", "compact,delete");
const MESSAGE_TOO_LARGE: i16 = 10;
/// A value that is above `offload.above`, and within the rule's limit.
const FITTING_BYTES: usize = 20_000;
const OVERSIZED_BYTES: usize = 100_000;

/// Returns a deployment that offloads the topic whose name is its `stem`.
fn deploy() -> Deployment {
    let mut deployment = Deployment::new(Kafka::shared(LATEST_KAFKA), "outliving", Store::folder());
    deployment.rules = format!(
        "rules: [{{name: scans, topics: [{}], limits: {{record_bytes: 64KiB}}, action: offload, offload: {{above: 16KiB}}}}]\n",
        deployment.stem
    );
    deployment
}

fn send(address: &str, topic: &Topic, value_bytes: usize) -> Response {
    // The log cleaner would delete an old record of a topic that is also compacted.
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let records = batch([Record::random(value_bytes, 1).key("k")]);
    let part = [Part::new(topic, records.base_timestamp(now_ms).build())];
    eventually(HANG_TIMEOUT, "a final response", || {
        let response = Connection::open(address).produce(9, -1, &part).remove(0);
        (![3, 6, 19].contains(&response.code)).then_some(response)
    })
}

/// Prepares librdkafka to send these values.
fn producer(proxy: &Sizegate, topic: &Topic, values: impl std::fmt::Display) -> Program {
    Program::python("produce.py")
        .arg("client", "confluent")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("keyed", true)
        .arg("values", values)
}

fn succeeds(producer: Program) -> bool {
    producer.run().lines_where("ok", true).len() == 1
}

/// Sends an oversized value with librdkafka, and returns whether it was acknowledged.
fn is_acknowledged(proxy: &Sizegate, topic: &Topic) -> bool {
    succeeds(producer(proxy, topic, OVERSIZED_BYTES))
}

fn objects(deployment: &Deployment) -> [usize; 2] {
    [&deployment.store, &deployment.reference].map(|store| store.keys().len())
}

fn explained(deployment: &Deployment, topic: &Topic, value_bytes: usize) -> (i32, String) {
    let ran = deployment.run(&[
        "explain",
        &topic.name,
        "--value-bytes",
        &value_bytes.to_string(),
    ]);
    (
        ran.code,
        Vec::from_iter(ran.out.split_whitespace()).join(" "),
    )
}

/// Returns the text of what observe mode reports about an oversized value, which it stores
/// unchanged.
fn observed(deployment: &Deployment, topic: &Topic) -> String {
    let observing = Sizegate::start(
        deployment.kafka,
        &format!("mode: observe\n{}", deployment.policy()),
    );
    assert_eq!(send(&observing.bootstrap(), topic, OVERSIZED_BYTES).code, 0);
    observing.json("/api/v1/refusals")["refusals"][0]["text"].to_string()
}

fn scanned(deployment: &Deployment, topic: &Topic) -> String {
    deployment.run(&["scan", &topic.name]).out
}

#[test]
fn a_topic_that_outlives_the_store_offloads_nothing_until_the_advice_is_followed() {
    for config in [MONTH, COMPACTED] {
        let mut deployment = deploy();
        let topic = deployment.create_topic("", 1, &[config]);
        deployment.create_topic(".claim.missing", 1, &[]);
        let proxy = deployment.start();
        assert!(!is_acknowledged(&proxy, &topic), "{config:?}");
        let refused = send(&proxy.bootstrap(), &topic, OVERSIZED_BYTES);
        assert_eq!(refused.code, MESSAGE_TOO_LARGE);
        assert_mentions(&format!("{refused:?}"), "set claim_check.reference_store");
        assert_eq!(
            format!("{refused:?}").contains("claim_check.retention"),
            config == MONTH
        );
        let listed = proxy
            .json(&format!("/api/v1/topics?topic={}", topic.name))
            .to_string();
        assert!(
            listed.contains("\"limit_bytes\":65536") && !listed.contains("is_offloaded_above"),
            "{listed}"
        );
        assert_eq!(send(&proxy.bootstrap(), &topic, FITTING_BYTES).code, 0);
        assert_eq!(objects(&deployment), [0, 0]);

        let (code, text) = explained(&deployment, &topic, OVERSIZED_BYTES);
        assert_eq!(code, 1, "{text}");
        assert_mentions(&text, "No value is offloaded");
        assert_eq!(explained(&deployment, &topic, FITTING_BYTES).0, 0);
        assert_mentions(&observed(&deployment, &topic), "would refuse");
        let text = scanned(&deployment, &topic);
        assert!(
            text.contains("would be refused") && !text.contains("would be offloaded"),
            "{text}"
        );
        let findings = Value::from(deployment.findings(&deployment.stem));
        assert_mentions(&findings, "offloads none of the topic's values");
        let checked = claim_text(&deployment.yaml(), &["retention-check"], 1);
        assert_mentions(&checked.out, "sizegate offloads no value of these topics");

        deployment.stores = both_stores(&deployment.store, &deployment.reference);
        assert!(is_acknowledged(&deployment.start(), &topic));
        assert_eq!(objects(&deployment), [0, 1]);
        assert_eq!(explained(&deployment, &topic, OVERSIZED_BYTES).0, 0);
        assert_mentions(&observed(&deployment, &topic), "would offload");
        assert_mentions(&scanned(&deployment, &topic), "would be offloaded");
        assert_eq!(json!(deployment.findings(&deployment.stem)), json!([]));
        claim_text(&deployment.yaml(), &["retention-check"], 0);
    }
}

#[test]
fn verify_counts_the_tickets_that_outlive_their_objects() {
    let deployment = deploy();
    let topic = deployment.create_topic("", 1, &[]);
    assert_eq!(
        send(&deployment.start().bootstrap(), &topic, OVERSIZED_BYTES).code,
        0
    );
    let expiring = || deployment.json(&["verify", &topic.name], 0)["expiring"].clone();
    assert_eq!(expiring(), json!({"tickets": 0, "first_at": null}));
    deployment
        .kafka
        .alter_topic_config(&topic.name, &[(MONTH.0, Some(MONTH.1))]);
    let found = eventually(HANG_TIMEOUT, "the new retention", || {
        Some(expiring()).filter(|it| it["tickets"] == 1)
    });
    // The store keeps objects for 16 days.
    let day = |days: u64| {
        sizegate_protocol::text::rfc3339(
            std::time::SystemTime::now() + std::time::Duration::from_secs(days * 86_400),
        )
    };
    assert!(
        (&*day(15)..&*day(16)).contains(&found["first_at"].as_str().unwrap()),
        "{found}"
    );
    assert_mentions(
        &deployment.claim(&["verify", &topic.name]).out,
        "1 ticket can expire before",
    );
}

#[test]
fn a_longer_retention_of_the_store_resumes_offloading_by_age() {
    let mut deployment = deploy();
    let topic = deployment.create_topic("", 1, &[MONTH]);
    for (days, is_offloaded) in [(37, false), (38, true)] {
        deployment.options = format!("  retention: {days}d\n");
        assert_eq!(is_acknowledged(&deployment.start(), &topic), is_offloaded);
    }
    assert_eq!(objects(&deployment), [1, 0]);
}

#[test]
fn a_topic_that_is_created_again_with_a_long_retention_gets_no_expiring_object() {
    let deployment = deploy();
    let topic = deployment.create_topic("", 1, &WEEK);
    let proxy = deployment.start();
    assert_eq!(send(&proxy.bootstrap(), &topic, OVERSIZED_BYTES).code, 0);

    deployment.kafka.delete_topic(&topic.name);
    let month = [(MONTH.0, Some(MONTH.1))];
    eventually(HANG_TIMEOUT, "the topic is created again", || {
        let mut connection = Connection::open(proxy.bootstrap());
        let (code, said) = create(&mut connection, 7, &[(&topic.name, &month)]).remove(0);
        // TOPIC_ALREADY_EXISTS (36) lasts until the deletion has finished.
        assert!([0, 36].contains(&code), "{said}");
        (code == 0).then_some(())
    });
    assert!(!is_acknowledged(&proxy, &topic));
    assert_eq!(objects(&deployment), [1, 0]);
}
