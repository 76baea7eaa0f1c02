//! Learns which brokers are live and where they are, and chooses the addresses that a new
//! connection tries.
//!
//! Invariant: if the control plane has a listener of its own, the addresses of the two listeners
//! never mix.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use sizegate_config::HostPort;

use super::{Action, Moment, Report, Source, Topology};
use crate::topology::address_history::Listing;

impl Topology {
    /// Returns the ids of the live brokers in ascending order.
    pub(crate) fn node_ids(&self) -> &[i32] {
        &self.node_ids
    }

    /// Returns the time at which a response to a client last named a broker.
    pub(crate) const fn named_at(&self) -> Option<Instant> {
        self.named_at
    }

    /// Returns whether a broker has left this address on the clients' listener.
    pub(crate) fn has_left(&self, node_id: i32, address: &HostPort) -> bool {
        self.history.has_left(node_id, address)
    }

    /// Lists where a connection of this kind may find a broker, best first.
    ///
    /// The control plane tries the last good address, then the bootstrap servers, then the known
    /// brokers. For a client, a busy replica prefers the known brokers, as Kafka's clients do
    /// (KIP-899), and an idle one prefers the bootstrap servers.
    pub(crate) fn candidates(&mut self, source: Source) -> Vec<HostPort> {
        let is_busy = self.is_busy();
        let listener = self.listener_mut(source);
        let servers = &*listener.bootstrap_servers;
        let known = &*listener.known();
        let candidates = match source {
            Source::ControlPlane => listener.ranking.order(&[servers, known].concat(), &[]),
            Source::Session if is_busy => listener.ranking.order(known, servers),
            Source::Session => listener.ranking.order(servers, known),
        };
        listener.ranking.retain(&candidates);
        candidates
    }

    pub(super) fn learn_report(&mut self, report: &Report, at: Moment) {
        self.learn_list(report.source, Some(&report.server), &report.brokers, at);
    }

    /// Records a complete broker list, which `server` has sent if that is known.
    pub(super) fn learn_list(
        &mut self,
        source: Source,
        server: Option<&HostPort>,
        all: &[(i32, HostPort)],
        at: Moment,
    ) {
        // A broker that has just started may not know any yet.
        if all.is_empty() {
            return;
        }
        let listings = all
            .iter()
            .map(|(node_id, address)| self.record(source, *node_id, address, at));
        let listing = listings.fold(Listing::Unchanged, Listing::max);
        let mut brokers = BTreeMap::new();
        let node_ids = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|(node_id, _)| *node_id)));
        // The client's broker may be behind, so only a refresh discards a broker and the settings
        // that were read from it.
        if self.defers_to_control_plane(source, at) {
            brokers.clone_from(&self.own.brokers);
        }
        brokers.extend(all.iter().cloned());
        let listener = self.listener_mut(source);
        let has_moved = listener.brokers != brokers;
        listener.brokers = brokers;
        match (server, listing) {
            // The list may be stale, so another broker is asked next.
            (Some(server), Listing::Doubtful | Listing::StillDoubtful) => {
                listener.ranking.demote(server)
            }
            (Some(server), Listing::Questioned) => listener.ranking.promote(server),
            _ => {}
        }
        let has_changed = has_moved || node_ids != self.node_ids;
        self.node_ids = node_ids;
        self.react(source, listing, has_changed);
    }

    /// Records a broker that a client's response has named.
    pub(super) fn learn_broker(&mut self, node_id: i32, address: &HostPort, at: Moment) {
        let listing = self.record(Source::Session, node_id, address, at);
        let brokers = &mut self.listener_mut(Source::Session).brokers;
        let mut has_changed = brokers.get(&node_id) != Some(address);
        if has_changed {
            brokers.insert(node_id, address.clone());
        }
        if let Err(position) = self.node_ids.binary_search(&node_id) {
            self.node_ids.insert(position, node_id);
            has_changed = true;
        }
        self.react(Source::Session, listing, has_changed);
    }

    /// Adds an address to the history, if it is on the clients' listener.
    fn record(&mut self, source: Source, node_id: i32, address: &HostPort, at: Moment) -> Listing {
        if source == Source::Session {
            self.named_at = Some(at.now);
        }
        // A cluster can tell each client another address, so that is no evidence that the broker
        // has left one.
        if self.defers_to_control_plane(source, at) {
            self.history.question(node_id, address)
        } else if self.is_clients_listener(source) {
            self.history.record(node_id, address, at.now)
        } else {
            Listing::Unchanged
        }
    }

    /// Returns whether this is a client's response, and the control plane is up on the same
    /// listener.
    fn defers_to_control_plane(&self, source: Source, at: Moment) -> bool {
        source == Source::Session && self.clients.is_none() && at.is_up
    }

    /// Forgets all brokers and their addresses, because they belong to another cluster.
    pub(super) fn forget_brokers(&mut self) {
        for source in [Source::ControlPlane, Source::Session] {
            self.listener_mut(source).brokers.clear();
        }
        self.node_ids.clear();
        self.history.clear();
    }

    /// Adds the actions for the most important listing of a response. `has_changed` tells whether
    /// any id or address is new.
    fn react(&mut self, source: Source, listing: Listing, has_changed: bool) {
        if has_changed || listing == Listing::Changed {
            self.outcome.actions.push(Action::UpdateBrokers);
        }
        if listing == Listing::Questioned
            || listing == Listing::Doubtful && source == Source::ControlPlane
        {
            self.outcome.actions.push(Action::Refresh);
        }
    }
}
