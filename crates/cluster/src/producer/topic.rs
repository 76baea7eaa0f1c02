//! The task that looks up one topic's partitions and routes each record to the task of its
//! partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::leader_cache::{LeaderCache, LeaderError};
use super::partition::{self, BACKOFF};
use super::partitioner;
use super::record::{Placement, QueuedRecord, WriteError};
use crate::control_plane::ControlPlane;

/// The time after which an idle task ends and closes its partitions' connections.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// The maximum age of the partition count (`metadata.max.age.ms` in Java clients).
const MAX_AGE: Duration = Duration::from_mins(5);

/// The maximum number of records that are received at once.
const MAX_RECEIVED_RECORDS: usize = 1_000;

/// Serves one topic until it is idle.
pub(super) async fn serve(
    control_plane: Arc<ControlPlane>,
    topic: Arc<str>,
    mut records: mpsc::UnboundedReceiver<QueuedRecord>,
) {
    let leader_cache = Arc::new(LeaderCache::new(control_plane, topic));
    let mut senders: BTreeMap<i32, mpsc::UnboundedSender<QueuedRecord>> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    let mut waiting = Vec::new();
    let mut round_robin = 0usize;
    loop {
        match timeout(
            IDLE_TIMEOUT,
            records.recv_many(&mut waiting, MAX_RECEIVED_RECORDS),
        )
        .await
        {
            Ok(0) => break,
            Ok(_) => {}
            // New sends fail, and the records that are already queued are still processed.
            Err(_) => {
                records.close();
                continue;
            }
        }
        let Some(partitions) = partitions(&leader_cache, &mut waiting).await else {
            continue;
        };
        round_robin = round_robin.wrapping_add(1);
        for queued in waiting.drain(..) {
            let modulo = |n: usize| n.checked_rem(partitions).unwrap_or(0);
            let index = match (&queued.placement, &queued.record.key) {
                (Placement::Partition(index), _) => Ok(*index),
                (Placement::Batch { lane, .. }, _) => {
                    modulo(lane.unsigned_abs() as usize).try_into()
                }
                (Placement::ByKey, Some(key)) => partitioner::of_key(key, partitions).try_into(),
                (Placement::ByKey, None) => modulo(round_robin).try_into(),
            };
            let index: i32 = index.unwrap_or(0);
            let sender = senders.entry(index).or_insert_with(|| {
                let (sender, records) = mpsc::unbounded_channel();
                tasks.spawn(partition::serve(Arc::clone(&leader_cache), index, records));
                sender
            });
            // A task that panicked has lost its records. The next record starts a new one.
            if let Err(unsent) = sender.send(queued) {
                senders.remove(&index);
                unsent.0.end(Err(WriteError::Ended));
            }
        }
    }
    // The tasks end once they have sent their records.
    drop(senders);
    while tasks.join_next().await.is_some() {}
}

/// Returns the topic's partition count, retrying until it is known. Returns `None` once all of
/// `waiting` has failed.
async fn partitions(leader_cache: &LeaderCache, waiting: &mut Vec<QueuedRecord>) -> Option<usize> {
    let mut backoff = BACKOFF;
    let mut since = Instant::now()
        .checked_sub(MAX_AGE)
        .unwrap_or_else(Instant::now);
    loop {
        let end = match leader_cache.leaders(since, None).await {
            Ok(leaders) => return Some(leaders.partitions()),
            Err(LeaderError::Permanent(reason)) => {
                for queued in waiting.drain(..) {
                    queued.end(Err(WriteError::Refused(reason.clone())));
                }
                return None;
            }
            Err(LeaderError::Retriable(reason)) => WriteError::Expired(reason),
        };
        for queued in waiting.extract_if(.., |queued| queued.is_expired()) {
            queued.end(Err(end.clone()));
        }
        if waiting.is_empty() {
            return None;
        }
        sleep(backoff.next_delay()).await;
        since = Instant::now();
    }
}
