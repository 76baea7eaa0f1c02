//! Sets up plain or TLS streams on the connections that clients open.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use sizegate_config::{ProxyProtocol, ServerTls};
use sizegate_protocol::wire::api;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::deadline::timed_out;
use crate::keepalive;
use crate::proxy_protocol;
use crate::proxy_protocol::ProxyHeaderError;
use crate::stream::Stream;
use crate::tcp::TcpStream;
use crate::tls;
use crate::tls::TlsConfigError;
use crate::tls::errors::{TlsPeer, tls_reason};
use crate::tls::expiry::first_expires_at;
use crate::tls::read_ahead::ReadAhead;

/// The timeout for a PROXY protocol header or a TLS handshake, which bounds how long a silent peer
/// can hold a connection slot.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings for connections from clients. Clones are cheap, and [`Acceptor::reload`] applies to
/// all of them.
#[derive(Clone)]
pub struct Acceptor {
    tls: Option<Arc<ArcSwap<LoadedTls>>>,
    proxy_protocol: Option<Arc<ProxyProtocol>>,
}

/// The content of the PEM files.
struct LoadedTls {
    config: Arc<ServerConfig>,
    expires_at: Option<SystemTime>,
}

impl LoadedTls {
    fn read(tls: &ServerTls) -> Result<Self, TlsConfigError> {
        Ok(Self {
            config: tls::server(tls)?,
            expires_at: first_expires_at(&tls.identity.cert_file),
        })
    }
}

/// The reason why an accepted connection could not be set up.
#[derive(Debug)]
pub enum AcceptError {
    /// The client used no TLS on a TLS port. The value is its protocol: `kafka`, `http`,
    /// `proxy_protocol` or `unknown`.
    Plaintext(&'static str),
    /// The TLS handshake failed for this reason.
    Tls(String),
    /// The connection broke or timed out.
    Io(io::Error),
}

impl Acceptor {
    /// Creates an acceptor, reading the PEM files of `listener.tls`. Without that section, streams
    /// are plain TCP.
    pub fn new(tls: Option<&ServerTls>) -> Result<Self, TlsConfigError> {
        let tls = match tls {
            None => None,
            Some(tls) => Some(Arc::new(ArcSwap::from_pointee(LoadedTls::read(tls)?))),
        };
        Ok(Self {
            tls,
            proxy_protocol: None,
        })
    }

    /// Sets the networks from which a PROXY protocol header is accepted.
    #[must_use]
    pub fn with_proxy_protocol(mut self, settings: Option<ProxyProtocol>) -> Self {
        self.proxy_protocol = settings.map(Arc::new);
        self
    }

    /// Reloads the PEM files for future connections. On an error, the previous files stay in
    /// effect.
    pub fn reload(&self, tls: Option<&ServerTls>) -> Result<(), TlsConfigError> {
        if let (Some(config), Some(tls)) = (&self.tls, tls) {
            config.store(Arc::new(LoadedTls::read(tls)?));
        }
        Ok(())
    }

    /// Returns the expiry of the listener's own certificate, without the CAs in its file.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.tls.as_ref()?.load().expires_at
    }

    /// Consumes the PROXY protocol header of a trusted peer, if it sends one, and returns the
    /// client's address, if the header has one. Call this before [`Acceptor::accept`]. The header
    /// of any other peer stays unread, and is then refused as a foreign protocol.
    ///
    /// A peer may stay silent for as long as it could without this step: `idle_timeout`, or 10 s
    /// with TLS.
    pub async fn read_proxy_header(
        &self,
        tcp: &mut TcpStream,
        peer: SocketAddr,
        idle_timeout: Duration,
    ) -> Result<Option<SocketAddr>, ProxyHeaderError> {
        let settings = self.proxy_protocol.as_ref();
        if !settings.is_some_and(|settings| settings.trusts(peer.ip())) {
            return Ok(None);
        }
        keepalive::enable(tcp);
        let idle_timeout = self.tls.as_ref().map_or(idle_timeout, |_| ACCEPT_TIMEOUT);
        let is_required = settings.is_some_and(|settings| settings.is_required());
        proxy_protocol::read_source(tcp, idle_timeout, ACCEPT_TIMEOUT, is_required).await
    }

    /// Sets up an accepted connection and completes its TLS handshake, within 10 s.
    ///
    /// This waits for the peer, so await it in the connection's own task.
    pub async fn accept(&self, tcp: TcpStream) -> Result<Stream, AcceptError> {
        tcp.set_nodelay(true)?;
        keepalive::enable(&tcp);
        let Some(config) = &self.tls else {
            return Ok(Stream::Plain(tcp, None));
        };
        let acceptor = TlsAcceptor::from(Arc::clone(&config.load().config));
        let handshake = async {
            if let Some(protocol) = plaintext_protocol(&tcp).await? {
                return Err(AcceptError::Plaintext(protocol));
            }
            let stream = acceptor.accept(ReadAhead::new(tcp)).await?;
            Ok(Stream::TlsServer(Box::new(stream)))
        };
        timeout(ACCEPT_TIMEOUT, handshake)
            .await
            .unwrap_or_else(|_| Err(AcceptError::Io(timed_out())))
    }
}

impl From<io::Error> for AcceptError {
    fn from(error: io::Error) -> Self {
        match tls_reason(&error, TlsPeer::Client) {
            Some(reason) => Self::Tls(reason),
            None => Self::Io(error),
        }
    }
}

/// Returns the client's protocol if it is not TLS. Peeks at the first bytes without consuming them.
async fn plaintext_protocol(tcp: &TcpStream) -> io::Result<Option<&'static str>> {
    let mut first = [0; 4];
    let peeked = tcp.peek(&mut first).await?;
    Ok(match (peeked, first) {
        (0, _) => return Err(io::ErrorKind::UnexpectedEof.into()),
        // A handshake record.
        (_, [0x16, ..]) => None,
        // The length of a request below 16 MiB.
        (_, [0, ..]) => Some("kafka"),
        (4, first) => api::foreign_protocol(first).or(Some("unknown")),
        _ => Some("unknown"),
    })
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor")
            .field("tls", &self.tls.is_some())
            .field("proxy_protocol", &self.proxy_protocol)
            .finish()
    }
}
