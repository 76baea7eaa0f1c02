//! A stand-in for a bootstrap name or a virtual address, which a test can point at another server.
//! As with DNS, only new connections follow the change.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};

use super::{lock, tcp};

/// A TCP relay whose target can be changed.
pub struct Name {
    address: SocketAddr,
    target: Arc<Mutex<Option<String>>>,
}

impl Name {
    /// Starts a relay that leads to `target`.
    pub fn of(target: &str) -> Self {
        let target = Arc::new(Mutex::new(Some(target.to_owned())));
        let current = Arc::clone(&target);
        let copy =
            |mut from: &TcpStream, mut to: &TcpStream| io::copy(&mut from, &mut to).map(drop);
        let address = tcp::listen(move |client| {
            let target = lock(&current).clone();
            target.map_or(Ok(()), |target| tcp::forward(client, target, copy, copy))
        });
        Self { address, target }
    }

    /// Returns the relay's address in the format of `bootstrap_servers`.
    pub fn bootstrap(&self) -> String {
        self.address.to_string()
    }

    /// Sends new connections to `target`.
    pub fn point_at(&self, target: &str) {
        *lock(&self.target) = Some(target.to_owned());
    }

    /// Closes new connections at once.
    pub fn remove(&self) {
        *lock(&self.target) = None;
    }
}
