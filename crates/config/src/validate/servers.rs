//! Validates the brokers' addresses, including the security protocol that a bootstrap server may
//! name.

use crate::mistakes::Report;
use crate::raw::scalars::{BootstrapServer, CommaList};
use crate::raw::{Field, List, RawBrokerAddress, Text};
use crate::types::HostPort;

const KEY: &str = "cluster.bootstrap_servers";

/// Returns the brokers' addresses. `has_tls`: the section `cluster.tls` is present.
pub(super) fn bootstrap_servers(
    raw: List<Text<CommaList<BootstrapServer>>>,
    has_tls: bool,
    report: &mut Report,
) -> Vec<HostPort> {
    if raw.is_absent() && report.lacks_file {
        report.missing(
            KEY,
            "no configuration file was given: name one with --config FILE. Without a file, name the Kafka brokers with \
             --bootstrap-servers or SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS",
        );
    } else if raw.is_absent() {
        report.missing(
            KEY,
            "name the Kafka brokers, such as `bootstrap_servers: [kafka-1:9092]` (or --bootstrap-servers, or \
             SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS)",
        );
    } else if matches!(&raw, Field::Valid(entries) if entries.is_empty()) {
        report.add(KEY, "is an empty list: name at least one Kafka broker");
    }
    let servers = raw.flattened();
    let mut protocols = servers.iter().filter_map(|server| server.protocol);
    if let Some(protocol) = protocols.find(|protocol| protocol.ends_with("SSL") != has_tls) {
        let text = if has_tls {
            format!("`{protocol}://` means no TLS, but `cluster.tls` is set: remove one of the two")
        } else {
            format!(
                "`{protocol}://` needs `cluster.tls`: write `tls: {{}}` under `cluster`, or `tls: {{ca_file: FILE}}` for \
                 a private CA"
            )
        };
        report.add(KEY, text);
    }
    servers.into_iter().map(|server| server.address).collect()
}

/// Returns the addresses of the control plane's own listener, if any. `uses_tls`: the control plane
/// connects with TLS.
pub(super) fn control_plane_servers(
    raw: List<Text<CommaList<BootstrapServer>>>,
    uses_tls: bool,
    report: &mut Report,
) -> Vec<HostPort> {
    const KEY: &str = "cluster.admin.bootstrap_servers";
    if matches!(&raw, Field::Valid(entries) if entries.is_empty()) {
        report.add(
            KEY,
            "is an empty list: name at least one Kafka broker, or remove the key",
        );
    }
    let servers = raw.flattened();
    let mut protocols = servers.iter().filter_map(|server| server.protocol);
    if let Some(protocol) = protocols.find(|protocol| protocol.ends_with("SSL") != uses_tls) {
        let text = if uses_tls {
            format!(
                "`{protocol}://` means no TLS: write `tls: {{enabled: false}}` under `cluster.admin`"
            )
        } else {
            format!("`{protocol}://` needs TLS: write `tls: {{}}` under `cluster.admin`")
        };
        report.add(KEY, text);
    }
    servers.into_iter().map(|server| server.address).collect()
}

/// Returns the pairs of an advertised address and its replacement.
pub(super) fn broker_addresses(
    raw: List<RawBrokerAddress>,
    report: &mut Report,
) -> Vec<(HostPort, HostPort)> {
    let mut pairs: Vec<(HostPort, HostPort)> = Vec::new();
    for (at, entry) in raw.valid().into_iter().flatten().enumerate() {
        let Some(entry) = entry.valid() else { continue };
        let key = |name: &str| format!("cluster.broker_addresses[{at}].{name}");
        if entry.advertised.is_absent() {
            report.missing(
                &key("advertised"),
                "write the HOST:PORT that the broker advertises",
            );
        }
        if entry.connect.is_absent() {
            report.missing(
                &key("connect"),
                "write the HOST:PORT at which sizegate can reach the broker",
            );
        }
        let Some((mut advertised, connect)) = entry.advertised.value().zip(entry.connect.value())
        else {
            continue;
        };
        advertised.host.make_ascii_lowercase();
        if pairs.iter().any(|(known, _)| *known == advertised) {
            report.add(
                &key("advertised"),
                format!("`{advertised}` is already listed"),
            );
        }
        pairs.push((advertised, connect));
    }
    pairs
}
