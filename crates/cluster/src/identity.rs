//! Tracks the cluster's id, which changes when a cluster is rebuilt or another one answers at the same addresses.
//!
//! Invariant: when the id changes, every topic and broker setting that was learned before is dropped.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use sizegate_protocol::text::printable;

use crate::Cluster;
use crate::control_plane::ControlPlane;
use crate::limits::MomentCell;
use crate::registry::LookupKey;

/// No broker has this id. Looking it up sends a Metadata request without topics.
const NO_NODE: i32 = -1;

/// The cluster's id as brokers reported it last.
#[derive(Debug, Default)]
pub(crate) struct ClusterIdentity {
    current: ArcSwapOption<Arc<str>>,
    confirmed_at: MomentCell,
    /// The id before the last change. Its lock also serializes changes.
    previous: Mutex<Option<Arc<str>>>,
}

impl ControlPlane {
    pub(crate) fn cluster_id(&self) -> Option<Arc<str>> {
        self.identity.current.load().as_deref().cloned()
    }

    /// Records the id in a Metadata response. Call it before learning the response's topics.
    pub(crate) fn learn_cluster_id(&self, id: Option<&str>) {
        let Some(id) = id.filter(|id| !id.is_empty()) else {
            return;
        };
        if self.cluster_id().as_deref() != Some(id) {
            self.replace_cluster_id(id);
        }
        self.identity.confirmed_at.set(Instant::now());
    }

    fn replace_cluster_id(&self, id: &str) {
        let identity = &self.identity;
        let mut previous = (identity.previous.lock()).unwrap_or_else(PoisonError::into_inner);
        let old = self.cluster_id();
        // Check again: another thread may have seen the same change.
        if old.as_deref() == Some(id) {
            return;
        }
        if let Some(old) = &old {
            self.registry.forget_cluster();
            tracing::error!(
                previous_cluster_id = printable(old.as_bytes()),
                cluster_id = printable(id.as_bytes()),
                "the cluster id changed: clients now reach a different Kafka cluster. If the cluster was not rebuilt, \
                 check that all of cluster.bootstrap_servers belong to one cluster (sizegate check --cluster)"
            );
            self.refresh_now.notify_one();
        }
        identity.current.store(Some(Arc::new(id.into())));
        *previous = old;
    }
}

impl Cluster {
    /// Returns the cluster's current id, once a broker has reported it. Takes no lock.
    pub fn cluster_id(&self) -> Option<Arc<str>> {
        self.0.shared.cluster_id()
    }

    /// Returns the cluster's id, after asking `node_id` (`None`: any broker) unless a broker reported it within
    /// `max_age`. Falls back to the last known id if there is no answer within [`ASK_DEADLINE`](crate::ASK_DEADLINE).
    pub async fn confirm_cluster_id(
        &self,
        node_id: Option<i32>,
        max_age: Duration,
    ) -> Option<Arc<str>> {
        let confirmed_at = self.0.shared.identity.confirmed_at.get();
        if confirmed_at.is_none_or(|at| at.elapsed() > max_age) {
            let since = Some(crate::since(max_age));
            let _ = self.find(LookupKey::Node(NO_NODE), node_id, since).await;
        }
        self.cluster_id()
    }

    /// Records the id in a broker's Metadata response to a client.
    pub fn learn_cluster_id(&self, id: &str) {
        self.0.shared.learn_cluster_id(Some(id));
    }

    /// Describes the last change of the cluster's id; `None` if it has not changed since the start.
    pub fn id_change(&self) -> Option<String> {
        let previous = &self.0.shared.identity.previous;
        let previous = previous.lock().unwrap_or_else(PoisonError::into_inner);
        Some(format!(
            "the cluster id changed from {} to {}: clients now reach a different Kafka cluster",
            printable(previous.as_ref()?.as_bytes()),
            printable(self.cluster_id()?.as_bytes())
        ))
    }
}
