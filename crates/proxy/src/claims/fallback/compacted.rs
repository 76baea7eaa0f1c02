//! Determines which topics are compacted. Their records are never skipped unless they were erased, because that would
//! change the latest value of a key.
//!
//! The cluster is queried only when a record is about to be written to the fallback topic, which is rare, and the
//! result is cached. If sizegate's principal lacks the permission, the rule applies as configured to objects that expire
//! by age. A topic of the reference store is then assumed to be compacted.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sizegate_cluster::Cluster;
use sizegate_store::Failure;
use sizegate_ticket::StoreKind;

/// The time for which a result is cached.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// The maximum number of cached topics.
const MAX_CACHED_TOPICS: usize = 1_024;

/// The result of [`CompactedTopics::is_compacted`], and when it was received.
type CachedAnswer = (Option<bool>, Instant);

/// A cache of which topics are compacted.
#[derive(Debug, Default)]
pub(super) struct CompactedTopics {
    /// Serializes lookups, so that many records that are lost at once cause only one.
    lookup: tokio::sync::Mutex<()>,
    cached: Mutex<HashMap<Arc<str>, CachedAnswer>>,
}

impl CompactedTopics {
    /// Returns the reason why a lost record must not be skipped, regardless of the rule: its topic is compacted, or
    /// that cannot be determined.
    pub(super) async fn hold_reason(
        &self,
        cluster: &Cluster,
        topic: &Arc<str>,
        store: StoreKind,
        failure: &Failure,
    ) -> Option<Failure> {
        if failure.is_erased() {
            return None;
        }
        match self.is_compacted(cluster, topic).await {
            Ok(None) if store == StoreKind::Reference => Some(Failure::new(
                failure.class,
                "CompactedUnknown",
                format_args!(
                    "the topic may be compacted: allow cluster.admin to describe its configs, or restore or erase the \
                     value ({failure})"
                ),
            )),
            Ok(Some(false) | None) => None,
            Ok(Some(true)) => Some(Failure::new(
                failure.class,
                "CompactedTopic",
                format_args!(
                    "the topic is compacted, and skipping a record would change the latest value of its key; choose \
                     hold or pass, restore the object, or give it up with `sizegate claim erase` ({failure})"
                ),
            )),
            Err(why) => Some(Failure::new(
                failure.class,
                "CompactedUnknown",
                format_args!("the topic's cleanup.policy is not known yet: {why} ({failure})"),
            )),
        }
    }

    /// Returns whether a topic is compacted, or `None` if sizegate's principal may not ask. Fails if the cluster cannot
    /// be queried at the moment.
    async fn is_compacted(
        &self,
        cluster: &Cluster,
        topic: &Arc<str>,
    ) -> Result<Option<bool>, String> {
        if let Some(cached) = self.cached(topic) {
            return Ok(cached);
        }
        let _lookup = self.lookup.lock().await;
        if let Some(cached) = self.cached(topic) {
            return Ok(cached);
        }
        let response = cluster.is_compacted(topic).await;
        let is_compacted = response.map_err(|error| error.to_string())?;
        if is_compacted == Some(true) {
            tracing::warn!(target: "sizegate::redeem", topic = &**topic, "the topic is compacted, and skipping a record would change the latest value of its key, so consumers \
             wait for it; choose hold or pass (claim_check.fallback)");
        }
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.len() >= MAX_CACHED_TOPICS {
            cached.clear();
        }
        cached.insert(Arc::clone(topic), (is_compacted, Instant::now()));
        Ok(is_compacted)
    }

    fn cached(&self, topic: &str) -> Option<Option<bool>> {
        let cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let (is_compacted, cached_at) = cached.get(topic)?;
        (cached_at.elapsed() < CACHE_TTL).then_some(*is_compacted)
    }
}
