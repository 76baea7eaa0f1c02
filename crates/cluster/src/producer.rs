//! A producer for sizegate's own records. It runs on the control plane's thread and uses its
//! credentials.
//!
//! Each record is acknowledged by all in-sync replicas (`acks=all`) and stored once, in the order
//! in which it was offered to its partition (idempotence, KIP-98, where the broker supports it).
//! Each topic and each of its partitions has a task, and each task has at most one request in
//! flight.
//!
//! Invariant: a writer never waits for buffer space. A record that does not fit is refused
//! immediately. Every accepted record gets exactly one outcome, at most [`DELIVERY_TIMEOUT`] plus
//! one request after it was offered. A record is written only to the cluster that the replica
//! served when it was offered.

mod attempt;
mod encode;
mod leader_cache;
mod partition;
mod partitioner;
mod record;
mod topic;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_net::deadline_in;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

pub(crate) use self::record::QueuedRecord;
use self::record::{DELIVERY_TIMEOUT, Placement};
pub use self::record::{NewRecord, RecordLocation, WriteError};
use crate::control_plane::ControlPlane;
use crate::control_plane::identity::ClusterIdentity;
use crate::generation::Generation;

/// A producer with its own buffer, so that one whose writes fail cannot use up another's space.
/// Clones share the buffer.
#[derive(Debug, Clone)]
pub struct Producer {
    queue: mpsc::UnboundedSender<QueuedRecord>,
    buffer: Arc<Semaphore>,
    room_bytes: u32,
    identity: Arc<ClusterIdentity>,
    /// The generation that the records belong to, if it is not the one in which they are offered.
    generation: Option<Generation>,
}

/// A record that was accepted but not yet written.
#[derive(Debug)]
pub struct PendingWrite(oneshot::Receiver<Result<RecordLocation, WriteError>>);

impl PendingWrite {
    /// Waits for the outcome of the write.
    pub async fn wait(self) -> Result<RecordLocation, WriteError> {
        self.0.await.unwrap_or(Err(WriteError::Ended))
    }
}

impl Producer {
    pub(crate) fn new(
        queue: mpsc::UnboundedSender<QueuedRecord>,
        room_bytes: u32,
        identity: Arc<ClusterIdentity>,
    ) -> Self {
        Self {
            queue,
            buffer: Arc::new(Semaphore::new(room_bytes as usize)),
            room_bytes,
            identity,
            generation: None,
        }
    }

    /// Returns a clone whose writes fail once the replica has moved to another cluster. Use it for
    /// work that may outlive the session that started it.
    pub fn for_current_cluster(&self) -> Self {
        Self {
            generation: Some(self.identity.generation()),
            ..self.clone()
        }
    }

    /// Returns whether this is the result of [`Producer::for_current_cluster`], and the replica has
    /// moved since.
    pub fn is_obsolete(&self) -> bool {
        self.generation
            .is_some_and(|generation| generation != self.identity.generation())
    }

    /// Writes a record and waits until all in-sync replicas have it. Does not wait for buffer
    /// space.
    ///
    /// # Errors
    /// The record was not written, or it is unknown whether it was.
    pub async fn write(&self, record: NewRecord) -> Result<RecordLocation, WriteError> {
        self.offer(record)?.wait().await
    }

    /// Like [`Producer::write`], but writes to this partition whatever the record's key is.
    ///
    /// # Errors
    /// As [`Producer::write`].
    pub async fn write_to(
        &self,
        partition: i32,
        record: NewRecord,
    ) -> Result<RecordLocation, WriteError> {
        let (reply, outcome) = oneshot::channel();
        self.enqueue(record, Placement::Partition(partition), |result| {
            drop(reply.send(result))
        })?;
        PendingWrite(outcome).wait().await
    }

    /// Accepts a complete magic 2 batch, which is written as it is, except for its producer id and
    /// sequence. Batches with the same `lane` go to the same partition, in the order in which they
    /// were offered.
    ///
    /// # Errors
    /// As [`Producer::offer`].
    pub fn offer_batch(
        &self,
        topic: &Arc<str>,
        lane: i32,
        batch: Bytes,
    ) -> Result<PendingWrite, WriteError> {
        self.offer_pieces(topic, lane, vec![batch], DELIVERY_TIMEOUT)
    }

    /// Like [`Producer::offer_batch`], for a batch in pieces, of which the first has the whole
    /// header. A failed write is retried for `retry_time`.
    ///
    /// # Errors
    /// As [`Producer::offer`].
    pub fn offer_pieces(
        &self,
        topic: &Arc<str>,
        lane: i32,
        pieces: Vec<Bytes>,
        retry_time: std::time::Duration,
    ) -> Result<PendingWrite, WriteError> {
        let record = NewRecord {
            topic: Arc::clone(topic),
            ..NewRecord::default()
        };
        let (reply, outcome) = oneshot::channel();
        self.enqueue(
            record,
            Placement::Batch {
                lane,
                pieces,
                retry_time,
            },
            |result| drop(reply.send(result)),
        )?;
        Ok(PendingWrite(outcome))
    }

    /// Accepts or refuses a record immediately. Dropping the result does not cancel the write.
    ///
    /// # Errors
    /// The buffer is full, or the control plane has shut down.
    pub fn offer(&self, record: NewRecord) -> Result<PendingWrite, WriteError> {
        let (reply, outcome) = oneshot::channel();
        // The caller may have dropped the receiver.
        self.offer_then(record, |result| drop(reply.send(result)))?;
        Ok(PendingWrite(outcome))
    }

    /// Accepts a record like [`Producer::offer`], and calls `then` with the outcome on the control
    /// plane's thread.
    ///
    /// # Errors
    /// As [`Producer::offer`]; `then` is not called.
    pub fn offer_then(
        &self,
        record: NewRecord,
        then: impl FnOnce(Result<RecordLocation, WriteError>) + Send + Sync + 'static,
    ) -> Result<(), WriteError> {
        self.enqueue(record, Placement::ByKey, then)
    }

    fn enqueue(
        &self,
        record: NewRecord,
        placement: Placement,
        then: impl FnOnce(Result<RecordLocation, WriteError>) + Send + Sync + 'static,
    ) -> Result<(), WriteError> {
        let (batch_bytes, retry_time) = match &placement {
            Placement::Batch {
                pieces, retry_time, ..
            } => (pieces.iter().map(Bytes::len).sum(), *retry_time),
            Placement::ByKey | Placement::Partition(_) => (0, DELIVERY_TIMEOUT),
        };
        // A record that is larger than the buffer reserves all of it.
        let bytes = u32::try_from(record.room_bytes().saturating_add(batch_bytes))
            .unwrap_or(u32::MAX)
            .min(self.room_bytes);
        let buffer = Arc::clone(&self.buffer)
            .try_acquire_many_owned(bytes)
            .map_err(|_| WriteError::NoRoom)?;
        let queued = QueuedRecord {
            record,
            placement,
            deadline: deadline_in(retry_time),
            then: Some(Box::new(then)),
            generation: self.generation.unwrap_or(self.identity.generation()),
            identity: Arc::clone(&self.identity),
            _reservation: buffer,
        };
        self.queue.send(queued).map_err(|mut unsent| {
            unsent.0.then = None;
            WriteError::Ended
        })
    }

    /// Waits until every record accepted so far has its outcome.
    pub async fn finished(&self) {
        // The semaphore is never closed.
        let _ = self.buffer.acquire_many(self.room_bytes).await;
    }
}

/// Routes each record of this generation to its topic's task, until the queue closes.
pub(crate) async fn run(
    control_plane: Arc<ControlPlane>,
    generation: Generation,
    queue: &mut mpsc::UnboundedReceiver<QueuedRecord>,
) {
    let mut senders: HashMap<Arc<str>, mpsc::UnboundedSender<QueuedRecord>> = HashMap::new();
    let mut tasks = JoinSet::new();
    loop {
        let queued = tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {
                senders.retain(|_, sender| !sender.is_closed());
                continue;
            }
            queued = queue.recv() => queued,
        };
        let Some(queued) = queued else { return };
        if queued.generation != generation {
            queued.end(Err(WriteError::moved()));
            continue;
        }
        let topic = Arc::clone(&queued.record.topic);
        let unsent = match senders.get(&topic) {
            Some(sender) => sender.send(queued).err().map(|unsent| unsent.0),
            None => Some(queued),
        };
        if let Some(queued) = unsent {
            let (sender, records) = mpsc::unbounded_channel();
            // This cannot fail, because the receiver is still in scope.
            let _ = sender.send(queued);
            tasks.spawn(topic::serve(
                Arc::clone(&control_plane),
                Arc::clone(&topic),
                records,
            ));
            senders.insert(topic, sender);
        }
    }
}
