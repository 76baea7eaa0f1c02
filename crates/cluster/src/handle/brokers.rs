//! Tells sessions which brokers are live and where clients' connections reach them, and learns both
//! from the responses on those connections.
//!
//! Invariant: if the control plane has a listener of its own, no address of that listener is
//! returned here, and no address that is learned here reaches the control plane.

use std::sync::Arc;
use std::time::Duration;

use sizegate_config::HostPort;
use tokio::sync::futures::OwnedNotified;

use crate::clock;
use crate::handle::Cluster;
use crate::topology::{Event, Source};

impl Cluster {
    /// Returns the ids of the live brokers in ascending order. Takes no lock.
    pub fn node_ids(&self) -> Vec<i32> {
        self.0.control_plane.topology.node_ids.load().to_vec()
    }

    /// Returns the number of known brokers.
    pub fn node_count(&self) -> usize {
        self.0.control_plane.registry.node_count()
    }

    /// Returns a future that completes once a broker has joined, left or changed its address, or
    /// the replica has moved to another cluster. Every change after this call counts.
    pub fn next_change(&self) -> OwnedNotified {
        Arc::clone(&self.0.control_plane.topology.changed).notified_owned()
    }

    /// Returns the cached address at which clients' connections reach a broker.
    pub fn node_address(&self, node_id: i32) -> Option<HostPort> {
        let topology = self.0.control_plane.topology.lock();
        topology.listener(Source::Session).address(node_id).cloned()
    }

    /// Returns whether a broker has changed its address for clients, so that its sessions to
    /// `address` must close.
    pub fn has_node_left(&self, node_id: i32, address: &HostPort) -> bool {
        let topology = self.0.control_plane.topology.lock();
        topology.has_left(node_id, address)
    }

    /// Returns the id of the broker whose address for clients is `address`.
    pub fn node_id_at(&self, address: &HostPort) -> Option<i32> {
        let topology = self.0.control_plane.topology.lock();
        let is_at =
            |node_id: &i32| topology.listener(Source::Session).address(*node_id) == Some(address);
        topology.node_ids().iter().copied().find(is_at)
    }

    /// Returns whether only the responses on clients' connections reveal the addresses for those
    /// connections.
    pub fn learns_addresses_from_clients(&self) -> bool {
        self.0.control_plane.topology.has_own_listener || self.is_degraded()
    }

    /// Returns whether a response on a client's connection has named a broker within `max_age`.
    pub fn has_seen_brokers_within(&self, max_age: Duration) -> bool {
        let named_at = self.0.control_plane.topology.lock().named_at();
        named_at.is_some_and(|at| clock::since(at) <= max_age)
    }

    /// Records a broker that a response on a client's connection named.
    pub fn learn_node(&self, node_id: i32, address: HostPort) {
        self.0
            .control_plane
            .handle(Event::BrokerNamed(node_id, &address));
    }
}
