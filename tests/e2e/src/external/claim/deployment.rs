//! Provides a claim check deployment for tests: its cluster, stores and configuration, and helpers
//! that run commands against it.

use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use sizegate_test_support::command::{CommandOutput, sizegate};
use sizegate_test_support::stores::{Bucket, Store};
use sizegate_test_support::{Kafka, Sizegate, Topic, unique};

pub const KEYS: &str = "[{id: k1, secret: 'a secret of thirty-two bytes, yes'}]";
/// Topic settings for a retention of one week, which is within the default `claim_check.retention`.
pub const WEEK: [(&str, &str); 2] = [("retention.ms", "604800000"), ("segment.ms", "604800000")];

/// A cluster, its stores and a configuration. A clone shares the stores and the proxy, and has its
/// own configuration.
#[derive(Clone)]
pub struct Deployment {
    pub kafka: &'static Kafka,
    /// The unique name prefix of the topics that [`Self::create_topic`] creates.
    pub stem: String,
    pub main_topic: Option<Topic>,
    pub proxy: Option<Rc<Sizegate>>,
    pub store: Rc<Store>,
    /// The reference store. Only [`Self::with_both_stores`] configures it.
    pub reference: Rc<Store>,
    /// The `cluster` section of the commands' configuration.
    pub cluster: String,
    /// The lines of `claim_check` that configure the stores.
    pub stores: String,
    /// The value of `claim_check.keys`.
    pub keys: String,
    /// Further lines of `claim_check`, each with its indentation and newline.
    pub options: String,
    /// The YAML of all sections other than `cluster` and `claim_check`.
    pub rules: String,
}

impl Deployment {
    /// Returns a deployment with one store, and no rules, topics or proxy.
    pub fn new(kafka: &'static Kafka, stem: &str, store: Store) -> Self {
        Self {
            kafka,
            stem: unique(stem),
            main_topic: None,
            proxy: None,
            cluster: cluster(kafka),
            stores: store.yaml(),
            keys: KEYS.to_owned(),
            options: String::new(),
            rules: String::new(),
            store: Rc::new(store),
            reference: Rc::new(Store::folder()),
        }
    }

    /// Returns a deployment with two folder stores: one for `lifetime: age`, and one for
    /// `lifetime: reference`.
    pub fn with_both_stores(kafka: &'static Kafka, stem: &str) -> Self {
        let mut deployment = Self::new(kafka, stem, Store::folder());
        deployment.stores = both_stores(&deployment.store, &deployment.reference);
        deployment
    }

    pub fn with_rules(&self, rules: &str) -> Self {
        Self {
            rules: rules.to_owned(),
            ..self.clone()
        }
    }

    pub fn with_store(&self, lines: &str) -> Self {
        Self {
            stores: lines.to_owned(),
            ..self.clone()
        }
    }

    pub fn with_keys(&self, keys: &str) -> Self {
        Self {
            keys: keys.to_owned(),
            ..self.clone()
        }
    }

    pub fn claim_check(&self) -> String {
        let stores = &self.stores;
        let keys = &self.keys;
        let options = &self.options;
        format!("claim_check:\n{stores}  keys: {keys}\n{options}")
    }

    /// Returns the proxy's configuration. The `claim_check` section comes last, so callers can
    /// append settings to it.
    pub fn policy(&self) -> String {
        format!("{}\n{}", self.rules, self.claim_check())
    }

    /// Returns the configuration for commands: the `cluster` section followed by [`Self::policy`].
    pub fn yaml(&self) -> String {
        self.cluster.clone() + &self.policy()
    }

    /// Starts a proxy and returns it.
    pub fn start(&self) -> Sizegate {
        Sizegate::start(self.kafka, &self.policy())
    }

    /// Starts a proxy and keeps it in the `proxy` field.
    pub fn started(mut self) -> Self {
        self.proxy = Some(Rc::new(self.start()));
        self
    }

    pub fn proxy(&self) -> &Sizegate {
        self.proxy.as_deref().expect("a running proxy")
    }

    pub fn main_topic(&self) -> &Topic {
        self.main_topic.as_ref().expect("a main topic")
    }

    pub fn bucket(&self) -> &Bucket {
        match &*self.store {
            Store::Bucket(bucket) => bucket,
            Store::Folder(_) => panic!("the store is a folder"),
        }
    }

    pub fn create_topic(&self, suffix: &str, partitions: i32, configs: &[(&str, &str)]) -> Topic {
        let name = format!("{}{suffix}", self.stem);
        self.kafka.create_topic(&name, partitions, 1, configs)
    }

    /// Backdates every object in both folders, including those in the trash.
    pub fn age_by_days(&self, days: u64) {
        let old = SystemTime::now() - Duration::from_secs(days * 86_400);
        for store in [&self.store, &self.reference] {
            for key in store.keys() {
                set_modified(&folder_of(store).join(key), old);
            }
        }
    }

    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        sizegate(arguments, &self.yaml())
    }

    /// Runs a `claim` command.
    pub fn claim(&self, arguments: &[&str]) -> CommandOutput {
        self.run(&[&["claim"], arguments].concat())
    }

    /// Runs a `claim` command, asserts its exit code and returns its JSON output.
    #[track_caller]
    pub fn json(&self, arguments: &[&str], code: i32) -> Value {
        claim(&self.yaml(), arguments, code)
    }
}

/// Returns the `cluster` section for a cluster's brokers.
pub fn cluster(kafka: &Kafka) -> String {
    cluster_at(&kafka.bootstrap())
}

pub fn cluster_at(servers: &str) -> String {
    format!("cluster: {{bootstrap_servers: ['{servers}']}}\n")
}

/// Returns the lines of `claim_check` that configure two folders as its stores.
pub fn both_stores(age: &Store, reference: &Store) -> String {
    format!("{}  reference_store: {}\n", age.yaml(), address(reference))
}

pub fn folder_of(store: &Store) -> &Path {
    match store {
        Store::Folder(folder) => folder,
        Store::Bucket(_) => panic!("the store is a bucket"),
    }
}

pub fn address(store: &Store) -> String {
    format!("file://{}", folder_of(store).display())
}

pub fn set_modified(path: &Path, time: SystemTime) {
    File::open(path).unwrap().set_modified(time).unwrap();
}

/// Runs a `claim` command, asserts its exit code and returns its text output.
#[track_caller]
pub fn claim_text(yaml: &str, arguments: &[&str], code: i32) -> CommandOutput {
    let ran = sizegate(&[&["claim"], arguments].concat(), yaml);
    assert_eq!(ran.code, code, "{arguments:?}\n{}{}", ran.out, ran.err);
    ran
}

/// Runs a `claim` command, asserts its exit code and returns its JSON output.
#[track_caller]
pub fn claim(yaml: &str, arguments: &[&str], code: i32) -> Value {
    claim_text(yaml, &[arguments, &["--output", "json"]].concat(), code).json()
}

/// Runs `claim doctor` and returns the results of the checks called `name`.
pub fn diagnosed(yaml: &str, name: &str) -> Vec<Value> {
    let report = sizegate(&["claim", "doctor", "--output", "json"], yaml).json();
    let checks = report["checks"].as_array().unwrap().iter();
    let named = checks.filter(|check| check["name"] == name);
    named.cloned().collect()
}

#[track_caller]
pub fn assert_mentions(text: &impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "no `{words}` in {text}");
}
