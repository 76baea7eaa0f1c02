//! A record on its way through the producer, and the outcomes of writing it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::control_plane::identity::ClusterIdentity;
use crate::generation::Generation;

/// The time for which a record is retried. A broker restart or a late topic creation takes seconds.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory that a pending record uses in addition to its data, for queue entries and its
/// callback.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// A record to be written.
#[derive(Debug, Clone, Default)]
pub struct NewRecord {
    /// The destination topic.
    pub topic: Arc<str>,
    /// The key, which selects the same partition as in Java's producer. Records without a key are
    /// distributed round-robin.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl NewRecord {
    /// Returns the memory that the record takes while it waits.
    pub fn room_bytes(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| name.len().saturating_add(len(value)));
        headers
            .chain([len(&self.key), len(&self.value), RECORD_OVERHEAD_BYTES])
            .fold(0, usize::saturating_add)
    }
}

/// The location of a stored record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordLocation {
    /// The partition.
    pub partition: i32,
    /// The offset, or `None` if the broker only reported the record as a duplicate.
    pub offset: Option<i64>,
    /// The time for which a quota makes the broker stop reading requests from this connection.
    pub throttle_time: Duration,
}

/// The reason why a record was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The producer's buffer is full.
    #[error("too many records are waiting to be written")]
    NoRoom,
    /// A broker refused the record with an error that is not retriable.
    #[error("{0}")]
    Refused(String),
    /// The delivery timeout of 30 s expired. The record may have been stored anyway.
    #[error("not acknowledged within {seconds} s: {0}", seconds = DELIVERY_TIMEOUT.as_secs())]
    Expired(String),
    /// The control plane has shut down.
    #[error("sizegate is shutting down")]
    Ended,
}

impl WriteError {
    /// Returns the outcome of a record that was not acknowledged before a move.
    pub(super) fn moved() -> Self {
        Self::Expired("the replica has moved to another cluster".to_owned())
    }

    /// Returns a stable label for logs and metrics.
    pub const fn label(&self) -> &'static str {
        match self {
            Self::NoRoom => "no_room",
            Self::Refused(_) => "refused",
            Self::Expired(_) => "expired",
            Self::Ended => "ended",
        }
    }
}

/// The callback that receives a record's outcome.
pub(super) type Callback = Box<dyn FnOnce(Result<RecordLocation, WriteError>) + Send + Sync>;

/// The way in which a record reaches a partition.
#[derive(Debug)]
pub(super) enum Placement {
    /// The record's key selects the partition.
    ByKey,
    /// The record goes to this partition.
    Partition(i32),
    /// The record stands for an encoded batch, which goes to the partition `lane` modulo the
    /// partition count.
    Batch {
        lane: i32,
        pieces: Vec<Bytes>,
        retry_time: Duration,
    },
}

/// A record that is waiting for its outcome. Dropping it reports the move or the shutdown that
/// ended its task.
pub(crate) struct QueuedRecord {
    pub(super) record: NewRecord,
    pub(super) placement: Placement,
    pub(super) deadline: Instant,
    pub(super) then: Option<Callback>,
    pub(super) generation: Generation,
    pub(super) identity: Arc<ClusterIdentity>,
    pub(super) _reservation: OwnedSemaphorePermit,
}

impl QueuedRecord {
    pub(super) fn end(mut self, outcome: Result<RecordLocation, WriteError>) {
        if let Some(then) = self.then.take() {
            then(outcome);
        }
    }

    /// Returns the encoded batch, if this entry is one.
    pub(super) fn batch(&self) -> Option<&[Bytes]> {
        match &self.placement {
            Placement::Batch { pieces, .. } => Some(pieces),
            Placement::ByKey | Placement::Partition(_) => None,
        }
    }

    pub(super) fn is_expired(&self) -> bool {
        self.deadline <= Instant::now()
    }
}

impl Drop for QueuedRecord {
    fn drop(&mut self) {
        if let Some(then) = self.then.take() {
            then(Err(if self.generation == self.identity.generation() {
                WriteError::Ended
            } else {
                WriteError::moved()
            }));
        }
    }
}
