//! The errors of requests to a broker. Their messages point to the likely cause.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_config::HostPort;
use sizegate_protocol::wire::{Malformed, MalformedReason};

/// The reason why a request to a broker failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The connection could not be opened. The message names the broker and the failed step.
    #[error("{0}{limits}", limits = if is_reset(.0) { LIMITS_HINT } else { "" })]
    Connect(io::Error),
    /// The connection broke.
    #[error("{peer}, {api:?}: {source}{}", if is_reset(.source) { limits_hint(*.api) } else { "" })]
    Io {
        /// The broker.
        peer: HostPort,
        /// The request.
        api: ApiKey,
        /// The underlying error.
        source: io::Error,
    },
    /// The broker closed the connection instead of answering.
    #[error("{peer} closed the connection instead of answering {api:?}{hint}{}", limits_hint(*.api))]
    Closed {
        /// The broker.
        peer: HostPort,
        /// The request.
        api: ApiKey,
        /// The usual cause; may be empty.
        hint: &'static str,
    },
    /// The broker did not respond in time.
    #[error("{peer} did not answer {api:?} within {} s{hint}", waited.as_secs_f64().round())]
    Timeout {
        /// The broker.
        peer: HostPort,
        /// The request.
        api: ApiKey,
        /// The time spent waiting.
        waited: Duration,
        /// The usual cause; may be empty.
        hint: &'static str,
    },
    /// The response violates the protocol.
    #[error("{peer} answered {api:?} with bytes that are not the Kafka protocol ({what}){hint}")]
    Malformed {
        /// The broker.
        peer: HostPort,
        /// The request.
        api: ApiKey,
        /// The violation.
        what: Malformed,
        /// A guess at which protocol it is instead; may be empty.
        hint: &'static str,
    },
    /// The broker and sizegate support no common version of this API.
    #[error("{peer} and sizegate have no version of {api:?} in common{}", unsupported_hint(*.api))]
    Unsupported {
        /// The broker.
        peer: HostPort,
        /// The API.
        api: ApiKey,
    },
    /// Authentication failed, or no token could be obtained for it.
    #[error("{peer}: authentication failed: {reason}")]
    Authentication {
        /// The broker.
        peer: HostPort,
        /// The user or the source of the token, the mechanism and the cause.
        reason: String,
    },
    /// The broker refused the whole request.
    #[error("{peer} refused {api:?}: {error}")]
    Refused {
        /// The broker.
        peer: HostPort,
        /// The request.
        api: ApiKey,
        /// The name of the Kafka error.
        error: String,
    },
    /// Several brokers were tried, and each failed with its own error.
    #[error("{}", join_errors(.0))]
    Every(Vec<CallError>),
}

/// The maximum number of errors in the message of [`CallError::Every`].
const MAX_LISTED_ERRORS: usize = 5;

fn join_errors(errors: &[CallError]) -> String {
    let mut texts: Vec<String> = errors
        .iter()
        .take(MAX_LISTED_ERRORS)
        .map(ToString::to_string)
        .collect();
    if let Some(more @ 1..) = errors.len().checked_sub(MAX_LISTED_ERRORS) {
        texts.push(format!("and {more} more"));
    }
    texts.join("; ")
}

/// The hint about the limits above which a broker silently closes a new connection.
const LIMITS_HINT: &str = " (a broker also closes new connections above its max.connections.per.ip \
                           or the quota connection_creation_rate)";

/// Returns [`LIMITS_HINT`] if the connection ended at its first request, and otherwise an empty
/// string.
const fn limits_hint(api: ApiKey) -> &'static str {
    match api {
        ApiKey::ApiVersions => LIMITS_HINT,
        _ => "",
    }
}

fn is_reset(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), ConnectionReset | BrokenPipe | UnexpectedEof)
}

/// Returns the likely cause if a peer does not offer an API. Every broker offers Metadata.
const fn unsupported_hint(api: ApiKey) -> &'static str {
    match api {
        ApiKey::Metadata => {
            ": this is probably a controller's port, so use the address of a broker's listener instead"
        }
        _ => "",
    }
}

impl CallError {
    /// Combines the errors of all brokers that were tried. A login that failed for the same reason
    /// is listed once.
    pub(crate) fn combine(all: Vec<Self>) -> Self {
        let mut reasons = HashSet::new();
        let mut errors = Vec::new();
        for error in all {
            let is_new = match &error {
                Self::Authentication { reason, .. } => reasons.insert(reason.clone()),
                _ => true,
            };
            if is_new {
                errors.push(error);
            }
        }
        match errors.len() {
            0 => Self::Connect(io::Error::other("cluster.bootstrap_servers is empty")),
            1 => errors.remove(0),
            _ => Self::Every(errors),
        }
    }

    /// Returns a stable label for logs and metrics.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Connect(_) => "connect",
            Self::Io { .. } => "io",
            Self::Closed { .. } => "closed",
            Self::Timeout { .. } => "timeout",
            Self::Malformed { .. } => "malformed",
            Self::Unsupported { .. } => "unsupported",
            Self::Authentication { .. } => "authentication",
            Self::Refused { .. } => "refused",
            Self::Every(errors) => errors.first().map_or("connect", Self::label),
        }
    }

    /// Returns whether the broker may have closed an idle connection, in which case a new
    /// connection may succeed.
    pub(crate) const fn may_be_stale(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Closed { .. })
    }

    /// Returns the server that ended the connection instead of answering Metadata, as a listener
    /// does before a login.
    pub(crate) fn closed_at_metadata(&self) -> Option<&HostPort> {
        match self {
            Self::Closed { peer, api, .. } | Self::Io { peer, api, .. } => {
                (*api == ApiKey::Metadata).then_some(peer)
            }
            _ => None,
        }
    }

    /// Returns the server that offered Metadata and then answered it late, or with an error.
    pub(crate) fn failed_at_metadata(&self) -> Option<&HostPort> {
        match self {
            Self::Timeout { peer, api, .. }
            | Self::Malformed { peer, api, .. }
            | Self::Refused { peer, api, .. } => (*api == ApiKey::Metadata).then_some(peer),
            _ => None,
        }
    }

    /// Returns whether the connection has failed, so that a new one may succeed.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Connect(_)
                | Self::Io { .. }
                | Self::Closed { .. }
                | Self::Timeout { .. }
                | Self::Every(_)
        )
    }

    /// Returns whether the response, or its declared length, exceeded the size limit.
    pub(crate) const fn is_too_long(&self) -> bool {
        matches!(
            self,
            Self::Malformed {
                what: Malformed {
                    reason: MalformedReason::TooLong,
                    ..
                },
                ..
            }
        )
    }
}
