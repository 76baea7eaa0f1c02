//! Reports the service's state to systemd (`Type=notify`) by sending datagrams to `NOTIFY_SOCKET`,
//! as sd_notify(3) describes. The crate `sd-notify` blocks while the receiver's queue is full, and
//! cannot send to an abstract name.
//!
//! Invariant: sending never blocks, and a missing receiver is not an error.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The notification socket, if there is one.
#[derive(Debug, Default)]
pub(super) struct Notify(Option<(UnixDatagram, SocketAddr)>);

impl Notify {
    /// Opens the socket that `NOTIFY_SOCKET` names.
    pub(super) fn from_env() -> Self {
        let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
            return Self::default();
        };
        match open(&name) {
            Ok(socket) => Self(Some(socket)),
            Err(error) => {
                tracing::warn!(
                    %error,
                    socket = ?name,
                    "cannot open NOTIFY_SOCKET; systemd notifications are disabled"
                );
                Self::default()
            }
        }
    }

    /// Reports that clients are accepted. This does not depend on a reachable broker, because the
    /// proxy waits for Kafka itself.
    pub(super) fn ready(&self, status: &str) {
        self.send(&format!("READY=1\nSTATUS={}", one_line(status)));
    }

    /// Reports that a reload has started. [`Notify::ready`] reports its end.
    pub(super) fn reloading(&self) {
        self.send("RELOADING=1");
    }

    /// Reports that shutdown has started.
    pub(super) fn stopping(&self) {
        self.send("STOPPING=1\nSTATUS=draining in-flight requests");
    }

    fn send(&self, state: &str) {
        if let Some((socket, to)) = &self.0 {
            let sent = socket.send_to_addr(state.as_bytes(), to);
            if let Err(error) = sent {
                tracing::debug!(%error, "failed to notify systemd");
            }
        }
    }
}

/// Opens a socket for `name`, which is a path, or `@` followed by an abstract name.
fn open(name: &OsStr) -> std::io::Result<(UnixDatagram, SocketAddr)> {
    let to = match name.as_bytes().strip_prefix(b"@") {
        Some(rest) => abstract_address(rest)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, to))
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &[u8]) -> std::io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;

    SocketAddr::from_abstract_name(name)
}

/// Fails, because abstract socket names exist only on Linux.
#[cfg(not(target_os = "linux"))]
fn abstract_address(_name: &[u8]) -> std::io::Result<SocketAddr> {
    Err(std::io::ErrorKind::Unsupported.into())
}

/// Replaces line breaks, because systemd would read each line as a separate assignment.
fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}
