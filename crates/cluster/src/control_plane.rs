//! The state that the control plane's tasks share: the metadata cache, the status, and the means to
//! reach a broker.

pub(crate) mod bootstrap_probe;
pub(crate) mod degradation;
pub(crate) mod describe;
pub(crate) mod events;
pub(crate) mod frame_limit;
pub(crate) mod health;
pub(crate) mod health_state;
pub(crate) mod host_denials;
pub(crate) mod identity;
pub(crate) mod lookup_queue;
pub(crate) mod poll;
pub(crate) mod status;

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::{MappedMutexGuard, MutexGuard};
use sizegate_config::{Config, HostPort, Sasl};
use sizegate_net::{Connector, deadline_in, race};
use tokio::sync::Notify;

use crate::cache::registry::{LookupKey, LookupStatus, Registry};
use crate::cache::topic::Topic;
use crate::client::anonymous::AnonymousBroker;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::rejections::Rejections;
use crate::client::responses::Metadata;
use crate::control_plane::degradation::DegradationCause;
use crate::control_plane::events::{SharedTopology, report_of};
use crate::control_plane::health_state::Health;
use crate::control_plane::host_denials::HostDenials;
use crate::control_plane::identity::ClusterIdentity;
use crate::control_plane::status::{OwnNode, StatusTracker, reached_a_broker};
use crate::topology::ranking::Ranking;
use crate::topology::{Event, Source};

/// The timeout for resolving a name, and for re-testing an address that looped back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

type Selection = dyn Fn(&mut Vec<Arc<Topic>>) + Send + Sync;

/// The state shared by the control plane's tasks.
pub(crate) struct ControlPlane {
    pub(crate) topology: SharedTopology,
    pub(crate) identity: Arc<ClusterIdentity>,
    pub(crate) registry: Registry,
    pub(crate) status: StatusTracker,
    pub(crate) health: Health,
    pub(crate) connector: Connector,
    pub(crate) sasl: Arc<ArcSwapOption<Sasl>>,
    pub(crate) refresh_interval: Duration,
    /// Removes the topics whose limits a refresh need not read.
    pub(crate) selection: OnceLock<Box<Selection>>,
    /// Starts the next refresh early, on a new connection.
    pub(crate) refresh_now: Notify,
    /// Whether the control plane uses the same listener and TLS settings as the sessions.
    connects_like_clients: bool,
    /// Whether the last client that received metadata did so without a login.
    pub(crate) are_clients_anonymous: AtomicBool,
    pub(crate) anonymous_broker: AnonymousBroker,
    pub(crate) rejections: Arc<Rejections>,
    pub(crate) host_denials: HostDenials,
}

impl ControlPlane {
    pub(crate) fn new(config: &Config, connector: Connector) -> Self {
        let topology = SharedTopology::new(config);
        Self {
            connects_like_clients: !topology.has_own_listener
                && config.admin_listener.tls.identity().is_none()
                && config.control_plane().tls == config.cluster.tls,
            topology,
            identity: Arc::default(),
            registry: Registry::default(),
            status: StatusTracker::new(config),
            health: Health::default(),
            connector,
            sasl: Arc::new(ArcSwapOption::from_pointee(
                config.cluster.admin_sasl.clone(),
            )),
            refresh_interval: config.cluster.refresh_interval,
            selection: OnceLock::new(),
            refresh_now: Notify::new(),
            are_clients_anonymous: AtomicBool::new(false),
            anonymous_broker: AnonymousBroker::default(),
            rejections: Arc::default(),
            host_denials: HostDenials::new(config),
        }
    }

    pub(crate) async fn open(
        &self,
        to: &HostPort,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        let generation = self.identity.generation();
        let link = match self.sasl.load_full() {
            Some(sasl) => Link::open(&self.connector, to, Some(&sasl), deadline).await?,
            None => {
                self.open_without_login(&self.connector, to, deadline)
                    .await?
            }
        };
        Ok(link
            .with_credentials(&self.sasl)
            .with_generation(generation))
    }

    /// Opens a link whose Metadata requests are subject to [`Rejections`].
    pub(crate) async fn open_without_login(
        &self,
        connector: &Connector,
        to: &HostPort,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        let generation = self.identity.generation();
        let opened = Link::open(connector, to, None, deadline).await;
        if opened.is_err() {
            self.rejections.record_outage(to);
        }
        let link = opened?;
        Ok(link
            .with_rejections(&self.rejections)
            .with_generation(generation))
    }

    /// Returns the bootstrap servers for connections of this kind.
    pub(crate) fn bootstrap_servers(&self, source: Source) -> Vec<HostPort> {
        self.topology
            .lock()
            .listener(source)
            .bootstrap_servers
            .clone()
    }

    /// Lists where a connection of this kind may find a broker, best first.
    pub(crate) fn candidates(&self, source: Source) -> Vec<HostPort> {
        self.topology.lock().candidates(source)
    }

    /// Locks the ranking of the addresses for connections of this kind.
    pub(crate) fn ranking(&self, source: Source) -> MappedMutexGuard<'_, Ranking> {
        MutexGuard::map(self.topology.lock(), |topology| {
            &mut topology.listener_mut(source).ranking
        })
    }

    /// Returns the cause of a failed refresh, if it affects only the control plane and not the
    /// clients.
    pub(crate) fn degradation_cause(&self, error: &CallError) -> Option<DegradationCause> {
        match error {
            CallError::Every(errors) => {
                let causes = errors
                    .iter()
                    .filter_map(|error| self.degradation_cause(error));
                // A broker that was reached explains more than one that was not.
                causes.min_by_key(|cause| *cause == DegradationCause::AdminUnreachable)
            }
            CallError::Authentication { .. } => Some(DegradationCause::LoginFailed),
            _ if error.closed_at_metadata().is_some() && self.sasl.load().is_none() => {
                Some(DegradationCause::NoLogin)
            }
            _ => {
                let serves_clients = matches!(*self.health.lock(), Some(Ok(())));
                (!self.connects_like_clients && serves_clients && !reached_a_broker(error))
                    .then_some(DegradationCause::AdminUnreachable)
            }
        }
    }

    /// Races `attempt`, which must end with a Metadata request, over `candidates`. The winner
    /// becomes the last good address, and the candidates before it are demoted.
    ///
    /// An answer to ApiVersions proves little: a controller, a listener that requires a login, and
    /// a broker whose request handlers hang all send one.
    pub(crate) async fn find_serving<T, F>(
        &self,
        candidates: Vec<HostPort>,
        attempt: impl Fn(HostPort) -> F,
    ) -> Result<T, Vec<CallError>>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let promotions = self.ranking(Source::ControlPlane).promotions();
        let needs_login = &AtomicBool::new(false);
        let bootstrap_servers = self.bootstrap_servers(Source::ControlPlane);
        let attempts = race(candidates.clone(), |to| {
            // A cluster that requires a login would otherwise count a failed one on every broker,
            // every few seconds.
            let is_skipped = needs_login.load(Relaxed) && !bootstrap_servers.contains(&to);
            let started = if is_skipped {
                None
            } else {
                Some(attempt(to.clone()))
            };
            async move {
                let found = started.ok_or(None)?.await;
                if let Err(error) = &found {
                    needs_login.fetch_or(error.closed_at_metadata().is_some(), Relaxed);
                }
                found.map(|found| (to, found)).map_err(Some)
            }
        });
        match attempts.await {
            Ok((winner, found)) => {
                let mut ranking = self.ranking(Source::ControlPlane);
                for loser in candidates.iter().take_while(|to| **to != winner) {
                    ranking.demote(loser);
                }
                // A broker that was promoted during the race stays first, because the winner's
                // metadata may be stale.
                if ranking.promotions() == promotions {
                    ranking.confirm(&winner);
                }
                Ok(found)
            }
            Err(errors) => Err(errors.into_iter().flatten().collect()),
        }
    }

    /// Opens a link to whichever of [`ControlPlane::candidates`] serves Metadata for this replica's
    /// cluster first. The error lists why each one failed.
    pub(crate) async fn open_any(&self, deadline: tokio::time::Instant) -> Result<Link, CallError> {
        self.open_best(self.candidates(Source::ControlPlane), deadline)
            .await
    }

    /// Like [`ControlPlane::open_any`], with these candidates.
    pub(crate) async fn open_best(
        &self,
        candidates: Vec<HostPort>,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        let link = if let [only] = candidates.as_slice() {
            self.open(only, deadline).await?
        } else {
            let found = self.find_serving(candidates, |to| self.open_verified(to, deadline));
            found.await.map_err(CallError::combine)?
        };
        self.status.reached();
        Ok(link)
    }

    /// Opens a link, and checks that its server answers Metadata for the cluster that this replica
    /// serves.
    pub(crate) async fn open_verified(
        &self,
        to: HostPort,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        let mut link = self.open(&to, deadline).await?;
        let metadata = link.brokers(deadline).await?;
        let report = report_of(Source::ControlPlane, &link, &metadata);
        let generation = self.handle(Event::Handshake(&report)).admission?;
        Ok(link.with_generation(generation))
    }

    /// Like [`ControlPlane::open_any`], but fails immediately while logins are known to fail. Only
    /// the refresh keeps trying, so that neither clients nor brokers pay for further attempts.
    pub(crate) async fn open_unless_degraded(
        &self,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        match self.status.degrading_error() {
            Some(error) => Err(CallError::Connect(std::io::Error::other(error))),
            None => self.open_any(deadline).await,
        }
    }

    /// Records that a broker served a new connection of the control plane. If the control plane has
    /// no listener and no credentials of its own, the broker would have served any client.
    pub(crate) fn served(&self, address: &HostPort, metadata: &Metadata) {
        self.ranking(Source::ControlPlane).confirm(address);
        if self.connects_like_clients && self.sasl.load().is_none() {
            self.anonymous_broker.record(address, metadata);
        }
    }

    /// Lists the brokers whose advertised addresses lead to this proxy.
    pub(crate) async fn own_nodes(&self, nodes: &[(i32, HostPort)]) -> Vec<OwnNode> {
        let own = self.connector.own();
        let mut found = Vec::new();
        for (node_id, address) in nodes {
            let address = self.connector.reachable_address(address);
            let mut key = own.key_of(address);
            // Resolve the name only if the proxy listens on that port.
            if key.is_none() && own.has_port(address.port) {
                let lookup = sizegate_net::lookup_host(&address.host, address.port);
                if let Ok(Ok(addresses)) = tokio::time::timeout(PROBE_TIMEOUT, lookup).await {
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

    /// Tests whether the addresses that looped back to this proxy still do.
    pub(crate) async fn retest_loops(&self) {
        for to in self.connector.own().loops() {
            let deadline = deadline_in(PROBE_TIMEOUT);
            if let Err(error) = self.open(&to, deadline).await {
                tracing::debug!(
                    %error,
                    "cannot connect to an address that previously looped back"
                );
            }
        }
    }

    /// Returns the lookup queue for a broker: its own if the broker is known, otherwise `None`,
    /// which uses any broker.
    pub(crate) fn queue_for(&self, node_id: Option<i32>) -> Option<i32> {
        node_id.filter(|id| self.registry.node(*id).is_some())
    }

    /// Answers a lookup from the cache, if possible. With `since`, only this broker's own answer
    /// from that time or later counts. Without it, any known entry counts, and so does a recent
    /// negative answer.
    pub(crate) fn cached_answer(
        &self,
        node_id: Option<i32>,
        key: &LookupKey,
        since: Option<Instant>,
    ) -> Option<LookupStatus> {
        match since {
            Some(_) => self.registry.word(node_id, key, since),
            None if self.registry.is_known(key) => Some(LookupStatus::Present),
            None => self.registry.negative_answer(node_id, key),
        }
    }
}
