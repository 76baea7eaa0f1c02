//! Tests tickets that MirrorMaker 2 copies directly to a second cluster. They must be redeemed
//! there only if their origin is trusted.

use std::collections::BTreeMap;
use std::time::Duration;

use sizegate_test_support::admin::metadata;
use sizegate_test_support::programs::{Running, properties};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, Sizegate, Topic, eventually, unique,
};

use crate::external::claim::deployment::WEEK;
use crate::external::claim::redeem::{consume, sha256, value};
use crate::external::claim::streams::{deploy, produce, rule};

/// The time after which a consumer stops waiting for records and exits.
const CONSUMER_RUN_TIME: Duration = Duration::from_mins(3);
/// A value size that exceeds MirrorMaker's default limits. The test does not raise those limits.
const VALUE_BYTES: usize = 2_000_000;
const SOURCE_KEY: &str = "{id: east-1, secret: 'the secret of the source cluster, 1'}";
const TARGET_KEY: &str = "{id: west-1, secret: 'the secret of the target cluster, 1'}";

/// MirrorMaker 2 in its dedicated mode.
pub(crate) struct MirrorMaker {
    pub(crate) running: Running,
    source: &'static Kafka,
    target: &'static Kafka,
    /// The source cluster's alias. MirrorMaker uses it as the name prefix of the copied topics.
    pub(crate) east: String,
    west: String,
}

impl MirrorMaker {
    /// Starts MirrorMaker with direct connections to the brokers of both clusters.
    fn start(source: &'static Kafka, target: &'static Kafka, topics: &str) -> Self {
        Self::start_with(
            source,
            target,
            topics,
            [unique("east"), unique("west")],
            &[],
        )
    }

    /// Starts MirrorMaker with the given cluster aliases. `settings` override the default
    /// properties, and `TARGET` in them is replaced by the target cluster's alias.
    pub(crate) fn start_with(
        source: &'static Kafka,
        target: &'static Kafka,
        topics: &str,
        [east, west]: [String; 2],
        settings: &[String],
    ) -> Self {
        let mut lines = vec![
            format!("clusters={east},{west}"),
            format!("{east}.bootstrap.servers={}", source.bootstrap()),
            format!("{west}.bootstrap.servers={}", target.bootstrap()),
            format!("{east}->{west}.enabled=true"),
            format!("{east}->{west}.topics={topics}"),
        ];
        // These settings only reduce the load on the two single-broker clusters.
        let frugal = [
            "replication.factor=1",
            "offset-syncs.topic.replication.factor=1",
            "checkpoints.topic.replication.factor=1",
            "offset.storage.replication.factor=1",
            "status.storage.replication.factor=1",
            "config.storage.replication.factor=1",
            "offset.storage.partitions=1",
            "status.storage.partitions=1",
            "emit.heartbeats.enabled=false",
            "emit.checkpoints.enabled=false",
            "sync.topic.acls.enabled=false",
            "plugin.discovery=service_load",
        ];
        lines.extend(frugal.map(str::to_owned));
        lines.extend(settings.iter().map(|line| line.replace("TARGET", &west)));
        let program = Program::mirror_maker(LATEST_KAFKA);
        let file = properties(program.dir(), "mm2", &lines);
        Self {
            running: program.raw_arg(file).spawn(),
            source,
            target,
            east,
            west,
        }
    }

    /// Returns the copy of a topic, once it has as many records as the original.
    pub(crate) fn copy_of(&self, topic: &Topic) -> Topic {
        let name = format!("{}.{}", self.east, topic.name);
        let records = self.source.latest_offset(&topic.name, 0);
        eventually(HANG_TIMEOUT, &format!("{name} is complete"), || {
            assert!(self.running.is_running(), "{}", self.running.output_tail());
            let mut connection = Connection::open(self.target.bootstrap());
            let found = metadata(&mut connection, &[&name]).topics.remove(0);
            let is_complete =
                found.error_code == 0 && self.target.latest_offset(&name, 0) == records;
            is_complete.then(|| Topic {
                name: name.clone(),
                id: found.topic_id,
            })
        })
    }

    /// Stops MirrorMaker. Returns a function that deletes the topics that MirrorMaker created on
    /// the shared brokers.
    pub(crate) fn stop(self) -> impl FnOnce() {
        drop(self.running);
        move || {
            for kafka in [self.source, self.target] {
                let all = kafka_protocol::messages::MetadataRequest::default().with_topics(None);
                let topics = Connection::open(kafka.bootstrap()).ask(&all, 12).topics;
                for name in topics.into_iter().filter_map(|topic| topic.name) {
                    if name.contains(&self.east) || name.contains(&self.west) {
                        kafka.delete_topic(&name);
                    }
                }
            }
        }
    }
}

/// Returns the SHA-256 of each value that a Java consumer receives.
fn received(sizegate: &Sizegate, topic: &Topic, records: usize) -> Vec<String> {
    let read = Program::java("Originals", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("records", records)
        .arg("seconds", CONSUMER_RUN_TIME.as_secs())
        .run();
    let digests = read.lines.iter().filter_map(|line| line["sha256"].as_str());
    digests.map(str::to_owned).collect()
}

/// Asserts that sizegate delivers none of `originals` from a topic, and that its log names the
/// setting to change.
fn assert_untrusted(sizegate: &Sizegate, topic: &Topic, originals: &[String]) {
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut seen = BTreeMap::new();
    eventually(HANG_TIMEOUT, "the log names the setting", || {
        consume(&mut connection, topic, 0, 1, &mut seen)?;
        let names_setting =
            |line: &str| line.contains(&topic.name) && line.contains("claim_check.trusted_origins");
        sizegate.log().lines().any(names_setting).then_some(())
    });
    assert!(seen.values().all(|digest| !originals.contains(digest)));
}

#[test]
fn mirrored_tickets_are_redeemed_only_if_their_origin_is_trusted() {
    let mut east = deploy(Kafka::second());
    let stem = unique("mirrored");
    let create = |name, configs| {
        let name = format!("{stem}-{name}");
        east.kafka.create_topic(&name, 1, 1, configs)
    };
    let topics = [
        create("scans", &WEEK[..]),
        create("table", &[("cleanup.policy", "compact")]),
        create("undeclared", &WEEK),
    ];
    let [scans, table, _] = &topics;
    east.keys = format!("[{SOURCE_KEY}]");
    east.rules = format!(
        "rules: [{}, {}]",
        rule("table", &table.name, "reference"),
        rule("others", &format!("{stem}-*"), "age")
    );
    let values = [value(VALUE_BYTES, 1), value(100, 2), value(100_000, 3)];
    let originals = values.each_ref().map(|value| sha256(value));
    let large = [originals[0].clone(), originals[2].clone()];
    let source_proxy = east.start();
    for topic in &topics {
        for (key, value) in ["a", "b", "c"].into_iter().zip(&values) {
            produce(&source_proxy, topic, key, value);
        }
    }
    // The second cluster must not depend on the first one's proxy.
    drop(source_proxy);

    let mut west = deploy(Kafka::shared(LATEST_KAFKA)).with_store(&east.stores);
    west.keys = format!("[{TARGET_KEY}, {SOURCE_KEY}]");
    let mirror = MirrorMaker::start(east.kafka, west.kafka, &format!("{stem}-.*"));
    let [scans_copy, table_copy, undeclared_copy] =
        topics.each_ref().map(|topic| mirror.copy_of(topic));
    let prefix = mirror.east.clone();
    let delete_topics = mirror.stop();

    // The second cluster has the stores and the source cluster's key, but that is not enough. It
    // must also trust the origin.
    let redeem =
        |topics: &str| format!("rules: [{{name: copies, topics: ['{topics}'], action: redeem}}]");
    west.rules = redeem(&format!("{prefix}.*"));
    assert_untrusted(&west.start(), &scans_copy, &large);

    // A topic that `trusted_origins` declares as a copy is redeemed without a rule.
    let cluster_id = metadata(&mut Connection::open(east.kafka.bootstrap()), &[]).cluster_id;
    west.options = format!(
        "  trusted_origins: [{{cluster_id: '{}', topics: [{}, {}], copied_to: '{prefix}.{{topic}}'}}]\n  \
         fallback: {{topic: {}}}\n",
        cluster_id.unwrap(),
        scans.name,
        table.name,
        west.kafka.topic("lost", 1, &WEEK).name
    );
    west.rules = redeem(&undeclared_copy.name);
    let sizegate = west.start();
    assert_eq!(received(&sizegate, &scans_copy, values.len()), originals);
    assert_eq!(received(&sizegate, &table_copy, values.len()), originals);
    assert_untrusted(&sizegate, &undeclared_copy, &large);

    // MirrorMaker has copied each topic's retention settings. Those settings suit the lifetime of
    // the topic's objects, so `check` reports no findings.
    for copy in [&scans_copy, &table_copy] {
        let findings = west.findings(&copy.name);
        assert!(findings.is_empty(), "{findings:?}");
    }
    // `check` reports a copy that retains tickets for longer than the store retains their objects.
    let unlimited = [("retention.ms", Some("-1"))];
    west.kafka.alter_topic_config(&scans_copy.name, &unlimited);
    let finding = eventually(HANG_TIMEOUT, "the copy is reported", || {
        west.findings(&scans_copy.name).pop()
    });
    assert_eq!(finding["rule"], "claim_retention_short", "{finding}");
    delete_topics();
}
