//! Shares requests, connections and memory among the readers of one command.
//!
//! Invariants:
//! * A reader needs a turn to fetch. Those that have one divide the concurrency limit among
//!   themselves, and each holds at most twice its share. A share has room for one ordinary batch.
//! * Only one reader at a time holds a response that exceeds both its share and an ordinary batch.
//! * Only one reader at a time holds a decompressed batch.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_protocol::codec::Decoders;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::fetches::Fetches;
use super::leaders::Leaders;
use super::links::{CONCURRENCY_BOUNDS, Links};
use super::lookups::Lookups;
use super::queue::{Queue, Service};
use super::turns::Turns;
use crate::control_plane::describe::TOPICS_PER_REQUEST;
use crate::handle::Cluster;

/// Runs `read` for one group of items after the other, and yields the results in the items' order.
/// The reads of a group start together, so that their readers share requests. They advance only
/// while the stream is polled, and dropping it cancels them.
pub fn concurrently<T, F: Future>(
    items: impl IntoIterator<Item = T>,
    read: impl FnMut(T) -> F,
) -> impl Stream<Item = F::Output> {
    let groups = stream::iter(items).map(read).chunks(TOPICS_PER_REQUEST);
    groups.flat_map(stream::FuturesOrdered::from_iter)
}

/// A source of [`TopicReader`](super::TopicReader)s. Its connections close when it and all of its
/// readers have been dropped.
#[derive(Clone)]
pub struct Readers(Arc<Shared>);

type QueuesByBroker<S> = Mutex<HashMap<HostPort, Arc<Queue<S>>>>;

struct Shared {
    links: Arc<Links>,
    leaders: OnceLock<Queue<Leaders>>,
    lookups: QueuesByBroker<Lookups>,
    fetches: QueuesByBroker<Fetches>,
    turns: Turns,
    latest: Mutex<LatestRecords>,
    large_batch: Arc<Semaphore>,
    decoders: Arc<tokio::sync::Mutex<Decoders>>,
}

/// The latest response with records that any reader has received.
#[derive(Clone, Copy)]
pub(super) struct LatestRecords {
    pub(super) at: Instant,
    /// The size of its largest batch.
    pub(super) batch_bytes: u32,
}

impl Cluster {
    /// Creates a source of readers, with this cluster's TLS and SASL settings. Works without
    /// [`Cluster::run`].
    pub fn readers(&self) -> Readers {
        Readers(Arc::new(Shared {
            links: Arc::new(Links::new(Arc::clone(&self.0.control_plane))),
            leaders: OnceLock::new(),
            lookups: Mutex::default(),
            fetches: Mutex::default(),
            turns: Turns::new(),
            latest: Mutex::new(LatestRecords {
                at: Instant::now(),
                batch_bytes: 0,
            }),
            large_batch: Arc::new(Semaphore::new(1)),
            decoders: Arc::default(),
        }))
    }
}

impl Readers {
    pub(super) fn leaders(&self) -> &Queue<Leaders> {
        let links = || Arc::clone(&self.0.links);
        let start = || Queue::start(Leaders::new(links()), links());
        self.0.leaders.get_or_init(start)
    }

    pub(super) fn lookups(&self, peer: &HostPort) -> Arc<Queue<Lookups>> {
        self.queue(&self.0.lookups, peer, || Lookups {
            links: Arc::clone(&self.0.links),
            peer: peer.clone(),
        })
    }

    pub(super) fn fetches(&self, peer: &HostPort) -> Arc<Queue<Fetches>> {
        self.queue(&self.0.fetches, peer, || Fetches {
            links: Arc::clone(&self.0.links),
            peer: peer.clone(),
            large_batch: Arc::clone(&self.0.large_batch),
        })
    }

    /// Returns a broker's queue, and starts it at its first use.
    fn queue<S: Service>(
        &self,
        queues: &QueuesByBroker<S>,
        peer: &HostPort,
        service: impl FnOnce() -> S,
    ) -> Arc<Queue<S>> {
        let start = || Arc::new(Queue::start(service(), Arc::clone(&self.0.links)));
        Arc::clone(queues.lock().entry(peer.clone()).or_insert_with(start))
    }

    /// Waits for a turn to fetch.
    pub(super) async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        self.0.turns.take().await
    }

    /// Returns the bytes that a reader with a turn may request.
    pub(super) fn share_bytes(&self) -> u32 {
        let readers = self.0.turns.taken();
        let share = self.0.links.concurrency.size().checked_div(readers as u64);
        share.unwrap_or(0).max(CONCURRENCY_BOUNDS.smallest) as u32
    }

    /// Returns the end of the latest pause that a quota has imposed.
    pub(super) fn resumes_at(&self) -> Instant {
        self.0.links.concurrency.resumes_at()
    }

    /// Returns whether a reader that has waited since this time must give up.
    pub(super) fn is_stalled(&self, waiting_since: Instant) -> bool {
        self.0.links.progress.stall(waiting_since).is_some()
    }

    pub(super) fn latest_records(&self) -> LatestRecords {
        *self.0.latest.lock()
    }

    /// Records that a reader has received batches of up to this size.
    pub(super) fn note_records(&self, batch_bytes: u32) {
        let at = Instant::now();
        *self.0.latest.lock() = LatestRecords { at, batch_bytes };
    }

    /// Waits for the decoders. Only their holder may keep a decompressed batch.
    pub(super) async fn decoders(&self) -> OwnedMutexGuard<Decoders> {
        Arc::clone(&self.0.decoders).lock_owned().await
    }
}
