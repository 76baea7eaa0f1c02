//! Warns when clients that have not authenticated reach the brokers with sizegate's client certificate.

use std::time::Duration;

use sizegate_cluster::Link;
use sizegate_config::{Config, HostPort};
use sizegate_net::{Connector, deadline_in, race};
use sizegate_protocol::vocabulary::FindingRule;

/// The maximum time by which querying the brokers may delay startup.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the warning based on the configuration alone, where `cluster.admin.sasl` implies a listener that requires
/// SASL.
pub(super) fn advice(config: &Config) -> Option<String> {
    (may_apply(config) && config.cluster.admin_sasl.is_none()).then(|| text(config))
}

/// Returns the warning after asking the brokers whether they require SASL, or [`advice`] if none answers.
pub(super) fn warning(config: &Config) -> Option<String> {
    if !may_apply(config) {
        return None;
    }
    match brokers_require_sasl(config) {
        Some(true) => None,
        Some(false) => Some(text(config)),
        None => advice(config),
    }
}

fn may_apply(config: &Config) -> bool {
    let mut entries = config.ignore.iter();
    let is_acknowledged = entries.any(|entry| {
        entry.finding == FindingRule::ClientCertificateShared && entry.topic.is_none()
    });
    config.shares_client_certificate() && !is_acknowledged
}

fn brokers_require_sasl(config: &Config) -> Option<bool> {
    let connector = Connector::for_control_plane(config).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let answer = runtime.block_on(async {
        let deadline = deadline_in(QUERY_TIMEOUT);
        let query = async |to: HostPort| {
            let link = Link::open(&connector, &to, None, deadline).await?;
            link.requires_sasl(deadline).await
        };
        race(config.cluster.bootstrap_servers.clone(), query).await
    });
    // Dropping the runtime would wait for a name lookup that hangs.
    runtime.shutdown_background();
    answer.ok()
}

fn text(config: &Config) -> String {
    format!(
        "SECURITY: anyone who can connect to {} acts with the permissions of the certificate in cluster.tls.cert_file, \
         without authenticating. Require client certificates (listener.tls.client_ca_file) or use a broker listener with \
         SASL. Move the certificate to cluster.admin.tls only if the brokers also accept connections without one \
         (ssl.client.auth=requested). If this is intended, add the finding `{}` to `ignore`",
        config.listener.bind,
        FindingRule::ClientCertificateShared
    )
}
