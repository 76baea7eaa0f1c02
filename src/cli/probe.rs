//! `sizegate probe`: sends records just within and just above each limit, both through the proxy and directly to the
//! brokers, and reports which layer refuses them and with what error.
//!
//! Invariant: unless the user names a topic, the records go to a scratch topic, which is deleted whatever the outcome.

mod ladder;
mod target;
mod trust;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use sizegate_cluster::{Cluster, LimitsError, Lookup, ProbeResponse, TopicSelection};
use sizegate_config::{Advertise, ClientTls, Config, HostPort};
use sizegate_net::Connector;
use sizegate_policy::findings::Commands;
use sizegate_protocol::error_code::{
    MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE, TOPIC_AUTHORIZATION_FAILED, error_name,
};
use sizegate_protocol::text::{grouped, paragraph, printable, row, table};
use sizegate_protocol::vocabulary::{Action, Codec, Gate};
use sizegate_proxy::Shared;

use self::ladder::Step;
use super::check::Format;
use super::{ConfigArgs, FAILED, FINE, USAGE, fail, fail_on_config_errors, print};
use crate::run::with_learned;

/// Arguments of `probe`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate probe -c sizegate.yaml
  sizegate probe --like orders -c sizegate.yaml
  sizegate probe --output json -c sizegate.yaml
  sizegate probe test --through proxy:9092 --ca-file ca.pem -c sizegate.yaml

Each test record is sent twice: through the running proxy and directly to the broker. Test records have the header \
`sizegate-probe`.

Without TOPIC, the command creates a scratch topic named `sizegate-probe-…` and deletes it afterwards. With TOPIC, \
up to a few dozen records are written to that topic and remain there. If the topic is not empty, the command asks \
for confirmation on a terminal and prints a warning otherwise.

The cluster.admin principal needs Create, Write and Delete on the topic prefix `sizegate-probe-`, or Write on TOPIC. \
To test a topic's own limits, it needs DescribeConfigs on that topic and on the --like topic.

Exit codes:
  0   The probe completed
  2   The probe could not be completed, or tested no limit
  64  Invalid configuration or usage")]
pub struct ProbeArgs {
    /// Existing topic to write to; a scratch topic is used if omitted
    #[arg(value_name = "TOPIC")]
    pub topic: Option<String>,
    /// Give the scratch topic the limits and rule of this topic, without writing to it
    #[arg(long, value_name = "TOPIC", conflicts_with = "topic")]
    pub like: Option<String>,
    /// Write to a TOPIC that is not empty without asking for confirmation
    #[arg(long, requires = "topic")]
    pub yes: bool,
    /// The configuration arguments.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Address of the running proxy; defaults to listener.bind
    #[arg(long, value_name = "HOST:PORT")]
    pub through: Option<String>,
    /// CA certificate that verifies the proxy if listener.tls is set; defaults to cluster.tls.ca_file, and then to the system
    /// trust store
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Format::Table)]
    pub output: Format,
}

/// Runs the probe and prints the results.
pub fn run(args: ProbeArgs) -> ExitCode {
    let is_json = args.output == Format::Json;
    let config = match args.config.load() {
        Ok(config) => config,
        Err(errors) => return fail_on_config_errors(is_json, &errors),
    };
    let through = match through(&args, &config) {
        Ok(through) => trust::with_default_ca(through, &config),
        Err(error) => return fail(is_json, USAGE, &error),
    };
    let direct = match Connector::for_control_plane(&config) {
        Ok(connector) => Cluster::new(&config, connector),
        Err(error) => return fail(is_json, USAGE, &error.to_string()),
    };
    let results = with_learned(&through, async |shared: &Arc<Shared>| {
        let probed = probe_topic(shared, &direct, &args).await;
        if let Err(error) = &probed
            && let Some(cause) = unreachable_broker(&direct).await
        {
            return Err(format!("{cause}. The probe failed with: {error}"));
        }
        probed
    });
    match results {
        Ok(results) => {
            match args.output {
                Format::Table => print(&results.text()),
                Format::Json => print(&format!("{:#}\n", results.to_json())),
            }
            ExitCode::from(FINE)
        }
        Err(error) => fail(is_json, FAILED, &trust::blame_proxy(&error, &through)),
    }
}

/// Names the cause of a failure through the proxy, if a broker does not answer directly either.
async fn unreachable_broker(direct: &Cluster) -> Option<String> {
    let facts = direct
        .survey(TopicSelection::Named(&[]), &Commands::default())
        .await
        .ok()?;
    let (node_id, address) = facts.unreachable.first()?;
    Some(format!(
        "broker {node_id} does not answer at its advertised address {}, even without the proxy; correct its \
         advertised.listeners, or map the address with cluster.broker_addresses",
        printable(address.to_string().as_bytes())
    ))
}

/// Returns a configuration that treats the running proxy as the cluster, as its clients do. The listener addresses are
/// cleared, so that loop detection does not mistake the proxy for this process.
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
    config.cluster.broker_addresses.clear();
    config.cluster.tls = config.listener.tls.is_some().then(|| ClientTls {
        ca_file: args.ca_file.clone(),
        identity: config.control_plane().tls.and_then(|tls| tls.identity),
        ..ClientTls::default()
    });
    config.control_plane_tls = None;
    config.control_plane_tls_overrides = sizegate_config::TlsOverrides::None;
    // A login for the control plane's own listener would fail on a listener without SASL.
    if !config.control_plane_servers.is_empty()
        && super::client_listener::requires_sasl(&config.cluster) == Some(false)
    {
        config.cluster.admin_sasl = None;
    }
    config.control_plane_servers.clear();
    let unbound = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    (config.listener.bind, config.admin_bind) = (unbound, unbound);
    config.listener.advertise = Advertise::NodePorts {
        host: "localhost".to_owned(),
        first: 0,
        node_ids: Vec::new(),
    };
    config.listener.derives_ports = false;
    config.listener.advertised_first_port = None;
    // The probe must not write to the refusal topic itself.
    config.refusals.topic = None;
    Ok(config)
}

/// The results of a probe: each step with its outcome through the proxy and directly at the broker.
struct ProbeReport {
    topic: String,
    like: Option<String>,
    is_scratch: bool,
    /// The topic's rule offloads, so the running proxy may have stored objects for it.
    may_leave_objects: bool,
    action: Action,
    left_behind: Option<String>,
    steps: Vec<(Step, SendOutcome, SendOutcome)>,
}

/// The outcome of sending one batch.
enum SendOutcome {
    Response(ProbeResponse),
    /// The connection could not be opened, or it broke.
    Unreachable(String),
}

async fn probe_topic(
    shared: &Arc<Shared>,
    direct: &Cluster,
    args: &ProbeArgs,
) -> Result<ProbeReport, String> {
    let proxy = &shared.cluster;
    if let Some(model) = args.like.as_ref().or(args.topic.as_ref()) {
        target::warn_of_hidden_family(shared, model).await;
    }
    let topic = target::prepare(proxy, args).await?;
    let steps = send_steps(shared, direct, &topic.name).await;
    let left_behind = if topic.is_scratch {
        left_behind(proxy, &topic.name).await
    } else {
        None
    };
    let policy = shared.policy.load().for_topic(&topic.name);
    Ok(ProbeReport {
        may_leave_objects: policy.offload.is_some(),
        action: policy.action,
        topic: topic.name,
        like: args.like.clone(),
        is_scratch: topic.is_scratch,
        left_behind,
        steps: steps?,
    })
}

async fn left_behind(proxy: &Cluster, name: &str) -> Option<String> {
    match proxy.delete_probe_topic(name).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(format!("{error}; that needs the Delete permission")),
        Err(error) => Some(error.to_string()),
    }
}

async fn send_steps(
    shared: &Arc<Shared>,
    direct: &Cluster,
    name: &str,
) -> Result<Vec<(Step, SendOutcome, SendOutcome)>, String> {
    let learned = shared.cluster.find_topic(name).await;
    match &learned {
        Lookup::Found(topic) => {
            // A topic becomes known shortly before its limits do.
            let read = shared.cluster.read_limits(topic, None, Duration::ZERO);
            if read.await == Err(LimitsError::Forbidden) {
                eprintln!(
                    "sizegate: warning: the limits of topic {name} are not tested, because reading them needs the \
                     DescribeConfigs permission"
                );
            }
        }
        Lookup::Absent => return Err(format!("there is no topic {name}")),
        Lookup::Hidden => {
            return Err(format!(
                "topic {name} is hidden, so nothing was tested: the Describe and Write permissions are required"
            ));
        }
        Lookup::Unreachable => {}
    }
    let limits = ladder::limits(shared, name, &learned);
    let steps = ladder::steps(&limits);
    if steps.is_empty() {
        return Err(format!(
            "no limit is known for {name}: there is nothing to probe"
        ));
    }
    let mut results = Vec::new();
    let mut direct_error = None;
    for step in steps {
        let batch = step.batch();
        let through = match shared.cluster.probe(name, &batch).await {
            Ok(response) => SendOutcome::Response(response),
            Err(error) if results.is_empty() => {
                return Err(format!(
                    "cannot reach the proxy, or the proxy cannot reach the broker (`sizegate \
                     check --cluster` tests that): {error}"
                ));
            }
            Err(error) => SendOutcome::Unreachable(error.to_string()),
        };
        // Once the brokers are unreachable, do not try them again.
        let direct = match &direct_error {
            Some(error) => SendOutcome::Unreachable(String::clone(error)),
            None => match direct.probe(name, &batch).await {
                Ok(response) => SendOutcome::Response(response),
                Err(error) => {
                    direct_error = Some(error.to_string());
                    SendOutcome::Unreachable(error.to_string())
                }
            },
        };
        results.push((step, through, direct));
    }
    match results.first() {
        Some((_, first, _))
            if !results
                .iter()
                .any(|(_, through, _)| through.tests_a_limit()) =>
        {
            Err(first.describe_failure(name))
        }
        _ => Ok(results),
    }
}

impl SendOutcome {
    /// Returns `nobody`, `sizegate`, `broker` or `unreachable`.
    fn refused_by(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Response(response) if response.error_code == 0 => "nobody",
            Self::Response(response) => {
                let text = response.text.as_deref().unwrap_or_default();
                // The response may come from any release, and only its text identifies the sender. A text that starts
                // with "sizegate forwarded" (earlier releases: "sizegate let") explains a refusal by the broker.
                if text.starts_with("sizegate refused ") || text.starts_with("sizegate: ") {
                    "sizegate"
                } else {
                    "broker"
                }
            }
        }
    }

    /// Returns whether the batch's size decided its fate.
    fn tests_a_limit(&self) -> bool {
        let Self::Response(response) = self else {
            return false;
        };
        matches!(
            response.error_code,
            0 | MESSAGE_TOO_LARGE | RECORD_LIST_TOO_LARGE
        ) || self.gate().is_some()
    }

    /// Describes an outcome that tests no limit.
    fn describe_failure(&self, topic: &str) -> String {
        let cause = match self {
            Self::Response(response) if response.error_code == TOPIC_AUTHORIZATION_FAILED => {
                format!("writing to topic {topic} needs the Write permission")
            }
            _ => format!("topic {topic} accepts no record ({})", self.error_text()),
        };
        format!("nothing was tested, because {cause}")
    }

    /// Describes the outcome for the table. The refusing gate may differ from the one under test if its limit is lower.
    fn summary(&self) -> String {
        match (self.refused_by(), self.gate()) {
            ("nobody", _) => "accepted".to_owned(),
            ("unreachable", _) => "unreachable".to_owned(),
            ("sizegate", Some(gate)) => format!("refused by sizegate (gate {gate})"),
            (layer, _) => format!("refused by {layer}"),
        }
    }

    /// Returns the gate in the bracketed fields at the end of a refusal message.
    fn gate(&self) -> Option<Gate> {
        let Self::Response(response) = self else {
            return None;
        };
        let (_, fields) = response.text.as_deref()?.rsplit_once("[gate=")?;
        Gate::from_label(fields.split([' ', ']']).next()?)
    }

    fn error_text(&self) -> String {
        match self {
            Self::Unreachable(error) => error.clone(),
            Self::Response(response) if response.error_code == 0 => String::new(),
            Self::Response(response) => {
                let name = error_name(response.error_code);
                let text = response.text.as_deref().unwrap_or("no error message");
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

/// The marks of a result that needs a comment, each with its explanation.
const OBSERVED: (&str, &str) = (
    "over the limit",
    "sizegate only observes this topic. Enforcing would act on these records.",
);
const UNEXPECTED: (&str, &str) = (
    "unexpected",
    "This configuration would refuse these records. Check that --through names sizegate and not a broker, and that the \
     proxy runs with this configuration.",
);

impl ProbeReport {
    /// Returns the mark of a step that exceeds its limit although sizegate did not refuse it.
    fn mark(&self, step: &Step, through: &SendOutcome) -> Option<(&'static str, &'static str)> {
        // Compression brings a batch within the limit on its wire size.
        let is_over = step.size_bytes > step.limit_bytes
            && (step.gate != Gate::Batch || step.codec == Codec::None);
        match (self.action, through.refused_by()) {
            _ if !is_over => None,
            (Action::Observe, "nobody") => Some(OBSERVED),
            (Action::Reject, "nobody" | "broker") => Some(UNEXPECTED),
            _ => None,
        }
    }

    /// Returns whether a lower limit refuses even the step that is within a gate's limit, and its steps show nothing else.
    fn is_hidden(&self, gate: Gate) -> bool {
        let steps = || self.steps.iter().filter(|(step, ..)| step.gate == gate);
        steps().any(|(step, through, _)| {
            step.size_bytes == step.limit_bytes && through.gate().is_some_and(|other| other != gate)
        }) && steps().all(|(_, through, direct)| {
            (through.refused_by(), direct.refused_by()) == ("sizegate", "nobody")
        })
    }

    fn text(&self) -> String {
        let (hidden, shown): (Vec<_>, Vec<_>) = self
            .steps
            .iter()
            .partition(|(step, ..)| self.is_hidden(step.gate));
        let mut rows = vec![row([
            "GATE",
            "BYTES",
            "LIMIT",
            "CODEC",
            "THROUGH SIZEGATE",
            "DIRECT TO BROKER",
        ])];
        for (step, through, direct) in &shown {
            rows.push(row([
                step.gate.label(),
                &grouped(step.size_bytes),
                &format!("{} ({})", grouped(step.limit_bytes), step.source),
                step.codec.label(),
                &match self.mark(step, through) {
                    Some((mark, _)) => format!("{} ({mark})", through.summary()),
                    None => through.summary(),
                },
                &direct.summary(),
            ]));
        }
        let like = self.like.as_ref().map_or(String::new(), |model| {
            format!(", with the limits and rule of {model}")
        });
        let mut text = format!("topic {}{like}\n{}\n", self.topic, table(&rows));
        let mut kinds = BTreeSet::new();
        for (_, through, direct) in &shown {
            for (route, found) in [("through sizegate", through), ("direct to broker", direct)] {
                let error = found.error_text();
                // One example of each kind is enough, without the fields that are meant for programs.
                let error = error.split(" [gate=").next().unwrap_or_default();
                if !error.is_empty() && kinds.insert((route, found.summary())) {
                    text += &paragraph("", &format!("{route}: {error}"));
                    text.push('\n');
                }
            }
        }
        let mut gates = Vec::from_iter(hidden.iter().map(|(step, ..)| step.gate.label()));
        gates.dedup();
        if !gates.is_empty() {
            text += &paragraph(
                "",
                &format!(
                    "A lower limit hides these gates: {}. --output json has every step.",
                    gates.join(", ")
                ),
            );
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
        if let Some((mark, meaning)) = self
            .steps
            .iter()
            .find_map(|(step, through, _)| self.mark(step, through))
        {
            text.push_str(&format!("\n{mark}: {meaning}\n"));
        }
        if let Some(error) = &self.left_behind {
            text.push_str(&format!(
                "\nThe topic {} could not be deleted: {error}\n",
                self.topic
            ));
        } else if self.is_scratch {
            text.push_str("\nThe scratch topic was deleted.\n");
        }
        if self.is_scratch && self.may_leave_objects {
            text.push_str("The topic's rule offloads values, so large probe values remain in the object store under the scratch \
             topic's name.\n");
        }
        text
    }

    fn to_json(&self) -> Value {
        let steps = self.steps.iter().map(|(step, through, direct)| {
            json!({
                "gate": step.gate.label(), "size_bytes": step.size_bytes, "limit_bytes": step.limit_bytes,
                "source": step.source.label(), "codec": step.codec.label(),
                "through": through.to_json(), "past": direct.to_json(),
                "is_unexpected": self.mark(step, through) == Some(UNEXPECTED),
            })
        });
        json!({
            "topic": self.topic, "like": self.like, "is_deleted": self.is_scratch && self.left_behind.is_none(),
            "left_behind": self.left_behind, "rungs": steps.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_names_the_refusing_layer_and_its_gate() {
        for (error_code, text, expected) in [
            (0, None, "accepted"),
            (10, None, "refused by broker"),
            (
                10,
                Some("sizegate refused t-0: too large. [gate=record size_bytes=9 id=1]"),
                "refused by sizegate (gate record)",
            ),
            (
                10,
                Some("sizegate refused t-0: too large. [gate=unheard_of id=1]"),
                "refused by sizegate",
            ),
            (
                10,
                Some("sizegate forwarded a batch. [gate=batch id=1]"),
                "refused by broker",
            ),
        ] {
            let text = text.map(str::to_owned);
            let outcome = SendOutcome::Response(ProbeResponse { error_code, text });
            assert_eq!(outcome.summary(), expected);
        }
        assert_eq!(
            SendOutcome::Unreachable("timed out".to_owned()).summary(),
            "unreachable"
        );
    }
}
