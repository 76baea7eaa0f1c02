//! Writes the records of a redrive: those of one partition in order, and different partitions at
//! the same time.
//!
//! Invariants:
//! * A partition has one write in flight, so a record is never stored before an earlier one whose
//!   write has failed.
//! * Nothing is sent while a broker throttles. The broker would process the write later, possibly
//!   after the command has been killed and the next run has found the record missing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use sizegate_cluster::{Cluster, Producer};
use sizegate_net::{ConcurrencyBounds, ConcurrencyLimit};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// The total size of the records that may wait for their writes. A larger record waits alone.
const MAX_QUEUED_BYTES: u32 = 32 << 20;
/// The minimum size that a record is counted as.
const MIN_RECORD_BYTES: u32 = 4 << 10;
/// The bounds of the concurrency limit, in bytes of writes in flight.
const CONCURRENCY_BOUNDS: ConcurrencyBounds = ConcurrencyBounds {
    smallest: MIN_RECORD_BYTES as u64,
    first: 256 << 10,
    largest: MAX_QUEUED_BYTES as u64,
};
/// The response time at which a write halves the concurrency limit. The producer retries a write
/// that takes twice as long.
const SLOW_WRITE: Duration = Duration::from_secs(5);
/// The longest pause that a broker can ask for.
const MAX_THROTTLE_TIME: Duration = Duration::from_mins(10);

/// The queue of each partition.
pub(in crate::cli) struct Lanes<R> {
    queues: HashMap<i32, UnboundedSender<(R, OwnedSemaphorePermit)>>,
    room: Arc<Semaphore>,
}

impl<R> Lanes<R> {
    /// Queues a record of this size, once there is room for it.
    pub(in crate::cli) async fn push(
        &self,
        partition: i32,
        bytes: u64,
        record: R,
    ) -> Result<(), String> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let bytes = bytes.clamp(MIN_RECORD_BYTES, MAX_QUEUED_BYTES);
        let room = Arc::clone(&self.room).acquire_many_owned(bytes).await;
        let stopped = || format!("the writer of partition {partition} has stopped");
        let room = room.map_err(|_| stopped())?;
        let queue = self.queues.get(&partition).ok_or_else(stopped)?;
        queue.send((record, room)).map_err(|_| stopped())
    }
}

/// Calls `write`, which returns the broker's throttle time, for each record that `feed` queues. The
/// first error of `write` ends everything. After an error of `feed`, the records that it has queued
/// are still written.
pub(in crate::cli) async fn write_in_order<R>(
    cluster: &Cluster,
    partitions: &[i32],
    feed: impl AsyncFnOnce(&Lanes<R>) -> Result<(), String>,
    write: impl AsyncFn(&Producer, i32, R) -> Result<Duration, String>,
) -> Result<(), String> {
    let producer = &cluster.producer(u32::MAX);
    let write = &write;
    let concurrency = &ConcurrencyLimit::new(CONCURRENCY_BOUNDS);
    let mut lanes = Lanes {
        queues: HashMap::new(),
        room: Arc::new(Semaphore::new(MAX_QUEUED_BYTES as usize)),
    };
    let mut writers = Vec::new();
    for &partition in partitions {
        let (queue, mut records) = unbounded_channel();
        lanes.queues.insert(partition, queue);
        writers.push(async move {
            while let Some((record, room)) = records.recv().await {
                let permit = concurrency.acquire(room.num_permits() as u64).await;
                let throttle_time = write(producer, partition, record).await?;
                if throttle_time.is_zero() && permit.elapsed() < SLOW_WRITE {
                    permit.answered();
                } else {
                    permit.throttled(throttle_time.min(MAX_THROTTLE_TIME));
                }
            }
            Ok::<_, String>(())
        });
    }
    let writers = try_join_all(writers);
    // Dropping the queues ends the writers.
    let feeding = async move { Ok(feed(&lanes).await) };
    tokio::select! {
        result = try_join(feeding, writers) => result?.0,
        // The control plane drives the producer.
        () = cluster.run(CancellationToken::new()) => Err("the control plane stopped unexpectedly".to_owned()),
    }
}
