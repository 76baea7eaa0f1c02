//! Passes events to the [`Topology`], and carries out its actions.
//!
//! Invariant: the lock is held until the actions are done, so that no response of the old cluster
//! is learned during a move.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use sizegate_config::{Config, HostPort};
use sizegate_protocol::text::printable;
use tokio::sync::Notify;

use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::Metadata;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::generation::Generation;
use crate::topology::{Action, Event, Listener, Moment, Report, Source, Topology};

/// The [`Topology`], and the means by which other tasks learn of its changes.
pub(crate) struct SharedTopology {
    state: Mutex<Topology>,
    /// A copy of the live brokers' ids, for readers that must not take a lock.
    pub(crate) node_ids: ArcSwap<Vec<i32>>,
    /// Signals that a broker joined, left or changed its address, or that the replica has moved.
    pub(crate) changed: Arc<Notify>,
    /// Starts the next probe of the bootstrap servers early.
    pub(crate) probe_now: Notify,
    /// Whether the control plane uses another listener than the clients.
    pub(crate) has_own_listener: bool,
}

impl SharedTopology {
    pub(crate) fn new(config: &Config) -> Self {
        let listener = |servers: Vec<HostPort>| Listener::new(servers, random_seed());
        let has_own_listener = !config.admin_listener.servers.is_empty();
        let clients = has_own_listener.then(|| listener(config.cluster.bootstrap_servers.clone()));
        Self {
            state: Mutex::new(Topology::new(
                listener(config.control_plane().bootstrap_servers),
                clients,
            )),
            node_ids: ArcSwap::default(),
            changed: Arc::default(),
            probe_now: Notify::new(),
            has_own_listener,
        }
    }

    /// Locks the state for a query, or to record a connection's result in a ranking. Events go to
    /// [`ControlPlane::handle`].
    pub(crate) fn lock(&self) -> MutexGuard<'_, Topology> {
        self.state.lock()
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

/// Describes a response on a link that was opened like the connections of `source`.
pub(crate) fn report_of(source: Source, link: &Link, metadata: &Metadata) -> Report {
    Report {
        source,
        server: link.peer().clone(),
        generation: link.generation,
        id: metadata.cluster_id().map(str::to_owned),
        brokers: metadata.nodes(),
    }
}

/// The part of an outcome that the event's sender must act on.
pub(crate) struct Reply {
    /// The generation that the event's response belongs to, or the reason why nothing of it may be
    /// used.
    pub(crate) admission: Result<Generation, CallError>,
    pub(crate) brokers_to_check: Option<Vec<HostPort>>,
}

impl ControlPlane {
    /// Handles an event.
    pub(crate) fn handle(&self, event: Event<'_>) -> Reply {
        let is_up = self.status.is_up();
        let mut topology = self.topology.lock();
        let outcome = topology.handle(
            event,
            Moment {
                now: clock::now(),
                is_up,
            },
        );
        for action in outcome.actions {
            self.carry_out(action, &topology);
        }
        Reply {
            admission: outcome
                .rejection
                .map_or(Ok(topology.generation()), |reason| {
                    Err(CallError::Connect(io::Error::other(reason)))
                }),
            brokers_to_check: outcome.brokers_to_check,
        }
    }

    /// Records the cluster id and the live brokers, which every Metadata response lists. Call it
    /// before using the rest of the response, and use nothing if it fails: the response then
    /// belongs to another cluster.
    pub(crate) fn learn_nodes(&self, link: &Link, metadata: &Metadata) -> Result<(), CallError> {
        let report = report_of(Source::ControlPlane, link, metadata);
        self.handle(Event::Response(&report)).admission.map(drop)
    }

    fn carry_out(&self, action: Action, topology: &Topology) {
        match action {
            Action::Move(generation) => {
                self.identity.set_generation(generation);
                self.anonymous_broker.forget_if(|_| true);
            }
            Action::Adopt(id) => self.adopt(id),
            Action::UpdateBrokers => {
                let brokers = topology.listener(Source::ControlPlane).brokers();
                self.registry.learn_nodes(brokers);
                self.topology
                    .node_ids
                    .store(Arc::new(topology.node_ids().to_vec()));
                self.status.nodes(topology.node_ids());
                // This wakes the sessions, which close if they are obsolete or at an old address.
                self.topology.changed.notify_waiters();
                self.health.check_now.notify_one();
            }
            Action::Refresh => self.refresh_now.notify_one(),
            Action::Probe => self.topology.probe_now.notify_one(),
            Action::WarnOfUnstableIds => tracing::warn!(
                "the brokers keep reporting different cluster ids, so clients are disconnected once a minute, and tickets \
                 may name the wrong cluster; check that the brokers' advertised addresses all lead to one cluster"
            ),
            Action::ReportDisagreement(Some(note)) => {
                tracing::warn!("{note}");
            }
            Action::ReportDisagreement(None) => {
                tracing::info!("no bootstrap server names another cluster any more");
            }
        }
    }

    fn adopt(&self, id: Arc<str>) {
        if let Some(previous) = self.identity.id() {
            self.registry.forget_cluster();
            tracing::error!(
                previous_cluster_id = printable(previous.as_bytes()),
                cluster_id = printable(id.as_bytes()),
                "the cluster id changed: clients now reach a different Kafka cluster. If the cluster was not moved or \
                 rebuilt, check that all of cluster.bootstrap_servers and cluster.admin.bootstrap_servers belong to one \
                 cluster (sizegate check --cluster)"
            );
        }
        self.identity.set_id(id);
    }
}
