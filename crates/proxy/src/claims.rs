//! Shows sessions the object store: who uploads, where a topic's objects lie, and the memory that work on them takes.
//!
//! Memory that is made for offloading has a lane of its own beside the budget of frames, taken whole and before any of
//! it is made. Who holds some of the lane waits for the store alone, never for the budget: there is no circle.

mod ticket_free;
mod topic;
pub(crate) mod upkeep;
mod verify;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use sizegate_cluster::Cluster;
use sizegate_config::ClaimCheck;
use sizegate_store::{Handle, Service};
use sizegate_telemetry::Metrics;
use sizegate_telemetry::log::RedeemLog;
use sizegate_ticket::Namespace;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) use self::ticket_free::{BatchId, TicketFreeBatches};
pub(crate) use self::topic::{ClaimTopic, Redemption, verifies_produced};
pub(crate) use self::verify::{Verified, VerifyError, whole_batches};
use crate::Shared;
use crate::fetch::fallback::Fallbacks;

/// The lane's share of the budget's size.
const LANE: usize = 2;
/// The same, for originals on their way to consumers.
const VALUES: usize = 2;
/// What the lane is counted in.
const UNIT_BYTES: usize = 1024;

/// The claim check's store and lane.
pub struct Claims {
    handle: Handle,
    /// Taken when the process ends.
    service: Mutex<Option<Service>>,
    store: String,
    namespace: Mutex<Option<Arc<Namespace>>>,
    lane: Arc<Semaphore>,
    lane_units: u32,
    fallbacks: Arc<Fallbacks>,
    /// Limits concurrent decodes for consumers. Producers have their own limit, so they cannot delay consumers.
    decoding: Arc<Semaphore>,
    ticket_free: TicketFreeBatches,
}

/// Why there is no store.
#[derive(Debug, thiserror::Error)]
#[error("claim_check.store: {0}")]
pub struct NoStore(String);

impl Claims {
    /// Opens the store; sends nothing yet.
    ///
    /// # Errors
    /// It cannot be one, or the system gives no thread.
    pub fn open(
        config: &ClaimCheck,
        budget_bytes: usize,
        metrics: &Metrics,
        cluster: &Cluster,
        log: &Arc<RedeemLog>,
    ) -> Result<Self, NoStore> {
        let store = sizegate_store::Store::open(&config.store, &config.store_option_pairs())
            .map_err(|error| NoStore(error.0))?;
        let values_bytes = budget_bytes / VALUES;
        let service = Service::start(store, Arc::clone(metrics.claims()), values_bytes)
            .map_err(|error| NoStore(error.to_string()))?;
        let lane_units = u32::try_from(budget_bytes / LANE / UNIT_BYTES).unwrap_or(u32::MAX / 8);
        let lane_units = lane_units.clamp(1, u32::MAX / 8);
        let fallbacks = Fallbacks::new(service.handle(), cluster, Arc::clone(log));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let decoders = cores.div_ceil(2).max(2);
        Ok(Self {
            handle: service.handle(),
            service: Mutex::new(Some(service)),
            store: config.store.to_string(),
            namespace: Mutex::default(),
            lane: Arc::new(Semaphore::new(lane_units as usize)),
            lane_units,
            fallbacks: Arc::new(fallbacks),
            decoding: Arc::new(Semaphore::new(decoders)),
            ticket_free: TicketFreeBatches::default(),
        })
    }

    /// Where records go whose tickets cannot be redeemed.
    pub const fn fallbacks(&self) -> &Arc<Fallbacks> {
        &self.fallbacks
    }

    /// Who uploads.
    pub const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Returns where the current cluster's objects are stored, or `None` until a broker has reported the cluster id.
    pub fn namespace(&self, cluster: &Cluster) -> Option<Arc<Namespace>> {
        let mut known = self
            .namespace
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let id = cluster.cluster_id()?;
        if known.as_ref().is_none_or(|known| known.cluster() != &*id) {
            let namespace = Namespace::new(&self.store, &id);
            self.handle.ticket_topics().follow(&namespace);
            *known = Some(Arc::new(namespace));
        }
        known.clone()
    }

    /// Sends new requests with the reloaded `store_options`. Running transfers continue with the previous ones.
    ///
    /// # Errors
    /// The store cannot be opened with these options.
    pub fn reconnect(&self, config: &ClaimCheck) -> Result<(), NoStore> {
        // A directory has no options, and opening it would create it again if its volume is missing.
        if !self.handle.store().is_local() {
            let store = sizegate_store::Store::open(&config.store, &config.store_option_pairs())
                .map_err(|error| NoStore(error.0))?;
            self.handle.store().reconnect_as(&store);
        }
        Ok(())
    }

    /// Returns the compressed batches that are known to contain no ticket.
    pub(crate) const fn ticket_free(&self) -> &TicketFreeBatches {
        &self.ticket_free
    }

    /// Returns the maximum decompressed size of a batch that is opened to read its tickets.
    pub(crate) fn max_opened_bytes(&self) -> u64 {
        self.handle.values().room_bytes() / 2
    }

    /// Runs a consumer's decode on a blocking thread. Returns `None` if it has not finished by the deadline; a decode
    /// that has started keeps its permit until it ends.
    pub(crate) async fn decode<T: Send + 'static>(
        &self,
        deadline: tokio::time::Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let decoding = async {
            let permit = Arc::clone(&self.decoding).acquire_owned().await.ok()?;
            let running = tokio::task::spawn_blocking(move || (work(), permit).0);
            running.await.ok()
        };
        tokio::time::timeout_at(deadline, decoding).await.ok()?
    }

    /// Bytes of the whole lane.
    pub fn lane_bytes(&self) -> u64 {
        u64::from(self.lane_units).saturating_mul(UNIT_BYTES as u64)
    }

    /// Waits in turn for memory; who asks for more than all of it gets all. `None`: not in time.
    pub async fn room(&self, bytes: u64, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        let units = bytes.div_ceil(UNIT_BYTES as u64);
        let units = u32::try_from(units)
            .unwrap_or(u32::MAX)
            .min(self.lane_units);
        let room = Arc::clone(&self.lane).acquire_many_owned(units);
        tokio::time::timeout_at(deadline.into(), room)
            .await
            .ok()?
            .ok()
    }

    /// Takes nothing new, and waits until what was begun is over.
    pub fn finish(&self) {
        let service = self
            .service
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(service) = service {
            service.finish();
        }
    }
}

impl Shared {
    /// Returns whether the store shows, or has shown, that a topic holds tickets.
    pub fn holds_tickets(&self, topic: &str) -> bool {
        self.claims.as_ref().is_some_and(|claims| {
            let namespace = claims.namespace(&self.cluster);
            namespace.is_some_and(|of| claims.handle.ticket_topics().contains(&of, topic))
        })
    }

    /// Records a topic in which a valid ticket was found.
    pub(crate) fn learn_ticket_topic(&self, topic: &str) {
        if let Some(claims) = &self.claims
            && let Some(namespace) = claims.namespace(&self.cluster)
        {
            claims.handle.ticket_topics().learn(&namespace, topic);
        }
    }

    /// Returns a number that changes whenever [`Shared::holds_tickets`] may give another answer.
    pub(crate) fn ticket_generation(&self) -> u64 {
        let claims = self.claims.as_ref();
        claims.map_or(0, |claims| claims.handle.ticket_topics().generation())
    }

    /// Returns whether a topic could hold tickets at `now` without this process knowing. Call it before
    /// [`Shared::holds_tickets`].
    pub(crate) fn are_ticket_topics_in_doubt(&self, now: Instant) -> bool {
        let claims = self.claims.as_ref();
        claims.is_some_and(|claims| !claims.handle.ticket_topics().is_complete(now))
    }
}
