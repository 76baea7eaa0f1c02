//! Runs Kafka nodes in one shared JVM per release (`tests/clients/java/host`). A test cannot kill
//! such a node, but starting it takes only a fifth of the CPU time that a new JVM needs.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, OnceLock};

use super::START_TIMEOUT;
use crate::process::{Supervised, new_dir};
use crate::programs::{repo, script};
use crate::{eventually, lock, ports};

/// The port and process of each shared JVM, by Kafka release.
static HOSTS: Mutex<BTreeMap<String, (u16, Supervised)>> = Mutex::new(BTreeMap::new());

/// A node in a shared JVM. Dropping it stops the node and removes its directory.
pub(super) struct HostedNode {
    version: String,
    stream: TcpStream,
}

impl HostedNode {
    /// Starts the node in an already formatted directory, without waiting for it.
    pub(super) fn launch(version: &str, dir: &Path) -> Self {
        let mut hosts = lock(&HOSTS);
        let host = hosts.entry(version.to_owned());
        let (port, _) = host.or_insert_with(|| start(version));
        let mut stream =
            TcpStream::connect(("127.0.0.1", *port)).expect("the shared JVM is running");
        writeln!(stream, "{}", dir.display()).unwrap();
        Self {
            version: version.to_owned(),
            stream,
        }
    }

    /// Waits until the node is ready.
    pub(super) fn wait_until_up(&self) {
        self.stream.set_read_timeout(Some(START_TIMEOUT)).unwrap();
        if let Err(error) = (&self.stream).read_exact(&mut [0]) {
            let said = lock(&HOSTS)[&self.version].1.output_tail();
            panic!("a node did not start: {error}\n{said}");
        }
    }
}

/// Returns the address reserved for the OAuth server. It must be chosen before the shared JVM
/// starts, because Kafka reads signing keys only from URLs that are listed in a JVM option.
pub(crate) fn oauth_server_address() -> SocketAddr {
    static PORT: OnceLock<u16> = OnceLock::new();
    SocketAddr::from(([127, 0, 0, 1], *PORT.get_or_init(|| ports::free_ports(1))))
}

fn start(version: &str) -> (u16, Supervised) {
    let dir = new_dir("brokers");
    let mut command = Command::new(repo().join("scripts/kafka/kafka-java.sh"));
    let allowed_urls = format!(
        "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=http://{}/jwks",
        oauth_server_address()
    );
    command.arg(version).arg(&dir).args([
        "-Xmx3g",
        "-Xmn64m",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        &allowed_urls,
        "Host",
    ]);
    command.env(
        "KAFKA_CLASSES",
        script("install/java-classes.sh", &["host"]),
    );
    let process = Supervised::spawn(&command, &dir);
    let port = eventually(START_TIMEOUT, "the brokers' JVM listens", || {
        assert!(process.is_running(), "{}", process.output_tail());
        let said = process.stdout();
        said.strip_prefix("port=")?.split_once('\n')?.0.parse().ok()
    });
    (port, process)
}
