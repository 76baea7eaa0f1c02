//! Recognises the proxy's own addresses, both bound and advertised, so that it does not connect to
//! itself.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::types::{Advertise, Config, HostPort};

/// The addresses that a configuration listens on and advertises to clients.
#[derive(Debug, Clone)]
pub struct OwnAddresses {
    bind: SocketAddr,
    advertise: Advertise,
}

impl OwnAddresses {
    /// Collects the addresses of `config`.
    pub fn new(config: &Config) -> Self {
        Self {
            bind: config.listener.bind,
            advertise: config.listener.advertise.clone(),
        }
    }

    /// Returns the configuration key that makes `to` one of the proxy's own addresses, if any. Does
    /// no DNS lookup.
    pub fn key_of(&self, to: &HostPort) -> Option<&'static str> {
        if let Ok(ip) = to.host.parse() {
            return self.key_of_socket(SocketAddr::new(ip, to.port));
        }
        if to.host.eq_ignore_ascii_case("localhost") {
            let loopback = [IpAddr::from([127, 0, 0, 1]), Ipv6Addr::LOCALHOST.into()];
            let mut keys = loopback
                .into_iter()
                .filter_map(|ip| self.key_of_socket(SocketAddr::new(ip, to.port)));
            if let Some(key) = keys.next() {
                return Some(key);
            }
        }
        match &self.advertise {
            Advertise::NodePorts {
                host,
                node_ids,
                advertised_first,
                ..
            } => {
                let is_our_port = match *advertised_first {
                    Some(first) => to
                        .port
                        .checked_sub(first)
                        .is_some_and(|n| usize::from(n) < node_ids.len()),
                    None => self.port_key(to.port).is_some(),
                };
                (host.eq_ignore_ascii_case(&to.host) && is_our_port)
                    .then_some("listener.advertised_host")
            }
            Advertise::Sni {
                bootstrap,
                node,
                advertised_port,
            } => {
                let host = to.host.to_ascii_lowercase();
                let is_node = node
                    .to_ascii_lowercase()
                    .split_once("{node_id}")
                    .is_some_and(|(before, after)| {
                        host.strip_prefix(before)
                            .and_then(|rest| rest.strip_suffix(after))
                            .is_some_and(|id| id.parse::<u32>().is_ok())
                    });
                let is_ours = host.eq_ignore_ascii_case(bootstrap) || is_node;
                (is_ours && *advertised_port == to.port).then_some("listener.sni")
            }
        }
    }

    /// Like [`OwnAddresses::key_of`], for a resolved address.
    pub fn key_of_socket(&self, to: SocketAddr) -> Option<&'static str> {
        let key = self.port_key(to.port())?;
        let ip = to.ip().to_canonical();
        let bind = self.bind.ip().to_canonical();
        let is_ours = if bind.is_unspecified() {
            // `0.0.0.0` accepts only IPv4; `[::]` accepts both families.
            (bind.is_ipv6() || ip.is_ipv4()) && is_local(ip)
        } else {
            ip == bind || (ip.is_unspecified() && bind.is_loopback())
        };
        is_ours.then_some(key)
    }

    /// Returns the configuration key of the listener on `port`, if any.
    pub fn port_key(&self, port: u16) -> Option<&'static str> {
        if port == self.bind.port() {
            return Some("listener.bind");
        }
        match &self.advertise {
            Advertise::NodePorts {
                first, node_ids, ..
            } => {
                let n = usize::from(port.checked_sub(*first)?);
                (n < node_ids.len()).then_some("listener.node_ports")
            }
            Advertise::Sni { .. } => None,
        }
    }
}

/// Returns whether `ip` belongs to this machine. A UDP socket that is connected to a local address
/// gets that address as its source. No packet is sent.
fn is_local(ip: IpAddr) -> bool {
    if ip.is_loopback() || ip.is_unspecified() {
        return true;
    }
    let any: SocketAddr = match ip {
        IpAddr::V4(_) => ([0, 0, 0, 0], 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    UdpSocket::bind(any)
        .and_then(|socket| {
            socket.connect((ip, 9))?;
            socket.local_addr()
        })
        .is_ok_and(|from| from.ip() == ip)
}
