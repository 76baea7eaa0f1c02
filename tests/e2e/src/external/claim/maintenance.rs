//! Tests the `claim` commands under faults and misconfiguration. Each command must report the
//! cause, and must not delete an object that may be in use.

mod doctor;
pub(crate) mod gateway;
mod keys;
mod outage;
mod private_ca;
mod proof;
mod redrive;
mod retiring;

use serde_json::Value;
use sizegate_test_support::command::sizegate;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Part, Record, Topic, batch};

use crate::external::claim::deployment::{Deployment, WEEK};

/// Starts a proxy that offloads the main topic.
fn deploy(store: Store) -> Deployment {
    deploy_on(Kafka::shared(LATEST_KAFKA), store, 1, &WEEK)
}

fn deploy_on(
    kafka: &'static Kafka,
    store: Store,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Deployment {
    let mut deployment = Deployment::new(kafka, "tools", store);
    deployment.main_topic = Some(deployment.create_topic("", partitions, configs));
    deployment.options = "  grace: 1s\n".to_owned();
    deployment.rules = rule(&deployment.stem, "action: offload");
    deployment.started()
}

impl Deployment {
    /// Produces a large value to the main topic.
    fn offload(&self, seed: u64) {
        let record = Record::random(100_000, seed);
        send(&self.proxy().bootstrap(), self.main_topic(), record);
    }

    /// Creates a topic whose name is the main topic's name followed by `suffix`.
    fn sibling(&self, suffix: &str) -> Topic {
        self.create_topic(suffix, 1, &WEEK)
    }

    /// Returns the JSON of the ticket at this offset of the main topic.
    fn ticket(&self, offset: i64) -> String {
        let name = &self.main_topic().name;
        let offset = offset.to_string();
        let ran = self.claim(&["inspect", name, "0", &offset, "--output", "json"]);
        ran.json()["ticket"].to_string()
    }

    /// Counts the stored values, excluding those in the trash.
    fn objects(&self) -> usize {
        let keys = self.store.keys().into_iter();
        keys.filter(|key| key.contains("/dt=") && !key.contains("/trash/"))
            .count()
    }
}

fn rule(topic: &str, action: &str) -> String {
    format!(
        "rules: [{{name: large, topics: ['{topic}'], limits: {{record_bytes: 64KiB}}, {action}}}]"
    )
}

fn send(address: &str, topic: &Topic, record: Record) {
    let responses =
        Connection::open(address).produce(9, -1, &[Part::new(topic, batch([record]).build())]);
    assert_eq!(responses[0].code, 0, "{:?}", responses[0].text);
}

/// Returns the `claim_*` findings of `check --cluster` that name either this topic or no topic at
/// all.
fn claim_findings(yaml: &str, topic: &Topic) -> Vec<Value> {
    let found = sizegate(&["check", "--cluster", "--output", "json"], yaml).json();
    let all = found["findings"].as_array().unwrap().iter();
    all.filter(|finding| {
        let topics = finding["topics"].as_array().unwrap();
        finding["rule"].as_str().unwrap().starts_with("claim_")
            && (topics.is_empty() || topics.iter().any(|name| *name == topic.name))
    })
    .cloned()
    .collect()
}
