//! Supplies the events of a client's session, and tells it when it must close.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use sizegate_config::HostPort;

use crate::client::call_error::CallError;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::handle::Cluster;
use crate::topology::{Event, Report, Session, Source};

/// A client's session, as far as it affects which cluster the replica serves.
pub struct ClusterSession {
    control_plane: Arc<ControlPlane>,
    state: Session,
}

impl Cluster {
    /// Registers a session that has not connected to a broker yet.
    pub fn open_session(&self, is_bootstrap: bool) -> ClusterSession {
        let control_plane = Arc::clone(&self.0.control_plane);
        ClusterSession {
            state: Session::new(
                control_plane.identity.generation(),
                is_bootstrap,
                clock::now(),
            ),
            control_plane,
        }
    }
}

impl ClusterSession {
    /// Records that the session has reached the broker that its client addressed, at `address`.
    pub fn on_connected(&mut self, address: &HostPort) {
        self.control_plane
            .handle(Event::SessionConnected(&mut self.state, address));
    }

    /// Returns whether the replica has moved to another cluster, so that the session must not write
    /// another byte. Costs one atomic load.
    #[inline]
    pub fn is_obsolete(&mut self) -> bool {
        self.state.generation != self.control_plane.identity.generation()
            && self.is_obsolete_after_move()
    }

    #[cold]
    fn is_obsolete_after_move(&mut self) -> bool {
        let topology = self.control_plane.topology.lock();
        topology.is_obsolete(&mut self.state, clock::now())
    }

    /// Returns whether the session is known to lead to the cluster that the replica serves. If not,
    /// a Metadata response must precede any request that depends on the cluster's identity.
    pub fn is_verified(&self, is_connected: bool) -> bool {
        self.state.is_verified()
            || !is_connected && self.control_plane.topology.lock().will_verify(&self.state)
    }

    /// Learns the cluster's id and brokers from a Metadata response of `server`. `is_anonymous`
    /// tells whether the client got it without a login.
    ///
    /// # Errors
    /// The response belongs to another cluster, so the session must close without forwarding it.
    pub fn learn(
        &mut self,
        server: &HostPort,
        cluster_id: Option<String>,
        brokers: Vec<(i32, HostPort)>,
        is_anonymous: bool,
    ) -> Result<(), CallError> {
        let control_plane = &self.control_plane;
        let report = Report {
            source: Source::Session,
            server: server.clone(),
            generation: self.state.generation,
            id: cluster_id,
            brokers,
        };
        self.state
            .admit(control_plane.handle(Event::Response(&report)).admission?);
        control_plane
            .are_clients_anonymous
            .store(is_anonymous, Relaxed);
        Ok(())
    }
}

impl Drop for ClusterSession {
    fn drop(&mut self) {
        self.control_plane.handle(Event::SessionEnded(&self.state));
    }
}
