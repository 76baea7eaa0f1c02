//! Keeps the records that a connection has acquired and not delivered yet, and sizes its next
//! acquisition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use sizegate_protocol::wire::share_fetch::SharePartition;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::abandoned;
use crate::claims::ClaimTopic;
use crate::claims::{Pause, PauseKey};
use crate::fetch::redeem::Acquired;
use crate::shared::Shared;

/// The number of records that a connection may acquire before anything is known about their values.
const INITIAL_WINDOW: u64 = 16;
/// The size that a value which has not been seen yet is assumed to have: producers' default limit.
/// With a topic's largest value instead, one of 30 MB would leave 40 records a second.
const ASSUMED_VALUE_BYTES: u64 = 1 << 20;
/// The factor by which the window grows after a response that filled it and withheld nothing.
const GROWTH_FACTOR: u64 = 4;
/// The age of withheld records from which each response halves the window, because the store or the
/// consumer is slow.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// The state that a share session and its requests in flight share.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedBacklog(Arc<Mutex<Backlog>>);

impl SharedBacklog {
    /// Locks the backlog, and removes the records that were abandoned meanwhile.
    pub(super) fn lock(&self) -> MutexGuard<'_, Backlog> {
        let mut backlog = self.0.lock();
        backlog
            .partitions
            .retain(|_, entry| entry.withheld.lock().is_some());
        backlog
    }
}

/// The undelivered records of one connection. Records that are removed from it undelivered are
/// abandoned.
#[derive(Debug)]
pub(super) struct Backlog {
    partitions: BTreeMap<SharePartition, Entry>,
    /// The maximum number of records that a request acquires.
    window: u64,
}

#[derive(Debug)]
struct Entry {
    /// `None` once the records are delivered or abandoned.
    withheld: Arc<Mutex<Option<Withheld>>>,
    key: PauseKey,
    topic: Option<Arc<ClaimTopic>>,
    acquired_at: Instant,
    /// Wakes the task that watches the lock when the entry is dropped.
    _on_drop: oneshot::Sender<()>,
}

#[derive(Debug)]
struct Withheld {
    acquired: Acquired,
    /// The group's pause, while a ticket is blocked.
    pause: Option<Arc<Pause>>,
}

impl Default for Backlog {
    fn default() -> Self {
        Self {
            partitions: BTreeMap::new(),
            window: INITIAL_WINDOW,
        }
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) fn contains(&self, partition: &SharePartition) -> bool {
        self.partitions.contains_key(partition)
    }

    /// Returns whether any records are waiting only for time or for room in a response.
    pub(super) fn is_draining(&self) -> bool {
        let is_unblocked = |withheld: &Withheld| withheld.pause.is_none();
        let mut entries = self.partitions.values();
        entries.any(|entry| entry.withheld.lock().as_ref().is_some_and(is_unblocked))
    }

    /// Returns the withheld records, oldest first.
    pub(super) fn records(&self) -> Vec<(SharePartition, Acquired)> {
        let mut entries: Vec<_> = self.partitions.iter().collect();
        entries.sort_by_key(|(_, entry)| entry.acquired_at);
        let records = entries.into_iter().filter_map(|(partition, entry)| {
            Some((*partition, entry.withheld.lock().as_ref()?.acquired.clone()))
        });
        records.collect()
    }

    /// Returns the time for which a partition's records have been locked.
    pub(super) fn locked_for(&self, partition: &SharePartition) -> Duration {
        self.partitions
            .get(partition)
            .map_or_default(|entry| entry.acquired_at.elapsed())
    }

    /// Returns the memory that the withheld records use.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |withheld: &Withheld| withheld.acquired.records.len();
        let entries = self.partitions.values();
        entries
            .map(|entry| entry.withheld.lock().as_ref().map_or(0, bytes))
            .sum()
    }

    /// Abandons the records of the partitions that `keep` rejects.
    pub(super) fn retain(&mut self, keep: impl Fn(&SharePartition) -> bool) {
        self.partitions.retain(|partition, _| keep(partition));
    }

    /// Adds records that were just acquired. They are abandoned after half of `lock_timeout`,
    /// because a consumer that received them later would have too little time to process them.
    pub(super) fn insert(
        &mut self,
        shared: &Arc<Shared>,
        key: PauseKey,
        topic: Option<Arc<ClaimTopic>>,
        acquired: Acquired,
        lock_timeout: Duration,
    ) {
        let pause = None;
        let withheld = Arc::new(Mutex::new(Some(Withheld { acquired, pause })));
        let (on_drop, dropped) = oneshot::channel();
        let entry = Entry {
            withheld: Arc::clone(&withheld),
            key: key.clone(),
            topic: topic.clone(),
            acquired_at: Instant::now(),
            _on_drop: on_drop,
        };
        self.partitions.insert(key.1, entry);
        let shared = Arc::clone(shared);
        let timeout = lock_timeout.checked_div(2).unwrap_or_default();
        let token = shared
            .claims
            .as_ref()
            .map(|claims| claims.fallbacks().protecting.token());
        crate::task::spawn(async move {
            let is_consumer_late = tokio::time::timeout(timeout, dropped).await.is_err();
            let (Some(withheld), Some(topic)) = (withheld.lock().take(), topic) else {
                return;
            };
            let pause = withheld.pause;
            let pause = pause.unwrap_or_else(|| shared.share_pauses.pause(&key, &topic));
            let pins = abandoned::protect(shared, key.1, pause, withheld.acquired, token).await;
            // A slow consumer acquires the records again with its first request after their lock
            // has ended. Its response then has little time for reads, so the values must outlast
            // the cache's usual age.
            if is_consumer_late && let Some(_pins) = pins {
                tokio::time::sleep(timeout.saturating_add(lock_timeout)).await;
            }
        });
    }

    /// Records what remains of a partition's records after a response, and whether a ticket among
    /// them is blocked.
    pub(super) fn update(
        &mut self,
        shared: &Shared,
        partition: &SharePartition,
        remaining: Option<Acquired>,
        is_blocked: bool,
    ) {
        let Some(entry) = self.partitions.get(partition) else {
            return;
        };
        if entry.acquired_at.elapsed() >= SLOW_AFTER {
            self.window = self.window.div_ceil(2);
        }
        let pause = match &entry.topic {
            Some(topic) if is_blocked => Some(shared.share_pauses.pause(&entry.key, topic)),
            _ => None,
        };
        let mut withheld = entry.withheld.lock();
        if withheld.is_some() {
            *withheld = remaining.map(|acquired| Withheld { acquired, pause });
        }
        let is_done = withheld.is_none();
        drop(withheld);
        if is_done {
            self.partitions.remove(partition);
        }
    }

    /// Returns the number of records that a request may acquire. `response_bytes` is its response's
    /// limit, if one of its topics has had a value offloaded. Small records then do not raise the
    /// number above what a run of large ones leaves room for.
    pub(super) fn window(&self, response_bytes: Option<u64>) -> i32 {
        let cap = response_bytes.map_or(u64::MAX, |bytes| {
            (bytes / ASSUMED_VALUE_BYTES).max(INITIAL_WINDOW)
        });
        i32::try_from(self.window.min(cap)).unwrap_or(i32::MAX)
    }

    /// Returns whether the window, which follows the sizes of recent values, is larger than this
    /// many records.
    pub(super) fn has_outgrown(&self, records: i32) -> bool {
        self.window > records.unsigned_abs().into()
    }

    /// Adapts the window to a response that acquired `records` with `value_bytes` of offloaded
    /// values, so that the next acquisition fits into `response_bytes`.
    pub(super) fn resize_window(&mut self, records: u64, value_bytes: u64, response_bytes: u64) {
        if records >= self.window && self.is_empty() {
            self.window = self.window.saturating_mul(GROWTH_FACTOR);
        }
        if let Some(fitting) = records
            .saturating_mul(response_bytes)
            .checked_div(value_bytes)
        {
            self.window = self.window.min(fitting).max(1);
        }
    }
}
