//! An in-memory network with listeners and connections. [`connection`] gives each connection the
//! behaviour of TCP.

mod buffer;
mod connection;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sizegate_net::simulation::{self, BufferLimits, Socket};
use tokio::sync::mpsc;

pub(super) use self::connection::{Connection, Endpoint, Exchange, Host, Path};
use super::time::{Clock, sleep};

/// The listeners, and the connections that may still hold bytes.
#[derive(Debug)]
pub(super) struct Network {
    clock: Clock,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    listeners: BTreeMap<SocketAddr, (Host, mpsc::UnboundedSender<Endpoint>)>,
    /// The addresses that currently fail to accept connections. If an address has several entries,
    /// the latest one applies.
    blocks: Vec<(SocketAddr, Block)>,
    connections: Vec<Connection>,
    opened: u32,
}

/// The way in which an address fails to accept connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Block {
    Refuse,
    Ignore,
}

impl Network {
    pub(super) fn new(clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            clock,
            state: Mutex::default(),
        })
    }

    /// Makes the proxy on the current thread open its sockets on this network, with this path to
    /// the brokers.
    pub(super) fn install(self: &Arc<Self>, path: Path) {
        simulation::install(Arc::new(ProxyHost(Arc::clone(self), path)));
    }

    pub(super) fn listen(&self, address: SocketAddr, host: Host) -> Listener {
        let (sender, queue) = mpsc::unbounded_channel();
        self.state.lock().listeners.insert(address, (host, sender));
        Listener {
            address,
            queue: Mutex::new(queue),
        }
    }

    pub(super) async fn connect(
        &self,
        host: Host,
        to: SocketAddr,
        path: Path,
    ) -> io::Result<Endpoint> {
        sleep(2 * path.delay_ms).await;
        // TCP retransmits an unanswered SYN.
        while self.block_of(to) == Some(Block::Ignore) {
            sleep(1000).await;
        }
        let is_refused = self.block_of(to).is_some();
        let mut state = self.state.lock();
        let listener = state.listeners.get(&to).cloned();
        let Some((server, queue)) = listener.filter(|(_, queue)| !is_refused && !queue.is_closed())
        else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        state.opened += 1;
        let [_, _, high, low] = state.opened.to_be_bytes();
        let from = SocketAddr::from(([10, 1, high, low], 50_000));
        let [connected, accepted] =
            Connection::open(self.clock, [(from, host), (to, server)], path);
        state.connections.push(connected.connection().clone());
        drop(queue.send(accepted));
        Ok(connected)
    }

    fn block_of(&self, address: SocketAddr) -> Option<Block> {
        let state = self.state.lock();
        let latest = state
            .blocks
            .iter()
            .rfind(|(blocked, _)| *blocked == address);
        latest.map(|(_, block)| *block)
    }

    /// Makes new connections to `address` fail for `duration_ms`.
    pub(super) async fn block(&self, address: SocketAddr, block: Block, duration_ms: u64) {
        self.state.lock().blocks.push((address, block));
        sleep(duration_ms).await;
        let blocks = &mut self.state.lock().blocks;
        let index = blocks.iter().position(|entry| *entry == (address, block));
        blocks.remove(index.unwrap());
    }

    /// Returns the connections that have an open socket or hold bytes.
    pub(super) fn connections(&self) -> Vec<Connection> {
        let connections = &mut self.state.lock().connections;
        connections.retain(|connection| !connection.is_finished());
        connections.clone()
    }
}

/// A listening socket. Dropping it closes the connections that were not accepted.
#[derive(Debug)]
pub(super) struct Listener {
    address: SocketAddr,
    queue: Mutex<mpsc::UnboundedReceiver<Endpoint>>,
}

impl Listener {
    fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Endpoint> {
        let next = self.queue.lock().poll_recv(cx);
        next.map(|endpoint| endpoint.expect("the address was bound twice"))
    }

    pub(super) async fn accept(&self) -> Endpoint {
        poll_fn(|cx| self.poll_next(cx)).await
    }
}

impl simulation::Listener for Listener {
    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Box<dyn Socket>> {
        self.poll_next(cx).map(|endpoint| Box::new(endpoint) as _)
    }
}

/// The network as the proxy sees it, and the path of the connections that it opens.
struct ProxyHost(Arc<Network>, Path);

impl simulation::Network for ProxyHost {
    fn listen(
        &self,
        address: SocketAddr,
        limits: Option<BufferLimits>,
    ) -> io::Result<Box<dyn simulation::Listener>> {
        Ok(Box::new(self.0.listen(address, Host::proxy(limits))))
    }

    fn connect(
        &self,
        address: SocketAddr,
        limits: Option<BufferLimits>,
    ) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let network = Arc::clone(&self.0);
        let path = self.1;
        Box::pin(async move {
            let endpoint = network.connect(Host::proxy(limits), address, path).await?;
            Ok(Box::new(endpoint) as _)
        })
    }
}
