//! Builds, connects and starts everything for `sizegate run`, and takes it down again.
//!
//! Threads: this one accepts and serves the admin HTTP; the control plane has its own, because decoding a large
//! cluster's responses takes tens of milliseconds; each worker runs sessions on a runtime of its own, so that no
//! session ever moves between cores.

mod certificates;
mod descriptors;
mod learned;
mod notify;
mod reload;
mod view;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use sizegate_config::{Config, Overrides};
use sizegate_proxy::{BoundSockets, Listeners, Shared, off_thread, start_control_plane};
pub use sizegate_proxy::{StartError, build};
use sizegate_telemetry::log::LevelHandle;
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::certificates::Certificates;
pub use self::learned::with_learned;
use self::notify::Notify;
use self::reload::Live;
pub use self::reload::content_of;
use crate::admin;
use crate::version::VERSION;

/// How long the last log lines and responses of the admin server are waited for: with the drain's 25 s it stays within
/// Kubernetes' 30 s.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// What the command line says beside the configuration.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// How long responses in flight are waited for after SIGTERM.
    pub drain_timeout: Duration,
    /// Worker threads; `None` is one per core.
    pub workers: Option<usize>,
    /// The file to read again on SIGHUP.
    pub config_path: Option<PathBuf>,
    /// What it held before it was loaded: so no change is missed that comes while the process starts.
    pub config_content: Option<Vec<u8>>,
    /// What the command line says over the file.
    pub overrides: Overrides,
    /// Changes the log level while the process runs.
    pub log_level: Option<LevelHandle>,
}

/// Runs until SIGTERM or SIGINT.
///
/// # Errors
/// What kept it from starting. Kafka being down is not among it: the proxy waits for it.
pub fn run(config: Config, options: RunOptions) -> Result<(), StartError> {
    let open_files = descriptors::raise_limit();
    let workers = start_workers(options.workers)?;
    let main = Builder::new_current_thread().enable_all().build()?;
    let ended = main.block_on(serve(config, options, workers, open_files));
    // What still computes, a reload or a response of the admin server, has no owner left.
    main.shutdown_background();
    ended
}

async fn serve(
    config: Config,
    options: RunOptions,
    workers: Vec<Handle>,
    open_files: Option<usize>,
) -> Result<(), StartError> {
    let shutdown = CancellationToken::new();
    let sessions = TaskTracker::new();
    let certificates = Certificates::before_loading(&config).await;
    let shared = build(&config)?;
    let listeners = Listeners::bind(config.listener.bind, &shared).await?;
    let accepting = CancellationToken::new();
    let chores = TaskTracker::new();
    let config = Arc::new(ArcSwap::from_pointee(config));
    let reloaded = Arc::new(ArcSwapOption::empty());
    let state = view::admin_state(&config, &shared, &reloaded, accepting.clone());
    let admin_options = view::admin_options(&config, &shared);
    let (admin_address, admin) = admin::serve_with(
        config.load().admin_bind,
        state,
        admin_options,
        shutdown.clone(),
    )
    .await?;
    chores.spawn(admin);
    let notify = Arc::new(Notify::from_env());
    let live = Live {
        notify: Arc::clone(&notify),
        config: Arc::clone(&config),
        path: options.config_path,
        overrides: options.overrides,
        shared: Arc::clone(&shared),
        level: options.log_level,
        reloaded,
    };
    // Before anybody is told that it runs: until then SIGHUP would end it.
    let signals = Signals::caught()?;
    let seen = options.config_content;
    chores.spawn(Arc::new(live).follow(seen, certificates, signals.hangup, shutdown.clone()));
    chores.spawn(summarise(Arc::clone(&shared), shutdown.clone()));
    start_control_plane(Arc::clone(&shared), shutdown.clone())?;
    let max_connections = descriptors::fit_connections(
        open_files,
        config.load().listener.max_connections,
        shared.advertised.node_ports().len().saturating_add(1),
        workers.len(),
    );
    let bound = BoundSockets {
        workers,
        sessions: sessions.clone(),
        shutdown: accepting.clone(),
        max_connections,
    };
    listeners.serve(&shared, bound);
    say_what_runs(&config.load(), admin_address);
    notify.ready(&format!(
        "listening; the page is at http://{admin_address}/"
    ));
    told_to_end(signals.terminate, signals.interrupt).await;
    notify.stopping();
    tracing::info!(
        sessions = sessions.len(),
        "going down: answering what is in flight"
    );
    shared.is_draining.store(true, Ordering::Relaxed);
    accepting.cancel();
    sessions.close();
    if tokio::time::timeout(options.drain_timeout, sessions.wait())
        .await
        .is_err()
    {
        tracing::warn!(
            sessions = sessions.len(),
            "drain timeout is over: the rest is cut off"
        );
    }
    tokio::join!(finish_uploads(&shared), finish_refusals(&shared));
    shutdown.cancel();
    // What was counted since the last minute is logged now or never.
    chores.close();
    let _ = tokio::time::timeout(LAST_WORDS, chores.wait()).await;
    Ok(())
}

/// The first thing whoever starts it wants to know: does it refuse, whom does it stand before, and where to look.
fn say_what_runs(config: &Config, admin: SocketAddr) {
    let brokers: Vec<String> = config
        .cluster
        .bootstrap_servers
        .iter()
        .map(ToString::to_string)
        .collect();
    tracing::info!(
        version = VERSION,
        mode = %config.mode.label(),
        brokers = %brokers.join(","),
        rules = config.rules.len(),
        bind = %config.listener.bind,
        %admin,
        page = %format_args!("http://{admin}/"),
        "sizegate is listening"
    );
}

/// What was begun is an object without a ticket by now, or soon whole: it is not waited for long.
async fn finish_uploads(shared: &Arc<Shared>) {
    if shared.claims.is_some() {
        let finished = off_thread(shared, |shared| {
            if let Some(claims) = &shared.claims {
                claims.finish();
            }
        });
        let _ = tokio::time::timeout(LAST_WORDS, finished).await;
    }
}

/// What was told is written while the control plane runs: what was only counted is told now.
async fn finish_refusals(shared: &Shared) {
    if let Some(topic) = &shared.refusal_topic {
        topic.summarise();
        let _ = tokio::time::timeout(LAST_WORDS, topic.finished()).await;
    }
}

/// Logs as counts what came again and again: every minute until shutdown, and once more then.
async fn summarise(shared: Arc<Shared>, shutdown: CancellationToken) {
    let mut minute = tokio::time::interval(Duration::from_secs(60));
    minute.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_over = shutdown.run_until_cancelled(minute.tick()).await.is_none();
        shared.refusal_log.summarise();
        if let Some(topic) = &shared.refusal_topic {
            topic.summarise();
        }
        shared.close_log.summarise();
        shared.observed.summarise();
        shared.offload_log.summarise();
        shared.redeem_log.summarise();
        if is_over {
            return;
        }
    }
}

fn start_workers(workers: Option<usize>) -> std::io::Result<Vec<Handle>> {
    let count = workers
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
        .max(1);
    (0..count)
        .map(|n| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let handle = runtime.handle().clone();
            std::thread::Builder::new()
                .name(format!("worker-{n}"))
                .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
            Ok(handle)
        })
        .collect()
}

/// What the process is told by signals.
struct Signals {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn caught() -> std::io::Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }
}

async fn told_to_end(mut terminate: Signal, mut interrupt: Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
}
