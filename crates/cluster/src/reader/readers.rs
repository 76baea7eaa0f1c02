//! Shares connections, memory and one window among the readers of one command.
//!
//! Invariants:
//! * The readers divide the window's size among themselves, and each holds at most twice its share.
//! * Only one of them holds a response that exceeds both its share and an ordinary batch, and only one a decompressed batch.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, stream};
use kafka_protocol::messages::MetadataRequest;
use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_net::{Permit, Window, WindowSizes, deadline_in};
use sizegate_protocol::codec::Decoders;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::Metadata;
use crate::control_plane::ControlPlane;
use crate::handle::Cluster;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

/// The sizes of the window, in bytes. It admits one request at its smallest, eight at first, and one for each open topic
/// at its largest.
const WINDOW_SIZES: WindowSizes = WindowSizes {
    smallest: 512 << 10,
    first: 4 << 20,
    largest: 32 << 20,
};
const MAX_OPEN_TOPICS: usize = (WINDOW_SIZES.largest / WINDOW_SIZES.smallest) as usize;
/// The maximum number of unused connections that stay open.
const MAX_IDLE_LINKS: usize = 128;

/// Runs `read` for several items at a time, and yields the results in the items' order. The reads advance only while the stream
/// is polled, and dropping it cancels them.
pub fn concurrently<T, F: Future>(
    items: impl IntoIterator<Item = T>,
    read: impl FnMut(T) -> F,
) -> impl Stream<Item = F::Output> {
    stream::iter(items).map(read).buffered(MAX_OPEN_TOPICS)
}

/// A source of [`TopicReader`](super::TopicReader)s. Its connections close when it and all of them are dropped.
#[derive(Clone)]
pub struct Readers {
    control_plane: Arc<ControlPlane>,
    idle: Arc<Mutex<IdleLinks>>,
    window: Arc<Window>,
    openings: Arc<Opening>,
    latest: Arc<Mutex<LatestRecords>>,
    /// The permission to receive a batch that is larger than a fetch.
    large_batch: Arc<Semaphore>,
    decoders: Arc<tokio::sync::Mutex<Decoders>>,
}

/// A token of which each open reader holds a clone.
#[derive(Clone, Default)]
pub(super) struct Opening(Arc<()>);

/// The latest response with records that any reader has received.
#[derive(Clone, Copy)]
pub(super) struct LatestRecords {
    pub(super) at: Instant,
    /// The size of its largest batch.
    pub(super) batch_bytes: u32,
}

#[derive(Default)]
struct IdleLinks {
    /// The links, least recently used first.
    links: VecDeque<Link>,
    /// The address that has answered the latest Metadata request.
    metadata_peer: Option<HostPort>,
}

impl IdleLinks {
    fn take(&mut self, peer: &HostPort) -> Option<Link> {
        let position = self.links.iter().rposition(|link| link.peer() == peer)?;
        self.links.remove(position)
    }

    fn take_for_metadata(&mut self) -> Option<Link> {
        self.take(&self.metadata_peer.clone()?)
    }
}

impl Cluster {
    /// Creates a source of readers, with this cluster's TLS and SASL settings. Works without [`Cluster::run`].
    pub fn readers(&self) -> Readers {
        Readers {
            control_plane: Arc::clone(&self.0.control_plane),
            idle: Arc::default(),
            window: Arc::new(Window::new(WINDOW_SIZES)),
            openings: Arc::default(),
            latest: Arc::new(Mutex::new(LatestRecords {
                at: Instant::now(),
                batch_bytes: 0,
            })),
            large_batch: Arc::new(Semaphore::new(1)),
            decoders: Arc::default(),
        }
    }
}

impl Readers {
    /// Returns a token that counts as an open reader until it is dropped.
    pub(super) fn opening(&self) -> Opening {
        Opening::clone(&self.openings)
    }

    /// Returns the bytes that one reader may request.
    pub(super) fn share_bytes(&self) -> u32 {
        let readers = Arc::strong_count(&self.openings.0).saturating_sub(1);
        let share = self.window.size().checked_div(readers as u64).unwrap_or(0);
        share.max(WINDOW_SIZES.smallest) as u32
    }

    /// Waits until a request for this many bytes may be sent.
    pub(super) async fn admit(&self, bytes: u32) -> Permit<'_> {
        self.window.acquire(bytes.into()).await
    }

    pub(super) fn latest_records(&self) -> LatestRecords {
        *self.latest.lock()
    }

    /// Records that a reader has received batches of up to this size.
    pub(super) fn note_records(&self, batch_bytes: u32) {
        let at = Instant::now();
        *self.latest.lock() = LatestRecords { at, batch_bytes };
    }

    /// Waits for the decoders, which also are the permission to hold a decompressed batch.
    pub(super) async fn decoders(&self) -> OwnedMutexGuard<Decoders> {
        Arc::clone(&self.decoders).lock_owned().await
    }

    /// Takes an idle link to a broker, or opens one.
    pub(super) async fn link(&self, peer: &HostPort) -> Result<Link, CallError> {
        let idle = self.idle.lock().take(peer);
        match idle {
            Some(link) => Ok(link),
            None => (self.control_plane.open(peer, deadline_in(OPEN_TIMEOUT))).await,
        }
    }

    /// Keeps a link that has answered, for another request.
    pub(super) fn release(&self, link: Link) {
        let links = &mut self.idle.lock().links;
        links.push_back(link);
        if links.len() > MAX_IDLE_LINKS {
            links.pop_front();
        }
    }

    /// Makes the next requests use new connections. A failure of one link usually concerns the others too.
    pub(super) fn close_idle_links(&self) {
        *self.idle.lock() = IdleLinks::default();
    }

    /// Sends a Metadata request. It is repeated once if other requests may have made it fail.
    pub(super) async fn metadata(&self, request: &MetadataRequest) -> Result<Metadata, CallError> {
        let mut may_repeat = true;
        loop {
            let permit = self.admit(0).await;
            let result = self.metadata_from_any(request).await;
            may_repeat &= !permit.is_conclusive();
            settle(permit, result.as_ref().err());
            match result {
                Err(error) if error.is_transient() && may_repeat => may_repeat = false,
                result => return result,
            }
        }
    }

    /// Sends a Metadata request to the broker that answered the last one, or else to any.
    async fn metadata_from_any(&self, request: &MetadataRequest) -> Result<Metadata, CallError> {
        let idle = self.idle.lock().take_for_metadata();
        if let Some(link) = idle
            && let Ok(metadata) = self.metadata_on(link, request).await
        {
            return Ok(metadata);
        }
        let link = self.control_plane.open_any(deadline_in(OPEN_TIMEOUT));
        self.metadata_on(link.await?, request).await
    }

    async fn metadata_on(
        &self,
        mut link: Link,
        request: &MetadataRequest,
    ) -> Result<Metadata, CallError> {
        let metadata = link.metadata(request, deadline_in(REQUEST_TIMEOUT)).await?;
        self.control_plane.learn_nodes(&link, &metadata)?;
        self.idle.lock().metadata_peer = Some(link.peer().clone());
        self.release(link);
        Ok(metadata)
    }

    /// Waits for the permission to receive a large batch.
    pub(super) async fn admit_large_batch(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.large_batch).acquire_owned().await.ok()
    }
}

/// Reports the result of a request to its window. A lost connection counts as a timeout, because a broker can limit their number.
pub(super) fn settle(permit: Permit<'_>, error: Option<&CallError>) {
    if !error.is_some_and(CallError::is_transient) {
        return permit.answered();
    }
    permit.timed_out();
    if permit.is_conclusive() {
        permit.gave_up();
    }
}
