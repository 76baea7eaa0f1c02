//! Runs the proxy under test as a separate process.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::kafka::Kafka;
use super::process::{Supervised, new_dir};
use super::programs::repo;
use super::{HANG_TIMEOUT, eventually, http, ports};

/// The number of ports reserved for nodes, which leaves room for brokers that are added later.
const NODE_PORTS: u16 = 6;

/// Returns the path of the binary under test: `sizegate` in the target directory, unless
/// `SIZEGATE_BIN` names another build, such as an earlier release. A relative `SIZEGATE_BIN` is
/// resolved against the repository's root.
///
/// # Panics
/// Panics if the binary does not exist and cannot be built.
pub fn program() -> &'static str {
    static PROGRAM: OnceLock<String> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let path = match std::env::var_os("SIZEGATE_BIN") {
            Some(path) => repo().join(path),
            None => {
                // Test binaries are in `build/PACKAGE/HASH/out` below the binary's folder.
                let test = std::env::current_exe().unwrap();
                let path = test.ancestors().nth(5).unwrap().join("sizegate");
                build_if_needed(path.parent().unwrap());
                path
            }
        };
        assert!(
            path.is_file(),
            "the sizegate binary is missing at {}: run the tests with scripts/test.sh, which builds it, or set \
             SIZEGATE_BIN to an existing build",
            path.display()
        );
        path.into_os_string().into_string().unwrap()
    })
}

/// Builds the binary in `directory` if the end-to-end tests were started directly with Cargo. Cargo
/// does not build it in that case, because their package does not depend on it. The test scripts
/// build the binary themselves and set `BINARY_IS_BUILT`.
fn build_if_needed(directory: &Path) {
    let is_e2e = std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == "sizegate-e2e");
    let cargo = std::env::var_os("CARGO")
        .filter(|_| is_e2e && std::env::var_os("BINARY_IS_BUILT").is_none());
    let Some(cargo) = cargo else {
        return;
    };
    let profile = directory.file_name().unwrap().to_str().unwrap();
    let mut build = Command::new(cargo);
    // With --examples, Cargo enables the same features as `cargo test --workspace`, so that both
    // share one build.
    build.args(["build", "--workspace", "--bin", "sizegate", "--examples"]);
    build.args([
        "--profile",
        if profile == "debug" { "dev" } else { profile },
    ]);
    build.arg("--target-dir").arg(directory.parent().unwrap());
    // Remove the variables that Cargo set for this test. Build scripts watch some of them, and
    // would otherwise run again.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            build.env_remove(name);
        }
    }
    let output = build.current_dir(repo()).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// A running `sizegate run` process. It is killed when it is dropped or when the test process
/// exits.
pub struct Sizegate {
    process: Supervised,
    command: Command,
    ports: ports::Lease,
    admin: SocketAddr,
}

/// A builder for a sizegate process.
pub struct Builder {
    bootstrap: String,
    listener: String,
    advertise: Option<String>,
    node_ports: String,
    cluster: String,
    yaml: String,
    env: Vec<(String, String)>,
    args: Vec<String>,
    file: Option<PathBuf>,
    launcher: Vec<String>,
    bind_ip: &'static str,
}

impl Sizegate {
    /// Starts sizegate in front of `kafka` and waits until it is ready. `yaml` adds top-level keys,
    /// such as `rules` or `mode`.
    pub fn start(kafka: &Kafka, yaml: &str) -> Self {
        Self::builder(&kafka.bootstrap()).yaml(yaml).start()
    }

    /// Returns a builder for a sizegate in front of these bootstrap servers.
    pub fn builder(bootstrap: &str) -> Builder {
        Builder {
            bootstrap: bootstrap.to_string(),
            listener: String::new(),
            advertise: None,
            node_ports: format!("node_ids: 1-{NODE_PORTS}"),
            cluster: String::new(),
            yaml: String::new(),
            env: Vec::new(),
            args: Vec::new(),
            file: None,
            launcher: Vec::new(),
            bind_ip: "127.0.0.1",
        }
    }

    /// Returns the bootstrap address for clients.
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.ports.first())
    }

    /// Returns the proxy's address for the broker with this node id.
    pub fn node(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.ports.first() + id as u16)
    }

    /// Returns the admin server's address.
    pub fn admin(&self) -> SocketAddr {
        self.admin
    }

    /// Sends a GET request to the admin server, and returns the status and body.
    pub fn get(&self, path: &str) -> (u16, String) {
        http::get(self.admin, path)
            .unwrap_or_else(|error| panic!("GET {path}: {error}\n{}", self.process.output_tail()))
    }

    /// Sends a GET request to the admin server, asserts that the status is 200, and parses the body
    /// as JSON.
    pub fn json(&self, path: &str) -> serde_json::Value {
        let (status, body) = self.get(path);
        assert_eq!(status, 200, "GET {path}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("GET {path}: {error}: {body}"))
    }

    /// Scrapes the metrics, including all histograms.
    pub fn metrics(&self) -> Metrics {
        let (status, body) = self.get("/metrics?histograms=all");
        assert_eq!(status, 200, "GET /metrics: {body}");
        Metrics::parse(&body)
    }

    /// Waits until `/readyz` returns 200. [`Builder::start`] already does this.
    pub fn wait_until_ready(&self) {
        eventually(HANG_TIMEOUT, "sizegate is ready", || {
            assert!(
                self.process.is_running(),
                "sizegate exited during startup\n{}",
                self.process.output_tail()
            );
            matches!(http::get(self.admin, "/readyz"), Ok((200, _))).then_some(())
        });
    }

    /// Waits until sizegate has read a broker's `socket.request.max.bytes`, which readiness does not
    /// wait for. `topic` must exist.
    pub fn wait_for_request_limit(&self, topic: &str) {
        let question = serde_json::json!({"topic": topic, "value_bytes": 1}).to_string();
        eventually(HANG_TIMEOUT, "the broker's request limit is known", || {
            let (status, body) =
                http::request(self.admin, "POST", "/api/v1/explain", &question).unwrap();
            assert_eq!(status, 200, "{body}");
            let answer: serde_json::Value = serde_json::from_str(&body).unwrap();
            let mut checks = answer["checks"].as_array().unwrap().iter();
            checks
                .any(|check| check["what"] == "socket.request.max.bytes")
                .then_some(())
        });
    }

    /// Waits until the queued log lines have been written, then returns the standard output and
    /// standard error so far.
    pub fn log(&self) -> String {
        eventually(HANG_TIMEOUT, "the log's thread is idle", || {
            (!self.process.is_thread_busy("log")).then_some(())
        });
        self.process.stdout() + &self.process.stderr()
    }

    /// Waits for a log line that contains all of `words`, and returns the first such line.
    pub fn log_line(&self, words: &[&str]) -> String {
        eventually(HANG_TIMEOUT, &format!("a log line with {words:?}"), || {
            let log = self.log();
            log.lines()
                .find(|line| words.iter().all(|word| line.contains(word)))
                .map(str::to_string)
        })
    }

    /// Returns the process, for measuring its memory, sending signals or reading its exit code.
    pub fn process(&mut self) -> &mut Supervised {
        &mut self.process
    }

    /// Sends a signal (`KILL` or `TERM`) and waits for the process to exit.
    pub fn stop_with_signal(&mut self, signal: &str) {
        self.process.signal(signal);
        let ended = self.process.wait(HANG_TIMEOUT);
        assert!(ended.is_some(), "sizegate did not exit: {}", self.log());
    }

    /// Restarts an exited sizegate at the same addresses, and waits until it is ready. This
    /// requires [`Builder::file`], because a generated config file is deleted together with the old
    /// process's directory.
    pub fn restart(&mut self) {
        self.process = Supervised::spawn(&self.command, &new_dir("proxy"));
        self.wait_until_ready();
    }

    /// Sends SIGTERM, waits for the process to exit and returns its exit code.
    pub fn terminate(mut self) -> i32 {
        self.process.signal("TERM");
        self.process
            .wait(HANG_TIMEOUT)
            .unwrap_or_else(|| panic!("sizegate did not exit: {}", self.log()))
    }
}

impl Builder {
    /// Sets the top-level YAML that follows the generated `cluster`, `listener` and `admin`
    /// sections.
    pub fn yaml(mut self, yaml: &str) -> Self {
        self.yaml = yaml.to_string();
        self
    }

    /// Adds a line to the `listener` section, such as `frame_bytes: 1MiB`.
    pub fn listener(mut self, line: &str) -> Self {
        let _ = writeln!(self.listener, "  {line}");
        self
    }

    /// Configures `listener.sni` with these host names, so that all brokers share one port.
    pub fn sni(mut self, bootstrap: &str, node: &str) -> Self {
        self.advertise = Some(format!("sni: {{bootstrap: {bootstrap}, node: \"{node}\"}}"));
        self
    }

    /// Sets the keys of `listener.node_ports` other than `first`, such as `count: 4`. At most six
    /// ports are reserved.
    pub fn node_ports(mut self, keys: &str) -> Self {
        keys.clone_into(&mut self.node_ports);
        self
    }

    /// Adds a line to the `cluster` section.
    pub fn cluster(mut self, line: &str) -> Self {
        let _ = writeln!(self.cluster, "  {line}");
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, key: &str, value: &str) -> Self {
        self.env.push((key.to_string(), value.to_string()));
        self
    }

    /// Adds a command-line argument.
    pub fn arg(mut self, arg: &str) -> Self {
        self.args.push(arg.to_string());
        self
    }

    /// Uses an existing config file, given by its path in the repository. Environment variables
    /// override its addresses, and any YAML that was set on this builder is ignored.
    pub fn file(mut self, path: &str) -> Self {
        self.file = Some(super::programs::repo().join(path));
        self
    }

    /// Sends both output streams to this file, so that [`Sizegate::log`] stays empty.
    pub fn output_to(self, path: &Path) -> Self {
        self.launcher(&["bash", "-c", "exec \"$@\" &>\"$0\"", path.to_str().unwrap()])
    }

    /// Starts sizegate through a command that executes its further arguments.
    pub fn launcher(mut self, command: &[&str]) -> Self {
        self.launcher = command.iter().map(ToString::to_string).collect();
        self
    }

    /// Binds the listener and the admin server to all interfaces, as the image does.
    pub fn on_all_interfaces(mut self) -> Self {
        self.bind_ip = "0.0.0.0";
        self
    }

    /// Starts sizegate and waits until it is ready.
    pub fn start(self) -> Sizegate {
        let sizegate = self.start_unready();
        sizegate.wait_until_ready();
        sizegate
    }

    /// Starts sizegate without waiting until it is ready.
    pub fn start_unready(self) -> Sizegate {
        let ports = ports::Lease::new(NODE_PORTS + 2);
        let first_port = ports.first();
        let admin_port = first_port + NODE_PORTS + 1;
        let ip = self.bind_ip;
        let servers: Vec<&str> = self.bootstrap.split(',').collect();
        let config = format!(
            "cluster:\n  bootstrap_servers: [{}]\n{}listener:\n  bind: {ip}:{first_port}\n  {}\n{}admin: \
             {{bind: {ip}:{admin_port}}}\n{}\n",
            servers.join(", "),
            self.cluster,
            self.advertise.unwrap_or_else(|| format!(
                "advertised_host: 127.0.0.1\n  node_ports: {{first: {}, {}}}",
                first_port + 1,
                self.node_ports
            )),
            self.listener,
            self.yaml,
        );
        let dir = new_dir("proxy");
        let mut words = self.launcher.iter().map(String::as_str).chain([program()]);
        let mut command = Command::new(words.next().unwrap());
        command.args(words);
        let file = if let Some(file) = self.file {
            command.envs([
                (
                    "SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS",
                    self.bootstrap.clone(),
                ),
                ("SIZEGATE__LISTENER__BIND", format!("{ip}:{first_port}")),
                ("SIZEGATE__LISTENER__ADVERTISED_HOST", "127.0.0.1".into()),
                (
                    "SIZEGATE__LISTENER__NODE_PORTS__FIRST",
                    (first_port + 1).to_string(),
                ),
                (
                    "SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS",
                    format!("1-{NODE_PORTS}"),
                ),
                ("SIZEGATE__ADMIN__BIND", format!("{ip}:{admin_port}")),
            ]);
            file
        } else {
            let file = dir.join("sizegate.yaml");
            std::fs::write(&file, config).unwrap();
            file
        };
        command
            .arg("run")
            .arg("--config")
            .arg(&file)
            .args(&self.args)
            .envs(self.env);
        Sizegate {
            process: Supervised::spawn(&command, &dir),
            command,
            ports,
            admin: SocketAddr::from(([127, 0, 0, 1], admin_port)),
        }
    }
}

/// A sample's metric name, labels and value.
type Sample = (String, Vec<(String, String)>, f64);

/// One scrape of `/metrics`.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    samples: Vec<Sample>,
}

impl Metrics {
    /// Parses the Prometheus text format.
    pub fn parse(text: &str) -> Self {
        let lines = text
            .lines()
            .filter(|line| !line.starts_with('#') && !line.trim().is_empty());
        Self {
            samples: lines.map(parse_sample).collect(),
        }
    }

    /// Sums the samples of the metric `name` that have these labels, and returns 0 if there are
    /// none. Pass `name` without the `sizegate_` prefix.
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let name = format!("sizegate_{name}");
        let has = |have: &Vec<(String, String)>| {
            labels
                .iter()
                .all(|(key, value)| have.iter().any(|(k, v)| k == key && v == value))
        };
        self.samples
            .iter()
            .filter(|(n, have, _)| *n == name && has(have))
            .map(|(_, _, value)| value)
            .sum()
    }

    /// Returns whether the metric `name` has any sample.
    pub fn has(&self, name: &str) -> bool {
        let name = format!("sizegate_{name}");
        self.samples.iter().any(|(n, ..)| *n == name)
    }
}

fn parse_sample(line: &str) -> (String, Vec<(String, String)>, f64) {
    let (series, value) = line
        .rsplit_once(' ')
        .unwrap_or_else(|| panic!("not a sample: {line}"));
    let value = value
        .parse()
        .unwrap_or_else(|_| panic!("not a number: {line}"));
    let Some((name, rest)) = series.split_once('{') else {
        return (series.to_string(), Vec::new(), value);
    };
    let mut labels = Vec::new();
    let mut rest = rest.trim_end_matches('}');
    while let Some((key, after)) = rest.split_once("=\"") {
        // The value ends at the first quote that no backslash escapes.
        let mut text = String::new();
        let mut chars = after.chars();
        loop {
            match chars
                .next()
                .unwrap_or_else(|| panic!("unterminated label value: {line}"))
            {
                '"' => break,
                '\\' => text.extend(
                    chars
                        .next()
                        .map(|escaped| if escaped == 'n' { '\n' } else { escaped }),
                ),
                plain => text.push(plain),
            }
        }
        labels.push((key.trim_start_matches(',').to_string(), text));
        rest = chars.as_str();
    }
    (name.to_string(), labels, value)
}
