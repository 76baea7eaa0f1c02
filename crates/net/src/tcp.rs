//! Selects the socket types: Tokio's, or with the `simulation` feature, wrappers that can also hold
//! an in-memory socket.

#[cfg(not(feature = "simulation"))]
pub use tokio::net::{TcpListener, TcpStream};

#[cfg(feature = "simulation")]
pub use crate::simulation::sockets::{TcpListener, TcpStream};

/// Returns the kernel's socket, for system calls that need a file descriptor. Only a simulated
/// socket has none.
#[inline]
pub(crate) const fn kernel(tcp: &TcpStream) -> Option<&tokio::net::TcpStream> {
    #[cfg(feature = "simulation")]
    let TcpStream::Kernel(tcp) = tcp else {
        return None;
    };
    Some(tcp)
}
