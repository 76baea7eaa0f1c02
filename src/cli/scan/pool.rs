//! Measures and evaluates batches on all cores while the next ones are read. Each batch is decoded
//! once, for both its sizes and its verdict.
//!
//! Invariants:
//! * At most [`AHEAD_BYTES`], or one larger batch, is queued or being evaluated.
//! * A worker holds only one piece of a batch's uncompressed bytes at a time.
//! * The results do not depend on the number of workers.

use std::sync::Arc;

use sizegate_cluster::StoredBatch;
use sizegate_policy::{Policy, RecordSummary, Size, Violation};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::inspect::BatchMaxima;
use sizegate_protocol::vocabulary::Action;
use sizegate_proxy::{ConfirmationCache, DryRun, PredictedVerdict, Shared};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use super::tally::TopicTally;

/// The maximum number of bytes read but not yet evaluated: the largest Fetch response.
const AHEAD_BYTES: usize = 16 << 20;
/// The size of a chunk of work, large enough to make the handover's cost negligible.
const CHUNK_BYTES: usize = 256 << 10;
/// With more workers, reading over one connection is the bottleneck. Each worker has its own
/// decoders of up to 12 MiB.
const MAX_WORKERS: usize = 8;

const KIB: usize = 1024;

/// The workers, which all topics share. They end when the pool and its topics are dropped.
#[derive(Clone)]
pub(super) struct Pool {
    chunks: UnboundedSender<Chunk>,
    /// The read-ahead capacity in KiB.
    capacity: Arc<Semaphore>,
}

/// The batches of one topic on their way through the pool.
pub(super) struct TopicWork {
    pool: Pool,
    results: Arc<Results>,
    /// Receives the number of batches of each chunk that has been evaluated.
    evaluated: (UnboundedSender<u64>, UnboundedReceiver<u64>),
    next: Vec<StoredBatch>,
    next_bytes: usize,
    /// The number of batches sent to the workers.
    dispatched: u64,
}

/// The partial results of one topic.
struct Results {
    topic: String,
    max_examples: usize,
    sample: u64,
    /// The tallies that no worker is currently using.
    tallies: parking_lot::Mutex<Vec<TopicTally>>,
}

impl Results {
    fn take_tally(&self) -> TopicTally {
        let spare = self.tallies.lock().pop();
        spare.unwrap_or_else(|| TopicTally::new(self.max_examples, self.sample))
    }
}

/// Consecutive batches.
struct Chunk {
    results: Arc<Results>,
    evaluated: UnboundedSender<u64>,
    /// The number of preceding batches, so that sampling does not depend on which worker gets the
    /// chunk.
    first_index: u64,
    batches: Vec<StoredBatch>,
    /// The read-ahead capacity, released once the batches are evaluated.
    _capacity: OwnedSemaphorePermit,
}

type ChunkQueue = Arc<Mutex<UnboundedReceiver<Chunk>>>;

impl Pool {
    pub(super) fn start(shared: &Arc<Shared>) -> Self {
        let (pool, waiting) = Self::without_workers();
        let waiting = Arc::new(Mutex::new(waiting));
        let confirmed = ConfirmationCache::default();
        let workers = std::thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..workers.min(MAX_WORKERS) {
            let shared = Arc::clone(shared);
            let waiting = Arc::clone(&waiting);
            let confirmed = confirmed.clone();
            let runtime = Handle::current();
            spawn_blocking(move || {
                let worker = Worker {
                    policy: shared.policy.load_full(),
                    trial: DryRun::new(shared, confirmed),
                    decoders: Decoders::default(),
                };
                runtime.block_on(worker.work(waiting));
            });
        }
        pool
    }

    fn without_workers() -> (Self, UnboundedReceiver<Chunk>) {
        let (chunks, waiting) = unbounded_channel();
        let capacity = Arc::new(Semaphore::new(AHEAD_BYTES / KIB));
        (Self { chunks, capacity }, waiting)
    }

    /// Starts the work on a topic, with the arguments of its [`TopicTally`].
    pub(super) fn topic(&self, topic: &str, max_examples: usize, sample: u64) -> TopicWork {
        TopicWork {
            pool: self.clone(),
            results: Arc::new(Results {
                topic: topic.to_owned(),
                max_examples,
                sample,
                tallies: parking_lot::Mutex::default(),
            }),
            evaluated: unbounded_channel(),
            next: Vec::new(),
            next_bytes: 0,
            dispatched: 0,
        }
    }
}

impl TopicWork {
    /// Queues the next batch. Waits if the workers are behind.
    pub(super) async fn submit(&mut self, batch: StoredBatch) {
        self.next_bytes.increase_by(batch.bytes.len());
        self.next.push(batch);
        if self.next_bytes >= CHUNK_BYTES {
            self.dispatch().await;
        }
    }

    async fn dispatch(&mut self) {
        let batches = std::mem::take(&mut self.next);
        let bytes = std::mem::take(&mut self.next_bytes);
        // A batch larger than the whole capacity takes all of it.
        let kib = bytes.min(AHEAD_BYTES).div_ceil(KIB);
        let capacity = Arc::clone(&self.pool.capacity);
        let Ok(capacity) = capacity
            .acquire_many_owned(u32::try_from(kib).unwrap_or(u32::MAX))
            .await
        else {
            return;
        };
        let first_index = self.dispatched;
        self.dispatched.increase_by(batches.len() as u64);
        // If no worker is left, `finish` reports the error.
        let _ = self.pool.chunks.send(Chunk {
            results: Arc::clone(&self.results),
            evaluated: self.evaluated.0.clone(),
            first_index,
            batches,
            _capacity: capacity,
        });
    }

    /// Waits for the workers and merges their results.
    pub(super) async fn finish(mut self) -> Result<TopicTally, String> {
        self.dispatch().await;
        let (sender, mut evaluated) = self.evaluated;
        drop(sender);
        let mut missing = self.dispatched;
        while let Some(batches) = evaluated.recv().await {
            missing.decrease_by(batches);
        }
        if missing > 0 {
            return Err(format!(
                "a worker has stopped while it scanned {}",
                self.results.topic
            ));
        }
        let mut all = self.results.take_tally();
        self.results
            .tallies
            .lock()
            .drain(..)
            .for_each(|tally| all.merge(tally));
        Ok(all)
    }
}

/// A worker that evaluates one batch at a time.
struct Worker {
    policy: Arc<Policy>,
    trial: DryRun,
    decoders: Decoders,
}

impl Worker {
    async fn work(mut self, chunks: ChunkQueue) {
        while let Some(chunk) = next(&chunks).await {
            let mut tally = chunk.results.take_tally();
            for (batch, nth) in chunk.batches.iter().zip(chunk.first_index..) {
                self.evaluate(&chunk.results.topic, batch, nth, &mut tally)
                    .await;
            }
            chunk.results.tallies.lock().push(tally);
            // The scan may have been cancelled.
            let _ = chunk.evaluated.send(chunk.batches.len() as u64);
        }
    }

    async fn evaluate(
        &mut self,
        topic: &str,
        batch: &StoredBatch,
        nth: u64,
        tally: &mut TopicTally,
    ) {
        let partition = batch.partition;
        let header = BatchHeader::read(&batch.bytes).ok();
        // Skip the legacy message formats, which brokers do not accept.
        let Some(header) = header.filter(|header| header.magic == 2) else {
            tally.unevaluated_batches.increment();
            return;
        };
        if header.is_control() {
            tally.control_batches.increment();
            return;
        }
        let measured = tally.measure(&header, &batch.bytes, nth, &mut self.decoders);
        let mut tried = self
            .trial
            .judge(topic, partition, &batch.bytes, measured)
            .await;
        // The stored ticket is within the limits, but the original value that its producer sent may
        // not be.
        if let Some(bytes) = tally.last_offloaded_bytes
            && tried.over.is_empty()
            && let policy = self.policy.for_topic(topic)
            && let Some(limit) = policy.offload_maximum.filter(|limit| bytes > limit.value)
        {
            tried.over.push(Violation {
                limit,
                size: Size::Exact(bytes),
                record: None,
                unreadable: None,
            });
            tried.fate = if policy.action == Action::Observe {
                PredictedVerdict::Observed
            } else {
                PredictedVerdict::Refused
            };
        }
        tally.record_verdict(&tried, (partition, batch.base_offset), |violation| {
            largest_size(violation, &header, measured)
        });
    }
}

/// Returns a batch's largest size at the gate of its violation, which names only the first record
/// above the limit.
fn largest_size(
    violation: &Violation,
    header: &BatchHeader,
    measured: Option<BatchMaxima>,
) -> Size {
    let gate = violation.limit.gate;
    let first_bytes = violation.size.bytes();
    let is_last = |record: RecordSummary| {
        i64::from(record.index) >= i64::from(header.records_count).saturating_sub(1)
    };
    match measured.and_then(|measured| measured.largest.at(gate)) {
        Some(bytes) if bytes >= first_bytes && violation.unreadable.is_none() => Size::Exact(bytes),
        _ if violation.record.is_none_or(is_last) => violation.size,
        _ => Size::AtLeast(first_bytes),
    }
}

async fn next(chunks: &ChunkQueue) -> Option<Chunk> {
    chunks.lock().await.recv().await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;

    use super::*;

    fn batch(bytes: usize) -> StoredBatch {
        StoredBatch {
            partition: 0,
            base_offset: 0,
            last_offset: 0,
            bytes: Bytes::from(vec![0; bytes]),
        }
    }

    fn without_workers() -> (TopicWork, UnboundedReceiver<Chunk>) {
        let (pool, waiting) = Pool::without_workers();
        (pool.topic("orders", 5, 1), waiting)
    }

    fn accepts(pool: &mut TopicWork, bytes: usize) -> bool {
        pool.submit(batch(bytes)).now_or_never().is_some()
    }

    #[test]
    fn the_pool_applies_backpressure_at_the_read_ahead_limit() {
        let (mut pool, mut waiting) = without_workers();
        let chunks = AHEAD_BYTES / CHUNK_BYTES;
        assert!((0..chunks).all(|_| accepts(&mut pool, CHUNK_BYTES)));
        assert!(!accepts(&mut pool, CHUNK_BYTES));
        drop(waiting.try_recv().unwrap());
        assert!(
            accepts(&mut pool, CHUNK_BYTES),
            "a processed chunk should free its capacity"
        );
        assert!(!accepts(&mut pool, CHUNK_BYTES));
    }

    #[test]
    fn a_batch_larger_than_the_read_ahead_limit_is_admitted_alone() {
        let (mut pool, mut waiting) = without_workers();
        assert!(accepts(&mut pool, CHUNK_BYTES));
        assert!(!accepts(&mut pool, 3 * AHEAD_BYTES));
        drop(waiting);
        (pool, waiting) = without_workers();
        assert!(accepts(&mut pool, 3 * AHEAD_BYTES));
        assert!(!accepts(&mut pool, CHUNK_BYTES));
        drop(waiting.try_recv().unwrap());
        assert!(accepts(&mut pool, CHUNK_BYTES));
    }

    #[test]
    fn small_batches_are_grouped_into_chunks_and_the_rest_is_flushed() {
        let (mut pool, mut waiting) = without_workers();
        assert!((0..100).all(|_| accepts(&mut pool, CHUNK_BYTES / 40)));
        pool.dispatch().now_or_never().unwrap();
        let chunks: Vec<_> = std::iter::from_fn(|| waiting.try_recv().ok()).collect();
        let batches: Vec<usize> = chunks.iter().map(|chunk| chunk.batches.len()).collect();
        assert_eq!(batches, [41, 41, 18]);
    }
}
