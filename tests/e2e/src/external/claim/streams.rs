//! Tests `lifetime: reference` for topics that keep tickets indefinitely, such as the internal
//! topics of Kafka Streams.

mod application;
mod lifetimes;

use serde_json::Value;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Record, Sizegate, Topic, batch, eventually,
};

use crate::external::claim::deployment::Deployment;

/// Returns a deployment with a store for each lifetime, and no rules.
pub fn deploy(kafka: &'static Kafka) -> Deployment {
    Deployment::with_both_stores(kafka, "streams")
}

impl Deployment {
    /// Returns the findings of `check --cluster` about topics whose names contain `stem`.
    pub fn findings(&self, stem: &str) -> Vec<Value> {
        let report = self.run(&["check", "--cluster", "--output", "json"]).json();
        let mut findings = report["findings"].as_array().unwrap().clone();
        findings.retain(|finding| finding["topics"].to_string().contains(stem));
        findings
    }
}

/// Returns a rule that offloads the topics that match `pattern`.
pub fn rule(name: &str, pattern: &str, lifetime: &str) -> String {
    format!(
        "{{name: {name}, topics: ['{pattern}'], limits: {{record_bytes: 64KiB}}, action: offload, \
         offload: {{lifetime: {lifetime}}}}}"
    )
}

/// Produces one record. A slow store can cause NOT_ENOUGH_REPLICAS (19), so this function retries
/// that error as a client would.
pub fn produce(sizegate: &Sizegate, topic: &Topic, key: &str, value: &[u8]) {
    const NOT_ENOUGH_REPLICAS: i16 = 19;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let records = batch([Record::value(value).key(key)]).base_timestamp(now);
    let part = [Part::new(topic, records.build())];
    let response = eventually(HANG_TIMEOUT, "the value is stored", || {
        let response = Connection::open(sizegate.bootstrap()).produce(9, -1, &part);
        response
            .into_iter()
            .find(|response| response.code != NOT_ENOUGH_REPLICAS)
    });
    assert_eq!(response.code, 0, "{:?}", response.text);
}
