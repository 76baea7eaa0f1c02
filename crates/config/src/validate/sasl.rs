//! Validates `cluster.admin.sasl` and reads its secrets.
//!
//! Invariant: a login has either a user with a password or exactly one source of tokens.

use std::path::PathBuf;

use super::credentials::certificates;
use crate::files::redact::may_be_secret;
use crate::files::secret::{Secret, trim_secret};
use crate::mistakes::{Report, child_path};
use crate::raw::{Field, Key, RawMskIam, RawOAuth, RawOptions, RawSasl};
use crate::sources::interpolate::read_secret_file;
use crate::types::{Bearer, ClientCredentials, Password, Sasl, SaslMechanism, TokenSource};

const SECTION: &str = "cluster.admin.sasl";

pub(super) fn section(mut raw: RawSasl, report: &mut Report) -> Option<Sasl> {
    if raw.mechanism.is_absent() {
        report.missing(
            &child_path(SECTION, "mechanism"),
            "`PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`",
        );
    }
    let mechanism = std::mem::take(&mut raw.mechanism).value();
    let password_keys = present([
        ("username", raw.username.is_absent()),
        ("password", raw.password.is_absent()),
        ("password_file", raw.password_file.is_absent()),
    ]);
    let mut token_keys = token_sources(&raw);
    token_keys.extend(present([("extensions", raw.extensions.is_absent())]));
    let uses_token = match mechanism {
        Some(mechanism) => mechanism == SaslMechanism::OAuthBearer,
        None => !token_keys.is_empty(),
    };
    if let Some(mechanism) = mechanism {
        let (unused, remedy) = if uses_token {
            (
                password_keys,
                "the token identifies the user, so remove this key",
            )
        } else {
            (
                token_keys,
                "write `mechanism: OAUTHBEARER`, or remove this key",
            )
        };
        for key in unused {
            let text = format!("has no effect with `mechanism: {mechanism}`: {remedy}");
            report.add(&child_path(SECTION, key), text);
        }
    }
    if uses_token {
        let bearer = bearer(raw, report)?;
        return mechanism.map(|_| Sasl::OAuthBearer(bearer));
    }
    if raw.username.is_absent() {
        report.missing(
            &child_path(SECTION, "username"),
            "set the user name for the control plane",
        );
    }
    let password = secret(SECTION, "password", raw.password, raw.password_file, report);
    let user = Password {
        username: raw.username.value()?.0,
        password: Secret::new(trim_secret(password?.expose())),
    };
    match mechanism? {
        SaslMechanism::Plain => Some(Sasl::Plain(user)),
        SaslMechanism::ScramSha256 => Some(Sasl::ScramSha256(user)),
        SaslMechanism::ScramSha512 => Some(Sasl::ScramSha512(user)),
        SaslMechanism::OAuthBearer => None,
    }
}

/// Returns the keys that are not absent.
fn present<const N: usize>(keys: [(&'static str, bool); N]) -> Vec<&'static str> {
    let keys = keys.into_iter().filter(|(_, is_absent)| !is_absent);
    keys.map(|(key, _)| key).collect()
}

fn token_sources(raw: &RawSasl) -> Vec<&'static str> {
    present([
        ("oauth", raw.oauth.is_absent()),
        ("token_file", raw.token_file.is_absent()),
        ("aws_msk_iam", raw.aws_msk_iam.is_absent()),
    ])
}

fn bearer(raw: RawSasl, report: &mut Report) -> Option<Bearer> {
    match token_sources(&raw).as_slice() {
        [] => report.missing(
            &child_path(SECTION, "oauth"),
            "OAUTHBEARER needs a source of tokens: write `oauth` (client credentials), `token_file` or `aws_msk_iam`",
        ),
        [_] => {}
        [first, second, ..] => report.add(
            &child_path(SECTION, second),
            format!("cannot be combined with `{first}`: write one source of tokens"),
        ),
    }
    let extensions = extensions(raw.extensions.section(), report);
    let oauth = raw.oauth.valid().and_then(|raw| oauth(raw, report));
    let msk_iam = raw.aws_msk_iam.valid().and_then(|raw| msk_iam(raw, report));
    let file = raw
        .token_file
        .value()
        .and_then(|file| token_file(file, report));
    Some(Bearer {
        source: oauth.or(msk_iam).or(file)?,
        extensions,
    })
}

fn oauth(raw: RawOAuth, report: &mut Report) -> Option<TokenSource> {
    let path = &child_path(SECTION, "oauth");
    if raw.token_endpoint.is_absent() {
        report.missing(
            &child_path(path, "token_endpoint"),
            "set the URL of the OAuth server's token endpoint",
        );
    }
    if raw.client_id.is_absent() {
        report.missing(
            &child_path(path, "client_id"),
            "set the id of sizegate's OAuth client",
        );
    }
    let secret = secret(
        path,
        "client_secret",
        raw.client_secret,
        raw.client_secret_file,
        report,
    );
    let ca_file = raw
        .ca_file
        .value()
        .map(|file| certificates(path, "ca_file", file, report));
    Some(TokenSource::ClientCredentials(ClientCredentials {
        token_endpoint: raw.token_endpoint.value()?.0,
        client_id: raw.client_id.value()?.0,
        client_secret: Secret::new(trim_secret(secret?.expose())),
        scope: raw.scope.value().map(|scope| scope.0),
        urlencode: raw.urlencode.or(false),
        ca_file,
    }))
}

/// Refuses a token that was written in place of its file's name, which messages would quote. The
/// file need not exist.
fn token_file(file: PathBuf, report: &mut Report) -> Option<TokenSource> {
    if may_be_secret(&file) {
        report.add(
            &child_path(SECTION, "token_file"),
            "is not the path of a file, and is not shown because it may be the token itself: write the token to a file, \
             and its absolute path here",
        );
        return None;
    }
    Some(TokenSource::File(file))
}

fn msk_iam(raw: RawMskIam, report: &mut Report) -> Option<TokenSource> {
    if raw.region.is_absent() {
        report.missing(
            "cluster.admin.sasl.aws_msk_iam.region",
            "set the cluster's AWS region, such as `eu-west-1`",
        );
    }
    let region = raw.region.value()?.0;
    Some(TokenSource::MskIam { region })
}

/// Validates the extensions against the grammar of RFC 7628, section 3.1.
fn extensions(raw: RawOptions, report: &mut Report) -> Vec<(String, String)> {
    let mut extensions = Vec::new();
    for (name, value) in raw.0 {
        let path = &child_path("cluster.admin.sasl.extensions", &name);
        let Some(value) = value.value() else { continue };
        let value = trim_secret(value.expose());
        if name == "auth" {
            report.add(path, "is reserved for the token");
        } else if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            report.add(
                path,
                "is not the name of a SASL extension, which consists of letters only",
            );
        } else if value.is_empty() || !value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            report.add(path, "must be one line of printable ASCII");
        } else {
            extensions.push((name, value.to_owned()));
        }
    }
    extensions
}

/// Returns the secret that is written as `key` or stored in the file that `key_file` names. The
/// file is watched.
fn secret(
    section: &str,
    key: &str,
    value: Key<Secret>,
    file: Key<PathBuf>,
    report: &mut Report,
) -> Option<Secret> {
    let file_key = &child_path(section, &format!("{key}_file"));
    match (value, file) {
        (Field::Absent, Field::Absent) => {
            report.missing(
                &child_path(section, key),
                &format!("write `{key}_file: FILE`, or `{key}: ${{VARIABLE}}` to take it from the environment"),
            );
            None
        }
        (Field::Absent, file) => file.value().and_then(|file| {
            report.watch(file_key, &file);
            read_secret_file(&file, file_key, report)
        }),
        (value, Field::Absent) => value.value(),
        _ => {
            report.add(
                file_key,
                format!("cannot be combined with `{key}`: write one of the two"),
            );
            None
        }
    }
}
