//! Remembers the broker that was last seen to serve a connection without a login.
//!
//! Invariant: a health check vouches only for the broker that it reached. Brokers differ during a
//! rolling change to SASL, and an address that no broker advertises may be a load balancer in front
//! of several.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use sizegate_config::HostPort;

use crate::client::responses::Metadata;

/// The broker that last served a new connection like a session's without a login.
#[derive(Debug, Default)]
pub(crate) struct AnonymousBroker(ArcSwapOption<HostPort>);

impl AnonymousBroker {
    /// Returns whether the broker has this address.
    pub(crate) fn is(&self, address: &HostPort) -> bool {
        self.0.load().as_deref() == Some(address)
    }

    /// Records that a new connection like a session's got this response without a login.
    pub(crate) fn record(&self, address: &HostPort, metadata: &Metadata) {
        let is_broker = metadata.nodes().iter().any(|(_, node)| node == address);
        self.0.store(is_broker.then(|| Arc::new(address.clone())));
    }

    /// Forgets the broker if `is_doubtful` is true of its address.
    pub(crate) fn forget_if(&self, is_doubtful: impl FnOnce(&HostPort) -> bool) {
        if self.0.load().as_deref().is_some_and(is_doubtful) {
            self.0.store(None);
        }
    }
}
