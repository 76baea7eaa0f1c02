//! Opens sockets whose kernel memory is bounded, because a container's limit includes that memory.
//!
//! The bound is set before the TCP handshake, which fixes the largest window that a connection can
//! offer. An accepted socket inherits the bound of its listener.

#[cfg(target_os = "linux")]
mod linux;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpSocket;

#[cfg(feature = "simulation")]
use crate::simulation;
use crate::tcp::{TcpListener, TcpStream};

/// The smallest limit on unsent data. It exceeds every TCP segment, whose size is a 16-bit number.
///
/// After a write with `MSG_MORE`, Linux holds back a partial segment. If that segment alone could
/// reach the limit, the socket would neither send it nor accept more data until a timer fired
/// 200 ms later.
#[cfg(any(target_os = "linux", feature = "simulation"))]
const MIN_UNSENT_BYTES: u32 = 64 * 1024;

/// The maximum size of a widened receive buffer.
pub(crate) const MAX_WIDE_BYTES: usize = sizegate_config::WIDE_SOCKET_BYTES as usize;

/// The length of a listener's queue of connections. The kernel reduces it to `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// The bound on the receive buffer of a socket that connects.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReceiveBuffer {
    pub bytes: u64,
    /// Whether the handshake must allow for a later [`widen`].
    pub may_widen: bool,
}

/// Binds a listener whose connections have a receive buffer of `buffer_bytes`. `None` leaves the
/// size to the kernel.
pub fn listen(address: SocketAddr, buffer_bytes: Option<u64>) -> io::Result<TcpListener> {
    #[cfg(feature = "simulation")]
    if let Some(network) = simulation::network() {
        let listener = network.listen(address, buffer_bytes.map(simulated_limits));
        return listener.map(TcpListener::Simulated);
    }
    let socket = open(address, buffer_bytes)?;
    #[cfg(unix)]
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let listener = socket.listen(BACKLOG);
    #[cfg(feature = "simulation")]
    let listener = listener.map(TcpListener::from);
    listener
}

/// Connects with a bounded receive buffer. `None` leaves its size to the kernel.
pub(crate) async fn connect(
    address: SocketAddr,
    buffer: Option<ReceiveBuffer>,
) -> io::Result<TcpStream> {
    let buffer_bytes = buffer.map(|buffer| buffer.bytes);
    #[cfg(feature = "simulation")]
    if let Some(network) = simulation::network() {
        let connecting = network.connect(address, buffer_bytes.map(simulated_limits));
        return connecting.await.map(TcpStream::Simulated);
    }
    let socket = open(address, buffer_bytes)?;
    let is_unlocked = if buffer.is_some_and(|buffer| buffer.may_widen) {
        linux::allow_widening(&socket, MAX_WIDE_BYTES)
    } else {
        false
    };
    let stream = socket.connect(address).await?;
    if is_unlocked && let Some(buffer) = buffer {
        limit(&SockRef::from(&stream), buffer.bytes);
    }
    #[cfg(feature = "simulation")]
    let stream = TcpStream::from(stream);
    Ok(stream)
}

/// Returns the shortest round trip that a connection has measured, if the system reports it.
pub(crate) fn least_round_trip(tcp: &TcpStream) -> Option<Duration> {
    #[cfg(feature = "simulation")]
    if let Some(socket) = tcp.simulated() {
        return Some(socket.least_round_trip());
    }
    linux::least_round_trip(crate::tcp::kernel(tcp)?)
}

/// Grows a receive buffer of `narrow_bytes` so that it holds at most `max_bytes`. Returns its new
/// maximum size, or `None` if it stays narrow.
pub(crate) fn widen(tcp: &TcpStream, narrow_bytes: u64, max_bytes: usize) -> Option<usize> {
    #[cfg(feature = "simulation")]
    if let Some(socket) = tcp.simulated() {
        socket.set_receive_buffer_bytes(max_bytes);
        return Some(max_bytes);
    }
    let tcp = crate::tcp::kernel(tcp)?;
    let widened = linux::widen(tcp, max_bytes);
    if widened.is_none() {
        limit(&SockRef::from(tcp), narrow_bytes);
    }
    widened
}

/// Only Linux has containers whose memory limit includes sockets, so no other system needs to widen
/// one.
#[cfg(not(target_os = "linux"))]
mod linux {
    pub(super) const fn allow_widening<T>(_: &T, _: usize) -> bool {
        false
    }

    pub(super) const fn least_round_trip<T>(_: &T) -> Option<std::time::Duration> {
        None
    }

    pub(super) const fn widen<T>(_: &T, _: usize) -> Option<usize> {
        None
    }
}

/// Returns the size that the kernel grants for a receive buffer of `bytes`, if it is smaller.
pub fn capped_buffer_bytes(bytes: u64) -> Option<u64> {
    let socket = open(SocketAddr::from(([127, 0, 0, 1], 0)), Some(bytes)).ok()?;
    // Linux doubles the size to cover its own bookkeeping, and reports the doubled value.
    let factor = if cfg!(target_os = "linux") { 2 } else { 1 };
    let granted_bytes = u64::from(socket.recv_buffer_size().ok()?).checked_div(factor)?;
    (granted_bytes < bytes).then_some(granted_bytes)
}

fn open(address: SocketAddr, buffer_bytes: Option<u64>) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(bytes) = buffer_bytes {
        limit(&SockRef::from(&socket), bytes);
    }
    Ok(socket)
}

/// Limits the receive buffer to `bytes`, for which Linux holds up to twice as much, and unsent data
/// to a quarter of `bytes` or [`MIN_UNSENT_BYTES`]. A connection works without these limits, so a
/// failure is only logged.
pub(crate) fn limit(socket: &SockRef<'_>, bytes: u64) {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    let limited = socket.set_recv_buffer_size(bytes as usize);
    #[cfg(target_os = "linux")]
    let limited = limited.and_then(|()| socket.set_tcp_notsent_lowat(max_unsent_bytes(bytes)));
    if let Err(error) = limited {
        tracing::debug!(%error, "the socket's buffers could not be limited");
    }
}

#[cfg(any(target_os = "linux", feature = "simulation"))]
fn max_unsent_bytes(buffer_bytes: u32) -> u32 {
    (buffer_bytes / 4).max(MIN_UNSENT_BYTES)
}

#[cfg(feature = "simulation")]
fn simulated_limits(bytes: u64) -> simulation::BufferLimits {
    simulation::BufferLimits {
        receive_bytes: bytes,
        unsent_bytes: max_unsent_bytes(u32::try_from(bytes).unwrap_or(u32::MAX)).into(),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_ends_are_bounded_when_the_handshake_completes() {
        for (bytes, may_widen) in [
            (64 * 1024, false),
            (100_000, true),
            (200 * 1024, false),
            (200 * 1024, true),
        ] {
            let listener = listen(([127, 0, 0, 1], 0).into(), Some(bytes)).unwrap();
            let connected = connect(
                listener.local_addr().unwrap(),
                Some(ReceiveBuffer { bytes, may_widen }),
            )
            .await;
            let (accepted, _) = listener.accept().await.unwrap();
            for stream in [connected.unwrap(), accepted] {
                let socket = SockRef::from(crate::tcp::kernel(&stream).unwrap());
                assert_eq!(socket.recv_buffer_size().unwrap() as u64, 2 * bytes);
                let unsent_bytes = socket.tcp_notsent_lowat().unwrap();
                assert!((65_536..=100_000).contains(&unsent_bytes), "{unsent_bytes}");
            }
        }
    }

    #[tokio::test]
    async fn a_socket_is_widened_within_its_maximum_or_stays_narrow() {
        let bytes = 100_000;
        let max_bytes = 6 << 20;
        let listener = listen(([127, 0, 0, 1], 0).into(), None).unwrap();
        let buffer = ReceiveBuffer {
            bytes,
            may_widen: true,
        };
        let stream = connect(listener.local_addr().unwrap(), Some(buffer))
            .await
            .unwrap();
        let size = || {
            SockRef::from(crate::tcp::kernel(&stream).unwrap())
                .recv_buffer_size()
                .unwrap()
        };
        assert!(least_round_trip(&stream).unwrap() < Duration::from_secs(1));
        assert_eq!((widen(&stream, bytes, 150_000), size()), (None, 200_000));
        // Linux has the option from 5.14 on.
        let has_option = linux::allow_widening(&TcpSocket::new_v4().unwrap(), max_bytes);
        let widened = widen(&stream, bytes, max_bytes);
        assert_eq!(
            (widened.is_some(), size() > 2_000_000),
            (has_option, has_option)
        );
        assert!((size()..=max_bytes).contains(&widened.unwrap_or(200_000)));
    }

    #[test]
    fn a_size_above_the_kernels_maximum_is_reported() {
        let max = std::fs::read_to_string("/proc/sys/net/core/rmem_max").unwrap();
        let max: u64 = max.trim().parse().unwrap();
        assert_eq!(capped_buffer_bytes(max - 1), None);
        assert_eq!(capped_buffer_bytes(max), None);
        assert_eq!(capped_buffer_bytes(max + 1), Some(max));
    }
}
