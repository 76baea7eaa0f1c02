//! Tells sessions which brokers are live and where clients' connections reach them, and learns both from the responses
//! on those connections.
//!
//! Invariant: if the control plane has a listener of its own, no address of that listener is returned here, and no
//! address that is learned here reaches the control plane.

use std::time::Duration;

use sizegate_config::HostPort;
use tokio::sync::watch;

use crate::clock;
use crate::handle::Cluster;

impl Cluster {
    /// Returns the ids of the live brokers in ascending order. Takes no lock.
    pub fn node_ids(&self) -> Vec<i32> {
        self.0.control_plane.live_brokers.ids()
    }

    /// Returns the number of known brokers.
    pub fn node_count(&self) -> usize {
        self.0.control_plane.registry.node_count()
    }

    /// Returns a receiver that is notified when a broker joins, leaves or changes its address.
    pub fn watch_nodes(&self) -> watch::Receiver<()> {
        self.0.control_plane.live_brokers.changed.subscribe()
    }

    /// Returns the cached address at which clients' connections reach a broker.
    pub fn node_address(&self, node_id: i32) -> Option<HostPort> {
        self.0.control_plane.client_address(node_id)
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
        control_plane.health.broker_named_at.set(clock::now());
        let has_moved = match &control_plane.client_listener {
            Some(listener) => listener.learn_node(node_id, &address),
            None => control_plane.registry.learn_node(node_id, address),
        };
        if control_plane.live_brokers.insert(node_id) || has_moved {
            control_plane.brokers_changed();
        }
    }

    /// Records the complete broker list of a response on a client's connection. An empty list is ignored.
    pub fn learn_nodes(&self, all: Vec<(i32, HostPort)>) {
        if all.is_empty() {
            return;
        }
        let control_plane = &self.0.control_plane;
        let registry = &control_plane.registry;
        control_plane.health.broker_named_at.set(clock::now());
        let ids = all.iter().map(|(node_id, _)| *node_id).collect();
        let has_moved = match &control_plane.client_listener {
            Some(listener) => listener.learn_nodes(all),
            // The broker may be behind, so only a refresh discards a broker and the settings that were read from it.
            None if self.is_up() => all.into_iter().fold(false, |moved, (node_id, address)| {
                registry.learn_node(node_id, address) || moved
            }),
            None => registry.learn_nodes(all),
        };
        if control_plane.live_brokers.replace(ids) || has_moved {
            control_plane.brokers_changed();
        }
    }
}
