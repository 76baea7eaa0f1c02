//! Decides which cluster this replica serves. Every Metadata response passes [`ControlPlane::admit`] before it is used.
//!
//! A replica is busy while a session that is not a bootstrap session has reached a broker. A busy replica stays with its
//! cluster while a known broker answers for it, and any other replica follows the bootstrap servers. [`rule`] judges one
//! response, and [`watch`] decides the cases that need more evidence.
//!
//! Invariant: nothing is learned from a response of another cluster, and no client receives one.

mod rule;
mod session;
pub(crate) mod watch;

use std::collections::HashSet;
use std::io;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_protocol::text::printable;
use tokio::sync::Notify;

use self::rule::{Evidence, Rebuilds, Verdict};
pub use self::session::ClusterSession;
use crate::call_error::CallError;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::identity::Generation;
use crate::link::Link;
use crate::responses::Metadata;

/// The kind of connection that received a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client's connection, or one that is opened like it.
    Session,
    /// A connection of the control plane.
    ControlPlane,
}

/// The part of a Metadata response that identifies its cluster.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) source: Source,
    /// The address that the connection was opened to.
    pub(crate) server: HostPort,
    pub(crate) generation: Generation,
    /// The cluster's id, or `None` if the response has none.
    pub(crate) id: Option<String>,
    pub(crate) brokers: Vec<(i32, HostPort)>,
}

impl Report {
    /// Describes a response on one of the control plane's links.
    pub(crate) fn of(link: &Link, metadata: &Metadata) -> Self {
        let id = metadata.cluster_id().filter(|id| !id.is_empty());
        Self {
            source: Source::ControlPlane,
            server: link.peer().clone(),
            generation: link.generation,
            id: id.map(str::to_owned),
            brokers: metadata.nodes(),
        }
    }

    fn addresses(&self) -> impl Iterator<Item = &HostPort> {
        self.brokers.iter().map(|(_, address)| address)
    }

    /// Returns whether there are known brokers, and the response has a broker at each of their addresses.
    fn lists_all(&self, known: &[HostPort]) -> bool {
        !known.is_empty() && known.iter().all(|to| self.addresses().any(|at| at == to))
    }
}

/// The state on which the decision depends.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// The number of sessions that make the replica busy.
    busy_sessions: AtomicUsize,
    /// The lock also keeps a response of the old cluster from being learned during a move.
    state: Mutex<State>,
    /// Signals that a response of another cluster was rejected.
    rejected: Notify,
    /// The note about a bootstrap server of another cluster, while there is one.
    disagreement: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether the clients' listener has reported the current id.
    is_from_clients: bool,
    rebuilds: Rebuilds,
    /// The last rejected response, until [`watch`] takes it.
    rejected: Option<Report>,
    /// The addresses of known brokers that the last response about them has shown to belong to another cluster.
    taken_over: HashSet<HostPort>,
}

impl Moves {
    pub(crate) fn is_busy(&self) -> bool {
        self.busy_sessions.load(Relaxed) > 0
    }

    /// Returns whether another cluster has taken over this address, or any address if none is given.
    fn is_taken_over(&self, address: Option<&HostPort>) -> bool {
        let taken_over = &self.state.lock().taken_over;
        address.map_or(!taken_over.is_empty(), |at| taken_over.contains(at))
    }

    pub(crate) fn disagreement(&self) -> Option<String> {
        self.disagreement.lock().clone()
    }
}

impl ControlPlane {
    /// Checks that a response belongs to the cluster that this replica serves, moving to its cluster if the rule says so.
    /// `learn` runs if it does, before any other move. Returns the generation that the response belongs to.
    pub(crate) fn admit(
        &self,
        report: &Report,
        learn: impl FnOnce(),
    ) -> Result<Generation, CallError> {
        let mut state = self.moves.state.lock();
        let is_obsolete = report.generation != self.identity.generation();
        match (report.id.as_deref(), self.identity.current()) {
            (None, _) if is_obsolete => return Err(self.other_cluster(report)),
            (None, _) => {}
            (Some(id), None) => self.identity.set(id),
            (Some(id), Some(current)) if id == &*current => {}
            (Some(_), Some(_)) if is_obsolete => return Err(self.other_cluster(report)),
            (Some(id), Some(_)) => {
                let evidence = self.evidence(&state, report);
                match rule::judge(evidence, &mut state.rebuilds, clock::now()) {
                    Verdict::Move => self.move_to(&mut state, report, evidence.has_same_addresses),
                    Verdict::Rename => self.rename(id),
                    Verdict::Tolerate => {}
                    Verdict::Reject => return Err(self.reject(&mut state, report)),
                }
            }
        }
        if report.id.is_some() {
            self.identity.confirm();
            state.is_from_clients |= self.is_clients_listener(report.source);
            state.taken_over.remove(&report.server);
        }
        learn();
        Ok(self.identity.generation())
    }

    /// Returns whether connections of this kind use the listener that clients use.
    pub(crate) const fn is_clients_listener(&self, source: Source) -> bool {
        matches!(source, Source::Session) || self.client_listener.is_none()
    }

    fn evidence(&self, state: &State, report: &Report) -> Evidence {
        let (bootstrap_servers, known) = self.addresses(report.source);
        let is_session = report.source == Source::Session;
        Evidence {
            overrules_admin_listener: is_session
                && self.client_listener.is_some()
                && !state.is_from_clients,
            is_from_known_broker: known.contains(&report.server),
            has_same_addresses: report.lists_all(&known),
            bootstraps_client: is_session && bootstrap_servers.contains(&report.server),
            is_busy: self.moves.is_busy(),
        }
    }

    /// Makes every earlier connection obsolete, and replaces all that is known about the cluster with this report.
    fn move_to(&self, state: &mut State, report: &Report, is_rebuilt: bool) {
        self.identity.end_generation(is_rebuilt);
        self.registry.forget_cluster();
        self.forget_brokers();
        self.identity.set(report.id.as_deref().unwrap_or_default());
        state.is_from_clients = self.is_clients_listener(report.source);
        state.rejected = None;
        state.taken_over.clear();
        *self.moves.disagreement.lock() = None;
        self.learn_brokers(report);
        // This also wakes the sessions, which then close.
        self.brokers_changed();
    }

    /// Changes the id and empties the cache, but keeps all connections.
    fn rename(&self, id: &str) {
        self.registry.forget_cluster();
        self.identity.set(id);
        self.refresh_now.notify_one();
    }

    /// Leaves a response of another cluster to [`watch`].
    fn reject(&self, state: &mut State, report: &Report) -> CallError {
        let (bootstrap_servers, known) = self.addresses(report.source);
        if self.is_clients_listener(report.source) {
            self.client_ranking().demote(&report.server);
            if known.contains(&report.server) {
                let claimed = report.addresses().filter(|at| known.contains(at));
                state
                    .taken_over
                    .extend(claimed.chain([&report.server]).cloned());
            }
        }
        // The brokers of a rebuilt cluster start one at a time. Any other cluster that has taken over an address is a stranger.
        let may_be_rebuilt = report.addresses().all(|at| known.contains(at));
        if self.can_decide(state, report)
            && (may_be_rebuilt || bootstrap_servers.contains(&report.server))
        {
            state.rejected = Some(report.clone());
            self.moves.rejected.notify_one();
        }
        self.other_cluster(report)
    }

    /// Returns whether a report can cause a move. The control plane's own listener cannot overrule the clients' listener.
    fn can_decide(&self, state: &State, report: &Report) -> bool {
        self.is_clients_listener(report.source) || !state.is_from_clients
    }

    fn other_cluster(&self, report: &Report) -> CallError {
        let advice = if self.is_clients_listener(report.source) {
            ""
        } else {
            ": cluster.admin.bootstrap_servers must lead to the same cluster as cluster.bootstrap_servers"
        };
        CallError::Connect(io::Error::other(format!(
            "{} belongs to cluster {}, but this replica serves cluster {}{advice}",
            report.server,
            printable(report.id.as_deref().unwrap_or("(no id)").as_bytes()),
            printable(self.identity.current().unwrap_or_default().as_bytes()),
        )))
    }
}
