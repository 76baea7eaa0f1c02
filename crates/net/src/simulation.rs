//! The interface of an in-memory network, which tests use to run the proxy in simulated time.
//!
//! A thread that has called [`install`] opens all its sockets on that network. Other threads use
//! the kernel's sockets.

pub(crate) mod sockets;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

thread_local! {
    static NETWORK: RefCell<Option<Arc<dyn Network>>> = const { RefCell::new(None) };
}

/// Makes the current thread open its sockets on `network`.
pub fn install(network: Arc<dyn Network>) {
    NETWORK.set(Some(network));
}

/// Returns whether the current thread runs a simulation.
pub fn is_active() -> bool {
    NETWORK.with_borrow(Option::is_some)
}

pub(crate) fn network() -> Option<Arc<dyn Network>> {
    NETWORK.with_borrow(Clone::clone)
}

/// The size limits of a socket's buffers.
#[derive(Debug, Clone, Copy)]
pub struct BufferLimits {
    /// The size of the receive buffer (`SO_RCVBUF`).
    pub receive_bytes: u64,
    /// The limit on unsent data in the send buffer (`TCP_NOTSENT_LOWAT`).
    pub unsent_bytes: u64,
}

/// An in-memory network. A socket that is opened without `limits` has the network's default buffer
/// sizes.
pub trait Network: Send + Sync {
    /// Binds `address`.
    fn listen(
        &self,
        address: SocketAddr,
        limits: Option<BufferLimits>,
    ) -> io::Result<Box<dyn Listener>>;

    /// Connects to `address`.
    fn connect(
        &self,
        address: SocketAddr,
        limits: Option<BufferLimits>,
    ) -> BoxFuture<'static, io::Result<Box<dyn Socket>>>;
}

/// A listening socket of a [`Network`].
pub trait Listener: fmt::Debug + Send + Sync {
    /// Returns the bound address.
    fn local_addr(&self) -> SocketAddr;

    /// Polls for the next incoming connection.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Box<dyn Socket>>;
}

/// One end of a connection of a [`Network`].
pub trait Socket: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin {
    /// Returns the address of this end.
    fn local_addr(&self) -> SocketAddr;

    /// Returns the address of the other end. Fails after a reset, as `getpeername` does.
    fn peer_addr(&self) -> io::Result<SocketAddr>;

    /// Completes when a read would not block.
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<()>;

    /// Reads received bytes without consuming them.
    fn poll_peek(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    /// Completes when the peer's close or reset has been delivered, even if the receive buffer
    /// still holds unread bytes.
    fn poll_read_closed(&self, cx: &mut Context<'_>) -> Poll<()>;

    /// Returns whether the peer's close or reset has been delivered (`POLLRDHUP`).
    fn is_read_closed(&self) -> bool;

    /// Returns the number of bytes in the receive buffer (`FIONREAD`).
    fn unread_bytes(&self) -> usize;

    /// Returns the size of the receive buffer (`SO_RCVBUF`).
    fn receive_buffer_bytes(&self) -> usize;

    /// Returns the number of written bytes that the peer's host has not received (`SIOCOUTQ`).
    fn unsent_bytes(&self) -> usize;

    /// Changes the size that [`Socket::receive_buffer_bytes`] returns.
    fn set_receive_buffer_bytes(&self, bytes: usize);

    /// Returns the shortest round trip (`tcpi_min_rtt`).
    fn least_round_trip(&self) -> Duration;

    /// Sets `SO_LINGER` to zero, so that closing this socket resets the connection.
    fn set_zero_linger(&self);
}
