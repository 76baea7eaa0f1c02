//! Writes diverted copies to their side topics, with a circuit breaker for each partition.
//!
//! Copies hold memory that other topics need. After a write has failed, the partition therefore
//! gets one trial write at a time, without retries, and all other writes fail at once until a trial
//! succeeds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use parking_lot::Mutex;
use sizegate_cluster::{Cluster, Producer, WriteError};
use tokio::sync::oneshot;

use crate::memory::budget::Lease;

/// The time for which a write is retried. It covers a leader election, and the client retries after
/// that.
const RETRY_TIME: Duration = Duration::from_secs(4);
/// The time for which a request waits for a trial write.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// A side topic and one of its partitions.
type Partition = (Arc<str>, i32);

/// The last error of a failing partition.
struct Failure {
    error: WriteError,
    is_on_trial: bool,
}

/// The writer for all side topics.
pub(crate) struct SideWriter {
    cluster: Cluster,
    producer: Producer,
    failing: Arc<Mutex<HashMap<Partition, Failure>>>,
}

impl SideWriter {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            producer: cluster.producer(u32::MAX),
            failing: Arc::default(),
        }
    }

    fn partition(&self, topic: &Arc<str>, origin: i32) -> Partition {
        let count = self
            .cluster
            .topic(topic)
            .and_then(|topic| topic.partitions());
        (
            Arc::clone(topic),
            count
                .and_then(|count| origin.checked_rem(count))
                .unwrap_or(origin),
        )
    }

    /// Returns the last error of the partition that receives the copies from `origin`, if it is
    /// failing.
    pub(crate) fn last_error(&self, topic: &Arc<str>, origin: i32) -> Option<WriteError> {
        let partition = self.partition(topic, origin);
        Some(self.failing.lock().get(&partition)?.error.clone())
    }

    /// Writes the copies from partition `origin` of their topic.
    ///
    /// If the caller stops waiting, the copy in flight keeps `memory` until it has an outcome. The
    /// later ones are not written, because their batch is refused, and they would be interleaved
    /// with the copies of the next request.
    pub(crate) async fn write(
        &self,
        topic: &Arc<str>,
        origin: i32,
        copies: Vec<Vec<Bytes>>,
        memory: Arc<Lease>,
    ) -> Result<(), WriteError> {
        let partition = self.partition(topic, origin);
        let last_error = match self.failing.lock().get_mut(&partition) {
            Some(failure) if failure.is_on_trial => return Err(failure.error.clone()),
            Some(failure) => {
                failure.is_on_trial = true;
                Some(failure.error.clone())
            }
            None => None,
        };
        let retry_time = if last_error.is_some() {
            Duration::ZERO
        } else {
            RETRY_TIME
        };
        let producer = self.producer.for_current_cluster();
        let topic = Arc::clone(topic);
        let failing = Arc::clone(&self.failing);
        let (reply, writing) = oneshot::channel();
        crate::task::spawn(async move {
            let writes = async {
                for copy in copies {
                    producer
                        .offer_pieces(&topic, origin, copy, retry_time)?
                        .wait()
                        .await?;
                    if reply.is_closed() {
                        break;
                    }
                }
                Ok(())
            };
            let result: Result<(), WriteError> = writes.await;
            match result.clone() {
                Err(error @ WriteError::Expired(_)) if !producer.is_obsolete() => {
                    failing.lock().insert(
                        partition,
                        Failure {
                            error,
                            is_on_trial: false,
                        },
                    )
                }
                _ => failing.lock().remove(&partition),
            };
            drop(memory);
            // The caller may have stopped waiting.
            let _ = reply.send(result);
        });
        let written = match last_error {
            Some(error) => tokio::time::timeout(TRIAL_TIMEOUT, writing)
                .await
                .map_err(|_| error)?,
            None => writing.await,
        };
        written.unwrap_or(Err(WriteError::Ended))
    }
}
