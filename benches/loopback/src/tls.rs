//! Provides TLS on both sides of the proxies (`run --tls`). The load generator and the sink use
//! plain TCP, so an additional HAProxy on each side converts between TCP and TLS. The CPU time of
//! these additional processes is not counted.
//!
//! Invariant: sizegate and the baseline HAProxy use the same certificate, TLS 1.3 and the same
//! cipher suite.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::peers::{Programs, haproxy_in_tcp_mode};

/// The cipher suite for both sizegate and HAProxy. It is set explicitly because their defaults
/// differ.
const CIPHER: &str = "TLS_AES_128_GCM_SHA256";

/// A certificate for the proxies.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The file with the certificate chain.
    pub cert: PathBuf,
    /// The file with the private key.
    pub key: PathBuf,
    /// A file with both the chain and the key, as HAProxy requires.
    pub both: PathBuf,
}

impl Certificate {
    /// Generates a self-signed certificate with `openssl`.
    pub fn make(directory: &Path) -> io::Result<Self> {
        let made = Self {
            cert: directory.join("tls.crt"),
            key: directory.join("tls.key"),
            both: directory.join("tls.pem"),
        };
        let output = Command::new("openssl")
            .args(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2"
                    .split(' '),
            )
            .args([
                "-subj",
                "/CN=localhost",
                "-addext",
                "subjectAltName=IP:127.0.0.1",
            ])
            .args(["-addext", "basicConstraints=critical,CA:FALSE", "-keyout"])
            .arg(&made.key)
            .arg("-out")
            .arg(&made.cert)
            .output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(io::Error::other(format!("openssl: {said}")));
        }
        let both = [fs::read(&made.cert)?, fs::read(&made.key)?].concat();
        fs::write(&made.both, both)?;
        Ok(made)
    }
}

/// Returns the command for an HAProxy that accepts plain TCP and connects to `proxy` with TLS.
pub fn front(programs: &Programs, address: SocketAddr, proxy: SocketAddr) -> io::Result<Command> {
    haproxy_in_tcp_mode(
        programs,
        &format!("front-{}.cfg", proxy.port()),
        "",
        "",
        &address.to_string(),
        &format!("{proxy} ssl verify none ssl-min-ver TLSv1.3 ciphersuites {CIPHER}"),
    )
}

/// Returns the command for an HAProxy that accepts TLS and connects to `sink` with plain TCP.
pub fn back(
    programs: &Programs,
    certificate: &Certificate,
    address: SocketAddr,
    sink: SocketAddr,
) -> io::Result<Command> {
    haproxy_in_tcp_mode(
        programs,
        &format!("back-{}.cfg", address.port()),
        "",
        "",
        &format!(
            "{address} ssl crt {} ssl-min-ver TLSv1.3 ciphersuites {CIPHER}",
            certificate.both.display()
        ),
        &sink.to_string(),
    )
}
