//! Remembers the broker that was last seen to serve a connection without a login.
//!
//! Invariant: a test vouches only for the broker that it reached. Brokers differ during a rolling change to SASL, and an
//! address that no broker advertises may be a load balancer in front of several.

use std::sync::Arc;

use sizegate_config::HostPort;

use crate::Cluster;
use crate::control_plane::ControlPlane;
use crate::responses::Metadata;

impl Cluster {
    /// Returns whether the broker at this address is known to serve connections that have not logged in.
    pub fn serves_anonymous(&self, address: &HostPort) -> bool {
        self.0.shared.anonymous_broker.load().as_deref() == Some(address)
    }
}

impl ControlPlane {
    /// Records that a new connection like a session's got this response without a login.
    pub(crate) fn served_anonymously(&self, address: &HostPort, metadata: &Metadata) {
        let is_broker = metadata.nodes().iter().any(|(_, node)| node == address);
        self.anonymous_broker
            .store(is_broker.then(|| Arc::new(address.clone())));
    }

    /// Forgets the broker if `is_doubtful` is true of its address.
    pub(crate) fn forget_anonymous(&self, is_doubtful: impl FnOnce(&HostPort) -> bool) {
        if self
            .anonymous_broker
            .load()
            .as_deref()
            .is_some_and(is_doubtful)
        {
            self.anonymous_broker.store(None);
        }
    }
}
