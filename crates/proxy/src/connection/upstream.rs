//! Connects a session to the broker that its client has addressed.
//!
//! Invariant: a broker is connected only when there are bytes to send, and this proxy never connects to itself.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use bytes::Bytes;
use sizegate_cluster::Cluster;
use sizegate_config::HostPort;
use sizegate_net::Stream;
use sizegate_protocol::wire::api::FrameHead;

use super::bootstrap::{self, Connected};
use super::splice;
use super::write_queue::WriteQueue;
use crate::advertised::Route;
use crate::pipeline::{Close, Context};
use crate::shared::Shared;

/// The time allowed for connecting, across all addresses that are tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// A session's connection to a broker.
pub(super) struct Upstream {
    route: Route,
    connection: Connection,
    /// The broker's address, once the connection is open.
    address: Option<HostPort>,
    /// The response bytes that were read while choosing a broker.
    received: Bytes,
}

enum Connection {
    /// Nothing has been queued for the broker yet.
    NotStarted,
    Connecting(Pin<Box<dyn Future<Output = io::Result<Connected>> + Send>>),
    Open(Stream),
}

impl Upstream {
    pub(super) const fn new(route: Route) -> Self {
        Self {
            route,
            connection: Connection::NotStarted,
            address: None,
            received: Bytes::new(),
        }
    }

    /// Returns whether every broker that this connection may lead to is known to require no login.
    pub(super) fn serves_anonymous(&self, cluster: &Cluster) -> bool {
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

    /// Returns the socket once the connection is open.
    pub(super) const fn stream(&mut self) -> Option<&mut Stream> {
        match &mut self.connection {
            Connection::Open(stream) => Some(stream),
            Connection::NotStarted | Connection::Connecting(_) => None,
        }
    }

    /// Returns whether bytes can be spliced between this broker and the client.
    pub(super) const fn can_splice(&self, client: &Stream) -> bool {
        match &self.connection {
            Connection::Open(stream) => splice::can_splice(stream, client),
            Connection::NotStarted | Connection::Connecting(_) => false,
        }
    }

    /// Starts or continues connecting, because `queue` has bytes for the broker.
    #[cold]
    pub(super) fn poll_connect(
        &mut self,
        cx: &mut task::Context<'_>,
        client: &Stream,
        queue: &mut WriteQueue,
        ctx: &Context,
    ) -> Result<(), Close> {
        if let Connection::NotStarted = self.connection {
            // This proxy registers its own upstream connections before they send a byte, so a loop is detectable here.
            let own = ctx.shared.connector.own();
            let local = client.tcp().local_addr();
            if local.is_ok_and(|local| own.is_upstream(ctx.client.address, local)) {
                return Err(Close::Loop);
            }
            let greeting = queue.front().and_then(bootstrap::greeting);
            let connecting = connect(Arc::clone(&ctx.shared), self.route, greeting);
            self.connection = Connection::Connecting(Box::pin(connecting));
        }
        if let Connection::Connecting(connecting) = &mut self.connection
            && let Poll::Ready(connected) = connecting.as_mut().poll(cx)
        {
            let connected = connected.map_err(Close::Unreachable)?;
            self.connection = Connection::Open(connected.stream);
            self.address = Some(connected.address);
            self.received = connected.received;
            queue.advance(connected.sent_bytes);
        }
        Ok(())
    }

    /// Takes the first bytes of the response, if they were read while connecting.
    #[inline]
    pub(super) fn take_received(&mut self) -> Option<Bytes> {
        (!self.received.is_empty()).then(|| std::mem::take(&mut self.received))
    }
}

/// Connects to the route's broker. `greeting` is the client's first request, if it may be sent more than once.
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
    tokio::time::timeout(CONNECT_TIMEOUT, connecting)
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
