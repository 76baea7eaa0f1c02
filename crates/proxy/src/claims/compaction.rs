//! Tracks which topics are compacted. A topic is looked up while it is in use, and its previous
//! answer applies meanwhile.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sizegate_cluster::Cluster;
use sizegate_policy::settings::SettingsLookup;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

/// The age at which an answer is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);
/// The delay after a failed lookup.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A topic may be evicted once its refresh is overdue by this much, because nothing has asked for
/// it.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// The state of a topic's `cleanup.policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compaction {
    /// No lookup has succeeded yet.
    Pending,
    Enabled,
    Disabled,
    /// The control plane cannot log in, or may not describe the topic's configs.
    Unknown,
}

/// A topic's name and id.
type TopicKey = (Arc<str>, Uuid);

#[derive(Debug)]
struct Entry {
    compaction: Compaction,
    /// The time of the next lookup; `None` while one is running.
    refresh_at: Option<Instant>,
    /// Whether a failed lookup has been logged.
    is_logged: bool,
}

/// A cache of the [`Compaction`] of topics.
#[derive(Debug, Default)]
pub(crate) struct CompactionCache {
    /// Serializes lookups, because each one opens a connection.
    lookup: tokio::sync::Mutex<()>,
    entries: Mutex<HashMap<TopicKey, Entry>>,
    refreshed: Notify,
}

impl CompactionCache {
    /// Returns the latest answer for a topic without waiting, and starts a lookup if one is due.
    pub(crate) fn get(self: &Arc<Self>, cluster: &Cluster, key: TopicKey) -> Compaction {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        if !entries.contains_key(&key) {
            let is_recent = |at: Instant| now.saturating_duration_since(at) < IDLE_TIMEOUT;
            entries.retain(|_, entry| entry.refresh_at.is_none_or(is_recent));
        }
        let entry = entries.entry(key.clone()).or_insert(Entry {
            compaction: Compaction::Pending,
            refresh_at: Some(now),
            is_logged: false,
        });
        if entry.refresh_at.take_if(|at| *at <= now).is_some() {
            crate::task::spawn(Arc::clone(self).refresh(cluster.clone(), key));
        }
        entry.compaction
    }

    /// Like [`CompactionCache::get`], and waits for the lookup.
    pub(crate) async fn current(self: &Arc<Self>, cluster: &Cluster, key: TopicKey) -> Compaction {
        self.get(cluster, key.clone());
        loop {
            let refreshed = self.refreshed.notified();
            match self.entries.lock().get(&key) {
                Some(Entry {
                    refresh_at: None, ..
                }) => {}
                entry => return entry.map_or(Compaction::Pending, |entry| entry.compaction),
            }
            refreshed.await;
        }
    }

    async fn refresh(self: Arc<Self>, cluster: Cluster, key: TopicKey) {
        let _lookup = self.lookup.lock().await;
        let answer = match cluster.read_settings(&key.0).await {
            Ok(SettingsLookup::Unread) => {
                Err("the broker answered with a retriable error".to_owned())
            }
            Ok(settings) => Ok(settings.compacts()),
            Err(error) => Err(error.to_string()),
        };
        let mut entries = self.entries.lock();
        self.refreshed.notify_waiters();
        let Some(entry) = entries.get_mut(&key) else {
            return;
        };
        let delay = match answer {
            Ok(_) => REFRESH_INTERVAL,
            Err(_) => RETRY_INTERVAL,
        };
        let now = Instant::now();
        entry.refresh_at = Some(now.checked_add(delay).unwrap_or(now));
        match answer {
            Ok(Some(true)) => entry.compaction = Compaction::Enabled,
            Ok(Some(false)) => entry.compaction = Compaction::Disabled,
            Ok(None) => entry.compaction = Compaction::Unknown,
            Err(_) if entry.compaction != Compaction::Pending => {}
            Err(_) if cluster.is_degraded() => entry.compaction = Compaction::Unknown,
            Err(_) if entry.is_logged => {}
            Err(error) => {
                entry.is_logged = true;
                tracing::warn!(
                    target: "sizegate::redeem",
                    topic = &*key.0,
                    "share groups acquire nothing from the topic, and no lost value is skipped, until its \
                     cleanup.policy can be read: {error}"
                );
            }
        }
    }
}
