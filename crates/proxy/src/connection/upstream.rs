//! Connects a session to the broker that its client wants to talk to.
//!
//! Invariant: there is no connection to a broker before a byte has come that it is needed for, and never one from this
//! proxy to itself.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use sizegate_cluster::Cluster;
use sizegate_config::HostPort;
use sizegate_net::Stream;
use sizegate_protocol::wire::api::FrameHead;

use super::{Close, Session, bootstrap, splice};
use crate::Shared;
use crate::handshake::advertised::Route;

/// How long a broker is given to accept a connection, over all addresses tried.
const CONNECT: Duration = Duration::from_secs(15);

/// The broker's side.
pub(crate) struct Upstream {
    route: Route,
    connection: Connection,
    /// Where the connection leads, once it is open.
    address: Option<HostPort>,
}

enum Connection {
    /// No byte has come yet that it would be needed for.
    Unneeded,
    Connecting(Pin<Box<dyn Future<Output = io::Result<Connected>> + Send>>),
    Open(Stream),
}

/// A new connection to a broker, and what was exchanged while choosing it.
pub(crate) struct Connected {
    pub stream: Stream,
    pub address: HostPort,
    /// Bytes of the queued requests that are already sent.
    pub sent_bytes: usize,
    /// The first bytes of the response.
    pub received: Bytes,
}

impl Connected {
    /// Wraps a connection on which nothing was exchanged.
    pub(crate) const fn unused(stream: Stream, address: HostPort) -> Self {
        Self {
            stream,
            address,
            sent_bytes: 0,
            received: Bytes::new(),
        }
    }
}

impl Upstream {
    /// The broker that this route leads to.
    pub(crate) const fn new(route: Route) -> Self {
        Self {
            route,
            connection: Connection::Unneeded,
            address: None,
        }
    }

    /// The broker's id, where it is known to be a particular one.
    pub(crate) const fn node_id(&self) -> Option<i32> {
        self.route.node_id()
    }

    /// Returns whether every broker that this connection may lead to is known to require no login.
    pub(crate) fn serves_anonymous(&self, cluster: &Cluster) -> bool {
        let is_open = |address: &HostPort| cluster.serves_anonymous(address);
        match (&self.address, self.route) {
            (Some(address), _) => is_open(address),
            (None, Route::Node(node_id)) => {
                cluster.node_address(node_id).as_ref().is_some_and(is_open)
            }
            (None, Route::Bootstrap) => {
                matches!(cluster.bootstrap_candidates().as_slice(), [only] if is_open(only))
            }
        }
    }

    /// The connection, once it is open.
    pub(crate) const fn stream(&mut self) -> Option<&mut Stream> {
        match &mut self.connection {
            Connection::Open(stream) => Some(stream),
            Connection::Unneeded | Connection::Connecting(_) => None,
        }
    }

    /// Runs between this broker and the client may pass without being read.
    pub(crate) const fn may_pass(&self, client: &Stream) -> bool {
        match &self.connection {
            Connection::Open(stream) => splice::may_pass(stream, client),
            Connection::Unneeded | Connection::Connecting(_) => false,
        }
    }
}

impl Session {
    /// Opens the connection to the broker, or makes progress on that: the client has sent something.
    #[cold]
    pub(crate) fn poll_connect(&mut self, cx: &mut Context<'_>) -> Result<(), Close> {
        if let Connection::Unneeded = self.upstream.connection {
            // Its first byte came, and an upstream connection is known before it sends one.
            let own = self.shared.connector.own();
            let here = self.client.tcp().local_addr();
            if here.is_ok_and(|here| own.is_upstream(self.who.address, here)) {
                return Err(Close::Loop);
            }
            let greeting = self.to_upstream.front().and_then(bootstrap::greeting);
            let connecting = connect(Arc::clone(&self.shared), self.upstream.route, greeting);
            self.upstream.connection = Connection::Connecting(Box::pin(connecting));
        }
        if let Connection::Connecting(connecting) = &mut self.upstream.connection
            && let Poll::Ready(connected) = connecting.as_mut().poll(cx)
        {
            let connected = connected.map_err(Close::Unreachable)?;
            self.upstream.connection = Connection::Open(connected.stream);
            self.upstream.address = Some(connected.address);
            self.to_upstream.advance(connected.sent_bytes);
            self.receive(connected.received)
                .map_err(Close::MalformedResponse)?;
        }
        Ok(())
    }
}

/// Connects where the client wants to go. `greeting`: the client's first request, if it may be sent more than once.
async fn connect(
    shared: Arc<Shared>,
    route: Route,
    greeting: Option<(FrameHead, Bytes)>,
) -> io::Result<Connected> {
    let connecting = async {
        match route {
            Route::Bootstrap => bootstrap::connect(&shared, greeting).await,
            Route::Node(node_id) => connect_to_node(&shared, node_id).await,
        }
    };
    tokio::time::timeout(CONNECT, connecting)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .inspect_err(|_| shared.cluster.note_connect_failure())
}

async fn connect_to_node(shared: &Shared, node_id: i32) -> io::Result<Connected> {
    let address = match shared.cluster.node_address(node_id) {
        Some(address) => Some(address),
        None => shared.cluster.find_node(node_id).await,
    };
    let address = address.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::NotFound,
            format!("the cluster has no broker {node_id}"),
        )
    })?;
    let stream = shared.connector.connect(&address).await?;
    Ok(Connected::unused(stream, address))
}
