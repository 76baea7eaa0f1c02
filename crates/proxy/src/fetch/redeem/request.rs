//! Decides whether the response to a Fetch must be inspected for tickets, and lowers the request's
//! limits if so.
//!
//! Every topic of the fetch session counts, because a topic can receive its first ticket while a
//! Fetch is waiting at the broker. The decision is therefore made again when the response arrives.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use sizegate_protocol::count::total;
use sizegate_protocol::wire::fetch_request::FetchRequestLayout;

use super::queue::PartitionQueue;

use crate::claims::Redemption;
use crate::fetch::session::PartitionTable;
use crate::memory::budget::Growth;
use crate::pipeline::Close;
use crate::shared::Shared;
use crate::topics::{OwnedKey, Resolved, TopicCache};

/// The lowest limit for a partition that is returning tickets. A kilobyte of tickets can stand for
/// megabytes, so such a partition is asked for only twice as much as its latest response could use.
/// The broker still returns a larger batch if it is the first in the response (KIP-74).
const MIN_PARTITION_BYTES: i32 = 64 * 1024;
/// The maximum requested for a response with tickets, which is held in memory to be inspected.
pub(crate) const MAX_REQUESTED_BYTES: i32 = 8 * 1024 * 1024;
/// The maximum requested for an inspected response without tickets: the default `fetch.max.bytes`
/// of Kafka's clients.
const MAX_ORDINARY_BYTES: i32 = 50 * 1024 * 1024;
/// A consumer may get this many times its latest response.
const GROWTH_FACTOR: usize = 8;

/// The strictest [`Redemption`] among some topics, and the state that it was computed from.
#[derive(Debug, Clone, Copy, Default)]
struct Classification {
    redemption: Redemption,
    /// The revision of the session's topics and the generations of the topic cache and of the
    /// ticket topics; `None` if the result must be computed again.
    valid_for: Option<(u64, u64, u64)>,
}

impl Classification {
    fn update(
        &mut self,
        partitions: &PartitionTable,
        shared: &Shared,
        topics: &mut TopicCache,
    ) -> Redemption {
        let generations = Some((
            partitions.topics_revision(),
            topics.generation(),
            shared.ticket_generation(),
        ));
        if self.valid_for == generations {
            return self.redemption;
        }
        *self = Self {
            redemption: Redemption::Never,
            valid_for: generations,
        };
        for key in partitions.topics() {
            let redemption = match topics.resolve(shared, key) {
                Resolved::Topic(handle) => handle.redemption(),
                Resolved::Impossible => Redemption::Never,
                Resolved::UnknownId(_) => {
                    self.valid_for = None;
                    Redemption::Always
                }
            };
            self.redemption = self.redemption.max(redemption);
        }
        self.redemption
    }
}

/// A forwarded Fetch request, as needed to handle its response.
#[derive(Debug)]
pub(crate) struct TrackedFetch {
    /// The client's own `max_bytes`.
    pub(super) max_bytes: i32,
    /// Whether the isolation level is `read_committed`.
    pub(super) is_read_committed: bool,
    /// The fetch session as of this request.
    pub(super) partitions: Arc<PartitionTable>,
    /// The consumer's absence before this request.
    pub(in crate::fetch) absence: Duration,
    version: i16,
    classification: Classification,
    queue: Arc<Mutex<PartitionQueue>>,
    growth: Option<Growth>,
}

impl TrackedFetch {
    /// Returns whether a response that arrives at `now` must be inspected for tickets.
    ///
    /// # Errors
    /// Fails if the response must be inspected and its version is too old to be parsed.
    pub(crate) fn is_inspected(
        &mut self,
        shared: &Shared,
        topics: &mut TopicCache,
        now: Instant,
    ) -> Result<bool, Close> {
        let is_in_doubt = shared.are_ticket_topics_in_doubt(now);
        let is_readable = sizegate_protocol::wire::fetch::VERSIONS.contains(&self.version);
        match self.classification.update(&self.partitions, shared, topics) {
            Redemption::Never => Ok(false),
            Redemption::WhenInDoubt => Ok(is_in_doubt && is_readable),
            Redemption::Always if is_readable => Ok(true),
            Redemption::Always => {
                let name =
                    self.partitions
                        .topics()
                        .find_map(|key| match topics.resolve(shared, key) {
                            Resolved::Topic(topic) if topic.redemption() == Redemption::Always => {
                                Some(Arc::clone(&topic.name))
                            }
                            _ => None,
                        });
                // These versions name their topics, so only one that has resolved can require
                // inspection.
                Err(Close::OldFetch(name.unwrap_or_default()))
            }
        }
    }

    /// Returns the connection's queue of partitions with tickets.
    pub(super) fn queue(&self) -> MutexGuard<'_, PartitionQueue> {
        self.queue.lock()
    }

    /// Returns the limit for a response that will be inspected. It grows for a consumer that is
    /// reading a backlog, as far as that leaves memory for other consumers.
    fn response_limit(&mut self, layout: &FetchRequestLayout, shared: &Shared) -> i32 {
        let queue = self.queue();
        let max_bytes = if queue.is_empty() {
            MAX_ORDINARY_BYTES
        } else {
            MAX_REQUESTED_BYTES
        };
        let wanted =
            i32::try_from(queue.response_bytes.saturating_mul(GROWTH_FACTOR)).unwrap_or(i32::MAX);
        drop(queue);
        let growth = Growth::take(&shared.budget, wanted.min(max_bytes).min(layout.max_bytes));
        self.growth.insert(growth).response_bytes()
    }

    /// Lowers the limits in `frame`, the request itself, for a response that will be inspected.
    ///
    /// A request for offsets that the latest response has just skipped is also moved past them.
    /// Some clients advance only by the records that they receive, and would never reach a record
    /// in the next log segment.
    pub(crate) fn lower_limits(
        &mut self,
        layout: &FetchRequestLayout,
        frame: &mut [u8],
        shared: &Shared,
    ) {
        let response_bytes = self.response_limit(layout, shared);
        layout.lower_max_bytes(frame, response_bytes);
        let queue = self.queue();
        if queue.is_empty() {
            return layout.lower_min_bytes(frame, response_bytes);
        }
        // The broker counts the bytes of tickets, whereas the client's minimum refers to the
        // values.
        layout.lower_min_bytes(frame, 1);
        for entry in &layout.topics {
            let Ok(key) = layout.topic_key(frame, entry).map(OwnedKey::from) else {
                continue;
            };
            for partition in layout.partitions_of(entry) {
                let Some(served) = queue.served(&(key.clone(), partition.index)) else {
                    continue;
                };
                let limit = i32::try_from(served.bytes.saturating_mul(2)).unwrap_or(i32::MAX);
                partition.lower_max_bytes(frame, limit.max(MIN_PARTITION_BYTES));
                // A fetch session would keep the changed offset for later requests.
                if layout.session_epoch < 0
                    && let Some(skipped) = &served.skipped
                    && skipped.contains(&partition.fetch_offset)
                {
                    partition.set_fetch_offset(frame, skipped.end);
                }
            }
        }
    }

    /// Returns the approximate memory in use. A snapshot that several requests share is counted for
    /// each.
    pub(crate) fn memory_bytes(&self) -> usize {
        total([size_of::<Self>(), self.partitions.memory_bytes()])
    }
}

/// The redemption state that one connection keeps between requests.
#[derive(Debug, Default)]
pub(crate) struct RedeemState {
    classification: Classification,
    queue: Arc<Mutex<PartitionQueue>>,
}

impl RedeemState {
    /// Returns what is needed to handle the response to a request. `partitions` is the session
    /// after that request.
    pub(crate) fn on_request(
        &mut self,
        layout: &FetchRequestLayout,
        version: i16,
        partitions: Arc<PartitionTable>,
        shared: &Shared,
        topics: &mut TopicCache,
    ) -> Box<TrackedFetch> {
        self.classification.update(&partitions, shared, topics);
        Box::new(TrackedFetch {
            max_bytes: layout.max_bytes,
            is_read_committed: layout.isolation_level == 1,
            partitions,
            absence: Duration::ZERO,
            version,
            classification: self.classification,
            queue: Arc::clone(&self.queue),
            growth: None,
        })
    }
}
