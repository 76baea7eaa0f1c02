//! Accepts clients on the listening sockets and starts a session for each.
//!
//! The bootstrap address and every broker port are bound once, at startup, so a broker that joins
//! later uses the port reserved for its id or derived from it. Sessions are assigned to workers
//! round-robin.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sizegate_net::{AcceptError, ProxyHeaderError, TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::advertised::Route;
use crate::client::ClientInfo;
use crate::connection::{Session, close_report};
use crate::pipeline::Close;
use crate::shared::Shared;

/// Sockets that are bound but do not accept connections yet.
pub(crate) struct Listeners {
    sockets: Vec<(TcpListener, Route)>,
}

/// The resources that the listeners need to run sessions.
pub(crate) struct BoundSockets {
    /// The runtimes on which sessions run.
    pub workers: Vec<Handle>,
    /// The running sessions.
    pub sessions: TaskTracker,
    /// The token that stops the listeners and ends each session once its in-flight requests are
    /// answered.
    pub shutdown: CancellationToken,
    /// The maximum number of concurrent client connections.
    pub max_connections: usize,
}

impl Listeners {
    /// Binds the bootstrap address and every broker's port.
    ///
    /// # Errors
    /// Returns an error that names the first address that cannot be bound.
    pub(crate) async fn bind(bind: SocketAddr, shared: &Shared) -> io::Result<Self> {
        let buffer_bytes = shared.memory.socket_buffer_bytes;
        let mut sockets = vec![(
            listen(bind, buffer_bytes, "listener.bind")?,
            Route::Bootstrap,
        )];
        for (port, route) in shared.advertised.routes() {
            let address = SocketAddr::new(bind.ip(), port);
            let key = match route.node_id() {
                Some(node_id) => format!("listener.node_ports, broker {node_id}"),
                None => "listener.node_ports".to_owned(),
            };
            sockets.push((listen(address, buffer_bytes, &key)?, route));
        }
        Ok(Self { sockets })
    }

    /// Returns the bound addresses, starting with the bootstrap address.
    pub(super) fn local_addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets
            .iter()
            .map(|(socket, _)| socket.local_addr())
            .collect()
    }

    /// Accepts connections until shutdown, with one task per socket on the current runtime. Also
    /// starts the background tasks of the claim check and of the broker ports.
    pub(crate) fn serve(self, shared: &Arc<Shared>, bound: BoundSockets) -> Arc<BoundSockets> {
        super::claim_upkeep::start(shared);
        let state = Arc::clone(shared);
        let shutdown = bound.shutdown.clone();
        let follow = async move { state.advertised.follow_brokers().await };
        tokio::spawn(shutdown.run_until_cancelled_owned(follow));
        let bound = Arc::new(bound);
        let next = Arc::new(AtomicUsize::new(0));
        for (socket, route) in self.sockets {
            tokio::spawn(accept(
                socket,
                route,
                Arc::clone(shared),
                Arc::clone(&bound),
                Arc::clone(&next),
            ));
        }
        bound
    }
}

/// Binds `address`. The error names the address and its configuration key.
fn listen(address: SocketAddr, buffer_bytes: Option<u64>, key: &str) -> io::Result<TcpListener> {
    sizegate_net::listen(address, buffer_bytes).map_err(|error| {
        let text = format!("cannot listen on {address} ({key}): {error}");
        io::Error::new(error.kind(), text)
    })
}

async fn accept(
    socket: TcpListener,
    route: Route,
    shared: Arc<Shared>,
    bound: Arc<BoundSockets>,
    next: Arc<AtomicUsize>,
) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = bound.shutdown.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        match accepted {
            Ok((stream, address)) if bound.sessions.len() >= bound.max_connections => {
                drop(stream);
                shared.metrics.connection_opened();
                shared.metrics.connection_closed("too_many");
                shared.close_log.log_close(address, "", "too_many", "", || {
                    tracing::warn!(
                        client = %address,
                        max_connections = bound.max_connections,
                        "connection refused: reached listener.max_connections or the limit on open files"
                    );
                });
            }
            Ok((stream, address)) => {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let index = index.checked_rem(bound.workers.len());
                let Some(worker) = index.and_then(|index| bound.workers.get(index)) else {
                    return;
                };
                let session = run(
                    stream,
                    address,
                    route,
                    Arc::clone(&shared),
                    bound.shutdown.clone(),
                );
                #[cfg(test)]
                let session = crate::simulation::seam::until_threads_stop(session);
                worker.spawn(bound.sessions.track_future(session));
            }
            Err(error) => {
                // The process has probably run out of file descriptors, so wait for connections to
                // close.
                tracing::warn!(%error, "accepting a connection failed");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        }
    }
}

/// Serves one connection and reports why it closed.
async fn run(
    stream: TcpStream,
    address: SocketAddr,
    route: Route,
    shared: Arc<Shared>,
    shutdown: CancellationToken,
) {
    // The socket belongs to the runtime that accepted it; move it to the one that serves it.
    let mut stream = match stream.into_std().and_then(TcpStream::from_std) {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(
                client = %address,
                %error,
                "a connection could not be moved to its worker"
            );
            return;
        }
    };
    let mut open = close_report::OpenConnection::new(&shared, address);
    let mut client_info = ClientInfo {
        address,
        client_id: None,
        software: None,
        principal: None,
        revision: 0,
    };
    match client_address(&mut stream, address, &shared, &shutdown).await {
        Ok(address) => client_info.address = address,
        Err(close) => return open.close(&client_info, &close),
    }
    open.set_address(client_info.address);
    let (client_info, close) = serve(stream, client_info, route, &shared, shutdown).await;
    open.close(&client_info, &close);
}

/// Returns the address in the PROXY protocol header of a trusted peer, or else the peer's own.
async fn client_address(
    stream: &mut TcpStream,
    peer: SocketAddr,
    shared: &Shared,
    shutdown: &CancellationToken,
) -> Result<SocketAddr, Close> {
    let header = shared
        .acceptor
        .read_proxy_header(stream, peer, shared.idle_timeout);
    let source = tokio::select! {
        biased;
        source = header => source,
        () = shutdown.cancelled() => return Err(Close::Shutdown),
    };
    match source {
        Ok(source) => Ok(source.unwrap_or(peer)),
        Err(ProxyHeaderError::Silent) => Err(Close::Idle),
        Err(ProxyHeaderError::Io(error)) => Err(Close::Downstream(error)),
        Err(error) => Err(Close::ProxyHeader(error.to_string())),
    }
}

async fn serve(
    stream: TcpStream,
    mut client_info: ClientInfo,
    route: Route,
    shared: &Arc<Shared>,
    shutdown: CancellationToken,
) -> (ClientInfo, Close) {
    let client = match shared.acceptor.accept(stream).await {
        Ok(client) => client,
        Err(AcceptError::Plaintext(protocol)) => return (client_info, Close::Plaintext(protocol)),
        Err(AcceptError::Tls(reason)) => return (client_info, Close::NoTls(reason)),
        Err(AcceptError::Io(error)) => return (client_info, Close::Downstream(error)),
    };
    client_info.principal = client.client_subject().map(Arc::from);
    let port = route;
    let route = match route {
        Route::Node(_) => Some(route),
        // A port without a known broker is resolved again when the session connects.
        Route::Port(_) => Some(shared.advertised.resolve(route).map_or(route, Route::Node)),
        Route::Bootstrap => shared.advertised.route_by_name(client.server_name()),
    };
    let Some(route) = route else {
        let reason = match client.server_name() {
            Some(name) => format!("{name:?} does not match any name in listener.sni"),
            None => "the client sent no server name (SNI), which listener.sni requires: it must connect to a host name, not \
             to an IP address"
                .to_owned(),
        };
        return (client_info, Close::NoTls(reason));
    };
    Box::pin(Session::serve(
        Arc::clone(shared),
        client,
        client_info,
        port,
        route,
        shutdown,
    ))
    .await
}
