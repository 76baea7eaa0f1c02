//! Reports the result of the health check, and lets sessions contribute to it.

use std::sync::atomic::Ordering::Relaxed;

use sizegate_config::HostPort;

use crate::control_plane::health::addressable_brokers;
use crate::control_plane::health_state::HealthError;
use crate::handle::Cluster;
use crate::topology::Source;

impl Cluster {
    /// Returns why no broker is usable, or `None` if one is. Needs [`Cluster::watch_health`].
    pub fn health_error(&self) -> Option<HealthError> {
        let control_plane = &self.0.control_plane;
        let last = control_plane.health.lock().clone();
        let result = last.unwrap_or(Err(HealthError::Unchecked));
        // The brokers may have become known since the last check.
        result
            .and_then(|()| addressable_brokers(control_plane))
            .err()
    }

    /// Returns whether the control plane's last failure dates from an outage that has ended since.
    pub fn is_catching_up(&self) -> bool {
        let control_plane = &self.0.control_plane;
        // An outage of the clients' listener says nothing about another listener.
        !control_plane.topology.has_own_listener
            && !control_plane.status.is_reached()
            && control_plane.health.recovered_at.get() > control_plane.status.failed_at.get()
    }

    /// Returns whether the broker at this address is known to serve connections that have not
    /// logged in.
    pub fn serves_anonymous(&self, address: &HostPort) -> bool {
        self.0.control_plane.anonymous_broker.is(address)
    }

    /// Returns whether Metadata can report a client's permissions. This is assumed until a broker
    /// has been checked.
    pub fn reports_permissions(&self) -> bool {
        !self.0.control_plane.health.hides_permissions.load(Relaxed)
    }

    /// Lists the addresses for a bootstrap connection, best first.
    pub fn bootstrap_candidates(&self) -> Vec<HostPort> {
        self.0.control_plane.candidates(Source::Session)
    }

    /// Records that this address answered a session's ApiVersions, so that the next session tries
    /// it first. An early health check tests whether it also serves Metadata.
    pub fn note_good_address(&self, address: &HostPort) {
        self.0
            .control_plane
            .ranking(Source::Session)
            .prefer(address);
        self.0.control_plane.health.check_now.notify_one();
    }

    /// Requests an early health check, because a session could not connect.
    pub fn note_connect_failure(&self) {
        self.0.control_plane.health.check_now.notify_one();
    }
}
