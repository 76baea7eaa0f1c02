//! Decides whether a client's session leads to the cluster that the replica serves, and whether the
//! replica is busy.

use std::time::{Duration, Instant};

use sizegate_config::HostPort;

use super::Topology;
use crate::generation::Generation;

/// The time in which a client logs in and asks for metadata. The Java client allows a connection
/// 10 s (`socket.connection.setup.timeout.ms`).
const STARTUP_TIME: Duration = Duration::from_secs(10);

/// The state of a client's session, as far as it concerns the cluster's identity.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) generation: Generation,
    opened_at: Instant,
    is_bootstrap: bool,
    /// Whether the session makes the replica busy.
    is_counted: bool,
    /// Whether the session is connected to a known broker's address, which no other cluster has
    /// claimed.
    is_at_known_broker: bool,
    /// Whether a Metadata response on the session's own connection was admitted.
    is_admitted: bool,
    /// Whether only such a response can verify the session, because the control plane uses another
    /// listener.
    needs_own_response: bool,
}

impl Session {
    /// Starts a session that has not connected to a broker yet.
    pub(crate) const fn new(generation: Generation, is_bootstrap: bool, now: Instant) -> Self {
        Self {
            generation,
            opened_at: now,
            is_bootstrap,
            is_counted: false,
            is_at_known_broker: false,
            is_admitted: false,
            needs_own_response: false,
        }
    }

    /// Records that a Metadata response on the session's connection was admitted in this
    /// generation.
    pub(crate) const fn admit(&mut self, generation: Generation) {
        self.generation = generation;
        self.is_admitted = true;
    }

    /// Returns whether the session's connection is known to lead to the cluster that the replica
    /// serves.
    pub(crate) const fn is_verified(&self) -> bool {
        self.is_admitted || self.is_at_known_broker && !self.needs_own_response
    }
}

impl Topology {
    /// Returns whether a session other than a bootstrap session has reached a broker.
    pub(super) const fn is_busy(&self) -> bool {
        self.busy_sessions > 0
    }

    pub(super) fn connect(&mut self, session: &mut Session, address: &HostPort) {
        let listener = self.clients.as_ref().unwrap_or(&self.own);
        session.is_at_known_broker =
            listener.has_broker_at(address) && !self.taken_over.contains(address);
        session.needs_own_response = self.clients.is_some();
        if !session.is_bootstrap && !std::mem::replace(&mut session.is_counted, true) {
            self.busy_sessions = self.busy_sessions.saturating_add(1);
        }
    }

    pub(super) fn disconnect(&mut self, session: &Session) {
        self.busy_sessions = self.busy_sessions.saturating_sub(session.is_counted.into());
    }

    /// Returns whether a session that has not connected yet will be verified, whichever address it
    /// reaches.
    pub(crate) fn will_verify(&self, session: &Session) -> bool {
        self.clients.is_none()
            && self.taken_over.is_empty()
            && (!session.is_bootstrap || self.own.bootstraps_at_known_brokers())
    }

    /// Returns whether a session must close because of a move. A session that is just starting may
    /// stay, because its connection may already lead to the new cluster: such sessions often cause
    /// the move.
    pub(crate) fn is_obsolete(&self, session: &mut Session, now: Instant) -> bool {
        let is_starting =
            !session.is_admitted && now.saturating_duration_since(session.opened_at) < STARTUP_TIME;
        if is_starting && session.is_bootstrap && !session.is_at_known_broker {
            // Its first Metadata response decides.
            return false;
        }
        // A rebuild ends all connections of the old cluster, so a new connection that still works
        // leads to the new one.
        if is_starting && self.is_rebuilt && session.generation.next() == self.generation {
            session.generation = self.generation;
        }
        session.generation != self.generation
    }
}
