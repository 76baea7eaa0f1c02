//! Chooses the CA that verifies the running proxy, and names the proxy in the errors of that
//! verification.

use std::sync::Arc;

use sizegate_config::Config;
use sizegate_net::{Connector, TlsConfigError};
use sizegate_proxy::{Shared, build_with};

use crate::cli::with_cluster;

const CA_FLAG: &str = "--ca-file";

/// Gives `through` the brokers' CA if the operator has named none and that CA verifies the proxy,
/// as it does for most clients.
pub(super) fn with_default_ca(through: Config, config: &Config) -> Config {
    let brokers_ca = config
        .cluster
        .tls
        .as_ref()
        .and_then(|tls| tls.ca_file.clone());
    let mut candidate = through.clone();
    match &mut candidate.cluster.tls {
        Some(tls) if tls.ca_file.is_none() && brokers_ca.is_some() => tls.ca_file = brokers_ca,
        _ => return through,
    }
    let connected = with_cluster(&candidate, async |cluster, _| {
        let connector = Connector::new(&candidate.cluster).map_err(|error| error.to_string())?;
        cluster
            .client_connection_error(connector)
            .await
            .map_or(Ok(()), Err)
    });
    if connected.is_ok() {
        candidate
    } else {
        through
    }
}

/// Builds the state of a client of the proxy. Its TLS errors name the proxy and the probe's flags,
/// and not a broker's settings.
pub(super) fn client_of_proxy(through: &Config) -> Result<Arc<Shared>, String> {
    // The brokers' connector has already read the other files.
    match Connector::new(&through.cluster) {
        Err(TlsConfigError::File { problem, .. }) => return Err(format!("{CA_FLAG}: {problem}")),
        Err(TlsConfigError::NoPlatformCas) => {
            return Err(format!(
                "this system has no CA file; name one with {CA_FLAG} or SSL_CERT_FILE"
            ));
        }
        _ => {}
    }
    let built = build_with(through, |connector| {
        connector.with_peer_certificate(
            "sizegate's certificate (listener.tls.cert_file)",
            CA_FLAG,
            "pass that name with --through",
        )
    });
    built.map_err(|error| error.to_string())
}
