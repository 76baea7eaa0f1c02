//! The timeouts that several modules share.

use std::time::Duration;

/// The timeout of an on-demand lookup, including the connection: a busy broker takes seconds to
/// accept a first connection with SASL. A client that waits for the lookup allows its request 30 s
/// (`request.timeout.ms`).
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for finding a broker that responds.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout of one request. Listing a million partitions takes seconds.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The time that a broker has to accept a connection and answer a health check. Clients allow 10 s
/// (`socket.connection.setup.timeout.ms`).
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
