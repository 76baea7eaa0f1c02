//! Shares connections and memory among the readers of one command.
//!
//! Invariant: at most [`CONCURRENT_READS`] topics are read at a time, and only one of them holds a response that exceeds the size
//! of a fetch.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, stream};
use kafka_protocol::messages::MetadataRequest;
use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::Metadata;
use crate::control_plane::ControlPlane;
use crate::handle::Cluster;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

const CONCURRENT_READS: usize = 8;
/// The maximum number of unused connections that stay open: those of all concurrent reads to 16 brokers.
const MAX_IDLE_LINKS: usize = 128;

/// Runs `read` for several items at a time, and yields the results in the items' order. The reads advance only while the stream
/// is polled, and dropping it cancels them.
pub fn concurrently<T, F: Future>(
    items: impl IntoIterator<Item = T>,
    read: impl FnMut(T) -> F,
) -> impl Stream<Item = F::Output> {
    stream::iter(items).map(read).buffered(CONCURRENT_READS)
}

/// A source of [`TopicReader`](super::TopicReader)s. Its connections close when it and all of them are dropped.
#[derive(Clone)]
pub struct Readers {
    control_plane: Arc<ControlPlane>,
    idle: Arc<Mutex<IdleLinks>>,
    /// The permission to receive a batch that is larger than a fetch.
    large_batch: Arc<Semaphore>,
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
            large_batch: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Readers {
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

    /// Sends a Metadata request to the broker that answered the last one, or else to any.
    pub(super) async fn metadata(&self, request: &MetadataRequest) -> Result<Metadata, CallError> {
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

    /// Returns the permission to receive a large batch, unless another reader has it.
    pub(super) fn try_admit_large_batch(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.large_batch).try_acquire_owned().ok()
    }

    /// Waits for the permission to receive a large batch.
    pub(super) async fn admit_large_batch(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.large_batch).acquire_owned().await.ok()
    }
}
