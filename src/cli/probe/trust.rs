//! Chooses the CA that verifies the running proxy, and names the proxy in the errors of that verification.

use sizegate_config::Config;
use sizegate_net::Connector;

use crate::cli::with_cluster;

/// Gives `through` the brokers' CA if the operator has named none and that CA verifies the proxy, as it does for most clients.
pub(super) fn with_default_ca(through: Config, config: &Config) -> Config {
    let brokers_ca = (config.cluster.tls.as_ref()).and_then(|tls| tls.ca_file.clone());
    let mut candidate = through.clone();
    match &mut candidate.cluster.tls {
        Some(tls) if tls.ca_file.is_none() && brokers_ca.is_some() => tls.ca_file = brokers_ca,
        _ => return through,
    }
    let connected = with_cluster(&candidate, async |cluster, _| {
        let connector = Connector::new(&candidate.cluster).map_err(|error| error.to_string())?;
        (cluster.client_connection_error(connector).await).map_or(Ok(()), Err)
    });
    if connected.is_ok() {
        candidate
    } else {
        through
    }
}

/// Rewords a certificate error, which calls the peer a broker because the probe treats the proxy as its cluster.
pub(super) fn blame_proxy(error: &str, through: &Config) -> String {
    if through.cluster.tls.is_none() {
        return error.to_owned();
    }
    error
        .replace(
            "the broker's certificate",
            "sizegate's certificate (listener.tls.cert_file)",
        )
        .replace("cluster.tls.ca_file", "--ca-file")
        .replace(
            "see cluster.tls.server_name and cluster.tls.verify_name",
            "pass that name with --through",
        )
}
