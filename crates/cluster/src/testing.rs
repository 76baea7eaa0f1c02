//! Helpers for the unit tests of this crate's modules.

use std::sync::Arc;

use sizegate_config::HostPort;
use sizegate_net::Connector;

use crate::Cluster;
use crate::control_plane::ControlPlane;
use crate::tests::setup::config_with;

/// Returns a control plane that is not running, for a cluster that does not exist.
pub(crate) fn control_plane() -> Arc<ControlPlane> {
    let config = config_with(&[HostPort {
        host: "127.0.0.1".to_owned(),
        port: 1,
    }]);
    let cluster = Cluster::new(&config, Connector::new(&config.cluster).unwrap());
    Arc::clone(&cluster.0.control_plane)
}
