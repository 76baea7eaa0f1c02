//! Validates the TLS and SASL sections. The files that they name are parsed too, so a configuration that loads has
//! usable certificates.
//!
//! Invariant: every certificate has a key, and every user has a password.

use std::path::PathBuf;

use crate::interpolate::read_secret_file;
use crate::mistakes::{Report, child_path};
use crate::pem::{read_certificates, read_private_key};
use crate::raw::{Field, Key, RawClientTls, RawControlPlaneTls, RawSasl, RawServerTls};
use crate::{AdminToken, ClientTls, ControlPlaneTls, Identity, Sasl, ServerTls};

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
    }
}

/// Validates `cluster.admin.tls`. `has_tls`: the section `cluster.tls` is present.
pub(super) fn control_plane_tls(
    raw: RawControlPlaneTls,
    has_tls: bool,
    report: &mut Report,
) -> Option<ControlPlaneTls> {
    const SECTION: &str = "cluster.admin.tls";
    if !has_tls {
        report.add(
            SECTION,
            "needs `cluster.tls`, which enables TLS to the brokers: write at least `tls: {}` under `cluster`",
        );
    }
    let identity = identity(SECTION, raw.cert_file, raw.key_file, report)?;
    Some(ControlPlaneTls { identity })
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
    report.watch(KEY, &file);
    AdminToken::read(&file)
        .map_err(|problem| report.add(KEY, problem))
        .ok()
}

pub(super) fn sasl(raw: RawSasl, report: &mut Report) -> Option<Sasl> {
    const SECTION: &str = "cluster.admin.sasl";
    for (key, absent, hint) in [
        (
            "mechanism",
            raw.mechanism.is_absent(),
            "`PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`",
        ),
        (
            "username",
            raw.username.is_absent(),
            "set the user name for the control plane",
        ),
    ] {
        if absent {
            report.missing(&child_path(SECTION, key), hint);
        }
    }
    let password_file = &child_path(SECTION, "password_file");
    let password = match (raw.password, raw.password_file) {
        (Field::Absent, Field::Absent) => {
            report.missing(
                &child_path(SECTION, "password"),
                "write `password_file: FILE`, or `password: ${VARIABLE}` to take it from the environment",
            );
            None
        }
        (Field::Absent, file) => file.value().and_then(|file| {
            report.watch(password_file, &file);
            read_secret_file(&file, password_file, report)
        }),
        (password, Field::Absent) => password.value(),
        _ => {
            report.add(
                password_file,
                "cannot be combined with `password`: write one of the two",
            );
            None
        }
    };
    Some(Sasl {
        mechanism: raw.mechanism.value()?,
        username: raw.username.value()?.0,
        password: password?.expose().to_owned(),
    })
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
fn certificates(section: &str, key: &str, path: PathBuf, report: &mut Report) -> PathBuf {
    if let Err(problem) = read_certificates(&path) {
        report.add(&child_path(section, key), problem);
    }
    path
}
