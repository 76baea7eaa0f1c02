//! Provides a broker and a store of a test's own, which the commands reach through links that can
//! be made slow.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::UNIX_EPOCH;

use sizegate_test_support::acl::Acl;
use sizegate_test_support::admin::set_quota;
use sizegate_test_support::batch::Batch;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::store_link::StoreLink;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic,
    batch, eventually,
};

use super::taps::Taps;
use crate::external::claim::deployment::{KEYS, folder_of};

/// The fallback topic of all topics.
pub const FALLBACK: &str = "lost";

const RULES: &str = "\
rules:
  - {name: orders, topics: [orders], limits: {record_bytes: 16KiB}}
  - {name: logs, topics: ['/logs(-[0-9])?/'], limits: {record_bytes: 8KiB}, action: divert}
  - {name: scans, topics: [scans], action: offload, offload: {above: 8KiB}}
  - {name: archive, topics: [archive], action: offload, offload: {above: 8KiB, lifetime: reference}}
families:
  members: [{main: orders, dead_letter: ['{main}-dlt'], writer_max_request_size: 128KiB}]
ignore: [{finding: small_batch_limit, topic: orders, reason: short probes}]
";

/// A command's exit code, and everything that it printed.
#[derive(Debug)]
pub struct Output {
    pub code: i32,
    pub text: String,
}

impl Output {
    pub fn of(child: Child) -> Self {
        let output = child.wait_with_output().unwrap();
        Self {
            code: output.status.code().unwrap_or(-1),
            text: String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        }
    }

    #[track_caller]
    pub fn assert(&self, code: i32, words: &str) {
        assert!(
            self.code == code && self.text.contains(words),
            "no {code} and `{words}`: {}\n{}",
            self.code,
            self.text
        );
    }
}

pub struct Site {
    pub kafka: Kafka,
    pub proxy: Sizegate,
    pub orders: Topic,
    pub bucket: Bucket,
    pub reference: Store,
    /// The commands' links to the first broker and to the bucket.
    pub broker_link: StoreLink,
    pub store_link: StoreLink,
    /// The relay behind `broker_link`.
    pub taps: Taps,
    dir: PathBuf,
}

impl Site {
    /// Starts the broker and a proxy, and grants the commands' login every permission.
    pub fn start(server: Server) -> Self {
        Self::start_with(server, KafkaOptions::default())
    }

    /// Like [`Site::start`], with further options for the broker.
    pub fn start_with(server: Server, options: KafkaOptions) -> Self {
        let options = KafkaOptions {
            sasl: true,
            ..options
        };
        let options = options.with_acls_except_for(&[]).apart([2]).never_fenced();
        let kafka = Kafka::start(
            LATEST_KAFKA,
            options
                .property("message.max.bytes", "8000000")
                .property("replica.fetch.max.bytes", "8000000"),
        );
        let everything = "Describe, DescribeConfigs, Read, Write, Create, Delete and AlterConfigs on all topics, \
                          Describe and DescribeConfigs on the cluster";
        for acl in Acl::named_in(everything, PLAIN_USER.0) {
            acl.create(&kafka);
        }
        kafka.create_topic(FALLBACK, 1, 1, &[]);
        // The proxy must know this family from its start. Small limits keep a probe short.
        let orders = kafka.create_topic("orders", 2, 1, &[("max.message.bytes", "100000")]);
        kafka.create_topic("orders-dlt", 1, 1, &[]);
        let bucket = Bucket::new(server);
        let reference = Store::folder();
        let dir = new_dir("commands");
        let (store_link, linked) = bucket.behind_link();
        let policy = |store: &str| {
            format!(
                "{RULES}claim_check:\n{store}  reference_store: file://{}\n  keys: {KEYS}\n  grace: 1s\n  \
                 fallback: {{topic: {FALLBACK}}}\n",
                folder_of(&reference).display()
            )
        };
        let (broker, (user, password)) = (kafka.sasl_bootstrap(), PLAIN_USER);
        let login = format!(
            "admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: {password}}}}}"
        );
        let proxy = Sizegate::builder(&broker)
            .cluster(&login)
            .yaml(&policy(&bucket.yaml()))
            .start();
        let taps = Taps::default();
        let broker_link = StoreLink::start(taps.relay(&broker).port());
        let yaml = format!(
            "cluster:\n  bootstrap_servers: ['{link}']\n  broker_addresses: [{{advertised: '{broker}', connect: '{link}'}}]\n  \
             {login}\nlistener: {{bind: '{}'}}\n{}",
            proxy.bootstrap(),
            policy(&linked),
            link = format!("127.0.0.1:{}", broker_link.port),
        );
        fs::write(dir.join("sizegate.yaml"), yaml).unwrap();
        Self {
            kafka,
            proxy,
            orders,
            bucket,
            reference,
            broker_link,
            store_link,
            taps,
            dir,
        }
    }

    pub fn topic(&self, name: &str, partitions: i32) -> Topic {
        self.kafka.create_topic(name, partitions, 1, &[])
    }

    /// Creates a topic that diverts, and its side topic.
    pub fn diverting_topic(&self, name: &str, partitions: i32) -> Topic {
        let appended = [("message.timestamp.type", "LogAppendTime")];
        self.kafka.create_topic(
            &format!("{name}.oversized"),
            partitions.min(2),
            1,
            &appended,
        );
        self.topic(name, partitions)
    }

    pub fn connect(&self) -> Connection {
        let mut connection = Connection::open(self.proxy.bootstrap());
        connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
        connection
    }

    /// Sends a batch to each partition that is listed, through the proxy.
    pub fn send(&self, topic: &Topic, batches: impl IntoIterator<Item = (i32, Batch)>) {
        let mut connection = self.connect();
        for (partition, records) in batches {
            let records = records.base_timestamp(UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
            let responses =
                connection.produce(9, -1, &[Part::at(topic, partition, records.build())]);
            assert_eq!(responses[0].code, 0, "{responses:?}");
        }
    }

    /// Sends this many different values, to the partitions in turn.
    pub fn send_values(&self, topic: &Topic, partitions: i32, count: i32, bytes: usize) {
        self.send(
            topic,
            (0..count).map(|n| (n % partitions, batch([Record::random(bytes, n as u64 + 1)]))),
        );
    }

    /// Hides the objects until a consumer of the first partition of `scans` has moved `count`
    /// tickets to the fallback topic.
    pub fn lose_and_restore(&self, count: i64) {
        let keys = self.bucket.objects().into_iter().map(|object| object.key);
        let days = std::collections::BTreeSet::from_iter(
            keys.map(|key| key[..key.rfind('/').unwrap()].to_owned()),
        );
        for day in &days {
            self.bucket.move_folder(day, &format!("hidden/{day}"));
        }
        let direct = Sizegate::builder(&self.kafka.bootstrap());
        let policy = fs::read_to_string(self.dir.join("sizegate.yaml")).unwrap();
        let consumers = direct
            .yaml(&policy[policy.find("rules:").unwrap()..])
            .start();
        let mut kcat = Command::new(sizegate_test_support::programs::script(
            "install/debian.sh",
            &["kcat"],
        ));
        kcat.args([
            "-C",
            "-e",
            "-q",
            "-t",
            "scans",
            "-p",
            "0",
            "-b",
            &consumers.bootstrap(),
        ]);
        let read = kcat.output().unwrap();
        assert!(
            read.status.success() && read.stdout.is_empty(),
            "{:?}",
            read.stderr
        );
        eventually(
            HANG_TIMEOUT,
            "the tickets are in the fallback topic",
            || (self.kafka.latest_offset(FALLBACK, 0) == count).then_some(()),
        );
        for day in &days {
            self.bucket.move_folder(&format!("hidden/{day}"), day);
        }
    }

    /// Sets the quota for the commands' fetches.
    pub fn limit_fetches(&self, bytes_per_second: f64) {
        set_quota(
            &self.kafka.bootstrap(),
            "sizegate-stored-records",
            "consumer_byte_rate",
            bytes_per_second,
        );
    }

    /// Starts a command after a shell statement, such as `ulimit`. `PROXY` stands for the proxy's
    /// URL.
    pub fn spawn_after(&self, statement: &str, command: &str) -> Child {
        self.taps.next_command();
        let mut shell = Command::new("bash");
        shell.args([
            "-c",
            &format!("{statement} && exec \"$@\""),
            "bash",
            program(),
        ]);
        shell.args(
            command
                .replace("PROXY", &format!("http://{}", self.proxy.admin()))
                .split(' '),
        );
        if !command.contains("PROXY") {
            shell.args(["--config", "sizegate.yaml"]);
        }
        shell.current_dir(&self.dir).stdin(Stdio::null());
        shell
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    pub fn spawn(&self, command: &str) -> Child {
        self.spawn_after("true", command)
    }

    pub fn run(&self, command: &str) -> Output {
        Output::of(self.spawn(command))
    }

    pub fn records_in(&self, topic: &Topic, partitions: i32) -> i64 {
        (0..partitions)
            .map(|partition| self.kafka.latest_offset(&topic.name, partition))
            .sum()
    }
}
