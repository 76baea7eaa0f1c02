//! Holds the state that the tasks of the control plane share: what is known, how it fares, and how to reach a broker.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use sizegate_config::{Config, HostPort, Sasl};
use sizegate_net::{Connector, deadline_in};
use tokio::sync::Notify;

use crate::call_error::CallError;
use crate::candidates::Ranking;
use crate::health::Health;
use crate::identity::ClusterIdentity;
use crate::link::Link;
use crate::registry::{LookupKey, Registry, Word};
use crate::responses::Metadata;
use crate::status::{Condition, OwnNode};

/// For a name's look-up, and for a look at one broker beside the work.
const LOOKUP: Duration = Duration::from_secs(5);

/// What the tasks of the control plane share.
pub(crate) struct ControlPlane {
    pub(crate) registry: Registry,
    pub(crate) condition: Condition,
    pub(crate) connector: Connector,
    pub(crate) bootstrap_servers: Vec<HostPort>,
    pub(crate) sasl: Arc<ArcSwapOption<Sasl>>,
    pub(crate) refresh_interval: Duration,
    pub(crate) ranking: Mutex<Ranking>,
    pub(crate) identity: ClusterIdentity,
    /// Starts the next refresh early, on a new connection.
    pub(crate) refresh_now: Notify,
    pub(crate) health: Health,
    /// The control plane presents the same TLS identity as the sessions.
    shares_certificate: bool,
    /// The broker that last served a new connection like a session's without a login.
    pub(crate) anonymous_broker: ArcSwapOption<HostPort>,
}

impl ControlPlane {
    pub(crate) fn new(config: &Config, connector: Connector) -> Self {
        Self {
            registry: Registry::default(),
            condition: Condition::new(config),
            connector,
            bootstrap_servers: config.cluster.bootstrap_servers.clone(),
            sasl: Arc::new(ArcSwapOption::from_pointee(
                config.cluster.admin_sasl.clone(),
            )),
            refresh_interval: config.cluster.refresh_interval,
            ranking: Mutex::default(),
            identity: ClusterIdentity::default(),
            refresh_now: Notify::new(),
            health: Health::default(),
            shares_certificate: config.control_plane_tls.is_none(),
            anonymous_broker: ArcSwapOption::empty(),
        }
    }

    pub(crate) async fn open(
        &self,
        to: &HostPort,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        let sasl = self.sasl.load_full();
        let link = Link::open(&self.connector, to, sasl.as_deref(), deadline).await?;
        Ok(link.following(&self.sasl))
    }

    /// Opens a link to whichever of [`ControlPlane::candidates`] serves Metadata first. The error lists why each one
    /// failed.
    pub(crate) async fn open_any(&self, deadline: tokio::time::Instant) -> Result<Link, CallError> {
        let link = if let [only] = self.candidates().as_slice() {
            self.open(only, deadline).await?
        } else {
            let open = async |to: HostPort| {
                let mut link = self.open(&to, deadline).await?;
                link.brokers(deadline).await.map(|_| link)
            };
            self.find_serving(open).await.map_err(CallError::of_all)?
        };
        self.condition.reached();
        Ok(link)
    }

    /// Learns the cluster's id and its live brokers, which every Metadata response names.
    pub(crate) fn learn_nodes(&self, metadata: &Metadata) {
        self.learn_cluster_id(metadata.cluster_id());
        let nodes = metadata.nodes();
        // A broker that has just started may not know any yet.
        if !nodes.is_empty() && self.registry.learn_nodes(nodes) {
            self.brokers_changed();
        }
    }

    /// Reacts to a broker that came, went or moved.
    pub(crate) fn brokers_changed(&self) {
        self.condition.nodes(&self.registry.node_ids());
        self.health.check_now.notify_one();
    }

    /// Records that a new connection of the control plane was served. Without credentials of its own, any client would
    /// have been.
    pub(crate) fn served(&self, address: &HostPort, metadata: &Metadata) {
        self.confirm(address);
        if self.shares_certificate && self.sasl.load().is_none() {
            self.served_anonymously(address, metadata);
        }
    }

    /// The brokers whose advertised addresses lead to ourselves.
    pub(crate) async fn own_nodes(&self, nodes: &[(i32, HostPort)]) -> Vec<OwnNode> {
        let own = self.connector.own();
        let mut found = Vec::new();
        for (node_id, address) in nodes {
            let mut key = own.key_of(address);
            // A name is looked up only where the port is one of ours.
            if key.is_none() && own.has_port(address.port) {
                let lookup = tokio::net::lookup_host((address.host.as_str(), address.port));
                if let Ok(Ok(addresses)) = tokio::time::timeout(LOOKUP, lookup).await {
                    key = addresses.into_iter().find_map(|to| own.key_of_socket(to));
                }
            }
            found.extend(key.map(|key| OwnNode {
                node_id: *node_id,
                address: address.clone(),
                key,
            }));
        }
        found.sort_by_key(|node| node.node_id);
        found
    }

    /// Whether connections that came back to us still do.
    pub(crate) async fn look_for_loops(&self) {
        for to in self.connector.own().loops() {
            let deadline = deadline_in(LOOKUP);
            if let Err(error) = self.open(&to, deadline).await {
                tracing::debug!(%error, "a connection that came back before");
            }
        }
    }

    /// The broker that is asked where this one is meant: any, where it is not known.
    pub(crate) fn queue_of(&self, node_id: Option<i32>) -> Option<i32> {
        node_id.filter(|id| self.registry.node(*id).is_some())
    }

    /// What need not be asked: without `since` what is known, or was just now said not to be there; else this broker's
    /// own word, if it is no older.
    pub(crate) fn found(
        &self,
        node_id: Option<i32>,
        key: &LookupKey,
        since: Option<Instant>,
    ) -> Option<Word> {
        match since {
            Some(_) => self.registry.word(node_id, key, since),
            None if self.registry.is_known(key) => Some(Word::Here),
            None => self.registry.absence(node_id, key),
        }
    }
}
