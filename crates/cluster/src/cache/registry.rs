//! The metadata cache: brokers, topics by name and by id, and the recent answers to lookups.
//!
//! Invariants: a lock is held for one lookup or one change, never across an await. Each name is
//! stored once.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use sizegate_config::HostPort;
use sizegate_policy::settings::{Setting, TopicSettings};
use tokio::sync::Notify;
use uuid::Uuid;

use crate::cache::node::Node;
use crate::cache::topic::Topic;
use crate::client::responses::TopicMetadata;
use crate::clock;

/// The time for which a negative answer is cached. A new topic is usable after at most this long,
/// and a client that retries in a loop costs one request per second.
pub(crate) const NEGATIVE_CACHE_TTL: Duration = Duration::from_secs(1);

/// The time for which a topic that only responses to clients name stays cached. Clients refresh
/// their metadata every five minutes (`metadata.max.age.ms`).
const CLIENT_TOPIC_TTL: Duration = Duration::from_mins(15);

/// The maximum number of cached answers. Lookups beyond it are served but not cached.
const MAX_CACHED_ANSWERS: usize = 4096;

/// The subject of a lookup.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum LookupKey {
    Name(Arc<str>),
    Id(Uuid),
    Node(i32),
}

impl fmt::Display for LookupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Id(id) => write!(f, "with id {id}"),
            Self::Node(node_id) => write!(f, "node {node_id}"),
        }
    }
}

/// A broker's answer to a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupStatus {
    /// The subject exists and is in the registry.
    Present,
    /// The broker does not know the subject.
    Absent,
    /// sizegate's principal may not describe the subject.
    Hidden,
}

/// See [`Registry::answers`].
type Answers = HashMap<(Option<i32>, LookupKey), (Instant, LookupStatus)>;

#[derive(Debug, Default)]
pub(crate) struct Registry {
    topics: RwLock<Topics>,
    nodes: RwLock<BTreeMap<i32, Arc<Node>>>,
    /// Recent answers and the times of their requests, by broker (`None` for any) and subject. A
    /// broker may lag behind the others, so an answer applies only to the broker that gave it.
    answers: Mutex<Answers>,
    /// Signals that a topic was added or removed.
    topics_changed: Notify,
    /// One more than the smallest request size limit of any broker, or 0 if none is known.
    min_frame_limit: AtomicU64,
}

/// The topic indexes. They are sets rather than maps, because a separate key would cost 21 more
/// bytes per topic and index.
#[derive(Debug, Default)]
struct Topics {
    by_name: HashSet<ByName>,
    by_id: HashSet<ById>,
}

/// A topic that is hashed and compared by its name.
#[derive(Debug)]
struct ByName(Arc<Topic>);

/// A topic that is hashed and compared by its id.
#[derive(Debug)]
struct ById(Arc<Topic>);

impl Borrow<str> for ByName {
    fn borrow(&self) -> &str {
        &self.0.name
    }
}

impl Borrow<Uuid> for ById {
    fn borrow(&self) -> &Uuid {
        &self.0.id
    }
}

impl Hash for ByName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (*self.0.name).hash(state);
    }
}

impl Hash for ById {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.id.hash(state);
    }
}

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.0.name == other.0.name
    }
}

impl PartialEq for ById {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id
    }
}

impl Eq for ByName {}
impl Eq for ById {}

impl Registry {
    pub(crate) fn topic(&self, name: &str) -> Option<Arc<Topic>> {
        let topics = self.topics.read();
        topics
            .by_name
            .get(name)
            .map(|ByName(topic)| Arc::clone(topic))
    }

    pub(crate) fn topic_by_id(&self, id: Uuid) -> Option<Arc<Topic>> {
        let topics = self.topics.read();
        topics.by_id.get(&id).map(|ById(topic)| Arc::clone(topic))
    }

    pub(crate) fn topics_count(&self) -> usize {
        self.topics.read().by_name.len()
    }

    pub(crate) fn topics(&self) -> Vec<Arc<Topic>> {
        let topics = self.topics.read();
        let all = topics.by_name.iter();
        all.map(|ByName(topic)| Arc::clone(topic)).collect()
    }

    /// Reserves capacity for `topics` topics, so that the first refresh grows the indexes only
    /// once.
    pub(crate) fn reserve(&self, topics: usize) {
        let mut maps = self.topics.write();
        let more = topics.saturating_sub(maps.by_name.len());
        maps.by_name.reserve(more);
        maps.by_id.reserve(more);
    }

    /// Records a topic that a response to a client named at `at`. That broker may be behind, so the
    /// results of the control plane's own requests take precedence, unless it cannot send any
    /// (`is_degraded`).
    pub(crate) fn record_from_client(
        &self,
        metadata: &TopicMetadata<'_>,
        at: Instant,
        is_degraded: bool,
    ) {
        match self.topic(metadata.name) {
            Some(known) if known.id == metadata.id || metadata.id.is_nil() => {
                known.mark_seen(at, metadata.partitions)
            }
            Some(known) if !known.is_from_clients() && !is_degraded => {}
            _ => self.record(metadata, at).set_from_clients(true),
        }
    }

    /// Records a topic from the response to a control plane request that was sent at `at`. A cached
    /// topic with the same name and another id is replaced, unless a later request has seen it.
    pub(crate) fn record(&self, metadata: &TopicMetadata<'_>, at: Instant) -> Arc<Topic> {
        let known = self.topic(metadata.name);
        if let Some(known) = known {
            if known.id == metadata.id {
                known.set_from_clients(false);
                known.mark_seen(at, metadata.partitions);
                return known;
            }
            if !known.id.is_nil() && known.seen_at().is_some_and(|seen| seen > at) {
                return known;
            }
        }
        let name: Arc<str> = Arc::from(metadata.name);
        let topic = Arc::new(Topic::new(name, metadata.id, metadata.is_internal));
        topic.mark_seen(at, metadata.partitions);
        self.insert(&topic);
        topic
    }

    fn insert(&self, topic: &Arc<Topic>) {
        let mut maps = self.topics.write();
        if let Some(ByName(before)) = maps.by_name.replace(ByName(Arc::clone(topic))) {
            before.retire();
            maps.by_id.remove(&before.id);
        }
        if !topic.id.is_nil() {
            maps.by_id.replace(ById(Arc::clone(topic)));
        }
        drop(maps);
        self.topics_changed.notify_one();
    }

    /// Wakes the waiter of [`Registry::topics_changed`] although nothing has changed.
    pub(crate) fn notify_topics_changed(&self) {
        self.topics_changed.notify_one();
    }

    /// Waits until a topic has been added or removed since the last call. Supports only one waiter.
    pub(crate) async fn topics_changed(&self) {
        self.topics_changed.notified().await;
    }

    /// Returns the cached topics that were missing from the full list requested at `at`.
    pub(crate) fn unlisted(&self, at: Instant) -> Vec<Arc<Topic>> {
        let topics = self.topics.read();
        let all = topics.by_name.iter();
        all.filter(|ByName(topic)| is_expired(topic, at))
            .map(|ByName(topic)| Arc::clone(topic))
            .collect()
    }

    /// Removes the topics that [`Registry::unlisted`] returned, except those that have been seen
    /// since.
    pub(crate) fn remove_unlisted(&self, unlisted: &[Arc<Topic>], at: Instant) {
        for topic in unlisted {
            let mut maps = self.topics.write();
            let is_current = maps
                .by_name
                .get(&*topic.name)
                .is_some_and(|ByName(known)| Arc::ptr_eq(known, topic));
            if is_current && is_expired(topic, at) {
                topic.retire();
                maps.by_name.remove(&*topic.name);
                maps.by_id.remove(&topic.id);
                self.topics_changed.notify_one();
            }
        }
    }

    /// Removes the topics that only responses to clients have named, and none of them recently.
    pub(crate) fn remove_expired_client_topics(&self, now: Instant) {
        let mut expired = self.unlisted(now);
        expired.retain(|topic| topic.is_from_clients());
        self.remove_unlisted(&expired, now);
    }

    /// Retires every topic and broker, because they belong to another cluster. The brokers'
    /// addresses stay.
    pub(crate) fn forget_cluster(&self) {
        let topics = std::mem::take(&mut *self.topics.write());
        for ByName(topic) in &topics.by_name {
            topic.retire();
        }
        for node in self.nodes.write().values_mut() {
            node.retire();
            *node = Arc::new(Node::at(node.address.clone()));
        }
        self.answers.lock().clear();
        self.update_min_frame_limit();
        self.topics_changed.notify_one();
    }

    pub(crate) fn node(&self, node_id: i32) -> Option<Arc<Node>> {
        self.nodes.read().get(&node_id).cloned()
    }

    pub(crate) fn node_at(&self, address: &HostPort) -> Option<Arc<Node>> {
        let nodes = self.nodes.read();
        nodes
            .values()
            .find(|node| node.address == *address)
            .cloned()
    }

    pub(crate) fn node_ids(&self) -> Vec<i32> {
        self.nodes.read().keys().copied().collect()
    }

    /// Returns the number of known brokers.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.read().len()
    }

    /// Returns the smallest request size limit of any broker, or `u64::MAX` if none is known.
    #[inline]
    pub(crate) fn least_frame_limit(&self) -> u64 {
        self.min_frame_limit.load(Relaxed).wrapping_sub(1)
    }

    /// Recomputes that limit. Call it after a broker's limit or the set of brokers has changed.
    pub(crate) fn update_min_frame_limit(&self) {
        let nodes = self.nodes.read();
        let least = nodes.values().filter_map(|node| node.frame.get()).min();
        let word = least.map_or(0, |bytes| bytes.saturating_add(1));
        self.min_frame_limit.store(word, Relaxed);
    }

    /// Replaces the set of brokers. A broker that keeps its address keeps the settings that were
    /// read from it.
    pub(crate) fn learn_nodes(&self, all: Vec<(i32, HostPort)>) {
        let mut nodes = self.nodes.write();
        nodes.retain(|node_id, node| {
            let is_listed = all
                .iter()
                .any(|(id, at)| id == node_id && *at == node.address);
            if !is_listed {
                node.retire();
            }
            is_listed
        });
        for (node_id, address) in all {
            nodes
                .entry(node_id)
                .or_insert_with(|| Arc::new(Node::at(address)));
        }
        drop(nodes);
        self.update_min_frame_limit();
    }

    /// Returns a topic's limits at a broker (`None` for the one that was read last), if they were
    /// read at or after `since`.
    pub(crate) fn limits(
        &self,
        topic: &Topic,
        node_id: Option<i32>,
        since: Instant,
    ) -> Option<Arc<TopicSettings>> {
        topic.read_at().filter(|at| *at >= since)?;
        let own = topic.learned()?;
        // All brokers apply the same limit to a topic that overrides both of these.
        let limits = [&own.max_message_bytes, &own.segment_bytes];
        let overrides_both = limits
            .iter()
            .all(|it| it.as_ref().is_some_and(Setting::is_override));
        if overrides_both {
            return Some(own);
        }
        let Some(node) = node_id.and_then(|id| self.node(id)) else {
            return Some(own);
        };
        node.read_at.get().filter(|at| *at >= since)?;
        Some(Arc::new(own.over(node.defaults.lock().clone())))
    }

    pub(crate) fn is_known(&self, key: &LookupKey) -> bool {
        match key {
            LookupKey::Name(name) => self.topics.read().by_name.contains(&**name),
            LookupKey::Id(id) => self.topics.read().by_id.contains(id),
            LookupKey::Node(node_id) => self.nodes.read().contains_key(node_id),
        }
    }

    /// Returns this broker's negative answer, if it is younger than [`NEGATIVE_CACHE_TTL`].
    pub(crate) fn negative_answer(
        &self,
        node_id: Option<i32>,
        key: &LookupKey,
    ) -> Option<LookupStatus> {
        let oldest = clock::now().checked_sub(NEGATIVE_CACHE_TTL);
        let word = self.word(node_id, key, oldest)?;
        (word != LookupStatus::Present).then_some(word)
    }

    /// Returns this broker's cached answer if it was requested at or after `since` (`None` for any
    /// time).
    pub(crate) fn word(
        &self,
        node_id: Option<i32>,
        key: &LookupKey,
        since: Option<Instant>,
    ) -> Option<LookupStatus> {
        let answers = self.answers.lock();
        let (requested_at, word) = answers.get(&(node_id, key.clone()))?;
        since
            .is_none_or(|since| *requested_at >= since)
            .then_some(*word)
    }

    /// Caches a broker's answer to a request that was sent at `requested_at`.
    pub(crate) fn cache_answer(
        &self,
        node_id: Option<i32>,
        key: LookupKey,
        requested_at: Instant,
        word: LookupStatus,
    ) {
        let mut answers = self.answers.lock();
        if answers.len() >= MAX_CACHED_ANSWERS {
            let now = clock::now();
            answers.retain(|_, (requested_at, _)| {
                now.saturating_duration_since(*requested_at) < NEGATIVE_CACHE_TTL
            });
        }
        if answers.len() < MAX_CACHED_ANSWERS {
            answers.insert((node_id, key), (requested_at, word));
        }
    }
}

/// Returns whether no response has named the topic since `at`. A topic that was learned only from
/// responses to clients has a grace period.
fn is_expired(topic: &Topic, at: Instant) -> bool {
    let ttl = if topic.is_from_clients() {
        CLIENT_TOPIC_TTL
    } else {
        Duration::ZERO
    };
    topic
        .seen_at()
        .is_none_or(|seen| at.saturating_duration_since(seen) > ttl)
}
