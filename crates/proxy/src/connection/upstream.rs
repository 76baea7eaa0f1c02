//! Connects a session to the broker that its client has addressed.
//!
//! If neither the cache nor the control plane has that broker's address, the session connects to a
//! bootstrap broker as a substitute. The client logs in there, and a probe fetches the broker list
//! before the client sees the result. The session continues if the substitute is the right broker,
//! and otherwise closes so that the client reconnects. A login is never replayed.
//!
//! Invariants: a broker is connected only when there are bytes to send, and this proxy never
//! connects to itself. A substitute receives only ApiVersions, SASL and the probe.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use bytes::Bytes;
use sizegate_cluster::ClusterSession;
use sizegate_config::HostPort;
use sizegate_net::{ReceiveWindow, Stream, deadline_in};
use sizegate_protocol::wire::api::FrameHead;

use super::bootstrap::{self, Connected};
use super::splice;
use super::write_queue::WriteQueue;
use crate::advertised::Route;
use crate::handshake::metadata::MetadataHead;
use crate::pipeline::{Close, Context};
use crate::shared::Shared;

/// The time allowed for connecting, across all addresses that are tried. It exceeds the connector's
/// own timeouts for TCP and TLS, so that it does not cut a slow handshake short.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(45);
/// The part of that time for an address that may be obsolete. It leaves time to try a substitute.
const DOUBTFUL_ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a broker that refuses connections, or whose name is unknown, is retried. The
/// client's connection is already accepted, so the client would come back without its own backoff.
/// The Java client allows a connection 10 s (`socket.connection.setup.timeout.ms`).
const RETRY_TIME: Duration = Duration::from_secs(8);
/// The range of the backoff, which equals that of Kafka's clients (`reconnect.backoff.ms` and
/// `reconnect.backoff.max.ms`).
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The age up to which a broker list is not fetched again after a failed connection.
const FRESH_LIST_AGE: Duration = Duration::from_secs(1);

/// A session's connection to a broker.
pub(super) struct Upstream {
    route: Route,
    connection: Connection,
    window: ReceiveWindow,
    session: ClusterSession,
    /// Whether the connection is known to lead to the route's broker, and to no substitute.
    is_committed: bool,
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
    pub(super) fn new(route: Route, shared: &Shared) -> Self {
        Self {
            route,
            connection: Connection::NotStarted,
            window: ReceiveWindow::default(),
            session: shared.cluster.open_session(route == Route::Bootstrap),
            is_committed: matches!(route, Route::Bootstrap),
            address: None,
            received: Bytes::new(),
        }
    }

    /// Fails if the replica has moved to another cluster. Call it before each write: a request or
    /// response may have been rewritten for the new cluster.
    #[inline]
    pub(super) fn check_cluster(&mut self) -> Result<(), Close> {
        if self.session.is_obsolete() {
            return Err(Close::WrongBroker);
        }
        Ok(())
    }

    /// Returns whether this connection is known to lead to the cluster that the replica serves.
    pub(super) fn is_verified(&self) -> bool {
        self.session.is_verified(self.address.is_some())
    }

    /// Returns whether the route's broker has changed its address since this connection was opened.
    pub(super) fn is_at_old_address(&self, shared: &Shared) -> bool {
        let node_id = shared.advertised.resolve(self.route);
        if !self.is_committed {
            return false;
        }
        let address = self.address.as_ref();
        node_id
            .zip(address)
            .is_some_and(|(id, at)| shared.cluster.has_node_left(id, at))
    }

    /// Learns the cluster and its brokers from a Metadata response, unless it belongs to another
    /// cluster.
    pub(super) fn learn(&mut self, head: MetadataHead, is_anonymous: bool) -> Result<(), Close> {
        let server = self.address.as_ref().ok_or(Close::WrongBroker)?;
        let learned = self
            .session
            .learn(server, head.cluster_id, head.brokers, is_anonymous);
        learned.map_err(|error| {
            tracing::debug!(%error, "a Metadata response is not forwarded");
            Close::WrongBroker
        })
    }

    /// Returns whether every broker that this connection may lead to is known to require no login.
    pub(super) fn serves_anonymous(&self, shared: &Shared) -> bool {
        let cluster = &shared.cluster;
        let is_open = |address: &HostPort| cluster.serves_anonymous(address);
        match (&self.address, self.route) {
            (Some(address), _) => is_open(address),
            (None, Route::Bootstrap) => {
                matches!(cluster.bootstrap_candidates().as_slice(), [only] if is_open(only))
            }
            (None, route) => address_of(route, shared).as_ref().is_some_and(is_open),
        }
    }

    /// Rules out a substitute, because a request for the route's own broker is about to be queued.
    /// Returns `false` if that takes a probe and [`Upstream::confirm_broker`].
    pub(super) fn commit_to_broker(&mut self, shared: &Shared) -> bool {
        if !self.is_committed && matches!(self.connection, Connection::NotStarted) {
            self.is_committed = address_of(self.route, shared).is_some();
        }
        self.is_committed
    }

    /// Checks, after a probe has fetched the broker list, that a substitute is in fact the route's
    /// broker.
    #[cold]
    pub(super) fn confirm_broker(&mut self, shared: &Shared) -> Result<(), Close> {
        if !self.is_committed {
            let address = address_of(self.route, shared)
                .ok_or_else(|| self.unreachable(no_such_broker(self.route, shared), shared))?;
            if self.address.as_ref() != Some(&address) {
                return Err(Close::AddressLearned);
            }
            self.session.on_connected(&address);
            self.is_committed = true;
        }
        Ok(())
    }

    fn unreachable(&self, error: io::Error, shared: &Shared) -> Close {
        let node_id = shared.advertised.resolve(self.route);
        Close::Unreachable {
            broker: node_id.map_or(self.route, Route::Node),
            error,
        }
    }

    /// Returns the id of the broker, if it is known.
    pub(super) fn node_id(&self, shared: &Shared) -> Option<i32> {
        match &self.address {
            Some(address) => shared.cluster.node_id_at(address),
            None => shared.advertised.resolve(self.route),
        }
    }

    /// Returns the broker's address once the connection is open.
    pub(super) const fn address(&self) -> Option<&HostPort> {
        self.address.as_ref()
    }

    /// Returns whether a broker has accepted the connection.
    pub(super) const fn is_open(&self) -> bool {
        matches!(self.connection, Connection::Open(_))
    }

    /// Returns the socket once the connection is open.
    pub(super) const fn stream(&mut self) -> Option<&mut Stream> {
        match &mut self.connection {
            Connection::Open(stream) => Some(stream),
            Connection::NotStarted | Connection::Connecting(_) => None,
        }
    }

    /// Gives the socket a wide receive buffer if a Fetch response of this size needs one.
    #[inline]
    pub(super) fn on_fetch_response(&mut self, frame_bytes: usize, shared: &Shared) {
        if let (Some(slots), Connection::Open(stream)) = (&shared.wide_slots, &self.connection) {
            slots.offer(&mut self.window, stream, frame_bytes);
        }
    }

    /// Returns the capacity of the socket's receive buffer, if it is a wide one.
    pub(super) const fn wide_bytes(&self) -> Option<usize> {
        self.window.wide_bytes()
    }

    /// Takes the socket of a session that has ended. Its wide slot stays taken until `self` is
    /// dropped.
    pub(super) fn take_stream(&mut self) -> Option<Stream> {
        match std::mem::replace(&mut self.connection, Connection::NotStarted) {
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
            // This proxy registers its own upstream connections before they send a byte, so a loop
            // is detectable here.
            let own = ctx.shared.connector.own();
            if let (Ok(peer), Ok(local)) = (client.tcp().peer_addr(), client.tcp().local_addr())
                && own.is_upstream(peer, local)
            {
                return Err(Close::Loop);
            }
            let greeting = queue.front().and_then(bootstrap::greeting);
            let connecting = connect(
                Arc::clone(&ctx.shared),
                self.route,
                greeting,
                !self.is_committed,
            );
            self.connection = Connection::Connecting(Box::pin(connecting));
        }
        if let Connection::Connecting(connecting) = &mut self.connection
            && let Poll::Ready(connected) = connecting.as_mut().poll(cx)
        {
            let connected = connected.map_err(|error| self.unreachable(error, &ctx.shared))?;
            if !connected.is_substitute {
                self.session.on_connected(&connected.address);
            }
            tracing::debug!(
                target: "sizegate::proxy::connected",
                client = %ctx.client.address,
                client_id = ctx.client.client_id_text(),
                node_id = ctx.shared.cluster.node_id_at(&connected.address),
                broker = %connected.address,
                "connected to a broker"
            );
            self.connection = Connection::Open(connected.stream);
            self.address = Some(connected.address);
            self.is_committed = !connected.is_substitute;
            self.received = connected.received;
            queue.advance(connected.sent_bytes);
        }
        Ok(())
    }

    /// Takes the first bytes of the response, if they were read while connecting.
    #[inline]
    pub(super) fn take_received(&mut self) -> Option<Bytes> {
        if self.received.is_empty() {
            return None;
        }
        Some(std::mem::take(&mut self.received))
    }
}

/// Connects to the route's broker, with retries. `greeting` is the client's first request, if it
/// may be sent more than once.
async fn connect(
    shared: Arc<Shared>,
    route: Route,
    greeting: Option<(FrameHead, Bytes)>,
    may_substitute: bool,
) -> io::Result<Connected> {
    let deadline = deadline_in(RETRY_TIME);
    let mut backoff = MIN_BACKOFF;
    loop {
        let attempt = connect_once(&shared, route, greeting.clone(), may_substitute);
        let error = match within(CONNECT_TIMEOUT, attempt).await {
            Ok(connected) => return Ok(connected),
            Err(error) => error,
        };
        shared.cluster.note_connect_failure();
        let is_transient = matches!(
            error.kind(),
            io::ErrorKind::ConnectionRefused
                | io::ErrorKind::HostUnreachable
                | io::ErrorKind::NetworkUnreachable
        );
        if !is_transient || deadline_in(backoff) > deadline {
            return Err(error);
        }
        tokio::time::sleep(backoff).await;
        backoff = backoff.saturating_mul(2).min(MAX_BACKOFF);
    }
}

async fn connect_once(
    shared: &Shared,
    route: Route,
    greeting: Option<(FrameHead, Bytes)>,
    may_substitute: bool,
) -> io::Result<Connected> {
    if route == Route::Bootstrap {
        return bootstrap::connect(shared, greeting).await;
    }
    if let Some(connected) = connect_to_node(shared, route, may_substitute).await? {
        return Ok(connected);
    }
    let connected = bootstrap::connect(shared, greeting).await?;
    Ok(Connected {
        is_substitute: true,
        ..connected
    })
}

/// Connects to the route's broker. Returns `None` if its address must be learned through a
/// substitute.
async fn connect_to_node(
    shared: &Shared,
    route: Route,
    may_substitute: bool,
) -> io::Result<Option<Connected>> {
    let cluster = &shared.cluster;
    let asks_control_plane = !cluster.learns_addresses_from_clients();
    let is_list_current =
        address_of(route, shared).is_none() && asks_control_plane && look_up(route, shared).await;
    let address = match address_of(route, shared) {
        Some(address) => address,
        None if may_substitute && !is_list_current => return Ok(None),
        None => return Err(no_such_broker(route, shared)),
    };
    // The broker may have moved, or another one may have taken over its port.
    let may_relearn =
        may_substitute && !asks_control_plane && !cluster.has_seen_brokers_within(FRESH_LIST_AGE);
    let timeout = if may_relearn {
        DOUBTFUL_ADDRESS_TIMEOUT
    } else {
        CONNECT_TIMEOUT
    };
    match within(timeout, shared.connector.connect(&address)).await {
        // The session hears only of changes after this point.
        Ok(_) if address_of(route, shared).is_some_and(|current| current != address) => {
            let text = format!("connect {address}: the broker has changed its address");
            Err(io::Error::new(io::ErrorKind::HostUnreachable, text))
        }
        Ok(stream) => Ok(Some(Connected::unused(stream, address))),
        Err(error) if may_relearn => {
            tracing::debug!(
                %error,
                "cannot connect to a broker; asking another one for its address"
            );
            Ok(None)
        }
        Err(error) => {
            let cluster = cluster.clone();
            crate::task::spawn(async move { cluster.refresh_nodes().await });
            Err(error)
        }
    }
}

/// Asks the control plane for the route's broker. Returns whether it has a current broker list.
async fn look_up(route: Route, shared: &Shared) -> bool {
    match route.node_id() {
        Some(node_id) => shared.cluster.look_up_node(node_id).await,
        None => shared.cluster.refresh_nodes().await,
    }
}

/// Returns the cached address of the route's broker.
fn address_of(route: Route, shared: &Shared) -> Option<HostPort> {
    let node_id = shared.advertised.resolve(route)?;
    shared.cluster.node_address(node_id)
}

fn no_such_broker(route: Route, shared: &Shared) -> io::Error {
    let text = shared.advertised.resolve(route).map_or_else(
        || "no broker uses this port".to_owned(),
        |node_id| format!("the cluster has no broker {node_id}"),
    );
    io::Error::new(io::ErrorKind::NotFound, text)
}

async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = tokio::time::timeout(timeout, work).await;
    result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
