//! Reloads certificates on SIGHUP or when their files change. The content is compared, because
//! cert-manager and kubelet swap symlinks. Open connections keep their certificates.
//!
//! Invariant: the active key always matches its certificate. Unusable files change nothing.

use std::path::Path;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use sizegate_config::{Config, ServerTls};
use sizegate_proxy::Shared;

/// A digest of the files' content, so that no private key is kept here.
type ContentDigest = [u8; 32];

/// A watcher of the configured certificate files.
pub(super) struct Certificates {
    seen: ContentDigest,
    /// The content seen at the last poll. A certificate and its key are two files, so they are
    /// loaded only after staying the same for one polling interval.
    last_polled: Option<ContentDigest>,
    /// The warnings about the files in `seen`, or the reason why they are unusable.
    loaded: Result<Vec<String>, String>,
}

impl Certificates {
    /// Records the current content. Call this before the files are first loaded, so that no change
    /// is missed.
    pub(super) async fn before_loading(config: &Config) -> Self {
        Self {
            seen: content(config).await.unwrap_or_default(),
            last_polled: None,
            loaded: Ok(Vec::new()),
        }
    }

    /// Loads changed files once they are stable, or immediately if `is_requested`. Returns whether
    /// it tried to.
    pub(super) async fn poll(
        &mut self,
        is_requested: bool,
        config: &Arc<Config>,
        shared: &Arc<Shared>,
    ) -> bool {
        let Ok(now) = content(config).await else {
            return false;
        };
        let is_stable = self.last_polled.replace(now) == Some(now);
        let is_due = if now == self.seen {
            is_requested && self.loaded.is_err()
        } else {
            is_requested || is_stable
        };
        if is_due {
            // Record unusable content too, so that the error is logged only once.
            self.seen = now;
            let config = Arc::clone(config);
            let shared = Arc::clone(shared);
            let finished = sizegate_net::run_blocking(move || load(&config, &shared)).await;
            self.loaded = finished.unwrap_or_else(|error| Err(error.to_string()));
        }
        is_due
    }

    /// Returns the reason why the current files are not in use.
    pub(super) fn error(&self) -> Option<&str> {
        self.loaded.as_ref().err().map(String::as_str)
    }

    /// Logs the result of the last attempt to load the files.
    pub(super) fn log_result(&self) {
        match &self.loaded {
            Ok(warnings) => {
                tracing::info!("certificates reloaded; new connections use them");
                for warning in warnings {
                    tracing::warn!("{warning}");
                }
            }
            Err(error) => tracing::error!(
                %error,
                "the changed certificates are invalid; keeping the previous certificates"
            ),
        }
    }
}

/// Loads the files, and returns the warnings about them. A volume can hang, so this must not run on
/// the thread that accepts clients.
fn load(config: &Config, shared: &Shared) -> Result<Vec<String>, String> {
    let listener = shared.acceptor.reload(config.listener.tls.as_ref());
    let clients = shared.connector.reload(&config.cluster);
    let cluster = clients.and(shared.cluster.reload_certificates(config));
    listener.and(cluster).map_err(|error| error.to_string())?;
    let expiries = sizegate_net::certificate_expiries(config);
    shared.certificates.store(Arc::new(expiries));
    Ok(sizegate_net::expired_certificates(config))
}

/// Reads the files. Fails only if no thread can be started for that.
async fn content(config: &Config) -> std::io::Result<ContentDigest> {
    let files: Vec<_> = files(config).into_iter().map(Path::to_owned).collect();
    let read = move || {
        let mut digest = Sha256::new();
        for file in files {
            // A missing file counts as a change.
            let bytes = std::fs::read(file).unwrap_or_default();
            digest.update((bytes.len() as u64).to_be_bytes());
            digest.update(&bytes);
        }
        digest.finalize().into()
    };
    sizegate_net::run_blocking(read).await
}

fn files(config: &Config) -> Vec<&Path> {
    let mut files: Vec<&Path> = Vec::new();
    if let Some(ServerTls {
        identity,
        client_ca_file,
    }) = &config.listener.tls
    {
        files.extend([identity.cert_file.as_path(), identity.key_file.as_path()]);
        files.extend(client_ca_file.as_deref());
    }
    for tls in config
        .cluster
        .tls
        .iter()
        .chain(config.admin_listener.tls.own())
    {
        files.extend(tls.ca_file.as_deref());
        files.extend(
            tls.identity
                .iter()
                .flat_map(|own| [own.cert_file.as_path(), own.key_file.as_path()]),
        );
    }
    files
}
