//! The stream type that hides the difference between plain TCP and TLS.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{client, server};

use crate::loop_detection::OwnConnection;
#[cfg(target_os = "linux")]
use crate::pipe;
use crate::tcp;
use crate::tcp::TcpStream;
use crate::tls::read_ahead::ReadAhead;
use crate::tls::subject::subject;

/// A connection over plain TCP or TLS.
///
/// A read returns `Ok` without bytes at the end of the stream, whether or not the peer sent a TLS
/// `close_notify`. Many Kafka clients close without one, and Kafka's length prefixes reveal a
/// truncated stream anyway.
///
/// After a write, rustls may buffer bytes that the socket did not accept;
/// [`AsyncWrite::poll_flush`] sends them.
#[derive(Debug)]
pub enum Stream {
    /// Plain TCP. A connection to a broker carries its registration for loop detection.
    Plain(TcpStream, Option<OwnConnection>),
    /// TLS with the proxy as the client.
    Tls(Box<client::TlsStream<ReadAhead>>, OwnConnection),
    /// TLS with the proxy as the server.
    TlsServer(Box<server::TlsStream<ReadAhead>>),
}

impl Stream {
    /// Returns the underlying socket, for its addresses and options.
    #[inline]
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(tcp, _) => tcp,
            Self::Tls(tls, _) => tls.get_ref().0.tcp(),
            Self::TlsServer(tls) => tls.get_ref().0.tcp(),
        }
    }

    /// Returns the socket if the stream is plain TCP, so that its bytes can be moved directly.
    #[inline]
    pub const fn plain(&self) -> Option<&tokio::net::TcpStream> {
        match self {
            Self::Plain(tcp, _) => tcp::kernel(tcp),
            Self::Tls(..) | Self::TlsServer(_) => None,
        }
    }

    /// Polls whether a read may return data. A TLS stream is always reported as readable, because
    /// only a read can tell.
    #[inline]
    pub fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(tcp, _) => tcp.poll_read_ready(cx),
            Self::Tls(..) | Self::TlsServer(_) => Poll::Ready(Ok(())),
        }
    }

    /// Writes like [`AsyncWrite::poll_write`], and tells the kernel that more data follows
    /// immediately and may share a packet.
    #[inline]
    pub fn poll_write_more(&mut self, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        #[cfg(target_os = "linux")]
        if let Some(tcp) = self.plain() {
            return pipe::poll_send_more(tcp, cx, buf);
        }
        Pin::new(self).poll_write(cx, buf)
    }

    /// Returns the server name (SNI) from a client's TLS hello, or `None` if there is none.
    pub fn server_name(&self) -> Option<&str> {
        match self {
            Self::TlsServer(tls) => tls.get_ref().1.server_name(),
            Self::Plain(..) | Self::Tls(..) => None,
        }
    }

    /// Returns the subject of a client's certificate in the form that Kafka uses for principals. A
    /// client can present a certificate only if `listener.tls.client_ca_file` is set, and the
    /// handshake has then verified it.
    pub fn client_subject(&self) -> Option<String> {
        match self {
            Self::TlsServer(tls) => subject(tls.get_ref().1.peer_certificates()?.first()?),
            Self::Plain(..) | Self::Tls(..) => None,
        }
    }
}

/// Runs an expression with `$inner` bound to the pinned stream in use.
macro_rules! with_inner {
    ($stream:expr, $inner:ident => $body:expr) => {
        match $stream.get_mut() {
            Stream::Plain(tcp, _) => {
                let $inner = Pin::new(tcp);
                $body
            }
            Stream::Tls(tls, _) => {
                let $inner = Pin::new(tls.as_mut());
                $body
            }
            Stream::TlsServer(tls) => {
                let $inner = Pin::new(tls.as_mut());
                $body
            }
        }
    };
}

impl Stream {
    #[inline]
    fn poll_read_once(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(with_inner!(self, inner => inner.poll_read(cx, buf))) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        loop {
            let filled = buf.filled().len();
            let polled = Pin::new(&mut *this).poll_read_once(cx, buf);
            let has_read = buf.filled().len() > filled;
            let is_done = matches!(this, Self::Plain(..)) || buf.remaining() == 0;
            match polled {
                // TLS returns one record (16 KiB) at a time, so keep reading while more are
                // available.
                Poll::Ready(Ok(())) if has_read && !is_done => {}
                // Return the bytes read so far. The next poll reports any error.
                _ if filled > before => return Poll::Ready(Ok(())),
                polled => return polled,
            }
        }
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        with_inner!(self, inner => inner.poll_write(cx, buf))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with_inner!(self, inner => inner.poll_write_vectored(cx, bufs))
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_inner!(self, inner => inner.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_inner!(self, inner => inner.poll_shutdown(cx))
    }
}
