//! Connects a command to the scripted brokers through in-memory pipes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use sizegate_net::simulation::{BufferLimits, Listener, Network, Socket};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};

use super::brokers::Brokers;

const PIPE_BYTES: usize = 256 << 10;
const ONLY_PROXY: &str = "only the proxy calls this";

pub(super) struct Pipes(pub Arc<Brokers>);

impl Network for Pipes {
    fn listen(&self, _: SocketAddr, _: Option<BufferLimits>) -> io::Result<Box<dyn Listener>> {
        unreachable!("{ONLY_PROXY}")
    }

    fn connect(
        &self,
        peer: SocketAddr,
        _: Option<BufferLimits>,
    ) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let (stream, served) = duplex(PIPE_BYTES);
        tokio::spawn(Arc::clone(&self.0).serve(peer, served));
        Box::pin(async move { Ok(Box::new(Pipe { stream, peer }) as _) })
    }
}

#[derive(Debug)]
struct Pipe {
    stream: DuplexStream,
    peer: SocketAddr,
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Socket for Pipe {
    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from(([10, 1, 0, 1], 50_000))
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }

    fn poll_read_ready(&self, _: &mut Context<'_>) -> Poll<()> {
        unreachable!("{ONLY_PROXY}")
    }

    fn poll_peek(&self, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        unreachable!("{ONLY_PROXY}")
    }

    fn poll_read_closed(&self, _: &mut Context<'_>) -> Poll<()> {
        unreachable!("{ONLY_PROXY}")
    }

    fn is_read_closed(&self) -> bool {
        unreachable!("{ONLY_PROXY}")
    }

    fn unread_bytes(&self) -> usize {
        unreachable!("{ONLY_PROXY}")
    }

    fn receive_buffer_bytes(&self) -> usize {
        unreachable!("{ONLY_PROXY}")
    }

    fn unsent_bytes(&self) -> usize {
        unreachable!("{ONLY_PROXY}")
    }

    fn set_receive_buffer_bytes(&self, _: usize) {
        unreachable!("{ONLY_PROXY}")
    }

    fn least_round_trip(&self) -> Duration {
        unreachable!("{ONLY_PROXY}")
    }

    fn set_zero_linger(&self) {
        unreachable!("{ONLY_PROXY}")
    }
}
