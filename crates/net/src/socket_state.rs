//! Reports the state of a socket that is not being read.

use futures_util::FutureExt as _;
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::{Stream, tcp};

impl Stream {
    /// Returns whether the peer's close or reset has been delivered, even if unread bytes precede it.
    pub fn has_peer_closed(&self) -> bool {
        #[cfg(feature = "simulation")]
        if let Some(socket) = self.tcp().simulated() {
            return socket.is_read_closed();
        }
        let ready =
            tcp::kernel(self.tcp()).and_then(|tcp| tcp.ready(Interest::READABLE).now_or_never());
        ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
    }

    /// Estimates the bytes in the kernel's buffers. The send buffer counts only if `is_write_blocked`, which means it is full.
    pub fn socket_bytes(&self, is_write_blocked: bool) -> usize {
        #[cfg(feature = "simulation")]
        if let Some(socket) = self.tcp().simulated() {
            let unsent_bytes = is_write_blocked.then(|| socket.unsent_bytes());
            return (socket.unread_bytes()).saturating_add(unsent_bytes.unwrap_or(0));
        }
        let bytes = tcp::kernel(self.tcp()).and_then(|tcp| kernel_bytes(tcp, is_write_blocked));
        bytes.unwrap_or(0)
    }

    /// Returns the bytes that a TLS stream has read from its socket, including those of an incomplete record. It is 0 for a
    /// plain stream, whose reader sees every byte at once.
    pub fn encrypted_bytes(&self) -> usize {
        match self {
            Self::Plain(..) => 0,
            Self::Tls(tls, _) => tls.get_ref().0.received_bytes(),
            Self::TlsServer(tls) => tls.get_ref().0.received_bytes(),
        }
    }
}

#[cfg(target_os = "linux")]
fn kernel_bytes(tcp: &TcpStream, is_write_blocked: bool) -> Option<usize> {
    /// The last write exceeds the limit on unsent data by half a segment on average.
    const OVERSHOOT_BYTES: usize = 32 * 1024;
    let unread_bytes = usize::try_from(rustix::io::ioctl_fionread(tcp).ok()?).ok()?;
    if !is_write_blocked {
        return Some(unread_bytes);
    }
    let socket = socket2::SockRef::from(tcp);
    let buffer_bytes = socket.send_buffer_size().ok()?;
    let unsent_bytes = match socket.tcp_notsent_lowat().ok()? as usize {
        0 => buffer_bytes,
        limit_bytes => buffer_bytes.min(limit_bytes.saturating_add(OVERSHOOT_BYTES)),
    };
    Some(unread_bytes.saturating_add(unsent_bytes))
}

/// Only Linux has containers whose memory limit includes sockets.
#[cfg(not(target_os = "linux"))]
const fn kernel_bytes(_: &TcpStream, _: bool) -> Option<usize> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_close_is_noticed_behind_unread_bytes() {
        let listener = crate::listen(([127, 0, 0, 1], 0).into(), None).unwrap();
        let address = listener.local_addr().unwrap();
        let mut peer = TcpStream::connect(address).await.unwrap();
        let stream = Stream::Plain(listener.accept().await.unwrap().0, None);
        peer.write_all(&[0; 1_000]).await.unwrap();
        let readable = std::future::poll_fn(|cx| stream.poll_readable(cx));
        readable.await.unwrap();
        assert!(!stream.has_peer_closed());
        drop(peer);
        let closed = async {
            while !stream.has_peer_closed() {
                tokio::task::yield_now().await;
            }
        };
        let patience = std::time::Duration::from_secs(60);
        tokio::time::timeout(patience, closed).await.unwrap();
        assert_eq!(stream.socket_bytes(false), 1_000);
    }
}
