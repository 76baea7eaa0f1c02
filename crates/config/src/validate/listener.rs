//! Validates the `listener` section and applies its defaults.

use std::net::SocketAddr;

use super::{credentials, number};
use crate::mistakes::{Report, child_path};
use crate::raw::scalars::{Count, HostName, Interval, Size};
use crate::raw::{Field, RawListener, RawNodePorts, RawProxyProtocol, RawSni};
use crate::types::{Advertise, Listener, ProxyProtocol, defaults};

pub(super) fn section(raw: RawListener, report: &mut Report) -> Listener {
    let bind = raw.bind.or(defaults::BIND);
    if !raw.node_ports.is_absent() && !raw.sni.is_absent() {
        report.add(
            "listener.sni",
            "cannot be combined with `node_ports`: write one of the two (sni: one port for all brokers, selected by \
             host name; node_ports: one port per broker)",
        );
    } else if !raw.sni.is_absent() && !raw.advertised_host.is_absent() {
        report.add(
            "listener.advertised_host",
            "has no effect with `sni`, which advertises `sni.bootstrap` and `sni.node` to clients: remove it",
        );
    }
    if !raw.sni.is_absent() && raw.tls.is_absent() {
        report.contradiction(
            &["listener.sni", "listener.tls"],
            "needs `listener.tls`: the broker is selected by the server name in the client's TLS hello",
        );
    }
    let advertised_host = raw
        .advertised_host
        .or(HostName(defaults::ADVERTISED_HOST.to_owned()))
        .0;
    let sni = raw.sni.valid().and_then(|raw| sni(raw, bind, report));
    let node_ports = raw.node_ports.section();
    Listener {
        bind,
        advertise: sni
            .unwrap_or_else(|| self::node_ports(node_ports, advertised_host, bind, report)),
        tls: raw
            .tls
            .valid()
            .and_then(|tls| credentials::server_tls(tls, report)),
        proxy_protocol: raw
            .proxy_protocol
            .valid()
            .map(|raw| proxy_protocol(raw, report)),
        frame_bytes: u32::try_from(raw.frame_bytes.or(Size(defaults::FRAME_BYTES)).0)
            .unwrap_or(u32::MAX),
        max_connections: number(raw.max_connections.or(Count(defaults::MAX_CONNECTIONS))),
        idle_timeout: raw.idle_timeout.or(Interval(defaults::IDLE_TIMEOUT)).0,
    }
}

fn node_ports(raw: RawNodePorts, host: String, bind: SocketAddr, report: &mut Report) -> Advertise {
    const IDS: &str = "listener.node_ports.node_ids";
    let first = port(
        raw.first
            .or(Count(u64::from(bind.port().saturating_add(1)))),
    );
    let is_derived = !raw.count.is_absent();
    let mut node_ids: Vec<i32> = Vec::new();
    if is_derived && !raw.node_ids.is_absent() {
        report.add(
            "listener.node_ports.count",
            "cannot be combined with `node_ids`: write one of the two (count: any broker id gets a port; node_ids: \
             only the listed ids do)",
        );
    } else if let Some(count) = raw.count.value() {
        node_ids.extend((0..).take(number(count)));
    } else if raw.node_ids.is_absent() {
        node_ids.extend(0..=9);
    } else if matches!(&raw.node_ids, Field::Valid(ranges) if ranges.is_empty()) {
        report.add(IDS, "is an empty list: no broker would have a port");
    }
    // Bound the number of ids before expanding the ranges. `contradictions` checks that they fit
    // above `first`.
    let mut ports_left = usize::from(u16::MAX);
    for range in raw.node_ids.entries() {
        let range = range.0.0;
        let count = i64::from(*range.end()).saturating_sub(i64::from(*range.start()));
        let count = usize::try_from(count.saturating_add(1)).unwrap_or(usize::MAX);
        if let Some(duplicate) = node_ids.iter().find(|id| range.contains(id)) {
            report.add(IDS, format!("names broker {duplicate} twice"));
        } else if let Some(left) = ports_left.checked_sub(count) {
            ports_left = left;
            node_ids.extend(range);
        } else {
            report.add(IDS, "names more brokers than there are ports (65,535)");
            break;
        }
    }
    Advertise::NodePorts {
        host,
        first,
        node_ids,
        is_derived,
        advertised_first: raw.advertised_first.value().map(port),
    }
}

fn proxy_protocol(raw: RawProxyProtocol, report: &mut Report) -> ProxyProtocol {
    const KEY: &str = "listener.proxy_protocol.trusted_networks";
    if raw.trusted_networks.is_absent() {
        report.missing(
            KEY,
            "list the networks of the load balancers, such as `trusted_networks: [10.0.0.0/8]`",
        );
    } else if matches!(&raw.trusted_networks, Field::Valid(networks) if networks.is_empty()) {
        report.add(
            KEY,
            "is an empty list: no load balancer could send a header",
        );
    }
    ProxyProtocol {
        trusted_networks: raw.trusted_networks.flattened(),
        is_required: raw.required.or(false),
    }
}

fn sni(raw: RawSni, bind: SocketAddr, report: &mut Report) -> Option<Advertise> {
    for (key, absent, hint) in [
        (
            "bootstrap",
            raw.bootstrap.is_absent(),
            "set the host name that clients use in `bootstrap.servers`, such as `kafka.example.com`",
        ),
        (
            "node",
            raw.node.is_absent(),
            "set the host names that clients use for brokers, such as `b{node_id}.kafka.example.com`",
        ),
    ] {
        if absent {
            report.missing(&child_path("listener.sni", key), hint);
        }
    }
    let advertised_port = match raw.advertised_port {
        Field::Absent => bind.port(),
        valid => port(valid.or(Count(1))),
    };
    Some(Advertise::Sni {
        bootstrap: raw.bootstrap.value()?.0,
        node: raw.node.value()?.0,
        advertised_port,
    })
}

/// Converts a validated number to a port.
fn port(count: Count<1, 65_535>) -> u16 {
    u16::try_from(count.0).unwrap_or(u16::MAX)
}
