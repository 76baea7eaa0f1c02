//! Runs the control plane and its background tasks.
//!
//! The control plane has its own thread, because decoding a large cluster's responses takes tens of
//! milliseconds.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sizegate_config::TopicPattern;
use tokio_util::sync::CancellationToken;

use super::threads::Threads;
use super::{claim_margins, families};
use crate::shared::Shared;

/// Keeps the topics, limits and families in `shared` up to date until `shutdown` is cancelled.
///
/// A [`Server`](crate::Server) does this itself. Commands that evaluate batches without serving
/// clients call it directly.
pub async fn track_cluster(shared: &Arc<Shared>, shutdown: &CancellationToken) {
    tokio::join!(
        shared.cluster.run(shutdown.clone()),
        families::follow(Arc::clone(shared), shutdown.clone())
    );
}

/// Works like [`track_cluster`], but reads the limits of only the matching topics and their
/// families. Reading the limits of thousands of other topics would take longer than the command
/// itself.
pub async fn track_topics(
    shared: &Arc<Shared>,
    patterns: Vec<TopicPattern>,
    shutdown: &CancellationToken,
) {
    let state = Arc::downgrade(shared);
    shared.cluster.select_topics(move |topics| {
        let Some(shared) = state.upgrade() else {
            return;
        };
        shared.regroup();
        let _ = shared.grouped.set(());
        let policy = shared.policy.load();
        let mut wanted = HashSet::new();
        let matchers = Vec::from_iter(patterns.iter().map(TopicPattern::compile));
        for name in topics.iter().map(|topic| &topic.name) {
            if matchers.iter().any(|it| it.matches(name)) && wanted.insert(Arc::clone(name)) {
                wanted.extend(policy.families().relatives(name));
            }
        }
        topics.retain(|topic| wanted.contains(&topic.name));
    });
    shared.cluster.run(shutdown.clone()).await;
}

/// Starts the control plane's thread. See [`StartOptions::monitors`](crate::StartOptions::monitors)
/// for `monitors`.
pub(super) fn start(shared: &Arc<Shared>, threads: &Threads, monitors: bool) -> io::Result<()> {
    let state = Arc::clone(shared);
    let shutdown = threads.stop_token();
    start_guarded(shared, threads, async move {
        if monitors {
            tokio::join!(
                track_cluster(&state, &shutdown),
                shutdown.run_until_cancelled(state.cluster.watch_health(&state.connector)),
                claim_margins::follow(Arc::clone(&state), shutdown.clone()),
            );
        } else {
            // Nothing detects families, so no request must wait for them.
            let _ = state.grouped.set(());
            state.cluster.run(shutdown).await;
        }
    })
}

fn start_guarded(
    shared: &Arc<Shared>,
    threads: &Threads,
    work: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let guard = ExitGuard {
        shared: Arc::clone(shared),
        shutdown: threads.stop_token(),
    };
    threads.spawn("control-plane".to_owned(), async move {
        let _guard = guard;
        work.await;
    })?;
    Ok(())
}

/// A guard that marks the replica as neither ready nor alive if the control plane ends before
/// shutdown, which only a panic can cause.
/// Otherwise its limits would go stale unnoticed.
struct ExitGuard {
    shared: Arc<Shared>,
    shutdown: CancellationToken,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        if !self.shutdown.is_cancelled() {
            self.shared
                .is_control_plane_lost
                .store(true, Ordering::Relaxed);
            tracing::error!(
                target: "sizegate::run",
                "the control plane has stopped, so limits are no longer updated: restart this replica; see the \
                 preceding log lines for the cause"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_control_plane_panic_makes_the_replica_unready_with_a_reason() {
        let shared = testing::shared("");
        let threads = Threads::default();
        let is_reported = || {
            let why_not = shared.readiness().why_not;
            why_not
                .iter()
                .any(|why| why.starts_with("the control plane has stopped"))
        };
        assert!(!is_reported());
        let work = async { panic!("on purpose: a control plane that panics") };
        start_guarded(&shared, &threads, work).unwrap();
        threads.wait().await;
        assert!(is_reported() && !shared.is_alive());
    }

    #[tokio::test]
    async fn a_control_plane_that_stops_at_shutdown_is_not_reported_as_lost() {
        let shared = testing::shared("");
        let threads = Threads::default();
        start_guarded(&shared, &threads, threads.stop_token().cancelled_owned()).unwrap();
        threads.stop();
        threads.wait().await;
        assert!(!shared.is_control_plane_lost.load(Ordering::Relaxed));
    }
}
