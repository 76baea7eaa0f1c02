//! Makes byte streams to brokers and from clients: plain TCP, or TLS by rustls, behind one type.
//!
//! Invariant: whoever holds a [`Stream`] cannot tell TLS from plain TCP, but for one duty: TLS keeps bytes
//! that the socket did not take, so a writer ends every burst with a flush.

mod connector;
mod deadline;
mod expiry;
pub(crate) mod http;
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

pub use connector::{Acceptor, Connector, NotAccepted};
pub(crate) use deadline::{deadline_in, share};
pub(crate) use expiry::expires_at;
pub use own::Own;
pub(crate) use pipe::limit_pipes;
pub use pipe::{Pipe, lend as lend_pipe};
pub(crate) use race::race;
pub(crate) use reasons::explained_with_key;
pub use reasons::{Side, explained, tls_reason};
pub use stream::Stream;
pub use tls::TlsConfigError;
