//! Validates the lists of bootstrap servers, including the security protocol that an entry may name.

use crate::HostPort;
use crate::mistakes::Report;
use crate::raw::{Field, List, Text};
use crate::scalars::{BootstrapServer, CommaList};

const KEY: &str = "cluster.bootstrap_servers";

/// Returns the brokers' addresses. `has_tls`: the section `cluster.tls` is present.
pub(super) fn bootstrap_servers(
    raw: List<Text<CommaList<BootstrapServer>>>,
    has_tls: bool,
    report: &mut Report,
) -> Vec<HostPort> {
    if raw.is_absent() {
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

/// Returns the addresses of the control plane's own listener, if any. `uses_tls`: the control plane connects with TLS.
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
