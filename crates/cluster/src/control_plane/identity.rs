//! Publishes the cluster's id and generation to readers that must not take a lock.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use arc_swap::ArcSwapOption;
use tokio::sync::Notify;

use crate::generation::Generation;

/// A copy of the id and the generation that [`Topology`](crate::topology::Topology) has decided on.
#[derive(Debug, Default)]
pub(crate) struct ClusterIdentity {
    id: ArcSwapOption<Arc<str>>,
    generation: AtomicU64,
    moved: Notify,
}

impl ClusterIdentity {
    pub(crate) fn id(&self) -> Option<Arc<str>> {
        self.id.load().as_deref().cloned()
    }

    pub(crate) fn set_id(&self, id: Arc<str>) {
        self.id.store(Some(Arc::new(id)));
    }

    #[inline]
    pub(crate) fn generation(&self) -> Generation {
        Generation(self.generation.load(SeqCst))
    }

    pub(crate) fn set_generation(&self, generation: Generation) {
        self.generation.store(generation.0, SeqCst);
        self.moved.notify_one();
    }

    /// Waits until `generation` is obsolete. Supports only one waiter.
    pub(crate) async fn moved_since(&self, generation: Generation) {
        while self.generation() == generation {
            self.moved.notified().await;
        }
    }
}
