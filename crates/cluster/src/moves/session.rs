//! Ties a client's session to the cluster that the replica served when the session began.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use sizegate_config::HostPort;

use super::{Report, Source};
use crate::call_error::CallError;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::handle::Cluster;
use crate::identity::Generation;

/// The time in which a client logs in and asks for metadata. The Java client allows a connection 10 s
/// (`socket.connection.setup.timeout.ms`).
const STARTUP_TIME: Duration = Duration::from_secs(10);

/// A client's session, as far as it affects which cluster the replica serves.
pub struct ClusterSession {
    control_plane: Arc<ControlPlane>,
    generation: Generation,
    opened_at: Instant,
    is_bootstrap: bool,
    /// Whether the session is counted as one that makes the replica busy.
    is_counted: bool,
    /// Whether the session was connected to a known broker's address.
    is_at_known_broker: bool,
    /// Whether a Metadata response on the session's own connection was admitted.
    is_admitted: bool,
}

impl Cluster {
    /// Registers a session that has not connected to a broker yet.
    pub fn open_session(&self, is_bootstrap: bool) -> ClusterSession {
        let control_plane = Arc::clone(&self.0.control_plane);
        ClusterSession {
            generation: control_plane.identity.generation(),
            control_plane,
            opened_at: clock::now(),
            is_bootstrap,
            is_counted: false,
            is_at_known_broker: false,
            is_admitted: false,
        }
    }
}

impl ClusterSession {
    /// Records that the session has reached the broker that its client addressed, at `address`.
    pub fn on_connected(&mut self, address: &HostPort) {
        let (_, known) = self.control_plane.addresses(Source::Session);
        self.is_at_known_broker =
            known.contains(address) && !self.control_plane.moves.is_taken_over(Some(address));
        if !self.is_bootstrap && !std::mem::replace(&mut self.is_counted, true) {
            self.control_plane.moves.busy_sessions.fetch_add(1, Relaxed);
        }
    }

    /// Returns whether the replica has moved to another cluster, so that the session must not write another byte. Costs
    /// one atomic load.
    #[inline]
    pub fn is_obsolete(&mut self) -> bool {
        self.generation != self.control_plane.identity.generation() && !self.may_have_moved_too()
    }

    /// Returns whether a session from before a move may lead to the new cluster, because new sessions often cause the move.
    #[cold]
    fn may_have_moved_too(&mut self) -> bool {
        if self.is_admitted || clock::since(self.opened_at) >= STARTUP_TIME {
            return false;
        }
        if self.is_bootstrap && !self.is_at_known_broker {
            // Its first Metadata response decides.
            return true;
        }
        // A new connection to the same address cannot have outlived the cluster that was rebuilt.
        let identity = &self.control_plane.identity;
        self.generation = (identity.rebuilt_after(self.generation)).unwrap_or(self.generation);
        self.generation == identity.generation()
    }

    /// Returns whether the session is known to lead to the cluster that the replica serves. If not, a Metadata response
    /// must precede any request that depends on the cluster's identity.
    pub fn is_verified(&self, is_connected: bool) -> bool {
        // Only a client's connection can show which cluster the clients' listener belongs to.
        if self.is_admitted || self.control_plane.client_listener.is_some() {
            return self.is_admitted;
        }
        if is_connected {
            return self.is_at_known_broker;
        }
        let (bootstrap_servers, known) = self.control_plane.addresses(Source::Session);
        (!self.is_bootstrap || bootstrap_servers.iter().all(|to| known.contains(to)))
            && !self.control_plane.moves.is_taken_over(None)
    }

    /// Learns the cluster's id and brokers from a Metadata response of `server`. `is_anonymous` tells whether the client
    /// got it without a login.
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
            generation: self.generation,
            id: cluster_id.filter(|id| !id.is_empty()),
            brokers,
        };
        self.generation = control_plane.admit(&report, || control_plane.learn_brokers(&report))?;
        self.is_admitted = true;
        if let Some(listener) = &control_plane.client_listener {
            listener.is_anonymous.store(is_anonymous, Relaxed);
        }
        Ok(())
    }
}

impl Drop for ClusterSession {
    fn drop(&mut self) {
        if self.is_counted {
            self.control_plane.moves.busy_sessions.fetch_sub(1, Relaxed);
        }
    }
}
