//! Tracks the partitions from which a share group must not acquire records, because a record that
//! it acquired earlier cannot be delivered yet. All of the group's consumers on this replica
//! observe a pause.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sizegate_protocol::wire::share_fetch::SharePartition;

use tokio::time::Instant;

use crate::claims::ClaimTopic;

/// A pause ends when its group has not requested the partition for this long.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// A pause also ends if the group opens a session after this long without a request. Its offsets
/// may have been reset, which is possible only while it has no members.
const RESET_TIME: Duration = Duration::from_secs(3);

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
    is_ended: AtomicBool,
}

/// Counts records towards [`SharePauses::kept_bytes`] until it is dropped.
pub(crate) struct KeptRecords(Arc<AtomicUsize>, usize);

impl SharePauses {
    /// Starts a pause, or joins the one that is in force.
    pub(crate) fn pause(&self, key: &PauseKey, topic: &Arc<ClaimTopic>) -> Arc<Pause> {
        let mut pauses = self.pauses.lock();
        if let Some(pause) = pauses.get(key).and_then(Weak::upgrade) {
            return pause;
        }
        pauses.retain(|_, pause| pause.strong_count() > 0);
        let latest = Mutex::new((Arc::clone(topic), Instant::now()));
        let pause = Arc::new(Pause {
            latest,
            is_ended: AtomicBool::new(false),
        });
        pauses.insert(key.clone(), Arc::downgrade(&pause));
        pause
    }

    /// Returns whether a partition is paused, and if so records that the group still wants it.
    pub(crate) fn is_paused(
        &self,
        key: &PauseKey,
        topic: &Arc<ClaimTopic>,
        is_opening: bool,
    ) -> bool {
        let mut pauses = self.pauses.lock();
        let Some(pause) = pauses.get(key).and_then(Weak::upgrade) else {
            return false;
        };
        let (_, requested_at) = std::mem::replace(
            &mut *pause.latest.lock(),
            (Arc::clone(topic), Instant::now()),
        );
        if is_opening && requested_at.elapsed() >= RESET_TIME {
            pause.is_ended.store(true, Relaxed);
            pauses.remove(key);
        }
        !pause.is_over()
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
    /// Returns the topic with its latest rules.
    pub(crate) fn topic(&self) -> Arc<ClaimTopic> {
        Arc::clone(&self.latest.lock().0)
    }

    /// Returns whether the group has left.
    pub(crate) fn is_over(&self) -> bool {
        self.is_ended.load(Relaxed) || self.latest.lock().1.elapsed() >= IDLE_TIMEOUT
    }
}

impl Drop for KeptRecords {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::Redemption;

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_when_its_group_has_left_or_returns_after_a_possible_reset() {
        let store = tempfile::tempdir().unwrap();
        let shared = crate::testing::shared(&format!(
            "claim_check: {{store: 'file://{}', keys: [{{id: k, secret: '{}'}}]}}",
            store.path().display(),
            "s".repeat(32)
        ));
        let policy = shared.policy.load().for_topic("t");
        let topic = ClaimTopic::new(
            &"t".into(),
            None,
            &policy,
            Redemption::Always,
            shared.metrics.claims(),
        )
        .unwrap();
        let pauses = &shared.share_pauses;
        let key = (Arc::from(&b"group"[..]), ([0; 16], 0));
        let tick = Duration::from_millis(1);
        let advance = tokio::time::advance;

        let pause = pauses.pause(&key, &topic);
        advance(RESET_TIME - tick).await;
        assert!(pauses.is_paused(&key, &topic, true));
        advance(IDLE_TIMEOUT - tick).await;
        assert!(!pause.is_over() && pauses.is_paused(&key, &topic, false));
        advance(RESET_TIME).await;
        assert!(!pauses.is_paused(&key, &topic, true) && pause.is_over());

        let pause = pauses.pause(&key, &topic);
        assert!(!pause.is_over());
        advance(IDLE_TIMEOUT).await;
        assert!(pause.is_over());
    }
}
