//! Makes rustls configurations from PEM files.
//!
//! Invariant: built at start and again when files change; every error names the config key and the file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, InconsistentKeys, RootCertStore, ServerConfig};
use sizegate_config::{
    ClientTls, Config, Identity, ServerTls, follows_byte_order_mark, read_certificates,
    read_private_key, shown_path, starts_with_byte_order_mark,
};

use crate::Connector;
use crate::reasons::unusable_certificate;

/// Where systems keep the CAs they trust: Debian and Alpine, Fedora and RHEL, SUSE, macOS and the BSDs.
const PLATFORM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Why no TLS configuration can be made of what the config names.
#[derive(Debug, thiserror::Error)]
pub enum TlsConfigError {
    /// A file cannot be read, is not PEM, or holds a certificate or key that cannot be used.
    #[error("{key}: {problem}")]
    File {
        /// The config key that names the file.
        key: &'static str,
        /// The problem, with the file's name and none of its content.
        problem: String,
    },
    /// No longer returned, because the parser's error quotes the file: see [`TlsConfigError::File`].
    #[error("{key} {}: is not PEM", path.display())]
    Pem {
        /// The config key that names the file.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: rustls::pki_types::pem::Error,
    },
    /// No longer returned: see [`TlsConfigError::File`].
    #[error("{key} {}: holds no certificate", path.display())]
    NoCertificate {
        /// The config key that names the file.
        key: &'static str,
        /// The file.
        path: PathBuf,
    },
    /// No CA file of the platform was found.
    #[error(
        "cluster.tls: this system has no CA file at {}; name one in cluster.tls.ca_file (or in SSL_CERT_FILE)",
        PLATFORM_CA_FILES.join(", ")
    )]
    NoPlatformCas,
    /// A name that no certificate can bear.
    #[error("cluster.tls.server_name {name:?} is neither a DNS name nor an IP address")]
    ServerName {
        /// The name.
        name: String,
    },
    /// rustls refuses a certificate or a key.
    #[error("{key}: {source}")]
    Rustls {
        /// The config key, or section.
        key: &'static str,
        /// What is wrong.
        source: rustls::Error,
    },
    /// The CAs for client certificates cannot be used.
    #[error("listener.tls.client_ca_file: {source}")]
    ClientVerifier {
        /// What is wrong.
        source: rustls::server::VerifierBuilderError,
    },
}

impl TlsConfigError {
    /// Splits the error into the config key at fault and the text of a mistake.
    pub fn key_and_problem(&self) -> (&'static str, String) {
        match self {
            Self::File { key, problem } => (key, problem.clone()),
            Self::Rustls { key, source } => (key, source.to_string()),
            Self::ClientVerifier { source } => ("listener.tls.client_ca_file", source.to_string()),
            Self::ServerName { name } => (
                "cluster.tls.server_name",
                format!("{name:?} is neither a DNS name nor an IP address"),
            ),
            Self::NoPlatformCas => ("cluster.tls", self.to_string()),
            Self::Pem { key, .. } | Self::NoCertificate { key, .. } => (key, self.to_string()),
        }
    }
}

impl Connector {
    /// Creates the connector for sizegate's own connections: those of the control plane and of commands. It presents
    /// the certificate of `cluster.admin.tls` if there is one, so it must never carry a client's traffic.
    pub fn for_control_plane(config: &Config) -> Result<Self, TlsConfigError> {
        check_control_plane_identity(config)?;
        let connector = Self::new(&config.control_plane())?;
        Ok(match config.control_plane_tls {
            Some(_) => connector.with_certificate_key("cluster.admin.tls.cert_file"),
            None => connector,
        })
    }

    /// Reads the files of a connector made by [`Connector::for_control_plane`] again.
    pub fn reload_control_plane(&self, config: &Config) -> Result<(), TlsConfigError> {
        check_control_plane_identity(config)?;
        self.reload(&config.control_plane())
    }
}

/// Reports a mistake under the keys of `cluster.admin.tls`; [`client`] would blame `cluster.tls`.
fn check_control_plane_identity(config: &Config) -> Result<(), TlsConfigError> {
    if let Some(tls) = &config.control_plane_tls {
        load(
            &tls.identity,
            "cluster.admin.tls.cert_file",
            "cluster.admin.tls.key_file",
        )?;
    }
    Ok(())
}

/// TLS towards brokers, and the name to verify if it is not the host's.
pub(crate) fn client(
    tls: &ClientTls,
) -> Result<(Arc<ClientConfig>, Option<ServerName<'static>>), TlsConfigError> {
    let roots = match &tls.ca_file {
        Some(path) => roots("cluster.tls.ca_file", path)?,
        None => platform_roots()?,
    };
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(rustls_error("cluster.tls"))?
        .with_root_certificates(roots);
    let config = match &tls.identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let (chain, key) = load(identity, "cluster.tls.cert_file", "cluster.tls.key_file")?;
            builder
                .with_client_auth_cert(chain, key)
                .map_err(rustls_error("cluster.tls"))?
        }
    };
    let name = match &tls.server_name {
        None => None,
        Some(name) => Some(
            ServerName::try_from(name.clone())
                .map_err(|_| TlsConfigError::ServerName { name: name.clone() })?,
        ),
    };
    Ok((Arc::new(config), name))
}

/// TLS towards clients.
pub(crate) fn server(tls: &ServerTls) -> Result<Arc<ServerConfig>, TlsConfigError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(rustls_error("listener.tls"))?;
    let builder = match &tls.client_ca_file {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let roots = Arc::new(roots("listener.tls.client_ca_file", path)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
                .build()
                .map_err(|source| TlsConfigError::ClientVerifier { source })?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let (chain, key) = load(
        &tls.identity,
        "listener.tls.cert_file",
        "listener.tls.key_file",
    )?;
    let config = builder
        .with_single_cert(chain, key)
        .map_err(rustls_error("listener.tls"))?;
    Ok(Arc::new(config))
}

/// ring, not aws-lc-rs: benches/README.md says why.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn rustls_error(key: &'static str) -> impl Fn(rustls::Error) -> TlsConfigError {
    move |source| TlsConfigError::Rustls { key, source }
}

fn platform_roots() -> Result<RootCertStore, TlsConfigError> {
    if let Some(path) = std::env::var_os("SSL_CERT_FILE") {
        return roots("SSL_CERT_FILE", Path::new(&path));
    }
    let path = PLATFORM_CA_FILES
        .iter()
        .map(Path::new)
        .find(|path| path.exists())
        .ok_or(TlsConfigError::NoPlatformCas)?;
    // A platform's bundle may hold a certificate that rustls cannot use; the others still count.
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates("cluster.tls", path)?);
    Ok(store)
}

fn roots(key: &'static str, path: &Path) -> Result<RootCertStore, TlsConfigError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(key, path)? {
        match store.add(certificate.clone()) {
            // Version 0.1 skipped a certificate behind a byte order mark, so such a file is in use and must keep loading.
            Err(_) if follows_byte_order_mark(path, &certificate) => {}
            added => added.map_err(rustls_error(key))?,
        }
    }
    Ok(store)
}

/// Reads a certificate chain and its key, and checks that they belong together.
fn load(
    identity: &Identity,
    cert_key: &'static str,
    key_key: &'static str,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsConfigError> {
    let mut chain = certificates(cert_key, &identity.cert_file)?;
    let key = read_private_key(&identity.key_file).map_err(file_error(key_key))?;
    let (cert_name, key_name) = (
        shown_path(&identity.cert_file),
        shown_path(&identity.key_file),
    );
    let Ok(signer) = provider().key_provider.load_private_key(key.clone_key()) else {
        return Err(file_error(key_key)(format!(
            "{key_name} holds a damaged key or one of an unsupported type: use RSA with 2,048 to 4,096 bits, ECDSA P-256 \
             or P-384, or Ed25519"
        )));
    };
    let fits = |certificate: &CertificateDer<'static>| match CertifiedKey::new(
        vec![certificate.clone()],
        Arc::clone(&signer),
    )
    .keys_match()
    {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(()),
        checked => checked,
    };
    let Some(Err(error)) = chain.first().map(fits) else {
        return Ok((chain, key));
    };
    let (at, problem) = match chain
        .iter()
        .position(|certificate| fits(certificate).is_ok())
    {
        // Version 0.1 skipped a certificate behind a byte order mark, so such a file is in use and must keep loading.
        Some(1) if starts_with_byte_order_mark(&identity.cert_file) => {
            chain.remove(0);
            return Ok((chain, key));
        }
        Some(position) => (
            cert_key,
            format!(
                "the key belongs to certificate {} in {cert_name}, not to the first: the server's or client's own \
                 certificate goes first, followed by its CAs",
                position.saturating_add(1)
            ),
        ),
        None if matches!(error, rustls::Error::InconsistentKeys(_)) => (
            key_key,
            format!("the key is not that of the first certificate in {cert_name}"),
        ),
        None => (
            cert_key,
            format!(
                "the first certificate in {cert_name} {}",
                unusable_certificate(&error)
            ),
        ),
    };
    Err(file_error(at)(problem))
}

fn certificates(
    key: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    read_certificates(path).map_err(file_error(key))
}

fn file_error(key: &'static str) -> impl Fn(String) -> TlsConfigError {
    move |problem| TlsConfigError::File { key, problem }
}
