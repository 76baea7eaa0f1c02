//! Tracks each broker's maximum request size, `socket.request.max.bytes`. A broker closes the connection on a larger
//! request without an error, and clients then resend it for minutes.
//!
//! The setting is static, so a value holds until the broker restarts. It is read again before a request is refused
//! because of it ([`Cluster::read_frame_limit`]). A request below the smallest limit of any broker costs one atomic
//! load.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::DescribeConfigsRequest;
use sizegate_net::deadline_in;
use sizegate_policy::findings::{BrokerFacts, Setting, SettingSource};
use sizegate_protocol::vocabulary::SOCKET_REQUEST_MAX_BYTES;
use sizegate_protocol::wire::config_requests::RESOURCE_BROKER;
use tokio::time::sleep;

use crate::client::call_error::CallError;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::control_plane::describe::resource;
use crate::handle::Cluster;
use crate::timeouts::LOOKUP_TIMEOUT;

/// The interval between checks for brokers whose limit is due to be read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while no broker is known.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The age up to which a limit refuses requests without being read again. No broker restarts faster.
const MAX_AGE_FOR_REFUSAL: Duration = Duration::from_secs(1);

/// Keeps the limits of all brokers current, including brokers that join later. Never returns.
pub(crate) async fn run(control_plane: Arc<ControlPlane>) {
    loop {
        let node_ids = control_plane.registry.node_ids();
        let interval = if node_ids.is_empty() {
            STARTUP_CHECK_INTERVAL
        } else {
            CHECK_INTERVAL
        };
        for node_id in node_ids {
            let node = control_plane.registry.node(node_id);
            if node.is_some_and(|node| node.frame.is_due()) {
                read(&control_plane, node_id).await;
            }
        }
        sleep(interval).await;
    }
}

/// Reads the limit of one broker. The cached limit becomes unknown if the broker denies the request, and stays if the broker
/// does not respond.
async fn read(control_plane: &ControlPlane, node_id: i32) -> Option<u64> {
    if control_plane.status.is_degraded() {
        return None;
    }
    let node = control_plane.registry.node(node_id)?;
    let started = clock::now();
    let deadline = deadline_in(LOOKUP_TIMEOUT);
    let request = async {
        let mut link = control_plane.open(&node.address, deadline).await?;
        let wanted = resource(
            RESOURCE_BROKER,
            &node_id.to_string(),
            &[SOCKET_REQUEST_MAX_BYTES],
        );
        let request = DescribeConfigsRequest::default().with_resources(vec![wanted]);
        let results = link.call(&request, deadline).await?.results;
        let mut configs = results
            .iter()
            .filter(|result| result.error_code == 0)
            .flat_map(|result| &result.configs);
        let config = configs.find(|config| config.name.as_str() == SOCKET_REQUEST_MAX_BYTES);
        Ok::<Option<u64>, CallError>(config.and_then(|config| config.value.as_ref()?.parse().ok()))
    };
    let Ok(bytes) = request.await else {
        if node.frame.is_due() {
            node.frame.set(node.frame.get(), started);
        }
        return None;
    };
    node.frame.set(bytes, started);
    control_plane.registry.update_min_frame_limit();
    bytes
}

impl Cluster {
    /// Returns the smallest request size limit of any broker, or `u64::MAX` if none is known. Costs one atomic load.
    #[inline]
    pub fn min_frame_limit(&self) -> u64 {
        self.0.control_plane.registry.least_frame_limit()
    }

    /// Returns the cached request size limit of a broker, or the smallest one if the broker or its limit is unknown.
    pub fn cached_frame_limit(&self, node_id: Option<i32>) -> u64 {
        let own = node_id.and_then(|node_id| self.node(node_id)?.frame.get());
        own.unwrap_or_else(|| self.min_frame_limit())
    }

    /// Returns a broker's current request size limit, or `None` if it cannot be read. If the broker is unidentified
    /// (`node_id` is `None`), returns the largest limit, provided that all are known.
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
