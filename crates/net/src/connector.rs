//! Opens plain or TLS connections to brokers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwap;
use sizegate_config::{Cluster, Config, HostPort};
use tokio::time::{Instant, timeout, timeout_at};

use crate::deadline::{deadline_in, time_per_attempt, timed_out};
use crate::keepalive;
use crate::loop_detection::SelfConnectionGuard;
use crate::socket_buffers::{self, ReceiveBuffer};
use crate::stream::Stream;
use crate::tcp::TcpStream;
use crate::tls;
use crate::tls::errors::{CertificateNames, TlsPeer, explain_tls_error_with_key};
use crate::tls::read_ahead::ReadAhead;
use crate::tls::{BrokerTls, TlsConfigError};

/// The timeout for name resolution and TCP together. The Java client allows a broker 10 s
/// (`socket.connection.setup.timeout.ms`), and a client must see the proxy's failure before its own
/// timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout for the TLS handshake of a client's connection, which a broker delays when many
/// clients connect at once. Without a proxy, librdkafka waits 30 s, and the Java client's setup
/// timeout does not cover the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// A factory for connections to brokers. Clones are cheap, and [`Connector::reload`] applies to all
/// of them.
#[derive(Clone)]
pub struct Connector {
    tls: Option<Arc<ArcSwap<BrokerTls>>>,
    own: Arc<SelfConnectionGuard>,
    /// `cluster.broker_addresses`
    addresses: Arc<[(HostPort, HostPort)]>,
    /// The configuration key of the presented certificate, for error messages.
    certificate_key: &'static str,
    /// The words for a peer that is not a broker, for error messages.
    peer_certificate: Option<CertificateNames>,
    /// Whether `cluster.admin.tls` overrides more than the certificate, for error messages.
    has_overrides: bool,
    /// Each socket's receive buffer. `None` leaves it to the kernel.
    buffer: Option<ReceiveBuffer>,
}

impl Connector {
    /// Creates a connector, reading the PEM files of `cluster.tls`.
    pub fn new(cluster: &Cluster) -> Result<Self, TlsConfigError> {
        let tls = match &cluster.tls {
            None => None,
            Some(tls) => Some(Arc::new(ArcSwap::from_pointee(tls::client(tls)?))),
        };
        Ok(Self {
            tls,
            own: SelfConnectionGuard::new(None),
            addresses: cluster.broker_addresses.clone().into(),
            certificate_key: TlsPeer::Broker.certificate_key(),
            peer_certificate: None,
            has_overrides: false,
            buffer: None,
        })
    }

    /// Creates the connector for sizegate's own connections: those of the control plane and of
    /// commands. It presents the certificate of `cluster.admin.tls` if there is one, so it must
    /// never carry a client's traffic.
    pub fn for_control_plane(config: &Config) -> Result<Self, TlsConfigError> {
        tls::check_control_plane(config)?;
        let mut connector = Self::new(&config.control_plane())?;
        connector.has_overrides = config.admin_listener.tls.own().is_some();
        if config.admin_listener.tls.identity().is_some() || config.cluster.tls.is_none() {
            connector.certificate_key = "cluster.admin.tls.cert_file";
        }
        Ok(connector)
    }

    /// Reads the files of a connector made by [`Connector::for_control_plane`] again.
    pub fn reload_control_plane(&self, config: &Config) -> Result<(), TlsConfigError> {
        tls::check_control_plane(config)?;
        self.reload(&config.control_plane())
    }

    /// Makes the connector refuse the addresses that lead back to this proxy.
    pub fn with_own(self, own: Arc<SelfConnectionGuard>) -> Self {
        Self { own, ..self }
    }

    /// Bounds the buffers of the connector's sockets. `None` leaves their size to the kernel.
    /// `may_widen` prepares them for [`WideSlots`](crate::WideSlots).
    pub fn with_socket_buffer(self, bytes: Option<u64>, may_widen: bool) -> Self {
        Self {
            buffer: bytes.map(|bytes| ReceiveBuffer { bytes, may_widen }),
            ..self
        }
    }

    /// Words the errors about the certificate of a peer that is not a broker. `subject` names that
    /// certificate, `ca` the source of the trusted CAs, and `name_advice` the remedy for a
    /// certificate that is for another name.
    pub fn with_peer_certificate(
        self,
        subject: &'static str,
        ca: &'static str,
        name_advice: &'static str,
    ) -> Self {
        Self {
            peer_certificate: Some(CertificateNames {
                subject,
                ca,
                name_advice,
            }),
            ..self
        }
    }

    /// Returns the configuration key of the certificate that this connector presents.
    pub const fn certificate_key(&self) -> &'static str {
        self.certificate_key
    }

    /// Returns the record of this process's own addresses and connections.
    pub const fn own(&self) -> &Arc<SelfConnectionGuard> {
        &self.own
    }

    /// Returns the address at which a broker that advertises `advertised` is reached.
    pub fn reachable_address<'a>(&'a self, advertised: &'a HostPort) -> &'a HostPort {
        advertised.mapped_by(&self.addresses)
    }

    /// Reloads the PEM files for future connections. On an error, the previous files stay in
    /// effect.
    pub fn reload(&self, cluster: &Cluster) -> Result<(), TlsConfigError> {
        if let (Some(client), Some(tls)) = (&self.tls, &cluster.tls) {
            client.store(Arc::new(tls::client(tls)?));
        }
        Ok(())
    }

    /// Connects to a broker within 8 s, and completes the TLS handshake within another 30 s. Errors
    /// name the broker and the failed step.
    pub async fn connect(&self, to: &HostPort) -> io::Result<Stream> {
        if self.own.is_loop(to) {
            let text = "connections to it loop back to this sizegate through another proxy";
            return Err(with_context(to, "connect", io::Error::other(text)));
        }
        self.open(to, Some(HANDSHAKE_TIMEOUT)).await
    }

    /// Connects like [`Connector::connect`], even to an address that is known to loop back, in
    /// order to test whether it still does. The 8 s include the handshake, so that the control
    /// plane has time to try another broker.
    pub async fn connect_ignoring_loops(&self, to: &HostPort) -> io::Result<Stream> {
        self.open(to, None).await
    }

    /// Opens a connection. A handshake without a timeout of its own gets the remainder of
    /// [`CONNECT_TIMEOUT`].
    async fn open(&self, to: &HostPort, handshake_timeout: Option<Duration>) -> io::Result<Stream> {
        let deadline = deadline_in(CONNECT_TIMEOUT);
        let reachable = self.reachable_address(to);
        let tcp = connect_tcp(reachable, deadline, &self.own, self.buffer)
            .await
            .map_err(|error| {
                if reachable == to {
                    with_context(to, "connect", error)
                } else {
                    with_context(
                        to,
                        &format!("connect {reachable} (cluster.broker_addresses) for"),
                        error,
                    )
                }
            })?;
        let registration = self.own.opened(tcp.local_addr()?, tcp.peer_addr()?);
        let Some(tls) = &self.tls else {
            return Ok(Stream::Plain(tcp, Some(registration)));
        };
        let (connector, name) = tls
            .load()
            .for_host(&to.host)
            .map_err(|error| with_context(to, "TLS", io::Error::other(error)))?;
        let deadline = handshake_timeout.map_or(deadline, deadline_in);
        match timeout_at(deadline, connector.connect(name, ReadAhead::new(tcp))).await {
            Ok(Ok(stream)) => Ok(Stream::Tls(Box::new(stream), registration)),
            Ok(Err(error)) => {
                let mut error = match self.peer_certificate.and_then(|names| names.reason(&error)) {
                    Some(reason) => io::Error::new(error.kind(), reason),
                    None => explain_handshake_error(error, self.certificate_key),
                };
                if self.has_overrides {
                    let hint = "cluster.admin.tls overrides cluster.tls for this connection";
                    error = io::Error::new(error.kind(), format!("{error}; {hint}"));
                }
                Err(with_context(to, "TLS", error))
            }
            Err(_) => Err(with_context(to, "TLS", timed_out())),
        }
    }
}

/// Explains a failed handshake. A plaintext Kafka listener reads a TLS hello as a request of 369 MB
/// and closes the connection.
fn explain_handshake_error(error: io::Error, certificate_key: &str) -> io::Error {
    let error = explain_tls_error_with_key(error, TlsPeer::Broker, certificate_key);
    let kind = error.kind();
    match kind {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::new(
            kind,
            format!(
                "the broker closed the connection during the TLS handshake: is it the plaintext port? ({error})"
            ),
        ),
        _ => error,
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector")
            .field("tls", &self.tls.is_some())
            .finish()
    }
}

/// Tries each address of the host in turn, skipping the proxy's own. Each gets an equal share of
/// the remaining time, so that one dead address does not starve the next.
async fn connect_tcp(
    to: &HostPort,
    deadline: Instant,
    own: &SelfConnectionGuard,
    buffer: Option<ReceiveBuffer>,
) -> io::Result<TcpStream> {
    if let Some(key) = own.key_of(to) {
        return Err(own_address_error(key));
    }
    // A name is unknown while its pod is replaced, so callers treat a failed lookup like a host
    // that is down.
    let addresses: Vec<SocketAddr> = timeout_at(deadline, crate::lookup_host(&to.host, to.port))
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out"))?
        .map_err(|error| io::Error::new(io::ErrorKind::HostUnreachable, error))?;
    let mut last_error = io::Error::new(
        io::ErrorKind::HostUnreachable,
        "the host name resolves to no address",
    );
    for (address, untried) in addresses.iter().zip((1..=addresses.len()).rev()) {
        let share = time_per_attempt(deadline.saturating_duration_since(Instant::now()), untried);
        if let Some(key) = own.key_of_socket(*address) {
            last_error = own_address_error(key);
            continue;
        }
        match timeout(share, socket_buffers::connect(*address, buffer)).await {
            Ok(Ok(tcp)) => {
                tcp.set_nodelay(true)?;
                keepalive::enable(&tcp);
                return Ok(tcp);
            }
            Ok(Err(error)) => last_error = error,
            Err(_) => last_error = timed_out(),
        }
    }
    Err(last_error)
}

fn own_address_error(key: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::AddrInUse,
        format!("that is sizegate's own address ({key})"),
    )
}

fn with_context(to: &HostPort, step: &str, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{step} {to}: {error}"))
}
