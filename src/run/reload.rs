//! Reloads the configuration: on SIGHUP, or when the content of its file or of a secret file changes (a ConfigMap
//! swaps a symlink, so the content is compared, not the file's time).
//!
//! Invariant: what is in force is always a valid configuration. One with a mistake changes nothing.

mod secret_files;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use sizegate_config::{Config, Overrides};
use sizegate_policy::Policy;
use sizegate_proxy::Shared;
use sizegate_telemetry::log::LevelHandle;
use tokio::signal::unix::Signal;
use tokio_util::sync::CancellationToken;

use self::secret_files::SecretFiles;
use super::certificates::Certificates;
use super::notify::Notify;
use super::off_thread;
use crate::admin::ReloadView;

/// How often the file is looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// What a configuration file holds now. `None` for a pipe too: it can be read once, and that is for loading it.
pub fn content_of(path: &Path) -> Option<Vec<u8>> {
    path.is_file().then(|| std::fs::read(path).ok())?
}

/// The configuration in force, and what follows it.
pub(super) struct Live {
    /// In force.
    pub config: Arc<ArcSwap<Config>>,
    /// Where it was read from.
    pub path: Option<PathBuf>,
    /// What the command line says over it.
    pub overrides: Overrides,
    /// Follows `rules`, `limits`, `mode`, `near_limit` and `families`.
    pub shared: Arc<Shared>,
    /// Follows `telemetry.log_level`.
    pub level: Option<LevelHandle>,
    /// What became of the last reload, for the admin server.
    pub reloaded: Arc<ArcSwapOption<ReloadView>>,
    /// Is told when a reload begins and ends.
    pub notify: Arc<Notify>,
}

impl Live {
    /// Reloads until shutdown. `seen` and `certificates`: what the files held at the start; `hangup` is SIGHUP.
    pub(super) async fn follow(
        self: Arc<Self>,
        mut seen: Option<Vec<u8>>,
        mut certificates: Certificates,
        mut hangup: Signal,
        shutdown: CancellationToken,
    ) {
        let mut secrets = self.secret_files();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                _ = hangup.recv() => {
                    seen = self.content().await;
                    self.reload_and_watch(&mut secrets).await;
                    certificates.reload(&self.config.load_full(), &self.shared).await;
                }
                () = tokio::time::sleep(LOOK_INTERVAL) => {
                    let content = self.content().await;
                    // A configuration that came through a pipe cannot be read again.
                    let is_readable = content.is_some() || self.path.is_none();
                    if is_readable && (content != seen || secrets.have_changed().await) {
                        seen = content;
                        self.reload_and_watch(&mut secrets).await;
                    }
                    certificates.look(&self.config.load_full(), &self.shared).await;
                }
            }
        }
    }

    /// Reloads, and watches the secret files of the new configuration if it was applied.
    async fn reload_and_watch(self: &Arc<Self>, secrets: &mut SecretFiles) {
        let before = self.config.load_full();
        off_thread(self, Self::reload).await;
        if !Arc::ptr_eq(&before, &self.config.load()) {
            *secrets = self.secret_files();
        }
    }

    fn secret_files(&self) -> SecretFiles {
        SecretFiles::new(self.config.load().origin.secret_files.clone())
    }

    async fn content(&self) -> Option<Vec<u8>> {
        let path = self.path.clone()?;
        let read = tokio::task::spawn_blocking(move || content_of(&path));
        read.await.ok()?
    }

    /// With ten thousand rules, or as many families, it takes a second: never on the thread that accepts clients.
    fn reload(&self) {
        self.notify.reloading();
        let read = sizegate_config::load(
            self.path.as_deref(),
            &self.overrides,
            &sizegate_config::process_env(),
            sizegate_store::has_option,
        );
        let applied = read
            .map_err(|mistakes| mistakes.to_string())
            .and_then(|new| self.apply(&new));
        self.shared.metrics.reloaded(applied.is_ok());
        self.reloaded.store(Some(Arc::new(ReloadView {
            at: SystemTime::now(),
            error: applied.as_ref().err().cloned(),
            needs_restart: applied.as_ref().map_or_else(|_| Vec::new(), Clone::clone),
        })));
        self.notify.ready(match &applied {
            Ok(_) => "the configuration was reloaded",
            Err(_) => "the changed configuration has a mistake; the last good one stays in force",
        });
        if let Err(mistakes) = applied {
            tracing::error!(
                mistakes,
                "the changed configuration has a mistake; the last good one stays in force"
            );
        }
    }

    /// Warns that removing `claim_check` will leave tickets unredeemed after the next restart.
    fn warn_of_remaining_tickets(&self) {
        let mut topics = self.shared.cluster.topics();
        topics.retain(|topic| self.shared.holds_tickets(&topic.name));
        if let Some(first) = topics.first() {
            tracing::error!(
                count = topics.len(),
                topic = &*first.name,
                "claim_check was removed, but topics still hold tickets. After a restart, consumers will receive tickets \
                 instead of values: keep claim_check until these records have expired"
            );
        }
    }

    /// The keys that changed and need a restart.
    fn apply(&self, new: &Config) -> Result<Vec<String>, String> {
        let reload = sizegate_config::reload(&self.config.load(), new);
        if let Some(rule) = unserved(&reload.config) {
            return Err(format!(
                "rules[{rule}].action: `offload` and `redeem` need `claim_check`, which was not there when the process started: restart it"
            ));
        }
        let policy = Policy::compile(&reload.config)?;
        if let (Some(claims), Some(config)) = (&self.shared.claims, &reload.config.claim_check) {
            claims
                .reconnect(config)
                .map_err(|error| error.to_string())?;
        }
        if new.claim_check.is_none() {
            self.warn_of_remaining_tickets();
        }
        if let Some(level) = &self.level {
            level.set(reload.config.telemetry.log_level);
        }
        self.shared.cluster.reload_sasl(&reload.config);
        self.shared.set_policy(policy);
        self.config.store(Arc::new(reload.config));
        tracing::info!(changed = reload.live.join(","), "configuration reloaded");
        if !reload.needs_restart.is_empty() {
            tracing::warn!(
                keys = reload.needs_restart.join(","),
                "changed in the configuration, but in force only after a restart"
            );
        }
        Ok(reload.needs_restart)
    }
}

/// A rule that offloads, where the process has opened no store to offload to.
fn unserved(config: &Config) -> Option<usize> {
    if config.claim_check.is_some() {
        return None;
    }
    config.rules.iter().position(|rule| rule.offload.is_some())
}
