//! Serves on-demand lookups. Each broker that is queried has its own queue and connection.
//!
//! Invariant: queries that wait together are sent together, and duplicates are sent once. A queue
//! stores its results in the registry, where the callers read them.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use sizegate_protocol::error_code::TOPIC_AUTHORIZATION_FAILED;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use uuid::Uuid;

use crate::cache::registry::{LookupKey, LookupStatus};
use crate::cache::topic::Topic;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::METADATA_BY_ID;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::control_plane::describe;
use crate::control_plane::describe::DescribeOutcome;
use crate::timeouts::LOOKUP_TIMEOUT;

/// The time after which an idle connection is closed, before the broker closes it (after 10 minutes
/// by default).
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// The time after a failed connection attempt during which queries fail immediately as unreachable.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// The capacity of a lookup queue. Further callers wait for space in the shared queue, and fail if
/// a broker's queue is full.
pub(crate) const QUEUE_CAPACITY: usize = 1024;

/// The reason why a query has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupError {
    Unreachable,
    Forbidden,
    Absent,
}

pub(crate) type Reply<T> = oneshot::Sender<Result<T, LookupError>>;

/// An on-demand lookup.
#[derive(Debug)]
pub(crate) enum Query {
    /// Looks up a topic or a broker, and stores it in the registry.
    Find {
        key: LookupKey,
        node_id: Option<i32>,
        /// The earliest time from which this broker's own answer counts. With `None`, any cached
        /// entry is enough.
        since: Option<Instant>,
        reply: Reply<LookupStatus>,
    },
    /// Reads a topic's limits, unless they were read at or after `since`.
    Limits {
        topic: Arc<Topic>,
        node_id: Option<i32>,
        since: Instant,
        reply: Reply<()>,
    },
}

impl Query {
    /// Returns the broker to query, or `None` for any broker.
    pub(crate) const fn node_id(&self) -> Option<i32> {
        let (Self::Find { node_id, .. } | Self::Limits { node_id, .. }) = self;
        *node_id
    }

    pub(crate) fn fail(self, error: LookupError) {
        // The caller may have stopped waiting.
        match self {
            Self::Find { reply, .. } => drop(reply.send(Err(error))),
            Self::Limits { reply, .. } => drop(reply.send(Err(error))),
        }
    }

    fn is_abandoned(&self) -> bool {
        match self {
            Self::Find { reply, .. } => reply.is_closed(),
            Self::Limits { reply, .. } => reply.is_closed(),
        }
    }
}

/// Routes each query to the lookup queue of its broker.
pub(crate) async fn dispatch(
    control_plane: Arc<ControlPlane>,
    queries: &mut mpsc::Receiver<Query>,
) {
    let mut lookup_queues: HashMap<Option<i32>, mpsc::Sender<Query>> = HashMap::new();
    let mut tasks = JoinSet::new();
    while let Some(query) = queries.recv().await {
        // Replace a queue whose task has panicked.
        let node_id = control_plane.queue_for(query.node_id());
        if lookup_queues
            .get(&node_id)
            .is_some_and(mpsc::Sender::is_closed)
        {
            lookup_queues.remove(&node_id);
        }
        let lookup_queue = lookup_queues.entry(node_id).or_insert_with(|| {
            let (lookup_queue, queries) = mpsc::channel(QUEUE_CAPACITY);
            tasks.spawn(serve(Arc::clone(&control_plane), node_id, queries));
            lookup_queue
        });
        if let Err(
            mpsc::error::TrySendError::Full(query) | mpsc::error::TrySendError::Closed(query),
        ) = lookup_queue.try_send(query)
        {
            query.fail(LookupError::Unreachable);
        }
    }
}

/// Serves queries until their channel closes.
async fn serve(
    control_plane: Arc<ControlPlane>,
    node_id: Option<i32>,
    mut queries: mpsc::Receiver<Query>,
) {
    let mut lookup_queue = LookupQueue {
        control_plane,
        node_id,
        link: None,
        failed: None,
    };
    loop {
        let first = match timeout(IDLE_TIMEOUT, queries.recv()).await {
            Ok(Some(query)) => query,
            Ok(None) => return,
            Err(_) => {
                lookup_queue.link = None;
                continue;
            }
        };
        let mut batch = vec![first];
        while batch.len() < describe::TOPICS_PER_REQUEST
            && let Ok(query) = queries.try_recv()
        {
            batch.push(query);
        }
        lookup_queue.process(batch).await;
    }
}

struct LookupQueue {
    control_plane: Arc<ControlPlane>,
    /// The broker to query, or `None` for any broker.
    node_id: Option<i32>,
    link: Option<Link>,
    /// The time and error of the last failed connection attempt.
    failed: Option<(Instant, String)>,
}

/// The deduplicated subjects of a batch of queries.
#[derive(Default)]
struct Subjects {
    names: HashSet<Arc<str>>,
    ids: HashSet<Uuid>,
    nodes: HashSet<i32>,
    limits: HashMap<Arc<str>, Arc<Topic>>,
}

/// The results of a batch of queries.
#[derive(Default)]
struct LookupResults {
    /// The broker's answer for each key.
    answers: HashMap<LookupKey, LookupStatus>,
    /// The outcome for each topic whose limits were requested.
    limits: HashMap<Arc<str>, DescribeOutcome>,
}

impl Subjects {
    fn from_queries(queries: &[Query]) -> Self {
        let mut subjects = Self::default();
        for query in queries {
            match query {
                Query::Find { key, .. } => {
                    match key {
                        LookupKey::Name(name) => subjects.names.insert(Arc::clone(name)),
                        LookupKey::Id(id) => subjects.ids.insert(*id),
                        LookupKey::Node(node_id) => subjects.nodes.insert(*node_id),
                    };
                }
                Query::Limits { topic, .. } => {
                    subjects
                        .limits
                        .insert(Arc::clone(&topic.name), Arc::clone(topic));
                }
            }
        }
        subjects
    }
}

impl LookupQueue {
    async fn process(&mut self, batch: Vec<Query>) {
        let open: Vec<Query> = batch
            .into_iter()
            .filter(|query| !query.is_abandoned())
            .filter_map(|query| self.answer_from_cache(query))
            .collect();
        if open.is_empty() {
            return;
        }
        let mut results = LookupResults::default();
        if let Err(error) = self
            .query(&Subjects::from_queries(&open), &mut results)
            .await
        {
            tracing::debug!(%error, "a cluster lookup failed");
        }
        for query in open {
            match query {
                Query::Find { key, reply, .. } => {
                    let answer = results.answers.get(&key).copied();
                    let _ = reply.send(answer.ok_or(LookupError::Unreachable));
                }
                Query::Limits { topic, reply, .. } => {
                    let _ = reply.send(match results.limits.get(&topic.name) {
                        Some(DescribeOutcome::Read) => Ok(()),
                        Some(DescribeOutcome::Forbidden | DescribeOutcome::NotOffered) => {
                            Err(LookupError::Forbidden)
                        }
                        Some(DescribeOutcome::Gone) => Err(LookupError::Absent),
                        Some(DescribeOutcome::Failed) | None => Err(LookupError::Unreachable),
                    });
                }
            }
        }
    }

    /// Answers a query from the cache if the result arrived while it was waiting. Otherwise returns
    /// the query.
    fn answer_from_cache(&self, query: Query) -> Option<Query> {
        match query {
            Query::Find {
                key,
                node_id,
                since,
                reply,
            } => match self.control_plane.cached_answer(self.node_id, &key, since) {
                Some(answer) => {
                    let _ = reply.send(Ok(answer));
                    None
                }
                None => Some(Query::Find {
                    key,
                    node_id,
                    since,
                    reply,
                }),
            },
            Query::Limits {
                topic,
                node_id,
                since,
                reply,
            } => match self.control_plane.registry.limits(&topic, node_id, since) {
                Some(_) => {
                    let _ = reply.send(Ok(()));
                    None
                }
                None => Some(Query::Limits {
                    topic,
                    node_id,
                    since,
                    reply,
                }),
            },
        }
    }

    /// Sends the requests over the existing connection, or over a new one if that is stale.
    async fn query(
        &mut self,
        subjects: &Subjects,
        results: &mut LookupResults,
    ) -> Result<(), CallError> {
        let deadline = deadline_in(LOOKUP_TIMEOUT);
        let address = self.address();
        let existing_link = self
            .link
            .take()
            .filter(|link| address.as_ref().is_none_or(|to| to == link.peer()));
        if let Some(mut link) = existing_link {
            match self
                .send_requests(&mut link, subjects, results, deadline)
                .await
            {
                Err(error) if error.may_be_stale() => {}
                result => {
                    self.link = result.is_ok().then_some(link);
                    return result;
                }
            }
        }
        let mut link = self.open(address, deadline).await?;
        self.send_requests(&mut link, subjects, results, deadline)
            .await?;
        self.link = Some(link);
        Ok(())
    }

    async fn open(
        &mut self,
        address: Option<HostPort>,
        deadline: tokio::time::Instant,
    ) -> Result<Link, CallError> {
        if let Some((at, text)) = &self.failed
            && clock::since(*at) < RECONNECT_DELAY
        {
            return Err(CallError::Connect(io::Error::other(text.clone())));
        }
        let opened = match &address {
            Some(address) => self.control_plane.open(address, deadline).await,
            None => self.control_plane.open_any(deadline).await,
        };
        self.failed = match &opened {
            Ok(_) => None,
            Err(error) => Some((clock::now(), error.to_string())),
        };
        opened
    }

    fn address(&self) -> Option<HostPort> {
        let node = self.control_plane.registry.node(self.node_id?)?;
        Some(node.address.clone())
    }

    async fn send_requests(
        &self,
        link: &mut Link,
        subjects: &Subjects,
        results: &mut LookupResults,
        deadline: tokio::time::Instant,
    ) -> Result<(), CallError> {
        let mut topics: Vec<Arc<Topic>> = subjects.limits.values().cloned().collect();
        if !subjects.names.is_empty() || !subjects.nodes.is_empty() {
            let entries = subjects.names.iter().map(|name| {
                let name = TopicName(StrBytes::from_string(name.to_string()));
                MetadataRequestTopic::default().with_name(Some(name))
            });
            let names = subjects.names.iter().cloned().map(LookupKey::Name);
            let keys = names.chain(subjects.nodes.iter().copied().map(LookupKey::Node));
            let keys: Vec<LookupKey> = keys.collect();
            let entries = entries.collect();
            topics.extend(self.find(link, entries, keys, results, deadline).await?);
        }
        if !subjects.ids.is_empty() {
            let entries = subjects.ids.iter().map(|id| {
                MetadataRequestTopic::default()
                    .with_name(None)
                    .with_topic_id(*id)
            });
            let ids: Vec<LookupKey> = subjects.ids.iter().copied().map(LookupKey::Id).collect();
            let entries = entries.collect();
            topics.extend(self.find(link, entries, ids, results, deadline).await?);
        }
        for page in topics.chunks(describe::TOPICS_PER_REQUEST) {
            let read = describe::describe(link, &self.control_plane, page, deadline).await?;
            for (topic, outcome) in page.iter().zip(read) {
                results.limits.insert(Arc::clone(&topic.name), outcome);
            }
        }
        Ok(())
    }

    /// Requests Metadata for some topics and all brokers. Stores what exists in the registry, and
    /// the answer for each of `keys` in `results`. Returns the topics that exist.
    async fn find(
        &self,
        link: &mut Link,
        entries: Vec<MetadataRequestTopic>,
        keys: Vec<LookupKey>,
        results: &mut LookupResults,
        deadline: tokio::time::Instant,
    ) -> Result<Vec<Arc<Topic>>, CallError> {
        let by_id = matches!(keys.first(), Some(LookupKey::Id(_)));
        let registry = &self.control_plane.registry;
        let sent_at = clock::now();
        let mut answers: HashMap<LookupKey, LookupStatus> = HashMap::new();
        let mut topics = Vec::new();
        // A broker that cannot look up topics by id has no clients that produce by id.
        if !by_id || link.supports(ApiKey::Metadata, METADATA_BY_ID) {
            // A lookup must never create a topic.
            let request = MetadataRequest::default()
                .with_topics(Some(entries))
                .with_allow_auto_topic_creation(false);
            let metadata = link.metadata(&request, deadline).await?;
            self.control_plane.learn_nodes(link, &metadata)?;
            metadata.for_each_topic(|entry| {
                let key = match entry.name {
                    Some(name) if !by_id => LookupKey::Name(Arc::from(name)),
                    _ => LookupKey::Id(entry.id),
                };
                if let Some(existing) = entry.existing() {
                    topics.push(registry.record(&existing, sent_at));
                    answers.insert(key, LookupStatus::Present);
                } else if entry.error_code == TOPIC_AUTHORIZATION_FAILED {
                    self.control_plane.status.hidden(&key);
                    answers.insert(key, LookupStatus::Hidden);
                }
            });
        }
        for key in keys {
            let answer = match answers.get(&key) {
                Some(answer) => *answer,
                None if matches!(key, LookupKey::Node(_)) && registry.is_known(&key) => {
                    LookupStatus::Present
                }
                None => LookupStatus::Absent,
            };
            registry.cache_answer(self.node_id, key.clone(), sent_at, answer);
            results.answers.insert(key, answer);
        }
        Ok(topics)
    }
}
