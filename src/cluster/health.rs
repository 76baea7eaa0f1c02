//! Checks that some broker can serve clients, by connecting the way a client's session does.
//!
//! A broker is usable if it answers ApiVersions and, once its id is known, clients have an address for it here. No login
//! is needed.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataRequest;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::Cluster;
use super::call_error::CallError;
use super::control_plane::ControlPlane;
use super::limits::MomentCell;
use super::link::Link;
use crate::config::HostPort;
use crate::net::{Connector, deadline_in, race};

/// Time between checks while a broker is usable.
const INTERVAL: Duration = Duration::from_secs(5);
/// Time between checks while none is.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between checks, however often one is requested.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// Time for a broker to accept a connection and answer. Clients allow 10 s (`socket.connection.setup.timeout.ms`).
const DEADLINE: Duration = Duration::from_secs(8);
/// How long a broker list counts that only clients' responses confirm. A replica that is not ready gets no clients, so
/// it could never learn that such a list is obsolete.
const BROKER_LIST_TTL: Duration = Duration::from_secs(60);

/// The result of the last check.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// `None` before the first check.
    last: Mutex<Option<Result<(), Unusable>>>,
    /// When a response to a client last named a broker.
    pub(super) broker_named_at: MomentCell,
    /// Starts the next check early.
    pub(super) check_now: Notify,
}

/// Why no broker is usable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("no broker is reached yet")]
    Unchecked,
    #[error("no broker is reached: {0}")]
    Unreachable(String),
    #[error(
        "no broker is usable: the cluster's broker ids {0:?} are all outside listener.node_ports.node_ids; add them \
         there and restart"
    )]
    OutsideNodeIds(Vec<i32>),
    #[error(
        "no broker is usable: none that clients can be sent to answers at its advertised address: {0}"
    )]
    NotAsAdvertised(String),
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, Option<Result<(), Unusable>>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cluster {
    /// Checks the brokers periodically through `connector`, the one that sessions use. Never returns.
    pub(crate) async fn watch_health(&self, connector: &Connector) {
        let shared = &self.0.shared;
        loop {
            let result = shared.check_health(connector).await;
            let pause = if result.is_ok() {
                INTERVAL
            } else {
                RETRY_INTERVAL
            };
            shared.record_health(result);
            sleep(MIN_INTERVAL).await;
            let _ = timeout(pause, shared.health.check_now.notified()).await;
        }
    }

    /// Returns why no broker is usable, or `None` if one is. Needs [`Cluster::watch_health`].
    pub(crate) fn unusable(&self) -> Option<Unusable> {
        let shared = &self.0.shared;
        let last = shared.health.lock().clone();
        let result = last.unwrap_or(Err(Unusable::Unchecked));
        // The brokers may have become known since the last check.
        result.and_then(|()| shared.addressable_brokers()).err()
    }

    /// Lists the addresses for a bootstrap connection, best first.
    pub(crate) fn bootstrap_candidates(&self) -> Vec<HostPort> {
        self.0.shared.candidates()
    }

    /// Records that this address answered a session, so that the next one tries it first.
    pub(crate) fn note_good_address(&self, address: HostPort) {
        self.0.shared.set_last_good(address);
    }

    /// Requests an early health check, because a session could not connect.
    pub(crate) fn note_connect_failure(&self) {
        self.0.shared.health.check_now.notify_one();
    }
}

impl ControlPlane {
    async fn check_health(&self, connector: &Connector) -> Result<(), Unusable> {
        let greet =
            async |to: HostPort| Link::open(connector, &to, None, deadline_in(DEADLINE)).await;
        let text = |errors| CallError::of_all(errors).to_string();
        let mut link = race(self.candidates(), greet).await.map_err(|errors| {
            // The brokers may come back with other listener settings.
            self.set_serves_anonymous(false);
            Unusable::Unreachable(text(errors))
        })?;
        self.set_last_good(link.peer().clone());
        self.check_anonymous_access(&mut link).await;
        match self.addressable_brokers()? {
            Some(addresses) if !addresses.contains(link.peer()) => {
                let answered = race(addresses, greet).await;
                answered
                    .map(drop)
                    .map_err(|errors| Unusable::NotAsAdvertised(text(errors)))
            }
            _ => Ok(()),
        }
    }

    /// Learns whether the listener serves a connection that has not logged in. If the control plane has credentials,
    /// the listener is assumed to require them.
    async fn check_anonymous_access(&self, link: &mut Link) {
        if self.sasl.load().is_some() {
            return;
        }
        let request = MetadataRequest::default()
            .with_topics(Some(Vec::new()))
            .with_allow_auto_topic_creation(false);
        match link.metadata(&request, deadline_in(RETRY_INTERVAL)).await {
            Ok(metadata) => {
                self.set_serves_anonymous(true);
                self.learn_nodes(&metadata);
            }
            Err(CallError::Closed { .. } | CallError::Io { .. }) => {
                self.set_serves_anonymous(false)
            }
            // A slow or unusual answer says nothing about logins.
            Err(_) => {}
        }
    }

    /// Returns the addresses of the brokers that clients can be sent to, or `None` if no current list is known.
    fn addressable_brokers(&self) -> Result<Option<Vec<HostPort>>, Unusable> {
        let named_at = self.health.broker_named_at.get();
        let is_current =
            self.condition.is_up() || named_at.is_some_and(|at| at.elapsed() < BROKER_LIST_TTL);
        let node_ids = self.registry.node_ids();
        if !is_current || node_ids.is_empty() {
            return Ok(None);
        }
        let addressable = node_ids
            .iter()
            .filter(|id| self.condition.has_address(**id));
        let nodes = addressable.filter_map(|id| self.registry.node(*id));
        let addresses: Vec<HostPort> = nodes.map(|node| node.address.clone()).collect();
        if addresses.is_empty() {
            return Err(Unusable::OutsideNodeIds(node_ids));
        }
        Ok(Some(addresses))
    }

    fn record_health(&self, result: Result<(), Unusable>) {
        let before = self.health.lock().replace(result.clone());
        match (before, result) {
            (Some(Err(_)), Ok(())) => tracing::info!("a broker is usable again"),
            (Some(Ok(())), Err(why)) | (None, Err(why @ Unusable::NotAsAdvertised(_))) => {
                tracing::error!("not ready: {why}")
            }
            // With credentials only a refresh can tell that the brokers have changed.
            (_, Err(Unusable::OutsideNodeIds(_) | Unusable::NotAsAdvertised(_)))
                if self.condition.is_older_than(INTERVAL) => {}
            _ => return,
        }
        self.refresh_now.notify_one();
    }

    /// Records that a response to a client named a broker.
    pub(super) fn broker_named(&self) {
        self.health.broker_named_at.set(Instant::now());
    }
}
