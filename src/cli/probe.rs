//! `sizegate probe`: sends the size ladder to one's own cluster, through the proxy and past it: just within and just
//! above each limit, who refused, and with which words.
//!
//! Invariant: what is written is written to a topic of its own, which is deleted afterwards however it ends, unless one
//! was named.

mod ladder;
mod target;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use sizegate_cluster::{Cluster, Lookup, ProbeResponse};
use sizegate_config::{Advertise, ClientTls, Config, HostPort};
use sizegate_net::Connector;
use sizegate_protocol::error_code::error_name;
use sizegate_protocol::text::{grouped, row, table};
use sizegate_proxy::Shared;

use self::ladder::Rung;
use super::check::Format;
use super::{ConfigArgs, FAILED, FINE, USAGE, fail, fail_on_mistakes, print};
use crate::run::with_learned;

/// Arguments of `probe`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate probe --config sizegate.yaml
  sizegate probe --like orders --config sizegate.yaml
  sizegate probe orders-test --config sizegate.yaml --through kafka.example:9092 --ca-file ca.pem
  sizegate probe --config sizegate.yaml --output json

Without TOPIC, a scratch topic `sizegate-probe-…` is created and deleted afterwards. With --like it has the limits and the rule of that topic.

With TOPIC, up to a few dozen records are written to that topic and stay there. If it is not empty, probe asks for confirmation on a terminal and warns otherwise. Probe records have the header `sizegate-probe`.

The principal of cluster.admin needs Create and Delete on the scratch topic and DescribeConfigs on the topic in --like, or Write on TOPIC.

Exit codes: 0 the ladder was climbed, 2 it could not be, 64 bad config or usage.")]
pub struct ProbeArgs {
    /// The topic to write to; one of its own if not given
    #[arg(value_name = "TOPIC")]
    pub topic: Option<String>,
    /// Give the scratch topic the limits and the rule of this topic, which is not written to
    #[arg(long, value_name = "TOPIC", conflicts_with = "topic")]
    pub like: Option<String>,
    /// Write to a TOPIC that is not empty without asking for confirmation
    #[arg(long, requires = "topic")]
    pub yes: bool,
    /// Where the configuration comes from.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// The running proxy; where listener.bind says if not given
    #[arg(long, value_name = "HOST:PORT")]
    pub through: Option<String>,
    /// What its certificate is signed by, where listener.tls is set; the platform's authorities if not given
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// For people or for programs
    #[arg(long, value_name = "FORM", value_enum, default_value_t = Format::Table)]
    pub output: Format,
}

/// Probes.
pub fn run(args: ProbeArgs) -> ExitCode {
    let is_json = args.output == Format::Json;
    let config = match args.config.load() {
        Ok(config) => config,
        Err(errors) => return fail_on_mistakes(is_json, &errors),
    };
    let through = match through(&args, &config) {
        Ok(through) => through,
        Err(error) => return fail(is_json, USAGE, &error),
    };
    let past = match Connector::for_control_plane(&config) {
        Ok(connector) => Cluster::new(&config, connector),
        Err(error) => return fail(is_json, USAGE, &error.to_string()),
    };
    let climbed = with_learned(&through, async |shared: &Arc<Shared>| {
        climb(shared, &past, &args).await
    });
    match climbed {
        Ok(climbed) => {
            match args.output {
                Format::Table => print(&climbed.text()),
                Format::Json => print(&format!("{:#}\n", climbed.to_json())),
            }
            ExitCode::from(FINE)
        }
        Err(error) => fail(is_json, FAILED, &error),
    }
}

/// The configuration with the proxy in the place of the brokers: as its clients see them. None of its addresses is ours.
fn through(args: &ProbeArgs, config: &Config) -> Result<Config, String> {
    let address = match &args.through {
        Some(text) => text
            .parse::<HostPort>()
            .map_err(|error| format!("--through: {error}"))?,
        None => {
            let bind = config.listener.bind;
            let ip = match bind.ip() {
                ip if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
                ip => ip,
            };
            HostPort {
                host: ip.to_string(),
                port: bind.port(),
            }
        }
    };
    let mut config = config.clone();
    config.cluster.bootstrap_servers = vec![address];
    config.cluster.tls = config.listener.tls.is_some().then(|| ClientTls {
        ca_file: args.ca_file.clone(),
        identity: config.control_plane().tls.and_then(|tls| tls.identity),
        server_name: None,
    });
    config.control_plane_tls = None;
    let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    (config.listener.bind, config.admin_bind) = (nowhere, nowhere);
    config.listener.advertise = Advertise::NodePorts {
        host: "localhost".to_owned(),
        first: 0,
        node_ids: Vec::new(),
    };
    // Nothing is offloaded here, and nothing told.
    config.refusals.topic = None;
    Ok(config)
}

/// One rung, and what became of it on each way.
struct Climbed {
    topic: String,
    like: Option<String>,
    is_own: bool,
    /// The topic's rule offloads, so the running proxy may have stored objects for it.
    may_leave_objects: bool,
    left_behind: Option<String>,
    rungs: Vec<(Rung, Refuser, Refuser)>,
}

/// Who refused, with its words.
enum Refuser {
    Response(ProbeResponse),
    /// The way is not there, or broke.
    Unreachable(String),
}

async fn climb(shared: &Arc<Shared>, past: &Cluster, args: &ProbeArgs) -> Result<Climbed, String> {
    let proxy = &shared.cluster;
    let topic = target::prepare(proxy, args).await?;
    let rungs = climb_all(shared, past, &topic.name).await;
    let left_behind = if topic.is_scratch {
        left_behind(proxy, &topic.name).await
    } else {
        None
    };
    Ok(Climbed {
        may_leave_objects: shared
            .policy
            .load()
            .for_topic(&topic.name)
            .offload
            .is_some(),
        topic: topic.name,
        like: args.like.clone(),
        is_own: topic.is_scratch,
        left_behind,
        rungs: rungs?,
    })
}

async fn left_behind(proxy: &Cluster, name: &str) -> Option<String> {
    match proxy.delete_probe_topic(name).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(error),
        Err(error) => Some(error.to_string()),
    }
}

async fn climb_all(
    shared: &Arc<Shared>,
    past: &Cluster,
    name: &str,
) -> Result<Vec<(Rung, Refuser, Refuser)>, String> {
    let learned = shared.cluster.find_topic(name).await;
    if let Lookup::Found(topic) = &learned {
        // A topic is known a moment before its limits are. Without the right to read them there are none.
        let _ = shared
            .cluster
            .read_limits(topic, None, Duration::ZERO)
            .await;
    }
    let limits = ladder::limits(shared, name, &learned);
    let rungs = ladder::rungs(&limits);
    if rungs.is_empty() {
        return Err(format!(
            "no limit is known for {name}: there is nothing to probe"
        ));
    }
    let mut climbed = Vec::new();
    let mut past_fails = None;
    for rung in rungs {
        let batch = rung.batch();
        let through = match shared.cluster.probe(name, &batch).await {
            Ok(response) => Refuser::Response(response),
            Err(error) if climbed.is_empty() => {
                return Err(format!("the proxy is not reached: {error}"));
            }
            Err(error) => Refuser::Unreachable(error.to_string()),
        };
        // One that is not reachable is not tried again.
        let past = match &past_fails {
            Some(error) => Refuser::Unreachable(String::clone(error)),
            None => match past.probe(name, &batch).await {
                Ok(response) => Refuser::Response(response),
                Err(error) => {
                    past_fails = Some(error.to_string());
                    Refuser::Unreachable(error.to_string())
                }
            },
        };
        climbed.push((rung, through, past));
    }
    Ok(climbed)
}

impl Refuser {
    /// `nobody`, `sizegate`, `broker`, or `unreachable`.
    fn refused_by(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Response(response) if response.error_code == 0 => "nobody",
            Self::Response(response) => {
                let text = response.text.as_deref().unwrap_or_default();
                // "sizegate let … pass" explains what the broker refused.
                if text.starts_with("sizegate refused ") || text.starts_with("sizegate: ") {
                    "sizegate"
                } else {
                    "broker"
                }
            }
        }
    }

    fn words(&self) -> String {
        match self {
            Self::Unreachable(error) => error.clone(),
            Self::Response(response) if response.error_code == 0 => String::new(),
            Self::Response(response) => {
                let name = error_name(response.error_code);
                let text = response.text.as_deref().unwrap_or("no words");
                format!("{name}: {text}")
            }
        }
    }

    fn to_json(&self) -> Value {
        let (code, text) = match self {
            Self::Unreachable(error) => (None, Some(error.clone())),
            Self::Response(response) => (Some(response.error_code), response.text.clone()),
        };
        json!({"refused_by": self.refused_by(), "error_code": code, "text": text})
    }
}

impl Climbed {
    fn text(&self) -> String {
        let mut rows = vec![row([
            "gate",
            "bytes",
            "limit",
            "codec",
            "through sizegate",
            "past it",
        ])];
        for (rung, through, past) in &self.rungs {
            rows.push(row([
                rung.gate.label(),
                &grouped(rung.size_bytes),
                &format!("{} ({})", grouped(rung.limit_bytes), rung.source),
                rung.codec.label(),
                through.refused_by(),
                past.refused_by(),
            ]));
        }
        let like = self.like.as_ref().map_or(String::new(), |model| {
            format!(", with the limits and rule of {model}")
        });
        let mut text = format!("topic {}{like}\n{}\n", self.topic, table(&rows));
        let mut told = Vec::new();
        for (_, through, past) in &self.rungs {
            for (way, found) in [("through sizegate", through), ("past it", past)] {
                let line = format!("{way}: {}\n", found.words());
                if !found.words().is_empty() && !told.contains(&line) {
                    told.push(line);
                }
            }
        }
        text.extend(told);
        if let Some(error) = &self.left_behind {
            text.push_str(&format!(
                "\nThe topic {} could not be deleted: {error}\n",
                self.topic
            ));
        } else if self.is_own {
            text.push_str("\nThe topic was deleted.\n");
        }
        if self.is_own && self.may_leave_objects {
            text.push_str("Its rule offloads: large probe values stay in the object store, under the scratch topic's name.\n");
        }
        text
    }

    fn to_json(&self) -> Value {
        let rungs = self.rungs.iter().map(|(rung, through, past)| {
            json!({
                "gate": rung.gate.label(), "size_bytes": rung.size_bytes, "limit_bytes": rung.limit_bytes,
                "source": rung.source.label(), "codec": rung.codec.label(),
                "through": through.to_json(), "past": past.to_json(),
            })
        });
        json!({
            "topic": self.topic, "like": self.like, "is_deleted": self.is_own && self.left_behind.is_none(),
            "left_behind": self.left_behind, "rungs": rungs.collect::<Vec<_>>(),
        })
    }
}
