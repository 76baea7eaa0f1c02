//! Turns on TCP keepalive, so that load balancers and NAT gateways keep idle connections and dead
//! peers are noticed.

use crate::tcp::TcpStream;

/// Enables keepalive. A connection works without it, so a failure is only logged.
#[cfg(target_os = "linux")]
pub(crate) fn enable(tcp: &TcpStream) {
    use std::time::Duration;

    use rustix::net::sockopt;

    /// Well below the 240 s after which Azure's load balancers drop an idle connection (AWS:
    /// 350 s).
    const IDLE: Duration = Duration::from_mins(1);
    /// With the system's default of nine probes, a dead peer is noticed after about three minutes.
    const INTERVAL: Duration = Duration::from_secs(15);

    let Some(tcp) = crate::tcp::kernel(tcp) else {
        return;
    };
    let enabled = sockopt::set_tcp_keepidle(tcp, IDLE)
        .and_then(|()| sockopt::set_tcp_keepintvl(tcp, INTERVAL))
        .and_then(|()| sockopt::set_socket_keepalive(tcp, true));
    if let Err(error) = enabled {
        tracing::debug!(%error, "TCP keepalive could not be enabled");
    }
}

/// Does nothing: keepalive is implemented for Linux only.
#[cfg(not(target_os = "linux"))]
pub(crate) fn enable(_: &TcpStream) {}
