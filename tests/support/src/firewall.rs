//! A TCP relay that stands in for a firewall in front of one broker listener.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::tcp;

#[derive(Default)]
struct State {
    server: OnceLock<String>,
    is_blocked: AtomicBool,
}

/// A running relay. Start it before the broker, because the broker must advertise the relay's
/// address.
pub struct Firewall {
    pub address: SocketAddr,
    state: Arc<State>,
}

impl Firewall {
    pub fn start() -> Self {
        let state = Arc::<State>::default();
        let shared = Arc::clone(&state);
        let address = tcp::listen(move |client| {
            let copy = |from: &TcpStream, to: &TcpStream| shared.copy(from, to);
            tcp::forward(client, shared.server.wait(), copy, copy)
        });
        Self { address, state }
    }

    /// Sets the address to which connections are forwarded.
    pub fn set_upstream(&self, server: String) {
        self.state.server.set(server).unwrap();
    }

    /// Blocks or unblocks traffic. While traffic is blocked, a connection is closed as soon as it
    /// carries data.
    pub fn set_blocked(&self, is_blocked: bool) {
        self.state.is_blocked.store(is_blocked, Ordering::Relaxed);
    }
}

impl State {
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let bytes = from.read(&mut buffer)?;
            if bytes == 0 || self.is_blocked.load(Ordering::Relaxed) {
                return Ok(());
            }
            to.write_all(&buffer[..bytes])?;
        }
    }
}
