//! Runs a command in a scenario, and asserts what must hold whatever the faults are.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clap::Parser;
use futures_util::StreamExt as _;
use sizegate_cluster::{Cluster, ReadError, concurrently};
use sizegate_config::{Config, Overrides};
use sizegate_net::Connector;
use sizegate_policy::ClaimRules;
use sizegate_policy::commands::Commands;
use sizegate_test_support::{Record, batch};
use sizegate_ticket::{Digest, KeyLayout, Namespace, ObjectForm};
use tempfile::TempDir;
use tokio::time::{Instant, timeout_at};

use super::brokers::{Brokers, CLUSTER_ID, Logs, address};
use super::network::Pipes;
use super::scenario::Scenario;
use crate::cli::FAILED;
use crate::cli::claim::gc::{GcArgs, collect};
use crate::cli::claim::{ClaimContext, open_stores};

/// The longest time for which a command may run without progress, for each 64 topics. The reference
/// states it.
pub(super) const IDLE_BOUND: Duration = Duration::from_mins(5);

/// A time that no scenario needs, however slow its brokers are.
const MAX_DURATION: Duration = Duration::from_hours(12);

/// The result of a command.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The topics that it has read completely.
    pub read: BTreeSet<String>,
    /// Its reasons for not reading the others.
    pub errors: String,
    pub elapsed: Duration,
}

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    gc: GcArgs,
}

/// The files of one topic's objects.
#[derive(Default)]
struct Objects {
    referenced: Vec<PathBuf>,
    unreferenced: PathBuf,
}

/// A store, and the records that reference its objects.
struct Site {
    config: Config,
    logs: Logs,
    objects: BTreeMap<String, Objects>,
    _dir: TempDir,
}

impl Site {
    fn new(scenario: &Scenario) -> Self {
        let dir = TempDir::new().unwrap();
        let store = dir.path().join("store");
        fs::create_dir(&store).unwrap();
        let mut logs = Logs::new();
        let mut objects = BTreeMap::<_, Objects>::new();
        for topic in &scenario.topics {
            let issuer = topic.issuer();
            let objects = objects.entry(issuer.to_owned()).or_default();
            objects.unreferenced = store.join(put_old_object(&store, issuer, issuer));
            let partitions = logs.entry(topic.name.clone()).or_default();
            for (partition, sizes) in topic.batch_bytes.iter().enumerate() {
                let mut log = Vec::new();
                for (bytes, offset) in sizes.iter().zip(0..) {
                    let content = format!("{} {partition} {offset}", topic.name);
                    let key = put_old_object(&store, issuer, &content);
                    objects.referenced.push(store.join(&key));
                    let value = [key.into_bytes(), vec![b' '; *bytes]].concat();
                    log.push(batch([Record::value(value)]).base_offset(offset).build());
                }
                partitions.push(log);
            }
        }
        let servers = Vec::from_iter((1..=scenario.brokers).map(|id| address(id).to_string()));
        let yaml = format!(
            "cluster: {{bootstrap_servers: {servers:?}}}\n\
             claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
             rules: [{{name: all, topics: ['topic*'], limits: {{record_bytes: 64KiB}}, action: offload}}]\n",
            store.display()
        );
        let file = dir.path().join("sizegate.yaml");
        fs::write(&file, yaml).unwrap();
        let overrides = Overrides::default();
        let config = sizegate_config::load(Some(&file), &overrides, &[].into(), |_, _| None);
        Self {
            config: config.unwrap(),
            logs,
            objects,
            _dir: dir,
        }
    }

    /// Runs a command, and returns its result and its duration. Panics if it exceeds the bound.
    fn run<T>(
        &self,
        scenario: &Scenario,
        command: impl AsyncFnOnce(&Cluster) -> T,
    ) -> (T, Duration) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let started = Instant::now();
            let brokers = Brokers::new(scenario, self.logs.clone());
            sizegate_net::simulation::install(Arc::new(Pipes(Arc::clone(&brokers))));
            let connector = Connector::for_control_plane(&self.config).unwrap();
            let cluster = Cluster::new(&self.config, connector);
            let bound = IDLE_BOUND * scenario.topics.len().div_ceil(64) as u32;
            let mut command = Box::pin(command(&cluster));
            loop {
                let progress_at = brokers.progress_at();
                if let Ok(result) = timeout_at(progress_at + bound, &mut command).await {
                    return (result, started.elapsed());
                }
                // Repeated lookups count as progress.
                assert!(started.elapsed() < MAX_DURATION, "the command does not end");
                assert!(
                    brokers.progress_at() > progress_at,
                    "the command has made no progress for {bound:?}"
                );
            }
        })
    }
}

/// Writes an object that is old enough to be collected, and returns its key.
fn put_old_object(store: &Path, topic: &str, content: &str) -> String {
    let namespace = Namespace::new("", CLUSTER_ID);
    let written = SystemTime::UNIX_EPOCH;
    let digest = Digest::of(content.as_bytes());
    let key = namespace.key_for_value(
        topic,
        KeyLayout::Content,
        ObjectForm::Plain,
        &digest,
        written,
    );
    let path = store.join(key.key());
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    File::create(path).unwrap().set_modified(written).unwrap();
    key.key().to_owned()
}

/// Runs `claim gc --apply`. Asserts that it keeps every referenced object, and that it moves a
/// topic's unreferenced object exactly if it has read every topic that could reference it.
pub(super) fn gc(scenario: &Scenario) -> Outcome {
    let site = Site::new(scenario);
    let config = &site.config;
    let claim = config.claim_check.as_ref().unwrap();
    let context = ClaimContext {
        config,
        claim,
        stores: open_stores(claim).unwrap(),
        keys: claim.signing_keys().unwrap(),
        rules: ClaimRules::compile(config).unwrap().unwrap(),
    };
    let args = CommandLine::parse_from(["gc", "--apply"]).gc;
    let (result, elapsed) = site.run(scenario, async |cluster| {
        collect(&args, &context, cluster, &Commands::new(config)).await
    });
    let (read, errors) = match result {
        Ok(output) => {
            let read = serde_json::from_value(output.json["tickets_read_from"].clone()).unwrap();
            let expected = if read == scenario.names() { 0 } else { FAILED };
            assert_eq!(output.exit, expected, "{}", output.json);
            let doubts = output.json["doubts"].as_array().unwrap().iter();
            (read, doubts.map(|doubt| format!("{doubt}\n")).collect())
        }
        Err(error) => (BTreeSet::new(), error),
    };
    for (issuer, objects) in &site.objects {
        for path in &objects.referenced {
            assert!(path.exists(), "{} was moved", path.display());
        }
        let mut holders = scenario.topics.iter().filter(|it| it.issuer() == issuer);
        let is_known = holders.all(|holder| read.contains(&holder.name));
        assert_eq!(
            objects.unreferenced.exists(),
            !is_known,
            "{issuer}: {errors}"
        );
    }
    Outcome {
        read,
        errors,
        elapsed,
    }
}

/// Reads every topic from a time on, as `scan --last` does. Asserts that a read without an error
/// has returned every batch.
pub(super) fn read_by_time(scenario: &Scenario) -> Outcome {
    let site = Site::new(scenario);
    let (results, elapsed) = site.run(scenario, async |cluster| {
        let readers = cluster.readers();
        let reads = concurrently(site.logs.keys(), async |topic| {
            let mut reader = readers.open(topic).await?;
            let ranges = reader.ranges_since(&reader.partitions(), 0).await?;
            let mut batches = reader.batches(ranges);
            let mut read = Vec::new();
            while let Some(batch) = batches.next().await? {
                read.push(batch.bytes);
            }
            Ok::<_, ReadError>(read)
        });
        reads.collect::<Vec<_>>().await
    });
    let mut outcome = Outcome {
        read: BTreeSet::new(),
        errors: String::new(),
        elapsed,
    };
    for ((topic, log), result) in site.logs.iter().zip(results) {
        match result {
            Ok(batches) => {
                assert!(batches == log.concat(), "{topic} was read in part");
                outcome.read.insert(topic.clone());
            }
            Err(error) => outcome.errors += &format!("{error}\n"),
        }
    }
    outcome
}
