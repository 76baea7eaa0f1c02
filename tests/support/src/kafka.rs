//! Runs real Kafka brokers (KRaft, combined roles) on free ports of 127.0.0.1, each in its own
//! directory.

mod config;
mod host;
mod tiered;

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use base64::Engine;
pub use config::KafkaOptions;
use host::HostedNode;
pub(crate) use host::oauth_server_address;
pub use tiered::TieredKafka;

use super::certs::Certs;
use super::client::{Connection, Topic};
use super::process::{Supervised, new_dir};
use super::{LATEST_KAFKA, admin, eventually, lock, ports, programs, toolchain, unique};

/// The name and password of the PLAIN user on a broker with `sasl`.
pub const PLAIN_USER: (&str, &str) = ("alice", "alice-pw");
/// The name and password of the SCRAM-SHA-256 user.
pub const SCRAM_256_USER: (&str, &str) = ("bob", "bob-pw");
/// The name and password of the SCRAM-SHA-512 user.
pub const SCRAM_512_USER: (&str, &str) = ("carol", "carol-pw");
/// A second SCRAM-SHA-256 user, to whom tests may grant permissions. Do not use bob or carol for
/// that, because some tests count the topics that they can see.
pub const ACL_TEST_USER: (&str, &str) = ("dave", "dave-pw");

/// The timeout for a broker's startup: ten times what a loaded two-core machine needs.
const START_TIMEOUT: Duration = Duration::from_mins(5);
const READY: &str = "Kafka Server started";

fn random_cluster_id() -> String {
    // The format tool would mistake an id that begins with '-' for an option.
    let mut id = *uuid::Uuid::new_v4().as_bytes();
    id[0] &= 0x7f;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(id)
}

/// A running cluster. It stops when it is dropped or when the test process exits.
pub struct Kafka {
    version: String,
    options: KafkaOptions,
    cluster_id: String,
    voters: String,
    nodes: Vec<Node>,
    /// The certificates, which are stored in the first node's directory and removed with it.
    certs: Option<Certs>,
    is_shared: bool,
}

/// The topics that a test created on shared brokers, by broker address. They are deleted when the
/// test's thread exits, because every proxy describes all topics at startup. Describing leftover
/// topics would cause more than half of a shared broker's load.
#[derive(Default)]
struct TestTopics(HashMap<String, Vec<Topic>>);

thread_local! {
    static TEST_TOPICS: RefCell<TestTopics> = RefCell::default();
}

impl TestTopics {
    fn add(address: String, topic: &Topic) {
        // Track topics only on the test's own thread, which has a name. A thread that the test
        // spawned exits earlier, and would delete its topics while the test still needs them.
        if std::thread::current().name().is_some() {
            TEST_TOPICS
                .with_borrow_mut(|all| all.0.entry(address).or_default().push(topic.clone()));
        }
    }
}

impl Drop for TestTopics {
    fn drop(&mut self) {
        for (address, topics) in &self.0 {
            // A panic that escapes a thread-local destructor would abort the whole test process.
            let _ = std::panic::catch_unwind(|| admin::delete_if_exists(address, topics));
        }
    }
}

struct Node {
    id: i32,
    /// The first of five consecutive ports: PLAIN, CONTROLLER, SASL, TLS and SASLTLS.
    first_port: u16,
    is_controller: bool,
    /// The node's directory, which survives a kill and is removed with the cluster.
    dir: PathBuf,
    /// The running node, or `None` while the node is down.
    instance: Mutex<Option<Instance>>,
}

/// A running node, either in its own process or in the shared JVM.
enum Instance {
    OwnProcess(Supervised),
    SharedJvm(HostedNode),
}

const NO_OWN_PROCESS: &str = "only a node that is up and in KafkaOptions::apart has a process";

const PORTS_PER_NODE: u16 = 5;

impl Node {
    fn is_up(&self) -> bool {
        lock(&self.instance).is_some()
    }
}

impl Kafka {
    /// Starts a cluster and waits until every node is ready.
    pub fn start(version: &str, options: KafkaOptions) -> Self {
        toolchain::require("a Kafka broker");
        let count = options.nodes;
        let first = ports::free_ports(PORTS_PER_NODE * count as u16);
        let ids: Vec<i32> = (1..=count).collect();
        let port = |id: i32| first + PORTS_PER_NODE * (id - 1) as u16;
        let voters: Vec<String> = ids
            .iter()
            .map(|id| format!("{id}@127.0.0.1:{}", port(*id) + 1))
            .collect();
        let nodes = ids.iter().map(|id| Node {
            id: *id,
            first_port: port(*id),
            is_controller: true,
            dir: new_dir(&format!("kafka-{id}")),
            instance: Mutex::new(None),
        });
        let nodes: Vec<Node> = nodes.collect();
        let certs = options
            .tls
            .then(|| Certs::generate(&nodes[0].dir.join("certs")));
        let kafka = Self {
            version: version.to_string(),
            cluster_id: options.cluster_id.clone().unwrap_or_else(random_cluster_id),
            voters: voters.join(","),
            nodes,
            certs,
            options,
            is_shared: false,
        };
        // Install the jars first, so that the nodes do not wait for each other's downloads.
        programs::script("install/kafka-libs.sh", &[version, "broker"]);
        kafka.nodes.iter().for_each(|node| kafka.launch(node));
        kafka
            .nodes
            .iter()
            .for_each(|node| kafka.wait_until_up(node, 1));
        kafka.wait_until_all_are_known();
        kafka
    }

    /// Returns a single-node cluster of this version, which is shared by all tests of a binary. Use
    /// [`Self::topic`] for unique topic names, and change nothing that another test could observe.
    /// A test's topics are deleted when the test ends.
    pub fn shared(version: &str) -> &'static Self {
        Self::shared_as(version, version)
    }

    /// Returns another shared cluster of the latest release, for tests that need two clusters.
    pub fn second() -> &'static Self {
        Self::shared_as("second", LATEST_KAFKA)
    }

    fn shared_as(name: &str, version: &str) -> &'static Self {
        toolchain::require("a Kafka broker");
        static SHARED: Mutex<Option<HashMap<String, &'static Kafka>>> = Mutex::new(None);
        // Ignore poisoning: if one test fails to start the broker, the next test tries again.
        let mut shared = lock(&SHARED);
        let shared = shared.get_or_insert_default();
        if let Some(kafka) = shared.get(name) {
            return kafka;
        }
        // The broker gets its own process, because some tests send requests that may exhaust its
        // memory.
        let options = KafkaOptions::default().apart([1]);
        let kafka = Box::leak(Box::new(Self::start(version, options)));
        kafka.is_shared = true;
        shared.insert(name.to_string(), kafka);
        kafka
    }

    /// Returns the Kafka release.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the plaintext addresses of all nodes, separated by commas.
    pub fn bootstrap(&self) -> String {
        self.addresses(0)
    }

    /// Returns the controller addresses of all nodes.
    pub fn controllers(&self) -> String {
        self.addresses(1)
    }

    /// Returns the addresses of all nodes for SASL without TLS.
    pub fn sasl_bootstrap(&self) -> String {
        assert!(self.options.sasl, "started without sasl");
        self.addresses(2)
    }

    /// Returns the addresses of all nodes for TLS without SASL.
    pub fn tls_bootstrap(&self) -> String {
        assert!(self.options.tls, "started without tls");
        self.addresses(3)
    }

    /// Returns the addresses of all nodes for SASL over TLS.
    pub fn sasl_tls_bootstrap(&self) -> String {
        assert!(
            self.options.sasl && self.options.tls,
            "started without sasl and tls"
        );
        self.addresses(4)
    }

    fn addresses(&self, offset: u16) -> String {
        let all: Vec<String> = self
            .nodes
            .iter()
            .map(|node| format!("127.0.0.1:{}", node.first_port + offset))
            .collect();
        all.join(",")
    }

    /// Returns the ids of all nodes, including those that were added later.
    pub fn node_ids(&self) -> Vec<i32> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// Returns the plaintext address of one node.
    pub fn node(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.find(id).first_port)
    }

    /// Returns the certificates of a cluster that was started with `tls`.
    pub fn certs(&self) -> &Certs {
        self.certs.as_ref().expect("started without tls")
    }

    /// Returns a node's log so far.
    pub fn log(&self, id: i32) -> String {
        assert!(self.options.apart.contains(&id), "{NO_OWN_PROCESS}");
        fs::read_to_string(self.find(id).dir.join("stdout")).unwrap_or_default()
    }

    /// Cuts the last byte off a partition's first segment while its node runs. The node then closes
    /// the connection in the middle of each response with the last batch.
    pub fn truncate_segment(&self, id: i32, topic: &str, partition: i32) {
        // A node that fails to read its disk can halt its JVM.
        assert!(self.options.apart.contains(&id), "{NO_OWN_PROCESS}");
        let name = format!("data/{topic}-{partition}/{:020}.log", 0);
        let segment = fs::File::options()
            .write(true)
            .open(self.find(id).dir.join(name));
        let segment = segment.unwrap();
        segment
            .set_len(segment.metadata().unwrap().len() - 1)
            .unwrap();
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&self, id: i32) {
        let Some(Instance::OwnProcess(process)) = lock(&self.find(id).instance).take() else {
            panic!("node {id}: {NO_OWN_PROCESS}");
        };
        process.kill();
    }

    /// Shuts a node down gracefully, as a rolling restart does.
    pub fn shut_down(&self, id: i32) {
        let Some(Instance::OwnProcess(mut process)) = lock(&self.find(id).instance).take() else {
            panic!("node {id}: {NO_OWN_PROCESS}");
        };
        process.signal("TERM");
        assert!(
            process.wait(START_TIMEOUT).is_some(),
            "node {id} did not exit"
        );
        process.kill();
    }

    /// Suspends a node with SIGSTOP, which simulates a long garbage collection pause.
    pub fn pause(&self, id: i32) {
        self.signal(id, "STOP");
    }

    /// Resumes a paused node. The node will briefly lag behind the others.
    pub fn resume(&self, id: i32) {
        self.signal(id, "CONT");
    }

    fn signal(&self, id: i32, name: &str) {
        let Some(Instance::OwnProcess(process)) = &*lock(&self.find(id).instance) else {
            panic!("node {id}: {NO_OWN_PROCESS}");
        };
        process.signal(name);
    }

    /// Replaces a single-node cluster with an empty one that has a new id and the same address. The
    /// node must have its own process.
    pub fn rebuild(&mut self) {
        self.kill(1);
        fs::remove_dir_all(self.find(1).dir.join("data")).unwrap();
        self.cluster_id = random_cluster_id();
        self.restart(1);
    }

    /// Restarts a killed node with the same ports and data, and waits until it is ready.
    pub fn restart(&self, id: i32) {
        let node = self.find(id);
        let starts = self.log(id).matches(READY).count();
        self.launch(node);
        self.wait_until_up(node, starts + 1);
        self.wait_until_all_are_known();
    }

    /// Adds a node that has only the broker role, and returns its id.
    pub fn add_broker(&mut self) -> i32 {
        let id = self.nodes.iter().map(|node| node.id).max().unwrap_or(0) + 1;
        let node = Node {
            id,
            first_port: ports::free_ports(PORTS_PER_NODE),
            is_controller: false,
            dir: new_dir(&format!("kafka-{id}")),
            instance: Mutex::new(None),
        };
        self.launch(&node);
        self.wait_until_up(&node, 1);
        self.nodes.push(node);
        self.wait_until_all_are_known();
        id
    }

    /// Creates a topic named `stem-xxxxxxxx` with one replica, and waits until it accepts records.
    pub fn topic(&self, stem: &str, partitions: i32, configs: &[(&str, &str)]) -> Topic {
        self.create_topic(&unique(stem), partitions, 1, configs)
    }

    /// Creates a topic, and waits until it accepts records.
    pub fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Topic {
        let topic = admin::create_topic(&self.any(), name, partitions, replicas, configs);
        if self.is_shared {
            TestTopics::add(self.any(), &topic);
        }
        topic
    }

    /// Sets (`Some`) or unsets (`None`) keys of a topic's configuration.
    pub fn alter_topic_config(&self, topic: &str, changes: &[(&str, Option<&str>)]) {
        admin::alter_topic_config(&self.any(), topic, changes);
    }

    /// Sets or unsets keys of a broker's dynamic configuration. An empty `id` selects the
    /// cluster-wide default.
    pub fn alter_broker_config(&self, id: &str, changes: &[(&str, Option<&str>)]) {
        admin::alter_broker_config(&self.any(), id, changes);
    }

    pub fn delete_topic(&self, topic: &str) {
        admin::delete_topic(&self.any(), topic);
    }

    /// Returns the offset that the partition's next record will get. Without transactions, this is
    /// the number of records appended.
    pub fn latest_offset(&self, topic: &str, partition: i32) -> i64 {
        admin::latest_offset(&self.any(), topic, partition)
    }

    fn any(&self) -> String {
        let node = self.nodes.iter().find(|node| node.is_up());
        self.node(node.expect("a node that is up").id)
    }

    fn find(&self, id: i32) -> &Node {
        self.nodes
            .iter()
            .find(|node| node.id == id)
            .unwrap_or_else(|| panic!("no node {id}"))
    }

    fn launch(&self, node: &Node) {
        fs::write(node.dir.join("server.properties"), self.properties(node)).unwrap();
        let instance = if self.options.apart.contains(&node.id) {
            let mut command = self.script("kafka/kafka-node.sh", node);
            let mut jvm_options = self.options.jvm_options.clone();
            if self.options.is_optimized {
                jvm_options.push("-XX:TieredStopAtLevel=4".to_owned());
            }
            command.env("KAFKA_JAVA_OPTS", jvm_options.join(" "));
            Instance::OwnProcess(Supervised::spawn(&command, &node.dir))
        } else {
            let formatted = self.script("kafka/kafka-format.sh", node).output().unwrap();
            assert!(formatted.status.success(), "{formatted:?}");
            Instance::SharedJvm(HostedNode::launch(&self.version, &node.dir))
        };
        *lock(&node.instance) = Some(instance);
    }

    /// Returns the command that runs `scripts/NAME` for this node. The script formats the node's
    /// directory if necessary.
    fn script(&self, name: &str, node: &Node) -> Command {
        let mut command = Command::new(programs::repo().join("scripts").join(name));
        command
            .arg(&self.version)
            .arg(&node.dir)
            .env("KAFKA_CLUSTER_ID", &self.cluster_id);
        let scram = |mechanism: &str, (user, password): (&str, &str)| {
            format!("--add-scram\n{mechanism}=[name={user},password={password}]")
        };
        command.env(
            "KAFKA_FORMAT_ARGS",
            [
                scram("SCRAM-SHA-256", SCRAM_256_USER),
                scram("SCRAM-SHA-512", SCRAM_512_USER),
                scram("SCRAM-SHA-256", ACL_TEST_USER),
            ]
            .join("\n"),
        );
        command
    }

    fn wait_until_up(&self, node: &Node, starts: usize) {
        let instance = lock(&node.instance);
        let process = match instance.as_ref().unwrap() {
            Instance::OwnProcess(process) => process,
            Instance::SharedJvm(guest) => return guest.wait_until_up(),
        };
        eventually(START_TIMEOUT, &format!("node {} is ready", node.id), || {
            if process.stdout().matches(READY).count() >= starts {
                return Some(());
            }
            assert!(
                process.is_running(),
                "node {} exited during startup\n{}",
                node.id,
                process.output_tail()
            );
            None
        });
    }

    /// Waits until every running node lists all running nodes in its metadata. This is needed
    /// because a node reports that it is ready before the others know of it.
    fn wait_until_all_are_known(&self) {
        let up: Vec<&Node> = self.nodes.iter().filter(|node| node.is_up()).collect();
        for node in &up {
            eventually(
                START_TIMEOUT,
                &format!("node {} lists the other nodes", node.id),
                || {
                    let address = format!("127.0.0.1:{}", node.first_port);
                    let mut connection = Connection::try_open(address).ok()?;
                    let known = admin::metadata(&mut connection, &[]).brokers;
                    let knows =
                        |node: &&Node| known.iter().any(|broker| broker.node_id.0 == node.id);
                    up.iter().all(knows).then_some(())
                },
            );
        }
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        for node in &self.nodes {
            // A running node removes its own directory when it is dropped.
            if lock(&node.instance).take().is_none() {
                let _ = fs::remove_dir_all(&node.dir);
            }
        }
    }
}
