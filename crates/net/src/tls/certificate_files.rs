//! Finds the expiry times of the configured certificates.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use sizegate_config::{Config, quoted_path};

use crate::tls::expiry::expires_at;

/// Returns the earliest expiry in each configured certificate file, in seconds since the Unix
/// epoch, with the file's configuration key. Unreadable files are skipped; they are reported when
/// TLS is set up.
pub fn certificate_expiries(config: &Config) -> Vec<(&'static str, u64)> {
    let expiry = |(key, file)| Some((key, expires_at(file)?));
    certificate_files(config)
        .into_iter()
        .filter_map(expiry)
        .collect()
}

fn certificate_files(config: &Config) -> Vec<(&'static str, &Path)> {
    let mut files = Vec::new();
    if let Some(tls) = &config.listener.tls {
        files.push(("listener.tls.cert_file", tls.identity.cert_file.as_path()));
        let client_ca = tls.client_ca_file.as_deref();
        files.extend(client_ca.map(|file| ("listener.tls.client_ca_file", file)));
    }
    if let Some(tls) = &config.cluster.tls {
        files.extend(
            tls.ca_file
                .as_deref()
                .map(|file| ("cluster.tls.ca_file", file)),
        );
        let identity = tls.identity.as_ref();
        files.extend(
            identity.map(|identity| ("cluster.tls.cert_file", identity.cert_file.as_path())),
        );
    }
    if let Some(tls) = config.admin_listener.tls.own() {
        let ca_file = tls.ca_file.as_deref();
        files.extend(ca_file.map(|file| ("cluster.admin.tls.ca_file", file)));
    }
    if let Some(identity) = config.admin_listener.tls.identity() {
        files.push(("cluster.admin.tls.cert_file", identity.cert_file.as_path()));
    }
    files
}

/// Returns a warning for each of sizegate's own certificate chains that holds an expired
/// certificate. CA files are left out: bundles often hold expired roots that nothing uses.
pub fn expired_certificates(config: &Config) -> Vec<String> {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let files = certificate_files(config).into_iter();
    files
            .filter(|(key, file)| key.ends_with(".cert_file") && expires_at(file).is_some_and(|end| end < now))
            .map(|(key, file)| {
                format!(
                    "{key}: a certificate in {} has expired, and peers that verify it refuse the connection: renew it",
                    quoted_path(file)
                )
            })
            .collect()
}
