//! Starts the peers that the benchmark compares. A peer is a route to the sink: a direct
//! connection, HAProxy or sizegate.
//!
//! Invariants:
//!
//! * A proxy counts as started only when /proc shows that its process listens on the expected port.
//! * Dropping a peer kills its proxy.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::frames::TOPIC;
use crate::process;
use crate::tls::{self, Certificate};

const START_DEADLINE: Duration = Duration::from_secs(30);

const END_DEADLINE: Duration = Duration::from_mins(1);

/// The kinds of peer that are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    Direct,
    Haproxy,
    /// HAProxy with `option splice-request` and `option splice-response`.
    Splicing,
    /// Another build of sizegate, for comparison.
    Before,
    Sizegate,
}

impl Kind {
    pub const fn label(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Haproxy => "haproxy",
            Self::Splicing => "haproxy, splicing",
            Self::Before => "sizegate before",
            Self::Sizegate => "sizegate",
        }
    }
}

/// The proxies' binaries and their common settings.
#[derive(Debug, Clone)]
pub struct Programs {
    pub haproxy: PathBuf,
    pub sizegate: Option<PathBuf>,
    /// Another sizegate binary to measure in the same run.
    pub before: Option<PathBuf>,
    pub threads: usize,
    /// The certificate, if the proxies use TLS on both sides.
    pub tls: Option<Certificate>,
    /// The directory for generated configurations and logs.
    pub directory: PathBuf,
}

impl Programs {
    /// Returns the kinds of peer that are available.
    pub fn kinds(&self) -> Vec<Kind> {
        let mut kinds = vec![Kind::Direct, Kind::Haproxy];
        // HAProxy cannot splice data that it must decrypt.
        kinds.extend(self.tls.is_none().then_some(Kind::Splicing));
        kinds.extend(self.before.as_ref().map(|_| Kind::Before));
        kinds.extend(self.sizegate.as_ref().map(|_| Kind::Sizegate));
        kinds
    }
}

/// A route to the sink: a running proxy or a direct connection.
pub struct Peer {
    pub kind: Kind,
    /// The address to which clients connect.
    pub address: SocketAddr,
    /// The port on which the proxy listens. With TLS, clients connect to a different port.
    port: u16,
    child: Option<Child>,
    ends: Ends,
}

impl Peer {
    /// Starts a peer in front of `sink`.
    pub fn start(kind: Kind, programs: &Programs, sink: SocketAddr) -> io::Result<Self> {
        Self::start_with(kind, programs, sink, More::default())
    }

    /// Starts a peer in front of `sink`. If the peer is sizegate, `more` is added to its
    /// configuration.
    pub fn start_with(
        kind: Kind,
        programs: &Programs,
        sink: SocketAddr,
        more: More<'_>,
    ) -> io::Result<Self> {
        let port = match kind {
            Kind::Direct => {
                return Ok(Self {
                    kind,
                    address: sink,
                    port: sink.port(),
                    child: None,
                    ends: Ends::default(),
                });
            }
            Kind::Haproxy | Kind::Splicing | Kind::Before | Kind::Sizegate => free_ports(3)?,
        };
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let log = programs.directory.join(format!(
            "{}-{port}.log",
            kind.label().replace([',', ' '], "")
        ));
        let mut ends = Ends::default();
        let (mut sink, mut more, cluster) = (sink, more, &mut String::new());
        if let Some(certificate) = &programs.tls {
            let back = ends.start(|address| tls::back(programs, certificate, address, sink))?;
            *cluster = format!(
                "tls: {{ca_file: {}}}\n  broker_addresses: [{{advertised: '{sink}', connect: '{back}'}}]",
                certificate.cert.display()
            );
            (sink, more.cluster) = (back, cluster);
        }
        let command = match kind {
            Kind::Sizegate => sizegate(programs, address, sink, more)?,
            Kind::Before => {
                let before = Programs {
                    sizegate: programs.before.clone(),
                    ..programs.clone()
                };
                sizegate(&before, address, sink, more)?
            }
            Kind::Splicing => splicing(programs, address, sink)?,
            Kind::Haproxy | Kind::Direct => haproxy(programs, address, sink)?,
        };
        let mut peer = Self::spawn(kind, address, command, &log)?;
        peer.await_ready(&log)?;
        if programs.tls.is_some() {
            peer.address = ends.start(|front| tls::front(programs, front, address))?;
        }
        peer.ends = ends;
        Ok(peer)
    }

    /// Starts sizegate with one worker under Callgrind, which writes `profile` on exit.
    pub fn start_counted(
        programs: &Programs,
        sink: SocketAddr,
        profile: &Path,
        more: More<'_>,
    ) -> io::Result<Self> {
        let address = SocketAddr::from(([127, 0, 0, 1], free_ports(3)?));
        let log = programs.directory.join("callgrind.log");
        let one = Programs {
            threads: 1,
            ..programs.clone()
        };
        let counted = sizegate(&one, address, sink, more)?;
        let mut command = Command::new("valgrind");
        // Without these variables, sizegate would re-execute itself to set them. Valgrind would not
        // trace the re-executed program.
        command
            .env("MALLOC_MMAP_THRESHOLD_", "2097152")
            .env("MALLOC_TRIM_THRESHOLD_", "8388608");
        command
            .args(["--tool=callgrind", "--separate-threads=yes"])
            .arg(format!("--callgrind-out-file={}", profile.display()))
            .arg(counted.get_program())
            .args(counted.get_args());
        let mut peer = Self::spawn(Kind::Sizegate, address, command, &log)?;
        peer.await_ready(&log)?;
        Ok(peer)
    }

    fn spawn(
        kind: Kind,
        address: SocketAddr,
        mut command: Command,
        log: &Path,
    ) -> io::Result<Self> {
        let log = File::create(log)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(Self {
            kind,
            address,
            port: address.port(),
            child: Some(child),
            ends: Ends::default(),
        })
    }

    /// Sends SIGTERM to the proxy, and waits for it to exit.
    pub fn end(mut self) -> io::Result<()> {
        let Some(child) = &mut self.child else {
            return Ok(());
        };
        Command::new("kill")
            .arg("-TERM")
            .arg(child.id().to_string())
            .status()?;
        let start = Instant::now();
        while child.try_wait()?.is_none() {
            if start.elapsed() > END_DEADLINE {
                return Err(io::Error::other("it did not end after SIGTERM"));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Returns the proxy's process id, or `None` for a direct connection.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the sum of all samples of a metric. The peer must be sizegate.
    pub fn metric(&self, name: &str) -> io::Result<f64> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port + 2))?;
        stream.set_read_timeout(Some(START_DEADLINE))?;
        stream
            .write_all(b"GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        if !text.starts_with("HTTP/1.1 200 ") {
            return Err(io::Error::other("no metrics"));
        }
        let of_it = |line: &&str| {
            line.strip_prefix(name)
                .is_some_and(|rest| rest.starts_with(['{', ' ']))
        };
        let values = text.lines().filter(of_it);
        let values = values.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        Ok(values.sum())
    }

    /// Checks that the process that listens on the peer's port is the peer itself.
    pub fn check_port(&self) -> io::Result<()> {
        let pid = self.pid().unwrap_or_else(std::process::id);
        if process::listens(pid, self.port)? {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "port {} is not that of {} (process {pid})",
            self.port,
            self.kind.label()
        )))
    }

    fn await_ready(&mut self, log: &Path) -> io::Result<()> {
        let start = Instant::now();
        while self.check_port().is_err() {
            let exited = match &mut self.child {
                Some(child) => child.try_wait()?,
                None => None,
            };
            if exited.is_some() || start.elapsed() > START_DEADLINE {
                return Err(io::Error::other(format!(
                    "{} did not start: {}",
                    self.kind.label(),
                    fs::read_to_string(log).unwrap_or_default()
                )));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.child.iter_mut().for_each(end);
    }
}

/// The processes that add TLS on both sides of a proxy.
#[derive(Default)]
struct Ends(Vec<Child>);

impl Ends {
    /// Starts a process on a free port, and returns its address once it listens.
    fn start(
        &mut self,
        command: impl FnOnce(SocketAddr) -> io::Result<Command>,
    ) -> io::Result<SocketAddr> {
        let (address, start) = (
            SocketAddr::from(([127, 0, 0, 1], free_ports(1)?)),
            Instant::now(),
        );
        let child = self
            .0
            .push_mut(command(address)?.stdin(Stdio::null()).spawn()?);
        while !process::listens(child.id(), address.port())? {
            if child.try_wait()?.is_some() || start.elapsed() > START_DEADLINE {
                return Err(io::Error::other("a HAProxy for TLS did not start"));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(address)
    }
}

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(end);
    }
}

fn end(child: &mut Child) {
    // The process may already have exited.
    let _ = child.kill();
    let _ = child.wait();
}

/// Returns the command that runs HAProxy as a baseline, without splicing.
fn haproxy(programs: &Programs, address: SocketAddr, sink: SocketAddr) -> io::Result<Command> {
    let (from_client, to_sink) = match &programs.tls {
        Some(certificate) => (
            format!(" ssl crt {}", certificate.both.display()),
            " ssl verify none",
        ),
        None => (String::new(), ""),
    };
    haproxy_in_tcp_mode(
        programs,
        "haproxy.cfg",
        "",
        "",
        &format!("{address}{from_client}"),
        &format!("{sink}{to_sink}"),
    )
}

/// Returns the command for an HAProxy that always splices. Its pipes hold 1 MiB, because smaller
/// ones cost more CPU.
fn splicing(programs: &Programs, address: SocketAddr, sink: SocketAddr) -> io::Result<Command> {
    let global = "tune.pipesize 1048576";
    let defaults = "option splice-request\n    option splice-response";
    haproxy_in_tcp_mode(
        programs,
        "haproxy-splicing.cfg",
        global,
        defaults,
        &address.to_string(),
        &sink.to_string(),
    )
}

/// Writes an HAProxy configuration for TCP mode, and returns the command that runs HAProxy with it.
/// The configuration is not tuned, except for the number of threads and the lines in `global` and
/// `defaults`.
///
/// HAProxy needs two file descriptors for each of its `maxconn` connections.
pub fn haproxy_in_tcp_mode(
    programs: &Programs,
    file: &str,
    global: &str,
    defaults: &str,
    bind: &str,
    server: &str,
) -> io::Result<Command> {
    let config = programs.directory.join(file);
    let threads = programs.threads;
    fs::write(
        &config,
        format!(
            "global
    nbthread {threads}
    maxconn 4000
    {global}
defaults
    mode tcp
    {defaults}
    timeout connect 5s
    timeout client 10m
    timeout server 10m
frontend clients
    bind {bind}
    default_backend servers
backend servers
    server one {server}
"
        ),
    )?;
    let mut command = Command::new(&programs.haproxy);
    command.arg("-db").arg("-f").arg(config);
    Ok(command)
}

/// The optional settings of sizegate's configuration.
#[derive(Debug, Clone, Copy, Default)]
pub struct More<'a> {
    /// Further limits, in addition to `batch_bytes`.
    pub limits: &'a str,
    /// Additional settings for the rule of [`TOPIC`].
    pub rule: &'a str,
    /// Rules that precede the rule of [`TOPIC`].
    pub rules: &'a str,
    /// Further keys of the `cluster` section.
    pub cluster: &'a str,
    /// Additional top-level sections.
    pub sections: &'a str,
}

/// Writes a configuration, and returns the command that runs sizegate with it. The batch gate
/// checks two limits: the one learned from the broker and the one set by a rule.
fn sizegate(
    programs: &Programs,
    address: SocketAddr,
    sink: SocketAddr,
    More {
        limits,
        rule,
        rules,
        cluster,
        sections,
    }: More<'_>,
) -> io::Result<Command> {
    let config = programs
        .directory
        .join(format!("sizegate-{}.yaml", address.port()));
    let (node_port, admin_port) = (address.port() + 1, address.port() + 2);
    let tls = match &programs.tls {
        Some(Certificate { cert, key, .. }) => format!(
            "  tls: {{cert_file: {}, key_file: {}}}\n",
            cert.display(),
            key.display()
        ),
        None => String::new(),
    };
    fs::write(
        &config,
        format!(
            "cluster:
  bootstrap_servers: [{sink}]
  {cluster}
listener:
  bind: {address}
  advertised_host: 127.0.0.1
  node_ports: {{first: {node_port}, node_ids: \"0\"}}
{tls}limits: {{batch_bytes: inherit, {limits}}}
rules:
{rules}  - name: bench
    topics: [\"{TOPIC}*\"]
    limits: {{batch_bytes: 2MiB}}
    action: reject
    {rule}
admin: {{bind: 127.0.0.1:{admin_port}}}
{sections}
"
        ),
    )?;
    let program = programs.sizegate.as_ref();
    let mut command = Command::new(program.ok_or_else(|| io::Error::other("no sizegate"))?);
    command
        .arg("run")
        .arg("--config")
        .arg(config)
        .arg("--workers")
        .arg(programs.threads.to_string());
    Ok(command)
}

/// Returns the first of `count` consecutive free ports. The ports are below the ephemeral range, so
/// an outgoing connection cannot take one before the proxy binds it. Another server still could,
/// which [`Peer::check_port`] detects.
pub fn free_ports(count: u16) -> io::Result<u16> {
    for attempt in 0..100u32 {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let spread = now.subsec_micros().wrapping_add(attempt.wrapping_mul(977));
        let first = 20_000 + (spread % 11_000) as u16;
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (first..first + count).all(is_free) {
            return Ok(first);
        }
    }
    Err(io::Error::other("no free ports"))
}
