//! Holds the addresses of one listener of the cluster: its bootstrap servers and its known brokers.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use sizegate_config::HostPort;

use super::Report;
use crate::topology::ranking::Ranking;

/// The addresses of one listener.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    pub(crate) bootstrap_servers: Vec<HostPort>,
    pub(crate) ranking: Ranking,
    pub(super) brokers: BTreeMap<i32, HostPort>,
    seed: u64,
}

impl Listener {
    /// Creates a listener without known brokers. `seed` decides the order in which they will be
    /// tried.
    pub(crate) fn new(bootstrap_servers: Vec<HostPort>, seed: u64) -> Self {
        Self {
            bootstrap_servers,
            seed,
            ..Self::default()
        }
    }

    pub(crate) fn address(&self, node_id: i32) -> Option<&HostPort> {
        self.brokers.get(&node_id)
    }

    /// Lists the known brokers in this replica's own order, so that the replicas do not all choose
    /// the same one.
    pub(crate) fn brokers(&self) -> Vec<(i32, HostPort)> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let mut brokers = Vec::from_iter(self.brokers.clone());
        brokers.sort_by_cached_key(|(node_id, _)| hasher.hash_one((self.seed, *node_id)));
        brokers
    }

    /// Lists the addresses of [`Listener::brokers`].
    pub(super) fn known(&self) -> Vec<HostPort> {
        self.brokers().into_iter().map(|(_, at)| at).collect()
    }

    /// Lists the known brokers' addresses, best first.
    pub(crate) fn ranked_brokers(&self) -> Vec<HostPort> {
        self.ranking.order(&self.known(), &[])
    }

    pub(super) fn has_broker_at(&self, address: &HostPort) -> bool {
        self.brokers.values().any(|known| known == address)
    }

    /// Returns whether every bootstrap server is a known broker, so that none can lead to another
    /// cluster unnoticed.
    pub(crate) fn bootstraps_at_known_brokers(&self) -> bool {
        self.bootstrap_servers
            .iter()
            .all(|to| self.has_broker_at(to))
    }

    /// Returns whether there are known brokers, and the report has a broker at each of their
    /// addresses.
    pub(super) fn is_listed_in(&self, report: &Report) -> bool {
        let is_listed = |known| report.addresses().any(|at| at == known);
        !self.brokers.is_empty() && self.brokers.values().all(is_listed)
    }
}
