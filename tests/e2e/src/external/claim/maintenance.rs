//! The claim check's commands when something is wrong: they delete nothing in doubt, and they name the cause.

mod doctor;
pub(crate) mod gateway;
mod keys;

mod proof;
mod redrive;
mod retiring;

use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use sizegate_test_support::command::{Ran, sizegate};
use sizegate_test_support::stores::{Store, files_below};
use sizegate_test_support::{Connection, Kafka, Part, Record, Sizegate, Topic, batch, unique};

const PATIENCE: Duration = Duration::from_secs(120);
const KEYS: &str = "[{id: k1, secret: 'a secret of thirty-two bytes, yes'}]";
/// Topic settings that `claim_check.retention` covers by default.
const WEEK: [(&str, &str); 2] = [("retention.ms", "604800000"), ("segment.ms", "604800000")];

/// The parts of a configuration that tests vary.
#[derive(Clone)]
struct Settings {
    /// The `cluster` section, without its key.
    cluster: String,
    store: String,
    keys: String,
    rules: String,
}

impl Settings {
    fn claims(&self) -> String {
        format!(
            "claim_check:\n{}  keys: {}\n  grace: 1s\n{}\n",
            self.store, self.keys, self.rules
        )
    }

    fn yaml(&self) -> String {
        format!("cluster: {}\n{}", self.cluster, self.claims())
    }

    fn claim(&self, words: &[&str]) -> Ran {
        sizegate(&[&["claim"], words].concat(), &self.yaml())
    }

    fn with_rules(&self, rules: &str) -> Self {
        Self {
            rules: rules.to_owned(),
            ..self.clone()
        }
    }

    fn with_store(&self, store: &str) -> Self {
        Self {
            store: store.to_owned(),
            ..self.clone()
        }
    }

    fn with_keys(&self, keys: &str) -> Self {
        Self {
            keys: keys.to_owned(),
            ..self.clone()
        }
    }
}

/// A proxy that offloads one topic, and the store that it uses.
struct Deployment {
    kafka: &'static Kafka,
    store: Store,
    topic: Topic,
    settings: Settings,
    proxy: Sizegate,
}

impl Deployment {
    fn start(store: Store) -> Self {
        Self::on(Kafka::shared("4.4.0"), store, 1, &WEEK)
    }

    fn on(kafka: &'static Kafka, store: Store, partitions: i32, configs: &[(&str, &str)]) -> Self {
        let topic = kafka.create_topic(&unique("tools"), partitions, 1, configs);
        let settings = Settings {
            cluster: format!("{{bootstrap_servers: ['{}']}}", kafka.bootstrap()),
            store: store.yaml(),
            keys: KEYS.to_owned(),
            rules: rule(&topic.name, "action: offload"),
        };
        let proxy = Sizegate::start(kafka, &settings.claims());
        Self {
            kafka,
            store,
            topic,
            settings,
            proxy,
        }
    }

    /// Produces a value that is offloaded.
    fn produce(&self, seed: u64) {
        send(
            &self.proxy.bootstrap(),
            &self.topic,
            Record::of_random(100_000, seed),
        );
    }

    /// Creates a topic whose name is the main topic's with a suffix.
    fn sibling(&self, suffix: &str) -> Topic {
        self.kafka
            .create_topic(&format!("{}{suffix}", self.topic.name), 1, 1, &WEEK)
    }

    /// Returns the ticket at this offset as it is stored.
    fn ticket(&self, offset: i64) -> String {
        let words = [
            "inspect",
            &self.topic.name,
            "0",
            &offset.to_string(),
            "--output",
            "json",
        ];
        self.settings.claim(&words).json()["ticket"].to_string()
    }

    fn folder(&self) -> &Path {
        let Store::Folder(folder) = &self.store else {
            panic!("not a folder");
        };
        folder
    }

    /// Makes every file of the store old enough for `gc`.
    fn age(&self) {
        let old = SystemTime::now() - Duration::from_secs(3 * 86_400);
        for file in files_below(self.folder()) {
            File::open(self.folder().join(file))
                .unwrap()
                .set_modified(old)
                .unwrap();
        }
    }

    /// Counts the values that are in their place, that is, neither trashed nor removed.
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

/// Returns the findings of `check --cluster` whose rule starts with `claim_` and that concern this topic or none.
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

/// Returns the named rows of `claim doctor`.
fn diagnosed(settings: &Settings, name: &str) -> Vec<Value> {
    let found = settings.claim(&["doctor", "--output", "json"]).json();
    let checks = found["checks"].as_array().unwrap().iter();
    checks
        .filter(|check| check["name"] == name)
        .cloned()
        .collect()
}

#[track_caller]
fn assert_says(value: &Value, words: &str) {
    assert!(
        value.to_string().contains(words),
        "no `{words}` in {value:#}"
    );
}
