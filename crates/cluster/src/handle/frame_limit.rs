//! Reports each broker's maximum request size.

use std::time::Duration;

use sizegate_policy::facts::BrokerFacts;
use sizegate_policy::settings::{Setting, SettingSource};

use crate::control_plane::frame_limit::read;
use crate::handle::Cluster;

/// The age up to which a limit refuses requests without being read again. No broker restarts
/// faster.
const MAX_AGE_FOR_REFUSAL: Duration = Duration::from_secs(1);

impl Cluster {
    /// Returns the smallest request size limit of any broker, or `u64::MAX` if none is known. Costs
    /// one atomic load.
    #[inline]
    pub fn min_frame_limit(&self) -> u64 {
        self.0.control_plane.registry.least_frame_limit()
    }

    /// Returns the cached request size limit of a broker, or the smallest one if the broker or its
    /// limit is unknown.
    pub fn cached_frame_limit(&self, node_id: Option<i32>) -> u64 {
        let own = node_id.and_then(|node_id| self.node(node_id)?.frame.get());
        own.unwrap_or_else(|| self.min_frame_limit())
    }

    /// Returns a broker's current request size limit, or `None` if it cannot be read. If the broker
    /// is unidentified (`node_id` is `None`), returns the largest limit, provided that all are
    /// known.
    pub async fn read_frame_limit(&self, node_id: Option<i32>) -> Option<u64> {
        let control_plane = &self.0.control_plane;
        let node_ids = control_plane.registry.node_ids();
        let targets = match node_id {
            Some(node_id) => vec![node_id],
            None => node_ids,
        };
        let mut largest = None;
        for node_id in targets {
            let node = control_plane.registry.node(node_id)?;
            let bytes = if node.frame.is_older_than(MAX_AGE_FOR_REFUSAL) {
                read(control_plane, node_id).await
            } else {
                node.frame.get()
            };
            largest = largest.max(Some(bytes?));
        }
        largest
    }

    /// Returns whether the limit of this broker is known, or with `None`, that of every broker.
    pub fn knows_frame_limit(&self, node_id: Option<i32>) -> bool {
        let registry = &self.0.control_plane.registry;
        let is_known = |id: i32| {
            registry
                .node(id)
                .is_some_and(|node| node.frame.get().is_some())
        };
        match node_id {
            Some(node_id) => is_known(node_id),
            None => registry.node_ids().into_iter().all(is_known),
        }
    }

    /// Returns the cached broker settings.
    pub fn broker_facts(&self) -> Vec<BrokerFacts> {
        let registry = &self.0.control_plane.registry;
        let facts = |node_id| {
            let socket = registry.node(node_id)?.frame.get()?;
            Some(BrokerFacts {
                node_id,
                socket_request_max_bytes: Some(Setting::of(socket, SettingSource::Broker)),
                ..BrokerFacts::default()
            })
        };
        registry.node_ids().into_iter().filter_map(facts).collect()
    }
}
