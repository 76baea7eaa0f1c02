//! Configures brokers: the options that a test chooses, and the `server.properties` that follow
//! from them.

use super::{Kafka, Node, PLAIN_USER};

/// A `broker.session.timeout.ms` that no pause in a test reaches.
const NEVER_FENCED_MS: &str = "300000";

/// The settings of a cluster to start.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// The number of nodes. Their ids start at 1, and each is both a broker and a controller.
    pub nodes: i32,
    /// Whether to add a SASL listener (PLAIN and SCRAM). If `tls` is also set, a listener for SASL
    /// over TLS is added too.
    pub sasl: bool,
    /// Whether to add a TLS listener.
    pub tls: bool,
    /// Additional entries for `server.properties`, which override the defaults.
    pub properties: Vec<(String, String)>,
    /// The nodes that run in their own process. Only these can be killed or paused, and only these
    /// have a log. The other nodes share a JVM with the nodes of other tests.
    pub apart: Vec<i32>,
    /// The cluster's id, which is random by default.
    pub cluster_id: Option<String>,
    /// Whether nodes with their own process use the JVM's optimizing compiler. Without it, the JVM
    /// does not use the CPU's AES instructions, so a few megabytes of TLS traffic per second
    /// saturate the broker.
    pub is_optimized: bool,
    /// The address that the SASL listener advertises instead of its own.
    pub advertised_sasl: Option<String>,
    /// The address that the TLS listener advertises instead of its own.
    pub advertised_tls: Option<String>,
    /// Additional JVM options for nodes with their own process.
    pub jvm_options: Vec<String>,
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            nodes: 1,
            sasl: false,
            tls: false,
            properties: Vec::new(),
            apart: Vec::new(),
            cluster_id: None,
            is_optimized: false,
            advertised_sasl: None,
            advertised_tls: None,
            jvm_options: Vec::new(),
        }
    }
}

impl KafkaOptions {
    /// Sets the cluster's id.
    pub fn cluster_id(mut self, id: &str) -> Self {
        self.cluster_id = Some(id.to_owned());
        self
    }

    /// Returns the default options with this number of nodes.
    pub fn nodes(nodes: i32) -> Self {
        Self {
            nodes,
            ..Self::default()
        }
    }

    /// Runs each of these nodes in its own process.
    pub fn apart(mut self, ids: impl IntoIterator<Item = i32>) -> Self {
        self.apart.extend(ids);
        self
    }

    /// Keeps the controller from fencing a node that misses its heartbeats. A node that is shut
    /// down gracefully still gives up its partitions.
    pub fn never_fenced(self) -> Self {
        self.property("broker.session.timeout.ms", NEVER_FENCED_MS)
    }

    /// Adds an entry to `server.properties`.
    pub fn property(mut self, key: &str, value: &str) -> Self {
        self.properties.push((key.to_string(), value.to_string()));
        self
    }
}

impl Kafka {
    /// Returns the content of a node's `server.properties`.
    pub(super) fn properties(&self, node: &Node) -> String {
        let mut listeners = vec![("PLAIN", "PLAINTEXT", 0)];
        if self.options.sasl {
            listeners.push(("SASL", "SASL_PLAINTEXT", 2));
        }
        if self.options.tls {
            listeners.push(("TLS", "SSL", 3));
        }
        if self.options.sasl && self.options.tls {
            listeners.push(("SASLTLS", "SASL_SSL", 4));
        }
        let join = |parts: Vec<String>| parts.join(",");
        let address = |(name, _, offset): &(&str, &str, u16)| {
            format!("{name}://127.0.0.1:{}", node.first_port + offset)
        };
        let mut bound = join(listeners.iter().map(address).collect());
        let advertised = listeners.iter().map(|listener| {
            let other = match listener.0 {
                "SASL" => self.options.advertised_sasl.as_ref(),
                "TLS" => self.options.advertised_tls.as_ref(),
                _ => None,
            };
            other.map_or_else(
                || address(listener),
                |other| format!("{}://{other}", listener.0),
            )
        });
        let advertised = join(advertised.collect());
        if node.is_controller {
            bound += &format!(",CONTROLLER://127.0.0.1:{}", node.first_port + 1);
        }
        let protocols = join(
            listeners
                .iter()
                .map(|(name, protocol, _)| format!("{name}:{protocol}"))
                .collect(),
        );
        let replicas = self.options.nodes.min(3);
        let min_isr = (replicas - 1).max(1);
        let role = if node.is_controller {
            "broker,controller"
        } else {
            "broker"
        };

        let mut lines = vec![
            format!("process.roles={role}"),
            format!("node.id={}", node.id),
            format!("controller.quorum.voters={}", self.voters),
            "controller.listener.names=CONTROLLER".into(),
            "inter.broker.listener.name=PLAIN".into(),
            format!("listeners={bound}"),
            format!("advertised.listeners={advertised}"),
            format!("listener.security.protocol.map={protocols},CONTROLLER:PLAINTEXT"),
            format!("log.dirs={}", node.dir.join("data").display()),
            format!("offsets.topic.replication.factor={replicas}"),
            "offsets.topic.num.partitions=1".into(),
            format!("transaction.state.log.replication.factor={replicas}"),
            format!("transaction.state.log.min.isr={min_isr}"),
            "transaction.state.log.num.partitions=1".into(),
            format!("share.coordinator.state.topic.replication.factor={replicas}"),
            format!("share.coordinator.state.topic.min.isr={min_isr}"),
            "share.coordinator.state.topic.num.partitions=1".into(),
            "group.initial.rebalance.delay.ms=0".into(),
            // Shorten the heartbeat interval from its default of five seconds, because group
            // members learn their assignment from a heartbeat.
            "group.consumer.min.heartbeat.interval.ms=500".into(),
            "group.consumer.heartbeat.interval.ms=500".into(),
            "group.share.min.heartbeat.interval.ms=500".into(),
            "group.share.heartbeat.interval.ms=500".into(),
            "auto.create.topics.enable=false".into(),
            "num.network.threads=2".into(),
            "num.io.threads=4".into(),
            "log.cleaner.dedupe.buffer.size=4194304".into(),
            // The default backoff would delay tests that wait for compaction by up to 15 s.
            "log.cleaner.backoff.ms=500".into(),
            // Tests send records with old timestamps, which a retention check would delete.
            format!("log.initial.task.delay.ms={}", i32::MAX),
            // By default, a controller writes a no-op record twice a second, which causes half of
            // an idle node's load.
            "metadata.max.idle.interval.ms=0".into(),
        ];
        if self.options.apart.is_empty() {
            // No node can be killed or paused, so only an overloaded machine could get one fenced.
            lines.push(format!("broker.session.timeout.ms={NEVER_FENCED_MS}"));
        }
        if self.options.sasl {
            let plain = "org.apache.kafka.common.security.plain.PlainLoginModule";
            let scram = "org.apache.kafka.common.security.scram.ScramLoginModule";
            lines.push("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".into());
            let (user, password) = PLAIN_USER;
            for listener in listeners
                .iter()
                .map(|(name, ..)| name.to_lowercase())
                .filter(|name| name.starts_with("sasl"))
            {
                let of = format!("listener.name.{listener}");
                lines.push(format!(
                    "{of}.plain.sasl.jaas.config={plain} required user_{user}=\"{password}\";"
                ));
                lines.push(format!(
                    "{of}.scram-sha-256.sasl.jaas.config={scram} required;"
                ));
                lines.push(format!(
                    "{of}.scram-sha-512.sasl.jaas.config={scram} required;"
                ));
            }
        }
        if let Some(certs) = &self.certs {
            lines.push("ssl.keystore.type=PEM".into());
            lines.push(format!(
                "ssl.keystore.location={}",
                certs.store("server").display()
            ));
            lines.push("ssl.truststore.type=PEM".into());
            lines.push(format!("ssl.truststore.location={}", certs.ca().display()));
        }
        lines.extend(
            self.options
                .properties
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        );
        lines.join("\n") + "\n"
    }
}
