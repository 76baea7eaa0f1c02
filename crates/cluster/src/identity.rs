//! Tracks the cluster's id, which changes when a cluster is rebuilt or another one answers at the same addresses.
//!
//! Invariant: when the id changes, every topic and broker setting that was learned before is dropped.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use sizegate_protocol::text::printable;

use crate::atomic_instant::AtomicInstant;
use crate::clock;

/// The cluster id that brokers last reported.
#[derive(Debug, Default)]
pub(crate) struct ClusterIdentity {
    current: ArcSwapOption<Arc<str>>,
    confirmed_at: AtomicInstant,
    /// The id before the last change. The lock also serializes changes.
    previous: Mutex<Option<Arc<str>>>,
}

impl ClusterIdentity {
    pub(crate) fn current(&self) -> Option<Arc<str>> {
        self.current.load().as_deref().cloned()
    }

    /// Returns whether no broker has reported the id within `max_age`.
    pub(crate) fn is_older_than(&self, max_age: Duration) -> bool {
        self.confirmed_at
            .get()
            .is_none_or(|at| clock::since(at) > max_age)
    }

    /// Records the id that a broker reported. If it replaces another, `on_change` runs before the new id is visible.
    pub(crate) fn record(&self, id: &str, on_change: impl FnOnce()) {
        if self.current().as_deref() != Some(id) {
            self.replace(id, on_change);
        }
        self.confirmed_at.set(clock::now());
    }

    /// Describes the last change of the id, if there was one.
    pub(crate) fn describe_change(&self) -> Option<String> {
        let previous = self.previous.lock();
        Some(format!(
            "the cluster id changed from {} to {}: clients now reach a different Kafka cluster",
            printable(previous.as_ref()?.as_bytes()),
            printable(self.current()?.as_bytes())
        ))
    }

    fn replace(&self, id: &str, on_change: impl FnOnce()) {
        let mut previous = self.previous.lock();
        let old = self.current();
        // Check again: another thread may have seen the same change.
        if old.as_deref() == Some(id) {
            return;
        }
        if let Some(old) = &old {
            on_change();
            tracing::error!(
                target: "sizegate::cluster::identity",
                previous_cluster_id = printable(old.as_bytes()),
                cluster_id = printable(id.as_bytes()),
                "the cluster id changed: clients now reach a different Kafka cluster. If the cluster was not rebuilt, \
                 check that all of cluster.bootstrap_servers and cluster.admin.bootstrap_servers belong to one cluster \
                 (sizegate check --cluster)"
            );
        }
        self.current.store(Some(Arc::new(id.into())));
        *previous = old;
    }
}
