//! Checks that some broker can serve clients, by connecting the way a client's session does.
//!
//! A broker is usable if it answers ApiVersions, offers Metadata and, once its id is known, clients have an address for it
//! here. No login is needed.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sizegate_config::HostPort;
use sizegate_net::{Connector, deadline_in, race};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::Cluster;
use crate::call_error::CallError;
use crate::control_plane::ControlPlane;
use crate::limits::MomentCell;
use crate::link::Link;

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
pub(crate) struct Health {
    /// `None` before the first check.
    last: Mutex<Option<Result<(), Unusable>>>,
    /// When a response to a client last named a broker.
    pub(crate) broker_named_at: MomentCell,
    /// When a check last passed after one that failed.
    recovered_at: MomentCell,
    /// Starts the next check early.
    pub(crate) check_now: Notify,
}

/// Why no broker is usable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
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
    pub async fn watch_health(&self, connector: &Connector) {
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
    pub fn unusable(&self) -> Option<Unusable> {
        let shared = &self.0.shared;
        let last = shared.health.lock().clone();
        let result = last.unwrap_or(Err(Unusable::Unchecked));
        // The brokers may have become known since the last check.
        result.and_then(|()| shared.addressable_brokers()).err()
    }

    /// Returns whether the control plane's last failure dates from an outage that has ended since.
    pub fn is_catching_up(&self) -> bool {
        let shared = &self.0.shared;
        !shared.condition.is_reached()
            && shared.health.recovered_at.get() > shared.condition.failed_at.get()
    }

    /// Lists the addresses for a bootstrap connection, best first.
    pub fn bootstrap_candidates(&self) -> Vec<HostPort> {
        self.0.shared.candidates()
    }

    /// Records that this address answered a session's ApiVersions, so that the next session tries it first. An early
    /// health check tests whether it also serves Metadata.
    pub fn note_good_address(&self, address: &HostPort) {
        self.0.shared.prefer(address);
        self.0.shared.health.check_now.notify_one();
    }

    /// Requests an early health check, because a session could not connect.
    pub fn note_connect_failure(&self) {
        self.0.shared.health.check_now.notify_one();
    }
}

/// Connects without a login, and checks that the server answers ApiVersions as a broker does.
pub(crate) async fn greet(connector: &Connector, to: HostPort) -> Result<Link, CallError> {
    let link = Link::open(connector, &to, None, deadline_in(DEADLINE)).await?;
    link.require_metadata()
}

impl ControlPlane {
    async fn check_health(&self, connector: &Connector) -> Result<(), Unusable> {
        let text = |errors| CallError::of_all(errors).to_string();
        // If the control plane has credentials, the listener is assumed to require them.
        let found = if self.sasl.load().is_some() {
            self.find_before_login(connector).await
        } else {
            self.find_anonymously(connector).await
        };
        // Only a broker that is still being tested stays trusted.
        self.forget_anonymous(|trusted| found.as_ref().ok() != Some(trusted));
        let found = found.map_err(|errors| Unusable::Unreachable(text(errors)))?;
        match self.addressable_brokers()? {
            Some(addresses) if !addresses.contains(&found) => {
                let answered = race(addresses, |to| greet(connector, to)).await;
                answered
                    .map(drop)
                    .map_err(|errors| Unusable::NotAsAdvertised(text(errors)))
            }
            _ => Ok(()),
        }
    }

    /// Finds a broker that answers ApiVersions. If it is not known to serve Metadata, the control plane logs in to rank
    /// the candidates.
    async fn find_before_login(&self, connector: &Connector) -> Result<HostPort, Vec<CallError>> {
        let link = race(self.candidates(), |to| greet(connector, to)).await?;
        let found = link.peer().clone();
        self.prefer(&found);
        if self.condition.is_up() && !self.is_confirmed(&found) {
            // The next refresh reports a failure.
            let _ = self.open_any(deadline_in(DEADLINE)).await;
        }
        Ok(found)
    }

    /// Finds a broker that serves Metadata without a login, or else one that answers ApiVersions.
    async fn find_anonymously(&self, connector: &Connector) -> Result<HostPort, Vec<CallError>> {
        let ask = async |to: HostPort| {
            let deadline = deadline_in(DEADLINE);
            let asked = async {
                let mut link = Link::open(connector, &to, None, deadline).await?;
                link.brokers(deadline).await
            };
            let metadata = asked.await.inspect_err(|error| {
                // A slow or unusual answer says nothing about logins.
                if error.failed_at_metadata().is_none() {
                    self.forget_anonymous(|trusted| *trusted == to);
                }
            })?;
            Ok((to, metadata))
        };
        let errors = match self.find_serving(ask).await {
            Ok((found, metadata)) => {
                self.served_anonymously(&found, &metadata);
                self.learn_nodes(&metadata);
                return Ok(found);
            }
            Err(errors) => errors,
        };
        // A server that closes the connection may serve clients that log in. One that hangs serves nobody.
        let closed = errors.iter().find_map(CallError::closed_at_metadata);
        let mut failed = errors.iter().filter_map(CallError::failed_at_metadata);
        let Some(found) = closed.or_else(|| failed.next()).cloned() else {
            return Err(errors);
        };
        self.fall_back_to(&found);
        Ok(found)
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
        if result.is_ok() && matches!(*self.health.lock(), Some(Err(_))) {
            self.health.recovered_at.set(Instant::now());
        }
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
    pub(crate) fn broker_named(&self) {
        self.health.broker_named_at.set(Instant::now());
    }
}
