//! Topics that keep tickets indefinitely, such as the internal topics of Kafka Streams, need `lifetime: reference`.

mod application;
mod lifetimes;

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use sizegate_test_support::command::{self, Ran};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{Connection, Kafka, Part, Record, Sizegate, Topic, batch, eventually};

pub const PATIENCE: Duration = Duration::from_secs(180);

/// Retention settings that the default `claim_check.retention` covers.
pub const WEEK: [(&str, &str); 2] = [("retention.ms", "604800000"), ("segment.ms", "604800000")];

/// A cluster with a store for each lifetime.
pub struct Site {
    pub kafka: &'static Kafka,
    pub age_store: PathBuf,
    pub reference_store: PathBuf,
    /// The value of `claim_check.keys`.
    pub keys: String,
    /// Further lines of the `claim_check` section.
    pub claim_check: String,
    /// The sections after `claim_check`.
    pub rules: String,
}

impl Site {
    pub fn new(kafka: &'static Kafka) -> Self {
        Self {
            kafka,
            age_store: new_dir("by-age"),
            reference_store: new_dir("by-reference"),
            keys: "[{id: k1, secret: 'a secret of thirty-two bytes, yes'}]".to_owned(),
            claim_check: String::new(),
            rules: String::new(),
        }
    }

    fn sections(&self) -> String {
        format!(
            "claim_check:\n  store: file://{}\n  reference_store: file://{}\n  keys: {}\n  {}\n{}\n",
            self.age_store.display(),
            self.reference_store.display(),
            self.keys,
            self.claim_check,
            self.rules
        )
    }

    pub fn start(&self) -> Sizegate {
        Sizegate::start(self.kafka, &self.sections())
    }

    pub fn run(&self, arguments: &[&str]) -> Ran {
        let servers = self.kafka.bootstrap();
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{servers}']}}\n{}",
            self.sections()
        );
        command::sizegate(arguments, &yaml)
    }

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

/// Produces one record. It is retried while the store is too slow, as a client would retry it.
pub fn produce(sizegate: &Sizegate, topic: &Topic, key: &str, value: &[u8]) {
    const NOT_ENOUGH_REPLICAS: i16 = 19;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let records = batch([Record::value(value).key(key)]).base_timestamp(now);
    let part = [Part::new(topic, records.build())];
    let response = eventually(PATIENCE, "the value is stored", || {
        let response = Connection::open(sizegate.bootstrap()).produce(9, -1, &part);
        response
            .into_iter()
            .find(|response| response.code != NOT_ENOUGH_REPLICAS)
    });
    assert_eq!(response.code, 0, "{:?}", response.text);
}
