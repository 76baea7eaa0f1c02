//! Grows a receive buffer beyond `net.core.rmem_max`, with Linux socket options that need no
//! privileges.

use std::os::fd::AsFd;
use std::time::Duration;

use nix::sys::socket::{getsockopt, setsockopt};
use socket2::{Domain, SockRef, Socket, Type};

use self::options::{BufferLock, LowWaterMark, TcpInfo, WindowClamp};

/// The bit of `SO_BUF_LOCK` that keeps the kernel from resizing the receive buffer.
const RECEIVE_LOCKED: i32 = 2;

#[allow(unreachable_pub, reason = "the macro declares them")]
mod options {
    use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};

    /// `SO_BUF_LOCK` in `asm-generic/socket.h`, since Linux 5.14.
    const SO_BUF_LOCK: i32 = 72;

    sockopt_impl!(BufferLock, SetOnly, libc::SOL_SOCKET, SO_BUF_LOCK, i32);
    sockopt_impl!(
        LowWaterMark,
        Both,
        libc::SOL_SOCKET,
        libc::SO_RCVLOWAT,
        usize
    );
    sockopt_impl!(
        WindowClamp,
        SetOnly,
        libc::IPPROTO_TCP,
        libc::TCP_WINDOW_CLAMP,
        usize
    );
    // The start of `struct tcp_info`, up to `tcpi_min_rtt`.
    sockopt_impl!(
        TcpInfo,
        GetOnly,
        libc::IPPROTO_TCP,
        libc::TCP_INFO,
        [u32; 38]
    );
}

/// Makes the handshake agree on the smallest window scale that allows for `max_bytes`. Returns
/// whether it has unlocked the receive buffer, which needs Linux 5.14.
///
/// The kernel rounds a window up to a multiple of its scale factor. With a larger scale, short
/// writes would overfill a narrow socket that is not being read, and the sender would wait seconds
/// to retransmit them. The clamp changes nothing if the maximum of `net.ipv4.tcp_rmem` gives the
/// same scale, as the 6 MiB of Linux 6.1 do.
pub(super) fn allow_widening(socket: &impl AsFd, max_bytes: usize) -> bool {
    setsockopt(socket, WindowClamp, &max_bytes).is_ok()
        && setsockopt(socket, BufferLock, &0).is_ok()
}

pub(super) fn least_round_trip(socket: &impl AsFd) -> Option<Duration> {
    // nix panics if the kernel's structure is shorter, as it is before Linux 4.6. `SO_COOKIE` was
    // added in 4.12, so reading it first rules out those kernels.
    SockRef::from(socket).cookie().ok()?;
    let [.., microseconds] = getsockopt(socket, TcpInfo).ok()?;
    (microseconds != u32::MAX).then(|| Duration::from_micros(microseconds.into()))
}

/// Grows the receive buffer towards `max_bytes`, and returns its maximum size. A failure may leave
/// it unlocked.
pub(super) fn widen(socket: &impl AsFd, max_bytes: usize) -> Option<usize> {
    let size = || SockRef::from(socket).recv_buffer_size().ok();
    let narrow_bytes = size()?;
    setsockopt(socket, BufferLock, &0).ok()?;
    // The kernel grows the buffer to fit the low-water mark plus the packets' overhead. A first,
    // small mark measures that overhead. The second mark aims slightly below the maximum, because
    // the kernel rounds.
    let probe_bytes = max_bytes / 8;
    let target_bytes = max_bytes.saturating_sub(max_bytes / 128);
    setsockopt(socket, LowWaterMark, &probe_bytes).ok()?;
    let mark_bytes =
        size().and_then(|bytes| probe_bytes.checked_mul(target_bytes)?.checked_div(bytes));
    let is_grown = mark_bytes.is_some_and(|bytes| setsockopt(socket, LowWaterMark, &bytes).is_ok());
    setsockopt(socket, LowWaterMark, &1).ok()?;
    // Locking the buffer halves the rate on Linux 6.12, so it is locked only if the kernel could
    // exceed the maximum.
    let ceiling_bytes = autotuning_ceiling_bytes().filter(|bytes| *bytes <= max_bytes);
    if ceiling_bytes.is_none() {
        setsockopt(socket, BufferLock, &RECEIVE_LOCKED).ok()?;
    }
    let bytes = size().filter(|bytes| is_grown && *bytes > narrow_bytes && *bytes <= max_bytes)?;
    Some(bytes.max(ceiling_bytes.unwrap_or(0)))
}

/// Returns the size up to which the kernel grows an unlocked receive buffer, which is the maximum
/// of `net.ipv4.tcp_rmem`.
///
/// The kernel caps a low-water mark at half of this size, so setting a huge mark reveals it. Unlike
/// reading `/proc`, that also works under systemd's `ProcSubset=pid`.
fn autotuning_ceiling_bytes() -> Option<usize> {
    let spare = Socket::new(Domain::IPV4, Type::STREAM, None).ok()?;
    setsockopt(&spare, LowWaterMark, &usize::try_from(i32::MAX).ok()?).ok()?;
    getsockopt(&spare, LowWaterMark).ok()?.checked_mul(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ceiling_is_the_maximum_of_tcp_rmem() {
        let sizes = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_rmem").unwrap();
        let max_bytes: usize = sizes.split_whitespace().nth(2).unwrap().parse().unwrap();
        assert_eq!(autotuning_ceiling_bytes(), Some(max_bytes & !1));
    }

    #[tokio::test]
    async fn the_window_scale_is_no_larger_than_a_wide_buffer_needs() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        allow_widening(&socket, 6 << 20);
        let stream = socket
            .connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        // The seventh byte of `tcp_info` has the peer's scale in its low bits, and the socket's own
        // in its high bits.
        let [_, word, ..] = getsockopt(&stream, TcpInfo).unwrap();
        let scale = word.to_ne_bytes()[2] >> 4;
        // 65,535 << 7 is the first that reaches 6 MiB.
        assert!((1..=7).contains(&scale), "{scale}");
    }
}
