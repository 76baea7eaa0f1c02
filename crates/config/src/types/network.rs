//! The validated `cluster` and `listener` sections: addresses and TLS.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

use super::Sasl;

/// The Kafka cluster behind the proxy.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    /// The bootstrap addresses, tried in order.
    pub bootstrap_servers: Vec<HostPort>,
    /// Pairs of an address that a broker advertises and the address to connect to instead.
    pub broker_addresses: Vec<(HostPort, HostPort)>,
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

impl HostPort {
    /// Returns the address to connect to, given the pairs of [`Cluster::broker_addresses`].
    pub fn mapped_by<'a>(&'a self, pairs: &'a [(Self, Self)]) -> &'a Self {
        let is_same =
            |known: &Self| known.port == self.port && known.host.eq_ignore_ascii_case(&self.host);
        pairs
            .iter()
            .find(|(known, _)| is_same(known))
            .map_or(self, |(_, reachable)| reachable)
    }
}

/// TLS settings for connections to brokers. All files are PEM.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClientTls {
    /// The trusted CAs; `None` means those of the platform.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and key, for brokers that request one.
    pub identity: Option<Identity>,
    /// The name to send and to verify instead of the broker's host name.
    pub server_name: Option<String>,
    /// The name to send in the TLS hello (SNI). It overrides `server_name`.
    pub sni_name: Option<String>,
    /// The name to verify in the broker's certificate. It overrides `server_name`.
    pub verify_name: Option<String>,
}

/// The keys of `cluster.admin` that set the control plane's connections apart from those of
/// clients.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AdminListener {
    /// The bootstrap addresses. If there are none, the control plane uses the same listener as
    /// clients.
    pub servers: Vec<HostPort>,
    /// `cluster.admin.tls`
    pub tls: TlsOverrides,
}

/// The way in which the control plane's TLS differs from that of clients' broker connections.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum TlsOverrides {
    /// The settings are those of `cluster.tls`.
    #[default]
    None,
    /// The control plane's listener is plaintext.
    Disabled,
    /// The control plane uses TLS. The settings that are unset here come from `cluster.tls`.
    Enabled(ClientTls),
}

impl TlsOverrides {
    /// Returns the settings that `cluster.admin.tls` itself contains.
    pub const fn own(&self) -> Option<&ClientTls> {
        match self {
            Self::Enabled(own) => Some(own),
            Self::None | Self::Disabled => None,
        }
    }

    /// Returns the certificate for the control plane and for commands, which is never presented for
    /// clients.
    pub fn identity(&self) -> Option<&Identity> {
        self.own()?.identity.as_ref()
    }

    /// Returns `base` with these overrides applied.
    pub(crate) fn apply(&self, base: Option<ClientTls>) -> Option<ClientTls> {
        let own = match self {
            Self::None => return base,
            Self::Disabled => return None,
            Self::Enabled(own) => own.clone(),
        };
        let mut base = base.unwrap_or_default();
        // `server_name` sets both names, so it also overrides the base's separate ones.
        if own.server_name.is_some() {
            base.sni_name = None;
            base.verify_name = None;
        }
        Some(ClientTls {
            ca_file: own.ca_file.or(base.ca_file),
            identity: own.identity.or(base.identity),
            server_name: own.server_name.or(base.server_name),
            sni_name: own.sni_name.or(base.sni_name),
            verify_name: own.verify_name.or(base.verify_name),
        })
    }
}

/// A certificate chain and its private key, PEM.
#[derive(Debug, Clone, PartialEq)]
pub struct Identity {
    /// Certificate chain.
    pub cert_file: PathBuf,
    /// Private key.
    pub key_file: PathBuf,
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
    /// The PROXY protocol's settings; `None` means that no header is accepted.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The limit of the frame gate: one whole request, without its 4-byte length prefix.
    pub frame_bytes: u32,
    /// The maximum number of concurrent client connections.
    pub max_connections: usize,
    /// The time without traffic after which a connection is closed.
    pub idle_timeout: Duration,
}

/// The settings of the PROXY protocol, with which a load balancer passes on a client's address.
#[derive(Debug, Clone, PartialEq)]
pub struct ProxyProtocol {
    pub(crate) trusted_networks: Vec<IpNet>,
    pub(crate) is_required: bool,
}

impl ProxyProtocol {
    /// Returns whether a trusted peer must send a header.
    pub const fn is_required(&self) -> bool {
        self.is_required
    }

    /// Returns whether a header from this peer is accepted.
    pub fn trusts(&self, peer: IpAddr) -> bool {
        // A listener on `[::]` sees IPv4 peers as mapped addresses.
        let peer = peer.to_canonical();
        self.trusted_networks
            .iter()
            .any(|network| network.contains(&peer))
    }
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
        /// Whether a broker's port is derived from its id (`node_ports.count`). The `node_ids` are
        /// then `0..count`, and a broker gets the port of its id modulo `count`.
        is_derived: bool,
        /// The port that clients receive instead of `first`, if it differs. The others follow in
        /// order, and the last is at most 65535.
        advertised_first: Option<u16>,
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
