//! Tracks each broker's maximum request size, `socket.request.max.bytes`. A broker closes the
//! connection on a larger request without an error, and clients then resend it for minutes.
//!
//! The setting is static, so a value holds until the broker restarts. It is read again before a
//! request is refused because of it ([`crate::Cluster::read_frame_limit`]). A request below the
//! smallest limit of any broker costs one atomic load.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::DescribeConfigsRequest;
use sizegate_net::deadline_in;
use sizegate_protocol::vocabulary::SOCKET_REQUEST_MAX_BYTES;
use sizegate_protocol::wire::config_requests::RESOURCE_BROKER;
use tokio::time::sleep;

use crate::client::call_error::CallError;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::control_plane::describe::resource;
use crate::timeouts::LOOKUP_TIMEOUT;

/// The interval between checks for brokers whose limit is due to be read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while no broker is known.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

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

/// Reads the limit of one broker. The cached limit becomes unknown if the broker denies the
/// request, and stays if the broker does not respond.
pub(crate) async fn read(control_plane: &ControlPlane, node_id: i32) -> Option<u64> {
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
