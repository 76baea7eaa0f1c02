//! On-demand lookups of brokers, topics and limits. Each answers from the cache if it can, and
//! otherwise waits for a lookup queue.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use sizegate_policy::settings::TopicSettings;
use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::cache::registry::{LookupKey, LookupStatus, NEGATIVE_CACHE_TTL};
use crate::cache::topic::Topic;
use crate::clock;
use crate::control_plane::lookup_queue::{LookupError, Query, Reply};
use crate::handle::{Cluster, OutdatedTopic};
use crate::timeouts::LOOKUP_TIMEOUT;

/// The maximum number of outdated topics that are read together.
const REFRESH_BATCH_TOPICS: usize = 256;

/// The age up to which limits count as current when they are to be read again.
const REFRESH_MAX_AGE: Duration = Duration::from_millis(5);

/// No broker has this id. Looking it up sends a Metadata request without topics.
const NO_NODE: i32 = -1;

/// A reference to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicName<'a> {
    /// A name, which matches whichever topic currently has it.
    Name(&'a str),
    /// An id, which does not match a topic that was re-created under the same name.
    Id(Uuid),
}

/// The result of a topic lookup.
#[derive(Debug, Clone)]
pub enum Lookup {
    /// The topic.
    Found(Arc<Topic>),
    /// The cluster had no such topic at most a second ago.
    Absent,
    /// The topic is hidden, because sizegate's principal lacks the Describe permission on it.
    Hidden,
    /// Kafka did not answer in time.
    Unreachable,
}

/// The reason why a topic's limits could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitsError {
    /// Kafka did not answer in time.
    #[error("Kafka did not answer in time")]
    Unreachable,
    /// sizegate's principal lacks the DescribeConfigs permission on the topic, or the service does
    /// not offer that request.
    #[error("the proxy is not authorized to describe the topic's configs")]
    Forbidden,
    /// The topic was deleted or re-created, and must be looked up again.
    #[error("the topic no longer exists")]
    Gone,
}

impl Cluster {
    /// Returns a broker's address, requesting Metadata if it is not cached. Takes at most
    /// [`LOOKUP_TIMEOUT`].
    pub(crate) async fn find_node(&self, node_id: i32) -> Option<HostPort> {
        self.find(LookupKey::Node(node_id), None, None).await.ok()?;
        self.node_address(node_id)
    }

    /// Requests Metadata unless the broker is cached. Returns whether it is now known if the broker
    /// exists. Takes at most [`LOOKUP_TIMEOUT`].
    pub async fn look_up_node(&self, node_id: i32) -> bool {
        let found = self.find(LookupKey::Node(node_id), None, None).await;
        found.is_ok()
    }

    /// Reads the broker list, unless it was read within the last second. Returns whether a broker
    /// answered. Takes at most [`LOOKUP_TIMEOUT`].
    pub async fn refresh_nodes(&self) -> bool {
        let since = Some(since(NEGATIVE_CACHE_TTL));
        let found = self.find(LookupKey::Node(NO_NODE), None, since).await;
        found.is_ok()
    }

    /// Returns a topic, requesting its metadata and limits if it is not cached. Concurrent callers
    /// share a request, and a negative answer is cached for 1 s. Takes at most [`LOOKUP_TIMEOUT`].
    pub async fn find_topic(&self, name: &str) -> Lookup {
        self.find_topic_at(TopicName::Name(name), None).await
    }

    /// Looks up a topic like [`Cluster::find_topic`], at the broker that a session is connected to.
    /// `None` uses any broker.
    pub async fn find_topic_at(&self, topic: TopicName<'_>, node_id: Option<i32>) -> Lookup {
        if let Some(topic) = self.cached_topic(topic) {
            return Lookup::Found(topic);
        }
        let key = match topic {
            // No topic can have such a name, and names of unbounded length must not be cached.
            TopicName::Name(name) if name.is_empty() || name.len() > MAX_TOPIC_NAME_BYTES => {
                return Lookup::Absent;
            }
            TopicName::Id(id) if id.is_nil() => return Lookup::Absent,
            TopicName::Name(name) => LookupKey::Name(Arc::from(name)),
            TopicName::Id(id) => LookupKey::Id(id),
        };
        self.ensure_node(node_id).await;
        let found = self.find(key, node_id, None).await;
        // Check the cache again: another lookup may have found the topic in the meantime.
        match (found, self.cached_topic(topic)) {
            (_, Some(topic)) => Lookup::Found(topic),
            // A topic that is present and not cached was forgotten during the lookup, which does
            // not prove its absence.
            (Err(_) | Ok(LookupStatus::Present), None) => Lookup::Unreachable,
            (Ok(LookupStatus::Hidden), None) => Lookup::Hidden,
            (Ok(LookupStatus::Absent), None) => Lookup::Absent,
        }
    }

    fn cached_topic(&self, topic: TopicName<'_>) -> Option<Arc<Topic>> {
        match topic {
            TopicName::Name(name) => self.topic(name),
            TopicName::Id(id) => self.topic_by_id(id),
        }
    }

    /// Asks the broker `node_id` whether it has a cached topic, and with how many partitions,
    /// unless it answered within `max_age`. Other brokers may be ahead of it or behind. Concurrent
    /// callers share a request. Takes at most [`LOOKUP_TIMEOUT`].
    pub async fn recheck_topic(
        &self,
        topic: TopicName<'_>,
        node_id: Option<i32>,
        max_age: Duration,
    ) -> Lookup {
        let key = match topic {
            TopicName::Name(name) => LookupKey::Name(Arc::from(name)),
            TopicName::Id(id) => LookupKey::Id(id),
        };
        self.ensure_node(node_id).await;
        match self.find(key, node_id, Some(since(max_age))).await {
            Ok(LookupStatus::Present) => self
                .cached_topic(topic)
                .map_or(Lookup::Unreachable, Lookup::Found),
            Ok(LookupStatus::Absent) => Lookup::Absent,
            Ok(LookupStatus::Hidden) => Lookup::Hidden,
            Err(_) => Lookup::Unreachable,
        }
    }

    /// Returns a topic's limits as `node_id` applies them, if they are cached and no older than
    /// `max_age`.
    pub fn known_limits(
        &self,
        topic: &Topic,
        node_id: Option<i32>,
        max_age: Duration,
    ) -> Option<Arc<TopicSettings>> {
        let registry = &self.0.control_plane.registry;
        registry.limits(topic, node_id, since(max_age))
    }

    /// Returns a topic's limits, reading them with DescribeConfigs if the cached ones are older
    /// than `max_age`.
    ///
    /// `node_id` is the broker whose view counts, normally the partition's leader, because brokers
    /// may have different defaults. `None` accepts any broker's view. Use the returned value rather
    /// than a later [`Topic::batch_limit`], which comes from whichever broker was read last.
    /// Concurrent callers share a request. Takes at most [`LOOKUP_TIMEOUT`].
    pub async fn read_limits(
        &self,
        topic: &Arc<Topic>,
        node_id: Option<i32>,
        max_age: Duration,
    ) -> Result<Arc<TopicSettings>, LimitsError> {
        if topic.is_retired() {
            return Err(LimitsError::Gone);
        }
        if let Some(learned) = self.known_limits(topic, node_id, max_age) {
            return Ok(learned);
        }
        let since = since(max_age);
        let response = self
            .ask(|reply| Query::Limits {
                topic: Arc::clone(topic),
                node_id,
                since,
                reply,
            })
            .await;
        match response {
            // A broker whose address is unknown was not asked, so fall back to another broker's
            // answer.
            Ok(()) => self
                .0
                .control_plane
                .registry
                .limits(topic, node_id, since)
                .or_else(|| topic.learned())
                .ok_or(LimitsError::Unreachable),
            Err(LookupError::Unreachable) => Err(LimitsError::Unreachable),
            Err(LookupError::Forbidden) => Err(LimitsError::Forbidden),
            Err(LookupError::Absent) => Err(LimitsError::Gone),
        }
    }

    /// Schedules a topic's limits to be read again, because a broker applies other limits than the
    /// cached ones. Does not wait.
    pub fn read_limits_soon(&self, topic: &Arc<str>, node_id: Option<i32>) {
        // If the queue is full, the next refusal schedules the topic again.
        let _ = self.0.outdated.try_send((Arc::clone(topic), node_id));
    }

    /// Reads the limits of outdated topics again, in batches and without duplicates.
    pub(crate) async fn refresh_outdated(&self, outdated: &mut mpsc::Receiver<OutdatedTopic>) {
        let mut waiting = Vec::new();
        while outdated.recv_many(&mut waiting, REFRESH_BATCH_TOPICS).await > 0 {
            waiting.sort_unstable();
            waiting.dedup();
            let reads = waiting.drain(..).map(|(name, node_id)| async move {
                if let Lookup::Found(topic) = self.find_topic(&name).await {
                    // If this fails, the next refresh reads the limits.
                    let _ = self.read_limits(&topic, node_id, REFRESH_MAX_AGE).await;
                }
            });
            join_all(reads).await;
        }
    }

    /// Returns the cluster's id, after asking `node_id` (`None`: any broker) unless a broker
    /// reported it within `max_age`. Falls back to the last known id if there is no answer within
    /// [`LOOKUP_TIMEOUT`].
    pub async fn confirm_cluster_id(
        &self,
        node_id: Option<i32>,
        max_age: Duration,
    ) -> Option<Arc<str>> {
        let confirmed_at = self.0.control_plane.topology.lock().confirmed_at();
        if confirmed_at.is_none_or(|at| clock::since(at) > max_age) {
            let since = Some(since(max_age));
            let _ = self.find(LookupKey::Node(NO_NODE), node_id, since).await;
        }
        self.cluster_id()
    }

    /// Looks up a broker if it is not cached. A session may start before the first refresh has
    /// finished.
    async fn ensure_node(&self, node_id: Option<i32>) {
        if let Some(node_id) = node_id.filter(|id| self.node(*id).is_none()) {
            self.find_node(node_id).await;
        }
    }

    async fn find(
        &self,
        key: LookupKey,
        node_id: Option<i32>,
        since: Option<Instant>,
    ) -> Result<LookupStatus, LookupError> {
        let control_plane = &self.0.control_plane;
        let node_id = control_plane.queue_for(node_id);
        if let Some(status) = control_plane.cached_answer(node_id, &key, since) {
            return Ok(status);
        }
        let query = |reply| Query::Find {
            key: key.clone(),
            node_id,
            since,
            reply,
        };
        // A move ends the queries in flight, including the one that discovers it.
        let generation = control_plane.identity.generation();
        let deadline = deadline_in(LOOKUP_TIMEOUT);
        match self.ask(&query).await {
            Err(_) if generation != control_plane.identity.generation() => {
                let again = tokio::time::timeout_at(deadline, self.ask(&query)).await;
                again.unwrap_or(Err(LookupError::Unreachable))
            }
            result => result,
        }
    }

    async fn ask<T>(&self, ask: impl Fn(Reply<T>) -> Query) -> Result<T, LookupError> {
        // Every lookup would wait for another failed login. The refresh finds out when logins
        // succeed again.
        if self.is_degraded() {
            return Err(LookupError::Unreachable);
        }
        let exchange = async {
            // Just after a move, the old cluster's tasks can still take the query, and drop it as
            // they end.
            for _ in 0..2 {
                let (reply, response) = oneshot::channel();
                self.0.queries.send(ask(reply)).await.ok()?;
                if let Ok(result) = response.await {
                    return Some(result);
                }
            }
            None
        };
        match tokio::time::timeout(LOOKUP_TIMEOUT, exchange).await {
            Ok(Some(result)) => result,
            Ok(None) | Err(_) => Err(LookupError::Unreachable),
        }
    }
}

/// Returns the earliest time that is no older than `max_age`.
fn since(max_age: Duration) -> Instant {
    let now = clock::now();
    now.checked_sub(max_age).unwrap_or(now)
}
