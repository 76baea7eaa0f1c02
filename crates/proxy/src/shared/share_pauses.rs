//! Tracks the partitions from which a share group must not acquire records, because a record that it acquired earlier
//! cannot be delivered yet. All of the group's consumers on this replica observe a pause.

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use sizegate_protocol::wire::share_fetch::SharePartition;

use crate::claims::ClaimTopic;

/// A share group's id and a partition.
pub(crate) type PauseKey = (Arc<[u8]>, SharePartition);

/// The pauses of all share groups.
#[derive(Debug, Default)]
pub(crate) struct SharePauses {
    pauses: Mutex<HashMap<PauseKey, Weak<Pause>>>,
    /// The size of the records that are kept for pauses.
    kept_bytes: Arc<AtomicUsize>,
}

/// The pause of one partition for one group. It ends when its last reference is dropped.
#[derive(Debug)]
pub(crate) struct Pause {
    /// The topic with the rules of the group's latest request, and the time of that request.
    latest: Mutex<(Arc<ClaimTopic>, Instant)>,
}

/// Counts records towards [`SharePauses::kept_bytes`] until it is dropped.
pub(crate) struct KeptRecords(Arc<AtomicUsize>, usize);

impl SharePauses {
    /// Starts a pause, or joins the one that is in force.
    pub(crate) fn pause(&self, key: &PauseKey, topic: &Arc<ClaimTopic>) -> Arc<Pause> {
        let mut pauses = lock(&self.pauses);
        if let Some(pause) = pauses.get(key).and_then(Weak::upgrade) {
            return pause;
        }
        pauses.retain(|_, pause| pause.strong_count() > 0);
        let latest = Mutex::new((Arc::clone(topic), Instant::now()));
        let pause = Arc::new(Pause { latest });
        pauses.insert(key.clone(), Arc::downgrade(&pause));
        pause
    }

    /// Returns whether a partition is paused, and if so records that the group still wants it.
    pub(crate) fn is_paused(&self, key: &PauseKey, topic: &Arc<ClaimTopic>) -> bool {
        let Some(pause) = lock(&self.pauses).get(key).and_then(Weak::upgrade) else {
            return false;
        };
        *lock(&pause.latest) = (Arc::clone(topic), Instant::now());
        true
    }

    /// Accounts for records that are kept in memory for a pause.
    pub(crate) fn keep(&self, bytes: usize) -> KeptRecords {
        self.kept_bytes.fetch_add(bytes, Relaxed);
        KeptRecords(Arc::clone(&self.kept_bytes), bytes)
    }

    /// Returns the size of the records that are kept for all pauses.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.kept_bytes.load(Relaxed)
    }
}

impl Pause {
    /// Returns the topic with its latest rules, and the time since the group last requested the partition.
    pub(crate) fn latest(&self) -> (Arc<ClaimTopic>, Duration) {
        let latest = lock(&self.latest);
        (Arc::clone(&latest.0), latest.1.elapsed())
    }
}

impl Drop for KeptRecords {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
