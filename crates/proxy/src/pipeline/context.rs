//! The per-connection state that all handlers share.

use std::sync::Arc;
use std::time::Instant;

use sizegate_telemetry::ClientConnection;

use crate::client::ClientInfo;
use crate::clock;
use crate::cpu::CpuShare;
use crate::shared::Shared;
use crate::topics::TopicCache;

/// The facts about a connection that a handler may use.
pub(crate) struct Context {
    pub shared: Arc<Shared>,
    pub client: ClientInfo,
    /// The broker's id. It is `None` on a bootstrap connection, which may lead to any broker.
    pub node_id: Option<i32>,
    /// The time of the last read from either socket. Handlers use it to avoid reading the clock per
    /// request.
    pub now: Instant,
    pub topics: TopicCache,
    pub cpu: CpuShare,
    pub login: Login,
    pub login_check: LoginCheck,
    pub client_kind: ClientKind,
    /// Keeps the connection counted under its client software until it is dropped.
    pub software_gauge: Option<ClientConnection>,
}

/// Whether the client waits for a response to each request, and so sends unanswered requests again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// The client has sent only requests that a producer with `acks=0` sends too.
    Unknown,
    Waiting,
    /// At least one request had `acks=0`.
    NotWaiting,
}

impl ClientKind {
    /// Records a request that shows the kind of client.
    #[inline]
    pub(crate) const fn note(&mut self, client_waits: bool) {
        *self = match (*self, client_waits) {
            (Self::Unknown | Self::Waiting, true) => Self::Waiting,
            (Self::NotWaiting, _) | (_, false) => Self::NotWaiting,
        };
    }
}

/// Whether the broker has accepted the client's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Login {
    /// No request has depended on the login yet.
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

/// The progress of the checks that precede a connection's requests; see
/// [`crate::handshake::login`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginCheck {
    /// No request has needed the checks yet.
    Pending,
    /// A probe is in flight.
    Probing,
    /// The probe has been answered.
    Probed,
    /// Requests start without further checks.
    Passed,
}

impl Context {
    /// Creates the context for a connection to the broker `node_id`.
    pub(crate) fn new(shared: Arc<Shared>, client: ClientInfo, node_id: Option<i32>) -> Self {
        Self {
            cpu: CpuShare::new(&shared.cpu),
            shared,
            client,
            node_id,
            now: clock::now(),
            topics: TopicCache::new(node_id),
            login: Login::Unknown,
            login_check: LoginCheck::Pending,
            client_kind: ClientKind::Unknown,
            software_gauge: None,
        }
    }

    /// Counts a client that has not named its software, by its client id.
    pub(crate) fn count_unnamed_software(&mut self) {
        if self.software_gauge.is_none() {
            let client_id = self.client.client_id_text();
            self.software_gauge = Some(self.shared.metrics.client_software("", "", client_id));
        }
    }

    /// Brings the topic cache up to date with the current rules and the client's identity.
    pub(crate) fn refresh_topics(&mut self) {
        self.topics.follow(&self.shared.policy.load(), &self.client);
    }
}

impl Login {
    /// Returns whether sizegate may act for the client.
    pub(crate) const fn is_settled(self) -> bool {
        matches!(self, Self::NotRequired | Self::Accepted)
    }
}
