//! Checks that some broker can serve clients, by connecting the way a client's session does.
//!
//! A broker is usable if it answers ApiVersions, offers Metadata and, once its id is known, has an address at this
//! proxy for clients. No login is needed.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_config::HostPort;
use sizegate_net::{Connector, deadline_in, race};
use tokio::time::{sleep, timeout};

use crate::call_error::CallError;
use crate::control_plane::ControlPlane;
use crate::handle::Cluster;
use crate::health_state::HealthError;
use crate::link::Link;
use crate::responses::{METADATA_VERSIONS, METADATA_WITH_PERMISSIONS};
use crate::{clock, moves};

/// The interval between checks while a broker is usable.
const INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks while no broker is usable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between checks, however often one is requested.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// The time that a broker has to accept a connection and answer. Clients allow 10 s
/// (`socket.connection.setup.timeout.ms`).
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// The lifetime of a broker list that only responses to clients confirm. A replica that is not ready gets no clients,
/// so it could never learn that such a list is obsolete.
const BROKER_LIST_TTL: Duration = Duration::from_secs(60);

impl Cluster {
    /// Checks the brokers and the bootstrap servers periodically. `connector` is the one that sessions use. Never returns.
    pub async fn watch_health(&self, connector: &Connector) {
        let bootstrap_servers = moves::watch::run(&self.0.control_plane, connector);
        tokio::join!(self.watch_brokers(connector), bootstrap_servers);
    }

    async fn watch_brokers(&self, connector: &Connector) {
        let control_plane = &self.0.control_plane;
        loop {
            let result = control_plane.check_health(connector).await;
            let interval = if result.is_ok() {
                INTERVAL
            } else {
                RETRY_INTERVAL
            };
            control_plane.record_health(result);
            sleep(MIN_INTERVAL).await;
            let _ = timeout(interval, control_plane.health.check_now.notified()).await;
        }
    }

    /// Returns why no broker is usable, or `None` if one is. Needs [`Cluster::watch_health`].
    pub fn health_error(&self) -> Option<HealthError> {
        let control_plane = &self.0.control_plane;
        let last = control_plane.health.lock().clone();
        let result = last.unwrap_or(Err(HealthError::Unchecked));
        // The brokers may have become known since the last check.
        result
            .and_then(|()| control_plane.addressable_brokers())
            .err()
    }

    /// Returns whether the control plane's last failure dates from an outage that has ended since.
    pub fn is_catching_up(&self) -> bool {
        let control_plane = &self.0.control_plane;
        // An outage of the clients' listener says nothing about another listener.
        control_plane.client_listener.is_none()
            && !control_plane.status.is_reached()
            && control_plane.health.recovered_at.get() > control_plane.status.failed_at.get()
    }

    /// Returns whether the broker at this address is known to serve connections that have not logged in.
    pub fn serves_anonymous(&self, address: &HostPort) -> bool {
        self.0.control_plane.anonymous_broker.is(address)
    }

    /// Returns whether Metadata can report a client's permissions. This is assumed until a broker has been checked.
    pub fn reports_permissions(&self) -> bool {
        !self.0.control_plane.health.hides_permissions.load(Relaxed)
    }

    /// Lists the addresses for a bootstrap connection, best first.
    pub fn bootstrap_candidates(&self) -> Vec<HostPort> {
        self.0.control_plane.client_candidates()
    }

    /// Records that this address answered a session's ApiVersions, so that the next session tries it first. An early
    /// health check tests whether it also serves Metadata.
    pub fn note_good_address(&self, address: &HostPort) {
        self.0.control_plane.client_ranking().prefer(address);
        self.0.control_plane.health.check_now.notify_one();
    }

    /// Requests an early health check, because a session could not connect.
    pub fn note_connect_failure(&self) {
        self.0.control_plane.health.check_now.notify_one();
    }
}

/// Connects without a login, and checks that the server answers ApiVersions as a broker does.
pub(crate) async fn connect_anonymously(
    connector: &Connector,
    to: HostPort,
) -> Result<Link, CallError> {
    let link = Link::open(connector, &to, None, deadline_in(CHECK_TIMEOUT)).await?;
    link.require_metadata()
}

impl ControlPlane {
    async fn check_health(&self, connector: &Connector) -> Result<(), HealthError> {
        let text = |errors| CallError::combine(errors).to_string();
        // If the control plane has credentials or a listener of its own, the clients' listener is assumed to require a
        // login.
        let found = if self.sasl.load().is_some() || self.client_listener.is_some() {
            self.find_before_login(connector).await
        } else {
            self.find_anonymously(connector).await
        };
        // Only a broker that is still being tested stays trusted.
        self.anonymous_broker
            .forget_if(|trusted| found.as_ref().ok() != Some(trusted));
        let found = found.map_err(|errors| HealthError::Unreachable(text(errors)))?;
        match self.addressable_brokers()? {
            Some(addresses) if !addresses.contains(&found) => {
                let answered = race(addresses, |to| connect_anonymously(connector, to)).await;
                answered
                    .map(drop)
                    .map_err(|errors| HealthError::NotAsAdvertised(text(errors)))
            }
            _ => Ok(()),
        }
    }

    /// Finds a broker that answers ApiVersions. If it is not known to serve Metadata, the control plane logs in to rank
    /// the candidates.
    async fn find_before_login(&self, connector: &Connector) -> Result<HostPort, Vec<CallError>> {
        let link = race(self.client_candidates(), |to| {
            connect_anonymously(connector, to)
        })
        .await?;
        let found = link.peer().clone();
        self.note_versions(&link);
        self.client_ranking().prefer(&found);
        if self.client_listener.is_none()
            && self.status.is_up()
            && !self.ranking.is_confirmed(&found)
        {
            // The next refresh reports a failure.
            let ranked = self.open_best(self.client_candidates(), deadline_in(CHECK_TIMEOUT));
            let _ = ranked.await;
        }
        Ok(found)
    }

    /// Finds a broker that serves Metadata without a login, or else one that answers ApiVersions. A request that
    /// is paused counts as a close, so it never keeps a broker trusted.
    async fn find_anonymously(&self, connector: &Connector) -> Result<HostPort, Vec<CallError>> {
        let request_metadata = async |to: HostPort| {
            let deadline = deadline_in(CHECK_TIMEOUT);
            let request = async {
                let mut link = self.open_without_login(connector, &to, deadline).await?;
                self.note_versions(&link);
                let metadata = link.brokers(deadline).await?;
                self.learn_nodes(&link, &metadata).map(|()| metadata)
            };
            let metadata = request.await.inspect_err(|error| {
                // A slow or unusual answer says nothing about logins.
                if error.failed_at_metadata().is_none() {
                    self.anonymous_broker.forget_if(|trusted| *trusted == to);
                }
            })?;
            Ok((to, metadata))
        };
        // A listener that requires a login logs each request as a failed one, so no further address is tried.
        let candidates = if self.status.is_degraded() {
            self.candidates()
        } else {
            self.client_candidates()
        };
        let errors = match self.find_serving(candidates, request_metadata).await {
            Ok((found, metadata)) => {
                self.anonymous_broker.record(&found, &metadata);
                return Ok(found);
            }
            Err(errors) => errors,
        };
        // A server that closes the connection may still serve clients that log in. One that hangs serves no client.
        let closed = errors.iter().find_map(CallError::closed_at_metadata);
        let mut failed = errors.iter().filter_map(CallError::failed_at_metadata);
        let Some(found) = closed.or_else(|| failed.next()).cloned() else {
            return Err(errors);
        };
        self.ranking.fall_back_to(&found);
        Ok(found)
    }

    /// Records which requests sizegate may send on clients' connections.
    fn note_versions(&self, link: &Link) {
        let (oldest, _) = METADATA_VERSIONS;
        let offers = |version| link.supports(ApiKey::Metadata, version);
        let hides_permissions = offers(oldest) && !offers(METADATA_WITH_PERMISSIONS);
        self.health
            .hides_permissions
            .store(hides_permissions, Relaxed);
    }

    /// Returns the addresses of the brokers that clients can be sent to, or `None` if no current list is known.
    fn addressable_brokers(&self) -> Result<Option<Vec<HostPort>>, HealthError> {
        let named_at = self.health.broker_named_at.get();
        let was_named = named_at.is_some_and(|at| clock::since(at) < BROKER_LIST_TTL);
        let node_ids = self.live_brokers.ids();
        if !(was_named || self.status.is_up()) || node_ids.is_empty() {
            return Ok(None);
        }
        if !node_ids.iter().any(|id| self.status.has_address(*id)) {
            return Err(HealthError::OutsideNodeIds(node_ids));
        }
        let addressable = node_ids.iter().filter(|id| self.status.has_address(**id));
        let mut addresses: Vec<HostPort> = addressable
            .filter_map(|id| self.client_address(*id))
            .collect();
        self.shuffle(&mut addresses);
        // A refresh confirms the ids, but not the addresses of another listener.
        let is_current = was_named || self.client_listener.is_none();
        Ok((is_current && !addresses.is_empty()).then_some(addresses))
    }

    fn record_health(&self, result: Result<(), HealthError>) {
        if result.is_ok() && matches!(*self.health.lock(), Some(Err(_))) {
            self.health.recovered_at.set(clock::now());
        }
        let before = self.health.lock().replace(result.clone());
        match (before, result) {
            (Some(Err(_)), Ok(())) => {
                tracing::info!(target: "sizegate::cluster::health", "a broker is usable again")
            }
            (Some(Ok(())), Err(reason)) | (None, Err(reason @ HealthError::NotAsAdvertised(_))) => {
                tracing::error!(target: "sizegate::cluster::health", "not ready: {reason}")
            }
            // With credentials only a refresh can tell that the brokers have changed.
            (_, Err(HealthError::OutsideNodeIds(_) | HealthError::NotAsAdvertised(_)))
                if self.status.is_older_than(INTERVAL) => {}
            _ => return,
        }
        self.refresh_now.notify_one();
    }
}
