//! Tells sessions whether an ACL denies their client's host.

use std::net::IpAddr;
use std::sync::Arc;

use sizegate_config::Config;

use crate::handle::Cluster;

impl Cluster {
    /// Returns a future that waits up to five seconds for the first answer about the ACLs, or
    /// `None` if the client at this address need not wait. `has_broker` tells whether the client's
    /// session has reached a broker.
    pub fn first_host_denials(
        &self,
        address: IpAddr,
        has_broker: bool,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let control_plane = &self.0.control_plane;
        let deadline = control_plane
            .host_denials
            .deadline_for(address, has_broker)?;
        if self.is_degraded() {
            return None;
        }
        let control_plane = Arc::clone(control_plane);
        Some(async move { control_plane.host_denials.first_answer(deadline).await })
    }

    /// Describes an ACL that denies this client. `user` is `None` unless the broker knows the
    /// client by the same name.
    pub fn host_denial(&self, address: IpAddr, user: Option<&str>) -> Option<String> {
        self.0.control_plane.host_denials.find(address, user)
    }

    /// Applies a reload of `ignore`.
    pub fn reload_host_denials(&self, config: &Config) {
        let control_plane = &self.0.control_plane;
        control_plane.host_denials.reload(config);
        // Every session checks its client again, because it may have been admitted while the ACLs
        // were ignored.
        control_plane.topology.changed.notify_waiters();
    }
}
