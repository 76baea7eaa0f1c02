//! Provides a broker that enforces ACLs. Its topics are filled so that every command has something
//! to read.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use sizegate_test_support::acl::Acl;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, eventually,
};

use crate::trust::claim_check;

pub const USER: &str = PLAIN_USER.0;

const POLICY: &str = "\
rules:
  - {name: orders, topics: [orders], limits: {record_bytes: 16KiB}}
  - {name: logs, topics: [logs, traces], limits: {record_bytes: 64KiB}, action: divert}
  - {name: scans, topics: [scans, photos], limits: {record_bytes: 64KiB}, action: offload}
families:
  members: [{main: orders, dead_letter: ['{main}-dlt'], writer_max_request_size: 128KiB}]
refusals: {topic: refusals}
ignore: [{finding: small_batch_limit, topic: orders, reason: short probes}]
";

/// A command's exit code, and everything that it printed.
pub struct Output {
    pub code: i32,
    pub text: String,
}

pub struct Cluster {
    pub kafka: Kafka,
    dir: PathBuf,
    pub store: Store,
}

impl Cluster {
    /// Starts the broker and grants [`USER`] every permission. Afterwards, `logs.oversized` holds a
    /// diverted record. `scans.claim.missing` holds a ticket whose object went missing and was then
    /// restored.
    pub fn start() -> Self {
        let options = KafkaOptions {
            sasl: true,
            ..KafkaOptions::default()
        };
        let options = options.with_acls_except_for(&[]);
        let kafka = Kafka::start(LATEST_KAFKA, options);
        let store = Store::folder();
        let dir = new_dir("permissions");
        let everything = "Describe, DescribeConfigs, Read, Write, Create, Delete and AlterConfigs on all topics, \
                          Describe and DescribeConfigs on the cluster";
        Acl::named_in(everything, USER)
            .iter()
            .for_each(|acl| acl.create(&kafka));
        let create = |name| kafka.create_topic(name, 1, 1, &[]);
        let [logs, scans] = ["logs", "scans"].map(create);
        // Small limits keep the probes short.
        let orders = kafka.create_topic("orders", 1, 1, &[("max.message.bytes", "100000")]);
        for name in [
            "orders-dlt",
            "traces",
            "photos",
            "scans.claim.missing",
            "photos.claim.missing",
            "refusals",
        ] {
            create(name);
        }
        for name in ["logs.oversized", "traces.oversized"] {
            kafka.create_topic(name, 1, 1, &[("message.timestamp.type", "LogAppendTime")]);
        }
        let yaml = format!("{}  grace: 1s\n{POLICY}", claim_check(&store));
        let proxy = Sizegate::start(&kafka, &yaml);
        let send = |topic: &Topic, bytes| {
            let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
            let records = batch([Record::random(bytes, 1)]).base_timestamp(now_ms);
            let responses = Connection::open(proxy.bootstrap()).produce(
                9,
                -1,
                &[Part::new(topic, records.build())],
            );
            assert_eq!(responses[0].code, 0, "{responses:?}");
        };
        send(&orders, 1_000);
        send(&logs, 100_000);
        send(&logs, 1_000);
        send(&scans, 100_000);
        let key = store
            .keys()
            .into_iter()
            .find(|key| key.contains("/dt="))
            .unwrap();
        store.rename(&key, "lost");
        eventually(
            Duration::from_mins(2),
            "the ticket is in the fallback topic",
            || {
                fetch_stored(&proxy.bootstrap(), "scans", 0, 1 << 20);
                (kafka.latest_offset("scans.claim.missing", 0) == 1).then_some(())
            },
        );
        store.rename("lost", &key);
        let cluster = format!(
            "cluster:\n  bootstrap_servers: ['{}']\n  admin: {{sasl: {{mechanism: PLAIN, username: {USER}, password: {}}}}}\n",
            kafka.sasl_bootstrap(),
            PLAIN_USER.1
        );
        fs::write(dir.join("sizegate.yaml"), cluster + &yaml).unwrap();
        Self { kafka, dir, store }
    }

    /// Runs commands, four at a time. Starts a new proxy for them, so that the proxy sees the
    /// user's current permissions.
    pub fn run_all(&self, commands: &[&str]) -> Vec<Output> {
        let file = self.dir.join("sizegate.yaml");
        let proxy = Sizegate::builder(&self.kafka.sasl_bootstrap());
        let proxy = proxy.file(file.to_str().unwrap()).start();
        let admin = format!("http://{}", proxy.admin());
        let run = |command: &str| {
            let mut sizegate = Command::new(program());
            sizegate.args(command.replace("PROXY", &admin).split(' '));
            if !command.contains("--proxy") {
                sizegate.args(["--config", "sizegate.yaml"]);
            }
            sizegate.env("SIZEGATE__LISTENER__BIND", proxy.bootstrap());
            sizegate.current_dir(&self.dir);
            sizegate
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            sizegate.spawn().unwrap()
        };
        let finish = |child: Child| {
            let output = child.wait_with_output().unwrap();
            Output {
                code: output.status.code().unwrap(),
                text: String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
            }
        };
        let groups = commands
            .chunks(4)
            .map(|group| Vec::from_iter(group.iter().copied().map(run)));
        groups.flatten().map(finish).collect()
    }
}
