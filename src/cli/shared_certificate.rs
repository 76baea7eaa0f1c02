//! Warns when clients that have not authenticated reach the brokers with sizegate's client certificate.

use sizegate_config::Config;
use sizegate_protocol::vocabulary::FindingRule;

use super::client_listener;

/// Returns the warning based on the configuration alone, where `cluster.admin.sasl` implies a listener that requires
/// SASL, unless the control plane has a listener of its own.
pub(super) fn advice(config: &Config) -> Option<String> {
    let requires_sasl =
        config.cluster.admin_sasl.is_some() && config.control_plane_servers.is_empty();
    (may_apply(config) && !requires_sasl).then(|| text(config))
}

/// Returns the warning after asking the brokers whether they require SASL, or [`advice`] if none answers.
pub(super) fn warning(config: &Config) -> Option<String> {
    if !may_apply(config) {
        return None;
    }
    match client_listener::requires_sasl(&config.cluster) {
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
