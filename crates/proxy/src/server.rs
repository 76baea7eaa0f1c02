//! Starts and stops a proxy in the current process.
//!
//! ```text
//! Server::bind ──> Server ──start──> RunningServer ──drain──> (draining) ──shutdown──> stopped
//! ```
//!
//! Dropping a [`Server`] or a [`RunningServer`] stops its threads without draining.
//!
//! | Thread | Work |
//! |---|---|
//! | the caller's runtime | accepts connections and logs the periodic summaries |
//! | `worker-N` | runs sessions; a session stays on one worker |
//! | `control-plane` | tracks topics, limits, families, broker health and claim margins |
//!
//! Signals, configuration reloads and the admin server are left to the caller. These modules may
//! use the rest of the crate, but the rest of the crate must not use them.

mod build;
mod claim_margins;
mod claim_upkeep;
mod control_plane;
mod families;
mod family_gaps;
mod flush;
mod listener;
mod live_state;
mod misalignment_log;
mod readiness;
mod threads;
mod unusable_members;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sizegate_config::Config;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::build::{StartError, build, build_with, instance_name};
pub use self::control_plane::{track_cluster, track_topics};
pub(crate) use self::listener::BoundSockets;
pub(crate) use self::listener::Listeners;
pub use self::readiness::Readiness;
use self::threads::Threads;
use crate::connection::limit_idle_read_bytes;
use crate::cpu::{SharedScratch, use_scratch};
use crate::memory::resources::Resources;
use crate::shared::Shared;

/// The time that shutdown waits for the threads to exit. A thread that is still busy exits on its
/// own afterwards.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_millis(250);

/// A proxy whose sockets are bound, but which neither accepts clients nor contacts the cluster yet.
///
/// ```no_run
/// # use std::time::Duration;
/// # use sizegate_proxy::{Server, StartError, StartOptions};
/// # async fn example(config: &sizegate_config::Config) -> Result<(), StartError> {
/// let server = Server::bind(config, None).await?;
/// let server = server.start(StartOptions::new(config))?;
/// server.shutdown(Duration::from_secs(25)).await;
/// # Ok(())
/// # }
/// ```
pub struct Server {
    shared: Arc<Shared>,
    listeners: Listeners,
    addresses: Vec<SocketAddr>,
    workers: Vec<Handle>,
    threads: Threads,
}

/// The settings of [`Server::start`].
#[derive(Debug, Clone, Copy)]
pub struct StartOptions {
    /// The maximum number of concurrent client connections.
    pub max_connections: usize,
    /// Whether to track families, broker health and claim margins in addition to topics and limits.
    /// These monitors open their own broker connections, so a test that scripts every connection
    /// can turn them off. Readiness depends on them.
    pub monitors: bool,
}

impl StartOptions {
    /// Returns the options for normal operation under `config`.
    pub fn new(config: &Config) -> Self {
        Self {
            max_connections: config.listener.max_connections,
            monitors: true,
        }
    }
}

impl Server {
    /// Builds the shared state, binds the sockets and starts `workers` idle worker threads (by
    /// default, one per core, as far as the memory limit allows).
    ///
    /// The sockets belong to the current runtime, which must keep running for as long as the server
    /// does.
    ///
    /// # Errors
    /// Fails if the configuration refers to something unusable, an address cannot be bound or a
    /// thread cannot be started.
    pub async fn bind(config: &Config, workers: Option<usize>) -> Result<Self, StartError> {
        let threads = Threads::default();
        let shared = build(config)?;
        let workers = start_workers(&threads, workers, shared.resources)?;
        let listeners = Listeners::bind(config.listener.bind, &shared).await?;
        Ok(Self {
            addresses: listeners.local_addresses()?,
            shared,
            listeners,
            workers,
            threads,
        })
    }

    /// Returns the state that all sessions share.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns the bound addresses: the bootstrap address, followed by one for each broker port.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the runtimes on which sessions run.
    pub fn workers(&self) -> &[Handle] {
        &self.workers
    }

    /// Starts the control plane and begins to accept clients. Call this on the runtime that called
    /// [`Server::bind`].
    ///
    /// # Errors
    /// Fails if the control plane's thread cannot be started. An unreachable cluster is not an
    /// error.
    pub fn start(self, options: StartOptions) -> io::Result<RunningServer> {
        let stop = self.threads.stop_token();
        let accepting = stop.child_token();
        let sessions = TaskTracker::new();
        let summaries = flush::log_summaries_periodically(Arc::clone(&self.shared));
        tokio::spawn(stop.run_until_cancelled_owned(summaries));
        control_plane::start(&self.shared, &self.threads, options.monitors)?;
        let bound = BoundSockets {
            workers: self.workers.clone(),
            sessions: sessions.clone(),
            shutdown: accepting.clone(),
            max_connections: options.max_connections,
        };
        self.listeners.serve(&self.shared, bound);
        Ok(RunningServer {
            shared: self.shared,
            workers: self.workers,
            sessions,
            accepting,
            threads: self.threads,
        })
    }
}

/// Starts the worker threads, which divide the memory for decoders and read buffers between them.
fn start_workers(
    threads: &Threads,
    count: Option<usize>,
    resources: Resources,
) -> io::Result<Vec<Handle>> {
    let count = count.unwrap_or(resources.workers).max(1);
    let idle_read_bytes = resources.idle_read_bytes.checked_div(count).unwrap_or(0);
    let decoders: Vec<SharedScratch> = (0..resources.inline_decoders.min(count))
        .map(|_| Arc::default())
        .collect();
    let workers = (0..count).zip(decoders.iter().cloned().cycle());
    let workers = workers.map(|(n, scratch)| {
        threads.spawn(format!("worker-{n}"), async move {
            use_scratch(scratch);
            limit_idle_read_bytes(idle_read_bytes);
            std::future::pending().await
        })
    });
    workers.collect()
}

/// A proxy that serves clients. Dropping it closes all connections and stops its threads, without
/// waiting for them.
#[must_use = "dropping a server stops it"]
pub struct RunningServer {
    shared: Arc<Shared>,
    workers: Vec<Handle>,
    sessions: TaskTracker,
    /// Cancelled when draining starts or the threads stop.
    accepting: CancellationToken,
    threads: Threads,
}

impl RunningServer {
    /// Returns the state that all sessions share.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns the runtimes on which sessions run.
    pub fn workers(&self) -> &[Handle] {
        &self.workers
    }

    /// Returns the tracker of the running sessions.
    pub fn sessions(&self) -> &TaskTracker {
        &self.sessions
    }

    /// Stops accepting clients and reports the proxy as not ready. Each session ends once its
    /// in-flight requests are answered. Returns immediately.
    pub fn drain(&self) {
        self.shared.is_draining.store(true, Ordering::Relaxed);
        self.accepting.cancel();
    }

    /// Drains for up to `drain_timeout`, flushes pending uploads, refusals and log summaries, and
    /// stops the threads.
    ///
    /// Sessions that outlast the timeout are closed. A decode that is still running is not waited
    /// for.
    pub async fn shutdown(self, drain_timeout: Duration) {
        self.drain();
        self.sessions.close();
        let started = tokio::time::Instant::now();
        if timeout(drain_timeout, self.sessions.wait()).await.is_err() {
            tracing::warn!(
                target: "sizegate::run",
                sessions = self.sessions.len(),
                "the drain timeout expired: closing the remaining connections"
            );
        }
        flush::finish_share_copies(
            &self.shared,
            drain_timeout.saturating_sub(started.elapsed()),
        )
        .await;
        tokio::join!(
            flush::finish_uploads(&self.shared),
            flush::finish_refusals(&self.shared)
        );
        self.threads.stop();
        flush::log_summaries(&self.shared);
        let _ = timeout(THREAD_EXIT_TIMEOUT, self.threads.wait()).await;
    }
}

#[cfg(test)]
mod tests;
