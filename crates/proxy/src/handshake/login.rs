//! Keeps sizegate from acting or answering for a client before the broker has accepted that client's connection.
//!
//! The broker's acceptance is known in one of three ways: this broker serves anonymous connections, it confirmed a
//! PLAIN or SCRAM login, or it answered a probe on this very connection. A broker that requires a login closes the
//! connection instead of answering the probe, as it would have for the client's own request.
//!
//! Invariant: until then, a request that sizegate would inspect is not read beyond its header.

use bytes::Bytes;
use sizegate_protocol::wire::{Malformed, probe};

use crate::connection::in_flight::{Probe, Response};
use crate::connection::{Close, Session};

/// Whether the broker has accepted the connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Login {
    /// No request has depended on it yet.
    #[default]
    Unknown,
    /// A probe is in flight.
    Probing,
    /// The broker requires no login.
    NotRequired,
    /// The broker serves this connection.
    Accepted,
    /// The broker answered the probe with an error.
    Refused,
}

impl Login {
    /// Returns whether sizegate may act for the client.
    pub(crate) const fn is_settled(self) -> bool {
        matches!(self, Self::NotRequired | Self::Accepted)
    }

    /// Names the missing login as the reason if the broker closed the connection instead of answering the probe.
    pub(crate) fn explain(self, close: Close) -> Close {
        match (self, close) {
            (Self::Probing, Close::ByBroker) => Close::Unauthenticated,
            (_, close) => close,
        }
    }
}

impl Session {
    /// Settles the login from what is known, or sends a probe. Returns `false` if the caller must wait for its answer.
    #[cold]
    pub(crate) fn settle_login(&mut self) -> bool {
        self.login = if self.who.principal.is_some() {
            Login::Accepted
        } else if self.upstream.serves_anonymous(&self.shared.cluster) {
            Login::NotRequired
        } else {
            // It follows any pipelined SASL requests, so the broker answers it according to their outcome.
            self.send_probe(&[], Probe::Login);
            Login::Probing
        };
        self.login.is_settled()
    }

    /// Sends a request of sizegate's own on the client's broker connection. Call it only between two frames.
    pub(crate) fn send_probe(&mut self, topics: &[&str], purpose: Probe) {
        let (head, frame) = probe::request(topics);
        self.expect(&head, Response::Probe(Box::new(purpose)));
        self.to_upstream.push(Bytes::from(frame));
    }

    /// Handles the response to a probe, which the client never sees.
    pub(crate) fn on_probe_answered(
        &mut self,
        frame: &[u8],
        version: i16,
        purpose: Probe,
    ) -> Result<(), Malformed> {
        let answer = probe::read_answer(frame, version)?;
        match purpose {
            Probe::Login if answer.is_served => self.login = Login::Accepted,
            Probe::Login => self.login = Login::Refused,
            Probe::WriteAccess(waiter) => {
                // The request may have given up.
                let _ = waiter.send(self.permissions.learn(&answer.topics));
            }
            Probe::Stored(_) => {}
        }
        Ok(())
    }
}
