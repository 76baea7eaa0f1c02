//! Holds the addresses of the broker listener that clients use, if the control plane uses another one
//! (`cluster.admin.bootstrap_servers`).
//!
//! Invariant: these addresses come only from the configuration and from responses on clients' connections, and the
//! control plane never logs in at them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use sizegate_config::HostPort;

use crate::ranking::Ranking;

/// The brokers' listener for clients.
#[derive(Debug)]
pub(crate) struct ClientListener {
    pub(crate) bootstrap_servers: Vec<HostPort>,
    pub(crate) ranking: Ranking,
    /// Whether the last client that received metadata did so without a login.
    pub(crate) is_anonymous: AtomicBool,
    addresses: Mutex<BTreeMap<i32, HostPort>>,
}

impl ClientListener {
    pub(crate) fn new(bootstrap_servers: Vec<HostPort>) -> Self {
        Self {
            bootstrap_servers,
            ranking: Ranking::default(),
            is_anonymous: AtomicBool::new(false),
            addresses: Mutex::default(),
        }
    }

    pub(crate) fn address(&self, node_id: i32) -> Option<HostPort> {
        self.addresses.lock().get(&node_id).cloned()
    }

    /// Lists the addresses of the known brokers.
    pub(crate) fn addresses(&self) -> Vec<HostPort> {
        self.addresses.lock().values().cloned().collect()
    }

    /// Records a broker's address. Returns whether it is new or changed.
    pub(crate) fn learn_node(&self, node_id: i32, address: &HostPort) -> bool {
        self.addresses
            .lock()
            .insert(node_id, address.clone())
            .as_ref()
            != Some(address)
    }

    /// Replaces all addresses. Returns whether anything changed.
    pub(crate) fn learn_nodes(&self, all: Vec<(i32, HostPort)>) -> bool {
        let mut addresses = self.addresses.lock();
        let before = std::mem::replace(&mut *addresses, all.into_iter().collect());
        before != *addresses
    }
}
