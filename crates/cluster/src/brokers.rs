//! Tells sessions which brokers are live and where clients' connections reach them, and learns both from the responses
//! on those connections.
//!
//! Invariant: if the control plane has a listener of its own, no address of that listener is returned here, and no
//! address that is learned here reaches the control plane.

use std::time::Duration;

use sizegate_config::HostPort;
use tokio::sync::watch;

use crate::address_history::Listing;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::handle::Cluster;
use crate::moves::{Report, Source};

impl Cluster {
    /// Returns the ids of the live brokers in ascending order. Takes no lock.
    pub fn node_ids(&self) -> Vec<i32> {
        self.0.control_plane.live_brokers.ids()
    }

    /// Returns the number of known brokers.
    pub fn node_count(&self) -> usize {
        self.0.control_plane.registry.node_count()
    }

    /// Returns a receiver that is notified when a broker joins, leaves or changes its address, and when the replica moves
    /// to another cluster.
    pub fn watch_nodes(&self) -> watch::Receiver<()> {
        self.0.control_plane.live_brokers.changed.subscribe()
    }

    /// Returns the cached address at which clients' connections reach a broker.
    pub fn node_address(&self, node_id: i32) -> Option<HostPort> {
        self.0.control_plane.client_address(node_id)
    }

    /// Returns whether a broker has changed its address for clients, so that its sessions to `address` must close.
    pub fn has_node_left(&self, node_id: i32, address: &HostPort) -> bool {
        let history = &self.0.control_plane.address_history;
        history.has_left(node_id, address)
    }

    /// Returns the id of the broker whose address for clients is `address`.
    pub fn node_id_at(&self, address: &HostPort) -> Option<i32> {
        self.node_ids()
            .into_iter()
            .find(|id| self.node_address(*id).as_ref() == Some(address))
    }

    /// Returns whether only the responses on clients' connections reveal the addresses for those connections.
    pub fn learns_addresses_from_clients(&self) -> bool {
        self.0.control_plane.client_listener.is_some() || self.is_degraded()
    }

    /// Returns whether a response on a client's connection has named a broker within `max_age`.
    pub fn has_seen_brokers_within(&self, max_age: Duration) -> bool {
        let named_at = self.0.control_plane.health.broker_named_at.get();
        named_at.is_some_and(|at| clock::since(at) <= max_age)
    }

    /// Records a broker that a response on a client's connection named.
    pub fn learn_node(&self, node_id: i32, address: HostPort) {
        let control_plane = &self.0.control_plane;
        let now = clock::now();
        control_plane.health.broker_named_at.set(now);
        let listing = control_plane.record_address(Source::Session, node_id, &address);
        if listing == Listing::Questioned {
            control_plane.refresh_now.notify_one();
        }
        let has_moved = match &control_plane.client_listener {
            Some(listener) => listener.learn_node(node_id, &address),
            None => control_plane.registry.learn_node(node_id, address),
        };
        if control_plane.live_brokers.insert(node_id) || has_moved || listing == Listing::Changed {
            control_plane.brokers_changed();
        }
    }

    /// Records the complete broker list of a response on a client's connection. An empty list is ignored.
    pub fn learn_nodes(&self, all: Vec<(i32, HostPort)>) {
        self.0.control_plane.learn_list(Source::Session, all);
    }
}

impl ControlPlane {
    /// Records the brokers in a report of this replica's cluster. If the list may be stale, another broker is asked next.
    pub(crate) fn learn_brokers(&self, report: &Report) {
        let listing = self.learn_list(report.source, report.brokers.clone());
        if matches!(listing, Listing::Doubtful | Listing::StillDoubtful) {
            self.client_ranking().demote(&report.server);
        }
        if listing == Listing::Questioned {
            self.ranking.confirm(&report.server);
            self.refresh_now.notify_one();
        }
        if listing == Listing::Doubtful && report.source == Source::ControlPlane {
            self.refresh_now.notify_one();
        }
    }

    /// Records a complete broker list. Returns the most important change of an address for clients.
    fn learn_list(&self, source: Source, all: Vec<(i32, HostPort)>) -> Listing {
        // A broker that has just started may not know any yet.
        if all.is_empty() {
            return Listing::Unchanged;
        }
        let (registry, now) = (&self.registry, clock::now());
        if source == Source::Session {
            self.health.broker_named_at.set(now);
        }
        let for_clients = all.iter().filter(|_| self.is_clients_listener(source));
        let listing = for_clients
            .map(|(node_id, address)| self.record_address(source, *node_id, address))
            .fold(Listing::Unchanged, Listing::max);
        let ids = all.iter().map(|(node_id, _)| *node_id).collect();
        let has_moved = match (source, &self.client_listener) {
            (Source::Session, Some(listener)) => listener.learn_nodes(all),
            // The broker may be behind, so only a refresh discards a broker and the settings that were read from it.
            (Source::Session, None) if self.status.is_up() => {
                all.into_iter().fold(false, |moved, (node_id, address)| {
                    registry.learn_node(node_id, address) || moved
                })
            }
            _ => registry.learn_nodes(all),
        };
        if self.live_brokers.replace(ids) || has_moved || listing == Listing::Changed {
            self.brokers_changed();
        }
        listing
    }

    /// Adds an address on the clients' listener to the history. A cluster can tell each client another address, so only the
    /// control plane's lists count while it is up on that listener.
    fn record_address(&self, source: Source, node_id: i32, address: &HostPort) -> Listing {
        if source == Source::Session && self.client_listener.is_none() && self.status.is_up() {
            return self.address_history.question(node_id, address);
        }
        self.address_history.record(node_id, address, clock::now())
    }

    /// Forgets all brokers and their addresses, because they belong to another cluster.
    pub(crate) fn forget_brokers(&self) {
        self.registry.learn_nodes(Vec::new());
        if let Some(listener) = &self.client_listener {
            listener.learn_nodes(Vec::new());
        }
        self.live_brokers.replace(Vec::new());
        self.address_history.clear();
        self.anonymous_broker.forget_if(|_| true);
    }
}
