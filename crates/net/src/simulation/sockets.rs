//! Replacements for Tokio's socket types. Each wraps either a kernel socket or a simulated socket.

#![allow(missing_docs, reason = "Tokio documents these methods")]

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Listener, Socket};

/// A replacement for [`tokio::net::TcpListener`].
#[derive(Debug)]
pub enum TcpListener {
    Kernel(tokio::net::TcpListener),
    Simulated(Box<dyn Listener>),
}

impl From<tokio::net::TcpListener> for TcpListener {
    fn from(listener: tokio::net::TcpListener) -> Self {
        Self::Kernel(listener)
    }
}

impl TcpListener {
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(listener) => listener.local_addr(),
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Kernel(listener) => {
                let (tcp, peer) = listener.accept().await?;
                Ok((tcp.into(), peer))
            }
            Self::Simulated(listener) => loop {
                let socket = poll_fn(|cx| listener.poll_accept(cx)).await;
                // Skip a connection that was reset while it was in the accept queue.
                if let Ok(peer) = socket.peer_addr() {
                    return Ok((TcpStream::Simulated(socket), peer));
                }
            },
        }
    }
}

/// A replacement for [`tokio::net::TcpStream`].
#[derive(Debug)]
pub enum TcpStream<K = tokio::net::TcpStream> {
    Kernel(K),
    Simulated(Box<dyn Socket>),
}

impl From<tokio::net::TcpStream> for TcpStream {
    fn from(tcp: tokio::net::TcpStream) -> Self {
        Self::Kernel(tcp)
    }
}

impl TcpStream {
    /// Returns the socket if it is simulated.
    pub(crate) fn simulated(&self) -> Option<&dyn Socket> {
        match self {
            Self::Kernel(_) => None,
            Self::Simulated(socket) => Some(socket.as_ref()),
        }
    }

    pub fn into_std(self) -> io::Result<TcpStream<std::net::TcpStream>> {
        match self {
            Self::Kernel(tcp) => tcp.into_std().map(TcpStream::Kernel),
            Self::Simulated(socket) => Ok(TcpStream::Simulated(socket)),
        }
    }

    pub fn from_std(tcp: TcpStream<std::net::TcpStream>) -> io::Result<Self> {
        match tcp {
            TcpStream::Kernel(tcp) => tokio::net::TcpStream::from_std(tcp).map(Self::Kernel),
            TcpStream::Simulated(socket) => Ok(Self::Simulated(socket)),
        }
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(tcp) => tcp.local_addr(),
            Self::Simulated(socket) => Ok(socket.local_addr()),
        }
    }

    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(tcp) => tcp.peer_addr(),
            Self::Simulated(socket) => socket.peer_addr(),
        }
    }

    pub(crate) fn set_nodelay(&self, is_enabled: bool) -> io::Result<()> {
        match self {
            Self::Kernel(tcp) => tcp.set_nodelay(is_enabled),
            Self::Simulated(_) => Ok(()),
        }
    }

    pub fn set_zero_linger(&self) -> io::Result<()> {
        match self {
            Self::Kernel(tcp) => tcp.set_zero_linger(),
            Self::Simulated(socket) => {
                socket.set_zero_linger();
                Ok(())
            }
        }
    }

    #[inline]
    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Kernel(tcp) => tcp.poll_read_ready(cx),
            Self::Simulated(socket) => socket.poll_read_ready(cx).map(Ok),
        }
    }

    pub(crate) async fn peek(&self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Kernel(tcp) => tcp.peek(buf).await,
            Self::Simulated(socket) => {
                let mut buf = ReadBuf::new(buf);
                poll_fn(|cx| socket.poll_peek(cx, &mut buf)).await?;
                Ok(buf.filled().len())
            }
        }
    }
}

/// Pins the wrapped socket and forwards a method call to it.
macro_rules! delegate {
    ($tcp:ident.$method:ident($($argument:expr),*)) => {
        match $tcp.get_mut() {
            TcpStream::Kernel(tcp) => Pin::new(tcp).$method($($argument),*),
            TcpStream::Simulated(socket) => Pin::new(socket).$method($($argument),*),
        }
    };
}

impl AsyncRead for TcpStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        delegate!(self.poll_read(cx, buf))
    }
}

impl AsyncWrite for TcpStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(cx, buf))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(cx, bufs))
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing, because a socket has no user-space buffer.
    #[inline]
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(cx))
    }
}
