//! Tracks the partitions that one connection fetches, including incremental fetch sessions
//! (KIP-227).
//!
//! A full request lists every partition. An incremental request lists only the partitions that
//! changed and those to forget, so the others keep their offsets and limits. Both the observers and
//! the claim check read this state.
//!
//! The first [`MAX_HISTORIES`] partitions also have a history, in which the observers keep what
//! they have seen. Such a partition stays in the table after it has left the session, until its
//! slot is needed. A consumer that resumes a partition therefore keeps its history, and one that
//! sends only full requests causes no allocations.
//!
//! | Method | Used for | Partitions beyond [`MAX_HISTORIES`] |
//! |---|---|---|
//! | [`FetchSession::observe`] | requests that the claim check ignores | not tracked |
//! | [`FetchSession::track`] | requests whose responses may be redeemed | tracked, up to [`MAX_ENTRIES`] |

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;
use sizegate_protocol::wire::fetch::PartitionRequest;
use sizegate_protocol::wire::fetch_request::{
    FetchRequestLayout, FetchRequestPartition, INITIAL_EPOCH,
};
use sizegate_protocol::wire::produce::{MAX_ENTRIES, TopicKey};
use sizegate_protocol::wire::{Malformed, MalformedReason};

/// The maximum number of partitions with a history. For any others, the observers count only batch
/// sizes.
const MAX_HISTORIES: usize = 1_000;
/// The slot of a partition without a history.
const NO_SLOT: u16 = u16::MAX;
/// The approximate memory per topic and per partition.
const TOPIC_BYTES: usize = 384;
const PARTITION_BYTES: usize = 64;

/// The state that an observer keeps for a partition from one request to the next.
pub(super) trait History: Default {
    /// Records that a request lists the partition again, with this fetch offset.
    fn on_request(&mut self, offset: i64);
}

/// The fetch session of one connection.
#[derive(Debug, Default)]
pub(super) struct FetchSession<H> {
    /// Shared with the tracked requests in flight, and copied only if another request arrives
    /// before their responses.
    table: Arc<PartitionTable>,
    histories: Histories<H>,
    state: State,
    /// The latest request's `max_bytes` (`fetch.max.bytes`).
    max_bytes: i32,
    /// Whether the latest request was left out of the table.
    is_latest_ignored: bool,
}

/// The session that [`FetchSession::track`] allows incremental requests to continue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// There is none.
    #[default]
    Closed,
    /// A full request has opened a session, and no request has named its id yet.
    Opened,
    /// The session with this id.
    Established(i32),
}

/// An observer's view of a partition.
pub(super) struct ObservedPartition<'a, H> {
    /// The latest request for the partition.
    pub request: PartitionRequest,
    /// The latest request's limit for the whole response.
    pub response_max_bytes: i32,
    pub history: &'a mut H,
}

/// The partitions that a connection fetches or has fetched.
#[derive(Debug, Clone, Default)]
pub(super) struct PartitionTable {
    by_name: HashMap<Box<[u8]>, TopicState>,
    by_id: HashMap<[u8; 16], TopicState>,
    /// Increases with each full request. Entries of earlier generations are not in the session.
    generation: u64,
    /// Increases whenever the set of topics in the session may have changed.
    topics_revision: u64,
    stored_partitions: usize,
    active_topics: usize,
    active_partitions: usize,
    /// Whether the table may have entries that no history keeps in it.
    needs_purge: bool,
}

/// The partitions of one topic.
#[derive(Debug, Clone, Default)]
pub(super) struct TopicState {
    partitions: BTreeMap<i32, PartitionState>,
    /// The generation in which the topic is in the session; `None` if it is in none.
    generation: Option<u64>,
    /// The number of its partitions that are in the session in that generation.
    active_partitions: usize,
}

/// The latest request for one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionState {
    /// `fetch_offset`
    pub offset: i64,
    /// The client's own `partition_max_bytes`.
    pub max_bytes: i32,
    /// The generation in which the partition was last requested.
    generation: u64,
    /// Whether an incremental request of that generation has removed the partition from the
    /// session.
    is_forgotten: bool,
    /// The index of its history, or [`NO_SLOT`].
    slot: u16,
}

/// The histories of a session, in reusable slots.
#[derive(Debug, Default)]
struct Histories<H> {
    slots: Vec<H>,
    free: Vec<u16>,
    /// The generation in which partitions of earlier generations were last evicted.
    evicted_in: u64,
}

/// The partitions that a request adds to the table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// Those for which there is a history slot.
    WithHistory,
    /// All of them.
    All,
}

impl<H: History> FetchSession<H> {
    /// Applies a request for the observers only. The request is ignored while a tracked session is
    /// open on the same connection, because it must not change what the claim check knows of that
    /// session.
    pub(super) fn observe(&mut self, layout: &FetchRequestLayout, frame: &[u8]) {
        self.is_latest_ignored = self.state != State::Closed;
        if !self.is_latest_ignored {
            self.apply(layout, frame, Coverage::WithHistory);
        }
    }

    /// Applies a request completely, and returns a snapshot of the session that later requests do
    /// not change. Returns `None`, and ignores the request, if it continues a session that this
    /// connection has not seen.
    ///
    /// # Errors
    /// Fails if the session has more than [`MAX_ENTRIES`] topics or partitions.
    pub(super) fn track(
        &mut self,
        layout: &FetchRequestLayout,
        frame: &[u8],
    ) -> Result<Option<Arc<PartitionTable>>, Malformed> {
        self.state = match (layout.session_epoch, self.state) {
            (..INITIAL_EPOCH, _) => State::Closed,
            (INITIAL_EPOCH, _) => State::Opened,
            (_, State::Opened) => State::Established(layout.session_id),
            (_, State::Established(id)) if id == layout.session_id => self.state,
            (_, State::Closed | State::Established(_)) => {
                self.is_latest_ignored = true;
                return Ok(None);
            }
        };
        self.is_latest_ignored = false;
        self.apply(layout, frame, Coverage::All);
        if self.table.active_partitions.max(self.table.active_topics) > MAX_ENTRIES {
            return Err(Malformed::new("partitions", MalformedReason::TooLong));
        }
        Ok(Some(Arc::clone(&self.table)))
    }

    fn apply(&mut self, layout: &FetchRequestLayout, frame: &[u8], coverage: Coverage) {
        self.max_bytes = layout.max_bytes;
        let table = Arc::make_mut(&mut self.table);
        if layout.session_epoch <= INITIAL_EPOCH {
            table.start_generation();
        }
        for topic in &layout.forgotten {
            let partitions = layout.forgotten_partitions.get(topic.partitions.clone());
            if let (Ok(key), Some(partitions)) = (layout.topic_key(frame, topic), partitions) {
                table.forget(key, partitions);
            }
        }
        for topic in &layout.topics {
            match layout.topic_key(frame, topic) {
                Ok(TopicKey::Name(name)) if name.len() > MAX_TOPIC_NAME_BYTES => {}
                Ok(key) => table.add(
                    key,
                    layout.partitions_of(topic),
                    &mut self.histories,
                    coverage,
                ),
                Err(_) => {}
            }
        }
    }

    /// Returns a partition that has a history, or `None` if the latest request was ignored.
    pub(super) fn observed(
        &mut self,
        topic: TopicKey<'_>,
        partition: i32,
    ) -> Option<ObservedPartition<'_, H>> {
        if self.is_latest_ignored {
            return None;
        }
        let state = self.table.topic(topic)?.partitions.get(&partition)?;
        Some(ObservedPartition {
            request: PartitionRequest {
                partition,
                offset: state.offset,
                max_bytes: state.max_bytes,
            },
            response_max_bytes: self.max_bytes,
            history: self.histories.slots.get_mut(usize::from(state.slot))?,
        })
    }

    /// Iterates over all histories, including the empty ones of free slots.
    pub(super) fn histories(&mut self) -> impl Iterator<Item = &mut H> {
        self.histories.slots.iter_mut()
    }

    /// Returns the approximate memory in use.
    pub(super) fn memory_bytes(&self) -> usize {
        // Up to half of a vector's capacity is unused.
        let slot_bytes = const { size_of::<H>() * 2 };
        let histories = self.histories.slots.len().saturating_mul(slot_bytes);
        total([self.table.memory_bytes(), histories])
    }
}

impl PartitionTable {
    /// Iterates over the topics that are in the session.
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicKey<'_>> {
        let names = self
            .by_name
            .iter()
            .map(|(name, topic)| (TopicKey::Name(name), topic));
        let ids = self
            .by_id
            .iter()
            .map(|(id, topic)| (TopicKey::Id(*id), topic));
        let active = names
            .chain(ids)
            .filter(|(_, topic)| topic.generation == Some(self.generation));
        active.map(|(key, _)| key)
    }

    /// Returns a number that changes whenever [`PartitionTable::topics`] does.
    pub(super) const fn topics_revision(&self) -> u64 {
        self.topics_revision
    }

    /// Returns a partition if it is in the session.
    pub(super) fn partition(&self, topic: TopicKey<'_>, partition: i32) -> Option<&PartitionState> {
        let state = self.topic(topic)?.partitions.get(&partition)?;
        state.is_active(self.generation).then_some(state)
    }

    /// Returns the approximate memory in use.
    pub(super) fn memory_bytes(&self) -> usize {
        let topics = total([self.by_name.len(), self.by_id.len()]);
        total([
            topics.saturating_mul(TOPIC_BYTES),
            self.stored_partitions.saturating_mul(PARTITION_BYTES),
        ])
    }

    fn topic(&self, key: TopicKey<'_>) -> Option<&TopicState> {
        match key {
            TopicKey::Name(name) => self.by_name.get(name),
            TopicKey::Id(id) => self.by_id.get(&id),
        }
    }

    fn topic_mut(&mut self, key: TopicKey<'_>) -> Option<&mut TopicState> {
        match key {
            TopicKey::Name(name) => self.by_name.get_mut(name),
            TopicKey::Id(id) => self.by_id.get_mut(&id),
        }
    }

    /// Empties the session for a full request.
    fn start_generation(&mut self) {
        self.generation.increment();
        self.topics_revision.increment();
        self.active_topics = 0;
        self.active_partitions = 0;
        if std::mem::take(&mut self.needs_purge) {
            self.retain(|state| state.slot != NO_SLOT);
        }
    }

    /// Removes partitions from the session, and their topic if it has none left.
    fn forget(&mut self, key: TopicKey<'_>, partitions: &[i32]) {
        let generation = self.generation;
        let Some(topic) = self
            .topic_mut(key)
            .filter(|topic| topic.generation == Some(generation))
        else {
            return;
        };
        let stored_before = topic.partitions.len();
        let active_before = topic.active_partitions;
        for index in partitions {
            if let Some(state) = topic.partitions.get_mut(index)
                && state.is_active(generation)
            {
                state.is_forgotten = true;
                topic.active_partitions.decrement();
                if state.slot == NO_SLOT {
                    topic.partitions.remove(index);
                }
            }
        }
        let stored = topic.partitions.len();
        let active = topic.active_partitions;
        if active == 0 {
            topic.generation = None;
            self.active_topics.decrement();
            self.topics_revision.increment();
        }
        self.stored_partitions
            .decrease_by(stored_before.saturating_sub(stored));
        self.active_partitions
            .decrease_by(active_before.saturating_sub(active));
        if stored == 0 {
            match key {
                TopicKey::Name(name) => self.by_name.remove(name),
                TopicKey::Id(id) => self.by_id.remove(&id),
            };
        }
    }

    /// Adds partitions to the session, or updates those that are in it.
    fn add<H: History>(
        &mut self,
        key: TopicKey<'_>,
        mut entries: &[FetchRequestPartition],
        histories: &mut Histories<H>,
        coverage: Coverage,
    ) {
        if entries.is_empty() && coverage == Coverage::All {
            self.insert_topic(key);
            self.needs_purge = true;
        }
        while let [entry, rest @ ..] = self.update_stored(key, entries, histories) {
            entries = rest;
            let slot = self.allocate_slot(histories);
            if slot == NO_SLOT && coverage == Coverage::WithHistory {
                continue;
            }
            let state = PartitionState {
                offset: entry.fetch_offset,
                max_bytes: entry.max_bytes,
                generation: self.generation,
                is_forgotten: false,
                slot,
            };
            let topic = self.insert_topic(key);
            topic.partitions.insert(entry.index, state);
            topic.active_partitions.increment();
            self.active_partitions.increment();
            self.stored_partitions.increment();
            self.needs_purge |= slot == NO_SLOT;
        }
    }

    /// Updates the leading `entries` that are already in the table, with a single topic lookup, and
    /// returns the rest.
    fn update_stored<'a, H: History>(
        &mut self,
        key: TopicKey<'_>,
        mut entries: &'a [FetchRequestPartition],
        histories: &mut Histories<H>,
    ) -> &'a [FetchRequestPartition] {
        let generation = self.generation;
        if entries.is_empty() {
            return entries;
        }
        let Some(topic) = self.topic_mut(key) else {
            return entries;
        };
        let is_new_topic = topic.activate(generation);
        let mut activated = 0usize;
        while let [entry, rest @ ..] = entries
            && let Some(state) = topic.partitions.get_mut(&entry.index)
        {
            entries = rest;
            activated.increase_by(usize::from(!state.is_active(generation)));
            state.offset = entry.fetch_offset;
            state.max_bytes = entry.max_bytes;
            state.generation = generation;
            state.is_forgotten = false;
            if let Some(history) = histories.slots.get_mut(usize::from(state.slot)) {
                history.on_request(entry.fetch_offset);
            }
        }
        topic.active_partitions.increase_by(activated);
        self.active_partitions.increase_by(activated);
        if is_new_topic {
            self.active_topics.increment();
            self.topics_revision.increment();
        }
        entries
    }

    /// Adds a topic to the session unless it is in it, and returns it.
    fn insert_topic(&mut self, key: TopicKey<'_>) -> &mut TopicState {
        let topic = match key {
            TopicKey::Name(name) => self.by_name.entry(name.into()).or_default(),
            TopicKey::Id(id) => self.by_id.entry(id).or_default(),
        };
        if topic.activate(self.generation) {
            self.active_topics.increment();
            self.topics_revision.increment();
        }
        topic
    }

    /// Returns a free history slot, or [`NO_SLOT`]. When all are taken, the partitions of earlier
    /// generations are evicted, at most once per generation.
    fn allocate_slot<H: History>(&mut self, histories: &mut Histories<H>) -> u16 {
        let generation = self.generation;
        if histories.is_full() && histories.evicted_in != generation {
            histories.evicted_in = generation;
            self.retain(|state| {
                if state.generation != generation {
                    histories.release(state.slot);
                }
                state.generation == generation
            });
        }
        histories.allocate().unwrap_or(NO_SLOT)
    }

    /// Removes the partitions that `keep` rejects, which must not be in the session, and the topics
    /// that are then neither in the session nor have partitions.
    #[cold]
    fn retain(&mut self, mut keep: impl FnMut(&PartitionState) -> bool) {
        let generation = self.generation;
        let mut stored_partitions = 0usize;
        let mut keep_topic = |topic: &mut TopicState| {
            topic.partitions.retain(|_, state| keep(state));
            stored_partitions.increase_by(topic.partitions.len());
            !topic.partitions.is_empty() || topic.generation == Some(generation)
        };
        self.by_name.retain(|_, topic| keep_topic(topic));
        self.by_id.retain(|_, topic| keep_topic(topic));
        self.by_name.shrink_to_fit();
        self.by_id.shrink_to_fit();
        self.stored_partitions = stored_partitions;
    }
}

impl TopicState {
    /// Puts the topic in the session. Returns `false` if it already is.
    fn activate(&mut self, generation: u64) -> bool {
        let is_new = self.generation.replace(generation) != Some(generation);
        if is_new {
            self.active_partitions = 0;
        }
        is_new
    }
}

impl PartitionState {
    const fn is_active(&self, generation: u64) -> bool {
        self.generation == generation && !self.is_forgotten
    }
}

impl<H: History> Histories<H> {
    fn is_full(&self) -> bool {
        self.free.is_empty() && self.slots.len() >= MAX_HISTORIES
    }

    fn allocate(&mut self) -> Option<u16> {
        if self.is_full() {
            return None;
        }
        self.free.pop().or_else(|| {
            let slot = u16::try_from(self.slots.len()).ok()?;
            self.slots.push(H::default());
            Some(slot)
        })
    }

    fn release(&mut self, slot: u16) {
        if let Some(history) = self.slots.get_mut(usize::from(slot)) {
            *history = H::default();
            self.free.push(slot);
        }
    }
}
