//! Validates the TLS sections and the admin token. The files that they name are parsed too, so a
//! configuration that loads has usable certificates.
//!
//! Invariant: every certificate has a key.

use std::path::PathBuf;

use crate::files::pem::{read_certificates, read_private_key};
use crate::files::secret::{AdminToken, Secret, UNREAD_SECRET};
use crate::mistakes::{Report, child_path};
use crate::raw::{Key, RawClientTls, RawControlPlaneTls, RawServerTls};
use crate::types::{ClientTls, Identity, ServerTls, TlsOverrides};

pub(super) fn client_tls(raw: RawClientTls, report: &mut Report) -> ClientTls {
    const SECTION: &str = "cluster.tls";
    let wants_identity = !raw.cert_file.is_absent() || !raw.key_file.is_absent();
    ClientTls {
        ca_file: raw
            .ca_file
            .value()
            .map(|path| certificates(SECTION, "ca_file", path, report)),
        identity: if wants_identity {
            identity(SECTION, raw.cert_file, raw.key_file, report)
        } else {
            None
        },
        server_name: raw.server_name.value().map(|name| name.0),
        sni_name: raw.sni_name.value().map(|name| name.0),
        verify_name: raw.verify_name.value().map(|name| name.0),
    }
}

/// Validates `cluster.admin.tls`. `has_tls`: the section `cluster.tls` is present.
/// `has_own_servers`: so is `cluster.admin.bootstrap_servers`.
pub(super) fn control_plane_tls(
    raw: RawControlPlaneTls,
    has_tls: bool,
    has_own_servers: bool,
    report: &mut Report,
) -> TlsOverrides {
    const SECTION: &str = "cluster.admin.tls";
    let wants_identity = !raw.cert_file.is_absent() || !raw.key_file.is_absent();
    let own = ClientTls {
        ca_file: raw
            .ca_file
            .value()
            .map(|path| certificates(SECTION, "ca_file", path, report)),
        identity: None,
        server_name: raw.server_name.value().map(|name| name.0),
        sni_name: raw.sni_name.value().map(|name| name.0),
        verify_name: raw.verify_name.value().map(|name| name.0),
    };
    if !raw.enabled.or(true) {
        let key = &child_path(SECTION, "enabled");
        if wants_identity || own != ClientTls::default() {
            report.add(
                key,
                "is `false`, so the section's other keys have no effect: remove them",
            );
        } else if has_tls && !has_own_servers {
            report.add(
                key,
                "is `false`, but `cluster.bootstrap_servers` use TLS: name a plaintext listener in \
                 `cluster.admin.bootstrap_servers`",
            );
        }
        return TlsOverrides::Disabled;
    }
    if !has_tls && !has_own_servers {
        report.add(
            SECTION,
            "needs `cluster.tls`, which enables TLS to the brokers: write at least `tls: {}` under `cluster`, or name a \
             TLS listener in `cluster.admin.bootstrap_servers`",
        );
    }
    let identity = wants_identity
        .then(|| identity(SECTION, raw.cert_file, raw.key_file, report))
        .flatten();
    TlsOverrides::Enabled(ClientTls { identity, ..own })
}

/// Reads `admin.token_file`. `is_required`: `admin.metrics_require_token` is true.
pub(super) fn admin_token(
    file: Key<PathBuf>,
    is_required: bool,
    report: &mut Report,
) -> Option<AdminToken> {
    const KEY: &str = "admin.token_file";
    if is_required && file.is_absent() {
        report.contradiction(
            &["admin.metrics_require_token", KEY],
            "needs `admin.token_file`: there is no token to require",
        );
    }
    let file = file.value()?;
    if report.skips_secrets {
        let secret = Secret::new(UNREAD_SECRET);
        return Some(AdminToken { file, secret });
    }
    report.watch(KEY, &file);
    AdminToken::read(&file)
        .map_err(|problem| report.add(KEY, problem))
        .ok()
}

pub(super) fn server_tls(raw: RawServerTls, report: &mut Report) -> Option<ServerTls> {
    const SECTION: &str = "listener.tls";
    let client_ca_file = raw
        .client_ca_file
        .value()
        .map(|path| certificates(SECTION, "client_ca_file", path, report));
    let identity = identity(SECTION, raw.cert_file, raw.key_file, report)?;
    Some(ServerTls {
        identity,
        client_ca_file,
    })
}

/// Validates a certificate and its key. Both are required.
fn identity(
    section: &str,
    cert: Key<PathBuf>,
    key: Key<PathBuf>,
    report: &mut Report,
) -> Option<Identity> {
    for (name, absent, hint) in [
        (
            "cert_file",
            cert.is_absent(),
            "set the path of the certificate chain (PEM)",
        ),
        (
            "key_file",
            key.is_absent(),
            "set the path of the certificate's private key (PEM)",
        ),
    ] {
        if absent {
            report.missing(&child_path(section, name), hint);
        }
    }
    let cert_file = cert
        .value()
        .map(|path| certificates(section, "cert_file", path, report));
    let key_file = key.value();
    if let Some(path) = &key_file
        && !report.skips_secrets
        && let Err(problem) = read_private_key(path)
    {
        report.add(&child_path(section, "key_file"), problem);
    }
    Some(Identity {
        cert_file: cert_file?,
        key_file: key_file?,
    })
}

/// Reports a mistake if the file at `path` holds no certificate, and returns the path.
pub(super) fn certificates(
    section: &str,
    key: &str,
    path: PathBuf,
    report: &mut Report,
) -> PathBuf {
    if !report.skips_secrets
        && let Err(problem) = read_certificates(&path)
    {
        report.add(&child_path(section, key), problem);
    }
    path
}
