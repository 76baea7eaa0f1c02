//! Starts and stops a proxy, and runs its background tasks.

mod claim_margins;
pub mod families;
pub(crate) mod family_view;
pub(crate) mod listener;
pub(crate) mod live_state;
pub(crate) mod readiness;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use arc_swap::{ArcSwap, ArcSwapOption};
use sizegate_cluster::Cluster;
use sizegate_config::{Config, OwnAddresses};
use sizegate_net::{Acceptor, Connector, Own};
use sizegate_policy::findings::Commands;
use sizegate_policy::{Policy, StuckWatch};
use sizegate_telemetry::log::{CloseLog, OffloadLog, RefusalLog};
use sizegate_telemetry::{LiveState, Metrics};
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::{Advertised, Budget, Claims, FamilyTurns, RefusalTopic, Shared};

/// Readings of the cluster at once for requests that set configs: each opens a connection to every broker.
const READINGS: usize = 4;

/// Why the proxy did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration names something that cannot be used: a certificate, a pattern.
    #[error("{0}")]
    Config(String),
    /// A socket, a thread or a signal handler.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

/// Which sizegate this is, for whoever reads of several: the host's name, which in Kubernetes is the pod's, and the port.
pub fn instance(config: &Config) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}:{}", host.trim(), config.admin_bind.port())
}

/// Everything sessions share, from a valid configuration; connects nowhere yet.
///
/// # Errors
/// The configuration names something that cannot be used.
pub fn build(config: &Config) -> Result<Arc<Shared>, StartError> {
    let in_words = |error: &dyn std::fmt::Display| StartError::Config(error.to_string());
    let own = Own::new(Some(OwnAddresses::new(config)));
    let connector = Connector::new(&config.cluster)
        .map_err(|e| in_words(&e))?
        .with_own(own);
    let acceptor = Acceptor::new(config.listener.tls.as_ref()).map_err(|e| in_words(&e))?;
    let policy = Policy::compile(config).map_err(|e| in_words(&e))?;
    let metrics = Metrics::new(config.telemetry.topics);
    let control_plane = Connector::for_control_plane(config)
        .map_err(|e| in_words(&e))?
        .with_own(Arc::clone(connector.own()));
    let cluster = Cluster::new(config, control_plane);
    let budget_bytes = usize::try_from(config.memory_budget_bytes).unwrap_or(usize::MAX);
    metrics
        .memory_budget_bytes
        .set(i64::try_from(budget_bytes).unwrap_or(i64::MAX));
    let budget = Budget::new(budget_bytes, metrics.memory_waits.clone());
    let held = Arc::clone(&budget);
    metrics
        .watch_held_bytes(move || held.held_bytes() as u64)
        .map_err(|e| in_words(&e))?;
    let redeem_log = Arc::default();
    let claims = config
        .claim_check
        .as_ref()
        .map(|claim| Claims::open(claim, budget_bytes, &metrics, &cluster, &redeem_log))
        .transpose()
        .map_err(|e| in_words(&e))?;
    let refusal_topic = config
        .refusals
        .topic
        .as_deref()
        .map(|topic| RefusalTopic::new(topic, instance(config), &cluster, &metrics));
    let shared = Arc::new(Shared {
        policy: ArcSwap::from_pointee(policy),
        advertised: Advertised::new(config.listener.advertise.clone(), cluster.clone()),
        cluster,
        bootstrap_servers: config.cluster.bootstrap_servers.clone(),
        connector,
        acceptor,
        budget,
        refusals: Arc::default(),
        refusal_log: RefusalLog::default(),
        refusal_topic,
        record_key: config.refusals.record_key,
        close_log: CloseLog::default(),
        observed: Arc::default(),
        stuck: StuckWatch::default(),
        metrics,
        claims,
        offload_log: OffloadLog::default(),
        redeem_log,
        frame_bytes: config.listener.frame_bytes,
        idle_timeout: config.listener.idle_timeout,
        certificates: ArcSwap::from_pointee(sizegate_net::certificate_expiries(config)),
        is_draining: AtomicBool::new(false),
        is_grouped: AtomicBool::new(false),
        commands: Commands::new(config),
        is_control_plane_lost: AtomicBool::new(false),
        decoding: Arc::new(Semaphore::new(decoders())),
        governing: Semaphore::new(READINGS),
        family_turns: FamilyTurns::default(),
        refusal_ids: AtomicU64::new(u64::from(uuid::Uuid::new_v4().as_fields().0)),
    });
    let known: Arc<dyn LiveState> = shared.clone();
    shared.metrics.ask(Arc::downgrade(&known));
    Ok(shared)
}

/// Work that takes long, away from this thread: others wait for what else it does. `None`: it failed, which was logged
/// by the panic itself.
pub async fn off_thread<S, T>(
    state: &Arc<S>,
    work: impl FnOnce(&S) -> T + Send + 'static,
) -> Option<T>
where
    S: Send + Sync + 'static,
    T: Send + 'static,
{
    let state = Arc::clone(state);
    tokio::task::spawn_blocking(move || work(&state)).await.ok()
}

/// Long decodes at once: half of the cores, so that the other half serves clients.
fn decoders() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))
}

pub fn start_control_plane(
    shared: Arc<Shared>,
    shutdown: CancellationToken,
) -> std::io::Result<()> {
    let watch = Watch {
        shared: Arc::clone(&shared),
        shutdown: shutdown.clone(),
    };
    let work = async move {
        let (cluster, connector) = (shared.cluster.clone(), shared.connector.clone());
        tokio::join!(
            cluster.run(shutdown.clone()),
            shutdown.run_until_cancelled(cluster.watch_health(&connector)),
            claim_margins::follow(Arc::clone(&shared), shutdown.clone()),
            families::follow(shared, shutdown.clone())
        );
    };
    start_watched(watch, work)?;
    Ok(())
}

fn start_watched(
    watch: Watch,
    work: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new()
        .name("control-plane".to_owned())
        .spawn(move || {
            let _watch = watch;
            runtime.block_on(work);
        })
}

/// Lives as long as the control plane does. If that ends before shutdown, by a panic, this replica is not ready any
/// more: its limits would only age, and nobody would know.
struct Watch {
    shared: Arc<Shared>,
    shutdown: CancellationToken,
}

impl Drop for Watch {
    fn drop(&mut self) {
        if !self.shutdown.is_cancelled() {
            self.shared
                .is_control_plane_lost
                .store(true, Ordering::Relaxed);
            tracing::error!(
                "the control plane has ended, and limits are learned no more: restart this replica; the lines before this one say why"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn watch(shared: &Arc<Shared>, shutdown: &CancellationToken) -> Watch {
        Watch {
            shared: Arc::clone(shared),
            shutdown: shutdown.clone(),
        }
    }

    #[test]
    fn a_control_plane_that_panics_makes_the_replica_unready_and_says_so() {
        let (shared, shutdown) = (testing::shared(""), CancellationToken::new());
        let says_so = || {
            let why_not = shared.readiness(false).why_not;
            why_not
                .iter()
                .any(|why| why.starts_with("the control plane has ended"))
        };
        assert!(!says_so());
        let work = async { panic!("on purpose: a control plane that panics") };
        let thread = start_watched(watch(&shared, &shutdown), work).unwrap();
        assert!(thread.join().is_err());
        assert!(says_so());
    }

    #[test]
    fn a_control_plane_that_ends_at_shutdown_is_not_missed() {
        let (shared, shutdown) = (testing::shared(""), CancellationToken::new());
        let stopped = shutdown.clone();
        let work = async move { stopped.cancelled().await };
        let thread = start_watched(watch(&shared, &shutdown), work).unwrap();
        shutdown.cancel();
        assert!(thread.join().is_ok());
        assert!(!shared.is_control_plane_lost.load(Ordering::Relaxed));
    }
}
