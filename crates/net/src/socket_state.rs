//! Reports the state of a socket that is not being read.

use futures_util::FutureExt as _;
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::{Stream, tcp};

impl Stream {
    /// Returns whether the peer's close or reset has been delivered, even if unread bytes precede
    /// it.
    pub fn has_peer_closed(&self) -> bool {
        #[cfg(feature = "simulation")]
        if let Some(socket) = self.tcp().simulated() {
            return socket.is_read_closed();
        }
        let ready =
            tcp::kernel(self.tcp()).and_then(|tcp| tcp.ready(Interest::READABLE).now_or_never());
        ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
    }

    /// Returns the bytes that have arrived and have not been read from the socket, or 0 if the
    /// system does not tell.
    pub fn unread_bytes(&self) -> usize {
        #[cfg(feature = "simulation")]
        if let Some(socket) = self.tcp().simulated() {
            return socket.unread_bytes();
        }
        tcp::kernel(self.tcp()).and_then(unread_bytes).unwrap_or(0)
    }

    /// Estimates the memory of the kernel's buffers. The send buffer counts only if
    /// `is_write_blocked`, which means it is full.
    pub fn socket_bytes(&self, is_write_blocked: bool) -> usize {
        #[cfg(feature = "simulation")]
        if let Some(socket) = self.tcp().simulated() {
            let unsent_bytes = is_write_blocked.then(|| socket.unsent_bytes());
            let received =
                received_bytes(Some(socket.unread_bytes()), socket.receive_buffer_bytes());
            return received.saturating_add(unsent_bytes.unwrap_or(0));
        }
        tcp::kernel(self.tcp()).map_or(0, |tcp| kernel_bytes(tcp, is_write_blocked))
    }

    /// Returns the bytes that a TLS stream has read from its socket, including those of an
    /// incomplete record. It is 0 for a plain stream, whose reader sees every byte at once.
    pub fn encrypted_bytes(&self) -> usize {
        match self {
            Self::Plain(..) => 0,
            Self::Tls(tls, _) => tls.get_ref().0.received_bytes(),
            Self::TlsServer(tls) => tls.get_ref().0.received_bytes(),
        }
    }
}

/// Returns the memory of a receive buffer. Linux charges the whole buffer of each packet, which can
/// be a page for 1,448 bytes.
#[cfg(any(target_os = "linux", feature = "simulation"))]
fn received_bytes(unread_bytes: Option<usize>, buffer_bytes: usize) -> usize {
    unread_bytes.map_or(buffer_bytes, |bytes| {
        bytes.saturating_mul(3).min(buffer_bytes)
    })
}

/// Returns the memory of a full send buffer. `limit_bytes` is `TCP_NOTSENT_LOWAT`, which gVisor
/// does not report.
#[cfg(target_os = "linux")]
fn unsent_bytes(limit_bytes: Option<u32>, buffer_bytes: usize) -> usize {
    /// The last write exceeds the limit on unsent data by half a segment on average.
    const OVERSHOOT_BYTES: usize = 32 * 1024;
    match limit_bytes {
        None | Some(0) => buffer_bytes,
        Some(bytes) => buffer_bytes.min((bytes as usize).saturating_add(OVERSHOOT_BYTES)),
    }
}

#[cfg(target_os = "linux")]
fn unread_bytes(tcp: &TcpStream) -> Option<usize> {
    usize::try_from(rustix::io::ioctl_fionread(tcp).ok()?).ok()
}

#[cfg(target_os = "linux")]
fn kernel_bytes(tcp: &TcpStream, is_write_blocked: bool) -> usize {
    let socket = socket2::SockRef::from(tcp);
    let received = match unread_bytes(tcp) {
        Some(0) => 0,
        unread => received_bytes(unread, socket.recv_buffer_size().unwrap_or(0)),
    };
    let unsent = is_write_blocked.then(|| {
        unsent_bytes(
            socket.tcp_notsent_lowat().ok(),
            socket.send_buffer_size().unwrap_or(0),
        )
    });
    received.saturating_add(unsent.unwrap_or(0))
}

#[cfg(not(target_os = "linux"))]
const fn unread_bytes(_: &TcpStream) -> Option<usize> {
    None
}

/// Only Linux has containers whose memory limit includes sockets.
#[cfg(not(target_os = "linux"))]
const fn kernel_bytes(_: &TcpStream, _: bool) -> usize {
    0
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
        let patience = std::time::Duration::from_mins(1);
        tokio::time::timeout(patience, closed).await.unwrap();
        assert_eq!(
            (stream.unread_bytes(), stream.socket_bytes(false)),
            (1_000, 3_000)
        );
    }

    #[test]
    fn a_receive_buffer_that_small_packets_have_filled_counts_as_a_whole() {
        // 104 packets of 1,448 bytes use 416 KiB if the kernel allocates a 4 KiB page for each.
        assert_eq!(received_bytes(Some(104 * 1448), 425_984), 425_984);
    }

    #[test]
    fn the_sizes_of_the_buffers_count_if_the_system_reports_nothing_else() {
        assert_eq!(received_bytes(None, 425_984), 425_984);
        assert_eq!(unsent_bytes(None, 1_048_576), 1_048_576);
        assert_eq!(unsent_bytes(Some(65_536), 1_048_576), 98_304);
    }
}
