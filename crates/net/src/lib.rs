//! Makes byte streams to brokers and from clients: plain TCP, or TLS by rustls, behind one type.
//!
//! Invariant: whoever holds a [`Stream`] cannot tell TLS from plain TCP, but for one duty: TLS keeps bytes
//! that the socket did not take, so a writer ends every burst with a flush.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::string_slice,
        clippy::unreachable,
        clippy::todo,
        reason = "tests"
    )
)]

mod certificate_files;
mod connector;
mod deadline;
mod expiry;
pub mod http;
mod keepalive;
mod own;
mod pipe;
mod race;
mod read_ahead;
mod reasons;
mod stream;
#[cfg(test)]
mod tests;
mod tls;

pub use certificate_files::{certificate_expiries, expired_certificates};
pub use connector::{Acceptor, Connector, NotAccepted};
pub use deadline::{deadline_in, share};
pub use own::Own;
pub use pipe::{Pipe, lend as lend_pipe, limit_pipes};
pub use race::race;
pub use reasons::{Side, explained, explained_with_key, tls_reason};
pub use stream::Stream;
pub use tls::TlsConfigError;
