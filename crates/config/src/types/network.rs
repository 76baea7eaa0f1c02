//! The validated `cluster` and `listener` sections: addresses, TLS and SASL.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use sizegate_protocol::vocabulary::labelled;

/// The Kafka cluster behind the proxy.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    /// The bootstrap addresses, tried in order.
    pub bootstrap_servers: Vec<HostPort>,
    /// TLS towards the brokers; `None` means plaintext.
    pub tls: Option<ClientTls>,
    /// The credentials for the control plane's own connections.
    pub admin_sasl: Option<Sasl>,
    /// The interval at which the control plane reads topics and limits.
    pub refresh_interval: Duration,
}

/// A network address in Kafka's `host:port` form.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// Host name or address; IPv6 without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// TLS settings for connections to brokers. All files are PEM.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientTls {
    /// The trusted CAs; `None` means those of the platform.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and key, for brokers that request one.
    pub identity: Option<Identity>,
    /// The name to verify instead of the broker's host name.
    pub server_name: Option<String>,
}

/// TLS settings that replace those of [`ClientTls`] for the control plane and for commands, never for clients.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ControlPlaneTls {
    /// The control plane's own client certificate.
    pub identity: Identity,
}

/// A certificate chain and its private key, PEM.
#[derive(Debug, Clone, PartialEq)]
pub struct Identity {
    /// Certificate chain.
    pub cert_file: PathBuf,
    /// Private key.
    pub key_file: PathBuf,
}

/// SASL credentials of the control plane.
#[derive(Clone, PartialEq)]
pub struct Sasl {
    /// Mechanism.
    pub mechanism: SaslMechanism,
    /// User name.
    pub username: String,
    /// Password. `Debug` omits it.
    pub password: String,
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sasl")
            .field("mechanism", &self.mechanism)
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

labelled! {
    /// A SASL mechanism that the control plane supports.
    SaslMechanism {
        /// RFC 4616. Sends the password itself, so it is safe only over TLS.
        Plain = "PLAIN",
        /// RFC 5802 with SHA-256.
        ScramSha256 = "SCRAM-SHA-256",
        /// RFC 5802 with SHA-512.
        ScramSha512 = "SCRAM-SHA-512",
    }
}

/// The listener that clients connect to, and the addresses that it advertises.
#[derive(Debug, Clone, PartialEq)]
pub struct Listener {
    /// The clients' bootstrap address; its port is not 0.
    pub bind: SocketAddr,
    /// The scheme for advertising brokers to clients.
    pub advertise: Advertise,
    /// TLS towards clients; `None` means plaintext.
    pub tls: Option<ServerTls>,
    /// The limit of the frame gate: one whole request, without its 4-byte length prefix.
    pub frame_bytes: u32,
    /// The maximum number of concurrent client connections.
    pub max_connections: usize,
    /// The time without traffic after which a connection is closed.
    pub idle_timeout: Duration,
}

/// The scheme for advertising brokers to clients.
#[derive(Debug, Clone, PartialEq)]
pub enum Advertise {
    /// One port for each broker.
    NodePorts {
        /// The host that is advertised for every broker.
        host: String,
        /// The first node's port. The last node's port is at most 65535.
        first: u16,
        /// The node ids. The one at index `n` gets port `first + n`.
        node_ids: Vec<i32>,
    },
    /// One port for all brokers. The server name in the TLS ClientHello selects the broker.
    Sni {
        /// The clients' bootstrap host name.
        bootstrap: String,
        /// The template for a broker's host name, containing `{node_id}`.
        node: String,
        /// The port that is advertised to clients.
        advertised_port: u16,
    },
}

/// TLS settings of the listener. All files are PEM.
#[derive(Debug, Clone, PartialEq)]
pub struct ServerTls {
    /// The server certificate and key.
    pub identity: Identity,
    /// If set, clients must present a certificate issued by one of these CAs.
    pub client_ca_file: Option<PathBuf>,
}
