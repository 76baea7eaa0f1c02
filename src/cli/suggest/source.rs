//! Reads measurements: `/metrics` of a running proxy, or a file.

use std::io::{self, Read as _};
use std::net::ToSocketAddrs;
use std::path::Path;
use std::time::Duration;

use sizegate_config::Secret;
use sizegate_net::http::{Get, HttpResponse};

/// How long a proxy may say nothing, and how long it may take for everything over a slow line.
const PATIENCE: Duration = Duration::from_secs(30);
const PATIENCE_FOR_ALL: Duration = Duration::from_secs(600);
/// A thousand topics have 20 MB.
const MOST_BYTES: usize = 256 * 1024 * 1024;

/// The text at `from`: an `http://` address or a path.
///
/// # Errors
/// In words, with what to do.
pub(super) fn read(from: &str, token: Option<&Secret>) -> Result<String, String> {
    let name = shown(from);
    if has_user_information(from) {
        return Err(
            "--from: the address must not contain a user or password; pass the admin token with --token-file FILE"
                .to_owned(),
        );
    }
    if let Some(rest) = from.strip_prefix("http://") {
        return over_http(rest, token).map_err(|error| format!("{name}: {error}"));
    }
    if from.contains("://") {
        return Err(format!(
            "{name}: only http:// addresses are read; save the text to a file (curl '{name}?histograms=all' > metrics.txt) and name that"
        ));
    }
    read_file(Path::new(from)).map_err(|error| format!("{name}: {error}"))
}

/// Formats `from` for output. Unless it is a file, anything before an `@` may be a credential and is hidden.
pub(super) fn shown(from: &str) -> String {
    match from.rsplit_once('@') {
        Some((_, rest)) if !Path::new(from).exists() => format!("(hidden)@{rest}"),
        _ => from.to_owned(),
    }
}

/// Tells whether a URL has `user:password@` before its host. A token may contain `/`, and then looks like an invalid port.
fn has_user_information(from: &str) -> bool {
    let Some((_, rest)) = from.split_once("://") else {
        return false;
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let has_invalid_port = !authority.ends_with(']')
        && authority
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_err());
    authority.contains('@') || (has_invalid_port && path.contains('@'))
}

fn read_file(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    std::fs::File::open(path)?
        .take(MOST_BYTES as u64)
        .read_to_string(&mut text)?;
    Ok(text)
}

/// `HOST:PORT[/PATH]`; if no path is given it is that of all histograms.
fn over_http(rest: &str, token: Option<&Secret>) -> Result<String, String> {
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = if path.is_empty() {
        "metrics?histograms=all"
    } else {
        path
    };
    let with_port = if host
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    {
        host.to_owned()
    } else {
        format!("{host}:80")
    };
    let get = Get {
        host,
        path: &format!("/{path}"),
        silence: PATIENCE,
        total: PATIENCE_FOR_ALL,
        most_bytes: MOST_BYTES,
    };
    let response = ask(&with_port, &get, token).map_err(|error| error.to_string())?;
    match response.status {
        200 => Ok(response.body),
        401 if token.is_some() => Err("401 Unauthorized: the token in --token-file does not match the proxy's admin.token_file".to_owned()),
        401 => Err("401 Unauthorized: pass the proxy's admin token with --token-file FILE".to_owned()),
        _ => Err(format!("the response is `{}`", response.status_line)),
    }
}

/// The first of the host's addresses that answers.
fn ask(address: &str, get: &Get<'_>, token: Option<&Secret>) -> io::Result<HttpResponse> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for address in address.to_socket_addrs()? {
        match get.ask_with_token(address, token) {
            Ok(response) => return Ok(response),
            Err(error) => last = error,
        }
    }
    Err(last)
}
