//! The state that the control plane's tasks share: the metadata cache, the status, and the means to reach a broker.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use sizegate_config::{Config, HostPort, Sasl};
use sizegate_net::{Connector, deadline_in, race};
use tokio::sync::Notify;

use crate::address_history::AddressHistory;
use crate::anonymous::AnonymousBroker;
use crate::call_error::CallError;
use crate::client_listener::ClientListener;
use crate::degradation::DegradationCause;
use crate::health_state::Health;
use crate::identity::ClusterIdentity;
use crate::link::Link;
use crate::live_brokers::LiveBrokers;
use crate::moves::{Moves, Report, Source};
use crate::ranking::Ranking;
use crate::registry::{LookupKey, LookupStatus, Registry};
use crate::rejections::Rejections;
use crate::responses::Metadata;
use crate::status::{OwnNode, StatusTracker, reached_a_broker};

/// The timeout for resolving a name, and for re-testing an address that looped back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state shared by the control plane's tasks.
pub(crate) struct ControlPlane {
    pub(crate) registry: Registry,
    pub(crate) status: StatusTracker,
    pub(crate) connector: Connector,
    /// The bootstrap servers of the control plane's own connections.
    pub(crate) bootstrap_servers: Vec<HostPort>,
    /// The clients' listener, unless the control plane uses the same one.
    pub(crate) client_listener: Option<ClientListener>,
    pub(crate) live_brokers: LiveBrokers,
    pub(crate) sasl: Arc<ArcSwapOption<Sasl>>,
    pub(crate) refresh_interval: Duration,
    pub(crate) ranking: Ranking,
    pub(crate) identity: Arc<ClusterIdentity>,
    pub(crate) moves: Moves,
    pub(crate) address_history: AddressHistory,
    /// Starts the next refresh early, on a new connection.
    pub(crate) refresh_now: Notify,
    pub(crate) health: Health,
    /// Whether the control plane uses the same listener and TLS settings as the sessions.
    connects_like_clients: bool,
    pub(crate) anonymous_broker: AnonymousBroker,
    pub(crate) rejections: Arc<Rejections>,
    seed: u64,
}

impl ControlPlane {
    pub(crate) fn new(config: &Config, connector: Connector) -> Self {
        let own = config.control_plane();
        let has_own_listener = !config.control_plane_servers.is_empty();
        let client_servers = &config.cluster.bootstrap_servers;
        Self {
            registry: Registry::default(),
            status: StatusTracker::new(config),
            connector,
            bootstrap_servers: own.bootstrap_servers,
            client_listener: has_own_listener.then(|| ClientListener::new(client_servers.clone())),
            live_brokers: LiveBrokers::default(),
            sasl: Arc::new(ArcSwapOption::from_pointee(
                config.cluster.admin_sasl.clone(),
            )),
            refresh_interval: config.cluster.refresh_interval,
            ranking: Ranking::default(),
            identity: Arc::default(),
            moves: Moves::default(),
            address_history: AddressHistory::default(),
            refresh_now: Notify::new(),
            health: Health::default(),
            connects_like_clients: !has_own_listener
                && config.control_plane_tls.is_none()
                && own.tls == config.cluster.tls,
            anonymous_broker: AnonymousBroker::default(),
            rejections: Arc::default(),
            seed: random_seed(),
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
        let link = opened.inspect_err(|_| self.rejections.record_outage(to))?;
        Ok(link
            .with_rejections(&self.rejections)
            .with_generation(generation))
    }

    /// Returns the bootstrap servers and the known brokers' addresses for connections of this kind.
    pub(crate) fn addresses(&self, source: Source) -> (&[HostPort], Vec<HostPort>) {
        let (servers, mut known) = match (source, &self.client_listener) {
            (Source::Session, Some(listener)) => {
                (&listener.bootstrap_servers, listener.addresses())
            }
            _ => (&self.bootstrap_servers, self.registry.addresses()),
        };
        self.shuffle(&mut known);
        (servers, known)
    }

    /// Puts brokers into this replica's own order, so that the replicas do not all choose the same one.
    pub(crate) fn shuffle(&self, brokers: &mut [HostPort]) {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        brokers.sort_by_cached_key(|address| hasher.hash_one((self.seed, address)));
    }

    /// Lists where the control plane may find a broker: the last good addresses, the bootstrap servers in order, then the
    /// known brokers. Demoted addresses come last.
    pub(crate) fn candidates(&self) -> Vec<HostPort> {
        let (bootstrap_servers, known) = self.addresses(Source::ControlPlane);
        let all = [bootstrap_servers, &known].concat();
        self.ranking.retain(&all);
        self.ranking.order(&all, &[])
    }

    /// Lists where a client's connection may find a broker, best first. A busy replica prefers the known brokers, as
    /// Kafka's clients do (KIP-899), and an idle one prefers the bootstrap servers.
    pub(crate) fn client_candidates(&self) -> Vec<HostPort> {
        let (bootstrap_servers, known) = self.addresses(Source::Session);
        let ranking = self.client_ranking();
        let candidates = if self.moves.is_busy() {
            ranking.order(&known, bootstrap_servers)
        } else {
            ranking.order(bootstrap_servers, &known)
        };
        ranking.retain(&candidates);
        candidates
    }

    /// Returns the ranking of [`ControlPlane::client_candidates`].
    pub(crate) fn client_ranking(&self) -> &Ranking {
        self.ranking_for(Source::Session)
    }

    /// Returns the ranking of the addresses for connections of this kind.
    pub(crate) fn ranking_for(&self, source: Source) -> &Ranking {
        match (source, &self.client_listener) {
            (Source::Session, Some(listener)) => &listener.ranking,
            _ => &self.ranking,
        }
    }

    /// Returns the cached address at which clients' connections reach a broker.
    pub(crate) fn client_address(&self, node_id: i32) -> Option<HostPort> {
        match &self.client_listener {
            Some(listener) => listener.address(node_id),
            None => Some(self.registry.node(node_id)?.address.clone()),
        }
    }

    /// Returns the cause of a failed refresh, if it affects only the control plane and not the clients.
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

    /// Races `attempt`, which must end with a Metadata request, over `candidates`. The winner becomes the last good
    /// address, and the candidates before it are demoted.
    ///
    /// An answer to ApiVersions proves little: a controller, a listener that requires a login, and a broker whose request
    /// handlers hang all send one.
    pub(crate) async fn find_serving<T, F>(
        &self,
        candidates: Vec<HostPort>,
        attempt: impl Fn(HostPort) -> F,
    ) -> Result<T, Vec<CallError>>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let needs_login = &AtomicBool::new(false);
        let attempts = race(candidates.clone(), |to| {
            // A cluster that requires a login would otherwise count a failed one on every broker, every few seconds.
            let is_skipped = needs_login.load(Relaxed) && !self.bootstrap_servers.contains(&to);
            let started = (!is_skipped).then(|| attempt(to.clone()));
            async move {
                let found = started.ok_or(None)?.await.inspect_err(|error| {
                    needs_login.fetch_or(error.closed_at_metadata().is_some(), Relaxed);
                });
                found.map(|found| (to, found)).map_err(Some)
            }
        });
        match attempts.await {
            Ok((winner, found)) => {
                for loser in candidates.iter().take_while(|to| **to != winner) {
                    self.ranking.demote(loser);
                }
                self.ranking.confirm(&winner);
                Ok(found)
            }
            Err(errors) => Err(errors.into_iter().flatten().collect()),
        }
    }

    /// Opens a link to whichever of [`ControlPlane::candidates`] serves Metadata for this replica's cluster first. The
    /// error lists why each one failed.
    pub(crate) async fn open_any(&self, deadline: tokio::time::Instant) -> Result<Link, CallError> {
        self.open_best(self.candidates(), deadline).await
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

    /// Opens a link, and checks that its server answers Metadata for the cluster that this replica serves.
    pub(crate) async fn open_verified(
        &self,
        to: HostPort,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        let mut link = self.open(&to, deadline).await?;
        let metadata = link.brokers(deadline).await?;
        let generation = self.admit(&Report::of(&link, &metadata), || {})?;
        Ok(link.with_generation(generation))
    }

    /// Like [`ControlPlane::open_any`], but fails immediately while logins are known to fail. Only the refresh keeps
    /// trying, so that neither clients nor brokers pay for further attempts.
    pub(crate) async fn open_unless_degraded(
        &self,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        match self.status.degrading_error() {
            Some(error) => Err(CallError::Connect(std::io::Error::other(error))),
            None => self.open_any(deadline).await,
        }
    }

    /// Records the cluster id and the live brokers, which every Metadata response lists. Call it before using the rest of
    /// the response, and use nothing if it fails: the response then belongs to another cluster.
    pub(crate) fn learn_nodes(&self, link: &Link, metadata: &Metadata) -> Result<(), CallError> {
        let report = Report::of(link, metadata);
        self.admit(&report, || self.learn_brokers(&report))
            .map(drop)
    }

    /// Reacts to a broker that joined, left or changed its address.
    pub(crate) fn brokers_changed(&self) {
        self.status.nodes(&self.live_brokers.ids());
        self.live_brokers.changed.send_replace(());
        self.health.check_now.notify_one();
    }

    /// Records that a broker served a new connection of the control plane. If the control plane has no listener and no
    /// credentials of its own, the broker would have served any client.
    pub(crate) fn served(&self, address: &HostPort, metadata: &Metadata) {
        self.ranking.confirm(address);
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
                    target: "sizegate::cluster::control_plane",
                    %error,
                    "cannot connect to an address that previously looped back"
                );
            }
        }
    }

    /// Returns the lookup queue for a broker: its own if the broker is known, otherwise `None`, which uses any broker.
    pub(crate) fn queue_for(&self, node_id: Option<i32>) -> Option<i32> {
        node_id.filter(|id| self.registry.node(*id).is_some())
    }

    /// Answers a lookup from the cache, if possible. With `since`, only this broker's own answer from that time or
    /// later counts. Without it, any known entry counts, and so does a recent negative answer.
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

/// Returns a random number, except in a simulation, which must be reproducible.
fn random_seed() -> u64 {
    #[cfg(feature = "simulation")]
    if sizegate_net::simulation::is_active() {
        return 0;
    }
    RandomState::new().hash_one(())
}
