//! Holds the id of the cluster that this replica serves, and counts its moves to other clusters. [`crate::moves`] decides
//! when the id changes.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use sizegate_protocol::text::printable;
use tokio::sync::Notify;

use crate::atomic_instant::AtomicInstant;
use crate::clock;

/// The number of moves before a connection was opened or a record was accepted. A later move makes it obsolete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Generation(u64);

/// The id of the cluster that this replica serves.
#[derive(Debug, Default)]
pub(crate) struct ClusterIdentity {
    current: ArcSwapOption<Arc<str>>,
    /// The id before the last change.
    previous: ArcSwapOption<Arc<str>>,
    confirmed_at: AtomicInstant,
    moves: AtomicU64,
    /// The number of the last move to a cluster at the same addresses.
    last_rebuild: AtomicU64,
    moved: Notify,
}

impl ClusterIdentity {
    pub(crate) fn current(&self) -> Option<Arc<str>> {
        self.current.load().as_deref().cloned()
    }

    #[inline]
    pub(crate) fn generation(&self) -> Generation {
        Generation(self.moves.load(SeqCst))
    }

    /// Makes the current generation obsolete. Call it before the new id is set, so that whoever reads that id also sees
    /// the move.
    pub(crate) fn end_generation(&self, is_rebuilt: bool) {
        if is_rebuilt {
            let next = self.moves.load(SeqCst).saturating_add(1);
            self.last_rebuild.store(next, SeqCst);
        }
        self.moves.fetch_add(1, SeqCst);
        self.moved.notify_one();
    }

    /// Returns the generation after this one, if it is the last one of a cluster that was rebuilt at the same addresses.
    pub(crate) fn rebuilt_after(&self, generation: Generation) -> Option<Generation> {
        let next = generation.0.saturating_add(1);
        (self.last_rebuild.load(SeqCst) == next).then_some(Generation(next))
    }

    /// Waits until `generation` is obsolete. Supports only one waiter.
    pub(crate) async fn moved_since(&self, generation: Generation) {
        while self.generation() == generation {
            self.moved.notified().await;
        }
    }

    /// Returns whether no broker has reported the id within `max_age`.
    pub(crate) fn is_older_than(&self, max_age: Duration) -> bool {
        self.confirmed_at
            .get()
            .is_none_or(|at| clock::since(at) > max_age)
    }

    /// Records that a broker has just reported the id.
    pub(crate) fn confirm(&self) {
        self.confirmed_at.set(clock::now());
    }

    /// Sets the id, and logs the change unless it is the first id.
    pub(crate) fn set(&self, id: &str) {
        let old = self.current.swap(Some(Arc::new(id.into())));
        if let Some(old) = &old {
            tracing::error!(
                target: "sizegate::cluster::identity",
                previous_cluster_id = printable(old.as_bytes()),
                cluster_id = printable(id.as_bytes()),
                "the cluster id changed: clients now reach a different Kafka cluster. If the cluster was not moved or \
                 rebuilt, check that all of cluster.bootstrap_servers and cluster.admin.bootstrap_servers belong to one \
                 cluster (sizegate check --cluster)"
            );
        }
        self.previous.store(old);
    }

    /// Describes the last change of the id, if there was one.
    pub(crate) fn describe_change(&self) -> Option<String> {
        Some(format!(
            "the cluster id changed from {} to {}: clients now reach a different Kafka cluster",
            printable(self.previous.load().as_ref()?.as_bytes()),
            printable(self.current()?.as_bytes())
        ))
    }
}
