//! Tracks what a consumer is fetching, including incremental fetch sessions (KIP-227), and decides whether a response
//! must be inspected for tickets.
//!
//! Every topic is tracked, because a topic can receive its first ticket while a Fetch is waiting at the broker. The
//! decision is therefore made when the response arrives. A request that continues a fetch session unknown to this
//! connection gets `FETCH_SESSION_ID_NOT_FOUND (70)`, and the consumer starts a new session.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::fetch_request::{INITIAL_EPOCH, Layout};
use sizegate_protocol::wire::produce::MOST_ENTRIES;
use sizegate_protocol::wire::{Malformed, Reason};
use sizegate_store::ValuePin;

use crate::Shared;
use crate::claims::Redemption;
use crate::topics::{OwnedKey, Resolved, TopicCache};

/// The maximum requested of a partition that is returning tickets, since a kilobyte of tickets can stand for megabytes.
/// The broker still returns a larger batch if it is the first in the response (KIP-74).
const PARTITION_BYTES: i32 = 64 * 1024;
/// The maximum requested for a response that is held in memory to be inspected.
const RESPONSE_BYTES: i32 = 8 * 1024 * 1024;
/// The same while the memory budget is short.
const SHORT_RESPONSE_BYTES: i32 = 1024 * 1024;

/// About the memory for a partition and for a topic.
const PARTITION_ENTRY_BYTES: usize = 64;
const TOPIC_ENTRY_BYTES: usize = 256;

/// What is asked of one partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AskedOfPartition {
    /// `fetch_offset`
    pub offset: i64,
    /// The client's own `partition_max_bytes`.
    pub max_bytes: i32,
}

/// The partitions that are asked of one topic, by number.
pub(crate) type AskedOfTopic = BTreeMap<i32, AskedOfPartition>;

/// All partitions of a fetch session, or of one request without a session.
#[derive(Debug, Clone, Default)]
pub(crate) struct Asked {
    topics: BTreeMap<OwnedKey, AskedOfTopic>,
    partitions: usize,
}

impl Asked {
    /// Returns what is asked of a topic.
    pub(crate) fn topic(&self, key: &OwnedKey) -> Option<&AskedOfTopic> {
        self.topics.get(key)
    }

    /// Applies a request's changes, and returns whether it added or removed a topic.
    fn update(&mut self, layout: &Layout, frame: &[u8]) -> Result<bool, Malformed> {
        let mut is_changed = false;
        for entry in &layout.forgotten {
            let key = layout.topic_key(frame, entry)?.into();
            let partitions = layout.forgotten_partitions.get(entry.partitions.clone());
            is_changed |= self.forget(&key, partitions.unwrap_or_default());
        }
        for entry in &layout.topics {
            let key = layout.topic_key(frame, entry)?.into();
            let topic = self.topics.entry(key).or_default();
            is_changed |= topic.is_empty();
            for partition in layout.partitions_of(entry) {
                let asked = AskedOfPartition {
                    offset: partition.fetch_offset,
                    max_bytes: partition.max_bytes,
                };
                if topic.insert(partition.index, asked).is_none() {
                    self.partitions.increment();
                }
            }
        }
        if self.partitions.max(self.topics.len()) > MOST_ENTRIES {
            return Err(Malformed::new("partitions", Reason::TooLong));
        }
        Ok(is_changed)
    }

    /// Returns whether the topic's last partition was removed.
    fn forget(&mut self, key: &OwnedKey, partitions: &[i32]) -> bool {
        let Some(topic) = self.topics.get_mut(key) else {
            return false;
        };
        for partition in partitions {
            if topic.remove(partition).is_some() {
                self.partitions.decrement();
            }
        }
        topic.is_empty() && self.topics.remove(key).is_some()
    }

    fn remembered_bytes(&self) -> usize {
        let topics = self.topics.len().saturating_mul(TOPIC_ENTRY_BYTES);
        let partitions = self.partitions.saturating_mul(PARTITION_ENTRY_BYTES);
        total([topics, partitions])
    }
}

/// The strictest [`Redemption`] among some topics, and the state that it was computed from.
#[derive(Debug, Clone, Copy, Default)]
struct Classification {
    redemption: Redemption,
    /// The generations of the topic cache and of the ticket topics; `None` if it must be computed again.
    valid_for: Option<(u64, u64)>,
}

impl Classification {
    fn update(&mut self, asked: &Asked, shared: &Shared, topics: &mut TopicCache) -> Redemption {
        let generations = Some((topics.generation(), shared.ticket_generation()));
        if self.valid_for == generations {
            return self.redemption;
        }
        *self = Self {
            redemption: Redemption::Never,
            valid_for: generations,
        };
        for key in asked.topics.keys() {
            let redemption = match topics.resolve(shared, key.borrowed()) {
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

/// The partitions that returned tickets in the latest response, and the order in which they are served.
///
/// Only the first record of a response may exceed the client's limits. The broker cannot rotate that position, because
/// it sees only small tickets, so the partition that has waited longest gets it.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    turn: u64,
    waiting_since: HashMap<(OwnedKey, i32), u64>,
    /// The first value that the latest response left without. A slow consumer's next request must still find it cached.
    pub pinned: Option<ValuePin>,
}

impl Turns {
    /// Returns a partition's position in the queue; lower numbers are served first.
    pub(crate) fn rank(&self, partition: &(OwnedKey, i32)) -> u64 {
        *self.waiting_since.get(partition).unwrap_or(&self.turn)
    }

    /// Records the partitions that had tickets in a response, each with whether it delivered any record.
    pub(crate) fn record(&mut self, partitions: impl Iterator<Item = ((OwnedKey, i32), bool)>) {
        // A partition that is new in the next response goes before those that were just served.
        let behind_all = self.turn.saturating_add(2);
        let ranked = partitions.map(|(partition, is_served)| {
            let rank = match is_served {
                true => behind_all,
                false => self.rank(&partition),
            };
            (partition, rank)
        });
        self.waiting_since = ranked.collect();
        self.turn.increment();
    }
}

/// A forwarded Fetch request, as needed to handle its response.
#[derive(Debug)]
pub(crate) struct FetchAsked {
    /// The client's own `max_bytes`.
    pub max_bytes: i32,
    /// `read_committed`.
    pub is_committed: bool,
    /// What is asked of which topic.
    pub asked: Arc<Asked>,
    version: i16,
    classification: Classification,
    turns: Arc<Mutex<Turns>>,
}

impl FetchAsked {
    /// Returns whether a response that arrives at `now` must be inspected for tickets.
    ///
    /// # Errors
    /// It must, and its version is too old to be parsed.
    pub(crate) fn is_inspected(
        &mut self,
        shared: &Shared,
        topics: &mut TopicCache,
        now: Instant,
    ) -> Result<bool, Malformed> {
        let is_in_doubt = shared.are_ticket_topics_in_doubt(now);
        let is_readable = sizegate_protocol::wire::fetch::VERSIONS.contains(&self.version);
        match self.classification.update(&self.asked, shared, topics) {
            Redemption::Never => Ok(false),
            Redemption::WhenInDoubt => Ok(is_in_doubt && is_readable),
            Redemption::Always if is_readable => Ok(true),
            Redemption::Always => Err(Malformed::new("api_version", Reason::UnsupportedVersion)),
        }
    }

    /// Returns the connection's queue of partitions with tickets.
    pub(crate) fn turns(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lowers the limits in `frame`, the request itself, for a response that will be inspected.
    pub(crate) fn lower(&self, layout: &Layout, frame: &mut [u8], is_memory_short: bool) {
        let response_bytes = match is_memory_short {
            true => SHORT_RESPONSE_BYTES,
            false => RESPONSE_BYTES,
        };
        layout.lower_max_bytes(frame, response_bytes);
        let turns = self.turns();
        if turns.waiting_since.is_empty() {
            return layout.lower_min_bytes(frame, response_bytes);
        }
        // The broker counts the bytes of tickets, whereas the client's minimum refers to the values.
        layout.lower_min_bytes(frame, 1);
        for entry in &layout.topics {
            let Ok(key) = layout.topic_key(frame, entry).map(OwnedKey::from) else {
                continue;
            };
            for partition in layout.partitions_of(entry) {
                if turns
                    .waiting_since
                    .contains_key(&(key.clone(), partition.index))
                {
                    partition.lower_max_bytes(frame, PARTITION_BYTES);
                }
            }
        }
    }

    /// About the memory that it takes; what several of them share is counted for each.
    pub(crate) fn remembered_bytes(&self) -> usize {
        total([size_of::<Self>(), self.asked.remembered_bytes()])
    }
}

/// The fetch state of one connection.
#[derive(Debug, Default)]
pub(crate) struct ClaimFetches {
    asked: Arc<Asked>,
    /// A full request has opened a fetch session on this connection.
    was_begun: bool,
    /// The fetch session, once a request has named it.
    session_id: Option<i32>,
    classification: Classification,
    turns: Arc<Mutex<Turns>>,
}

impl ClaimFetches {
    /// About the memory that it takes.
    pub(crate) fn remembered_bytes(&self) -> usize {
        self.asked.remembered_bytes()
    }

    /// Records a consumer's request. Returns `None` if it continues a fetch session that this connection has not seen.
    ///
    /// # Errors
    /// The request names more partitions than are tracked.
    pub(crate) fn track(
        &mut self,
        layout: &Layout,
        frame: &[u8],
        version: i16,
        shared: &Shared,
        topics: &mut TopicCache,
    ) -> Result<Option<Box<FetchAsked>>, Malformed> {
        if layout.session_epoch > INITIAL_EPOCH {
            let is_same = self.session_id.is_none_or(|id| id == layout.session_id);
            if !self.was_begun || !is_same {
                return Ok(None);
            }
            self.session_id = Some(layout.session_id);
        } else {
            self.was_begun = layout.session_epoch == INITIAL_EPOCH;
            self.session_id = None;
            self.asked = Arc::default();
            self.classification = Classification::default();
        }
        // This copies only while the response to an earlier request is outstanding.
        if Arc::make_mut(&mut self.asked).update(layout, frame)? {
            self.classification = Classification::default();
        }
        self.classification.update(&self.asked, shared, topics);
        Ok(Some(Box::new(FetchAsked {
            max_bytes: layout.max_bytes,
            is_committed: layout.isolation_level == 1,
            asked: Arc::clone(&self.asked),
            version,
            classification: self.classification,
            turns: Arc::clone(&self.turns),
        })))
    }
}
