//! Looks up the leaders of many topics with one Metadata request.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use sizegate_protocol::error_code::TOPIC_AUTHORIZATION_FAILED;
use tokio::time::Instant;
use uuid::Uuid;

use super::links::{Links, TakenLink};
use super::queue::{Answers, Service};
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::Leader;
use crate::control_plane::describe::TOPICS_PER_REQUEST;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

/// The minimum interval between the connections that retries open, because a broker can limit
/// their rate.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(2);

/// A question about one topic.
pub(super) struct LeadersQuestion {
    pub(super) topic: TopicName,
    /// Whether the last answer has proved wrong. Its broker may be cut off from the cluster.
    pub(super) is_retry: bool,
}

/// A topic's state in a Metadata response.
#[derive(Clone)]
pub(super) enum LeadersAnswer {
    Found(Arc<Layout>),
    Absent,
    Forbidden,
    /// The response leaves out the topic, so it may exist.
    Unknown,
}

/// The partitions of a topic, and where they are.
#[derive(Default)]
pub(super) struct Layout {
    pub(super) cluster_id: Option<String>,
    pub(super) topic_id: Uuid,
    pub(super) leaders: BTreeMap<i32, Leader>,
    pub(super) nodes: Arc<HashMap<i32, HostPort>>,
}

#[derive(Default)]
pub(super) struct LeadersGroup {
    topics: usize,
    has_retry: bool,
}

/// The Metadata requests. Each goes to the broker that answered the previous one, or to any broker
/// if that is not possible.
pub(super) struct Leaders {
    links: Arc<Links>,
    peer: Mutex<Option<HostPort>>,
    connected_at: Mutex<Instant>,
}

impl Leaders {
    pub(super) fn new(links: Arc<Links>) -> Self {
        Self {
            links,
            peer: Mutex::default(),
            connected_at: Mutex::new(Instant::now()),
        }
    }
}

impl Service for Leaders {
    type Question = LeadersQuestion;
    type Answer = LeadersAnswer;
    type Group = LeadersGroup;

    const MAX_IN_FLIGHT: usize = 1;
    const HAS_DEADLINE: bool = false;

    fn join(&self, group: &mut LeadersGroup, question: &LeadersQuestion) -> bool {
        if group.topics >= TOPICS_PER_REQUEST {
            return false;
        }
        group.topics = group.topics.saturating_add(1);
        group.has_retry |= question.is_retry;
        true
    }

    async fn link(&self, group: &LeadersGroup) -> Result<TakenLink, CallError> {
        let peer = self.peer.lock().take();
        let is_due = group.has_retry && self.connected_at.lock().elapsed() >= RECONNECT_INTERVAL;
        // The idle link is taken even if a new one is due, so that dropping it closes it.
        if let Some(idle) = peer.and_then(|peer| self.links.take_idle(&peer))
            && !is_due
        {
            return Ok(idle);
        }
        *self.connected_at.lock() = Instant::now();
        let opening = self.links.control_plane.open_any(deadline_in(OPEN_TIMEOUT));
        opening.await.map(TakenLink::new)
    }

    async fn send(
        &self,
        link: &mut Link,
        _: &LeadersGroup,
        questions: &[LeadersQuestion],
    ) -> Result<Answers<LeadersAnswer>, CallError> {
        let names = BTreeSet::from_iter(questions.iter().map(|it| it.topic.clone()));
        let named = |name| MetadataRequestTopic::default().with_name(Some(name));
        let request = MetadataRequest::default()
            .with_topics(Some(names.into_iter().map(named).collect()))
            .with_allow_auto_topic_creation(false);
        let deadline = deadline_in(REQUEST_TIMEOUT);
        let metadata = link.metadata(&request, deadline).await?;
        self.links.control_plane.learn_nodes(link, &metadata)?;
        *self.peer.lock() = Some(link.peer().clone());

        let nodes = Arc::new(HashMap::from_iter(metadata.nodes()));
        let unknown = questions.iter().map(|it| it.topic.as_str());
        let unknown = unknown.map(|name| (name, LeadersAnswer::Unknown));
        let mut answers = HashMap::<_, _>::from_iter(unknown);
        metadata.for_each_topic(|entry| {
            let Some(answer) = entry.name.and_then(|name| answers.get_mut(name)) else {
                return;
            };
            *answer = if entry.error_code == TOPIC_AUTHORIZATION_FAILED {
                LeadersAnswer::Forbidden
            } else if entry.existing().is_none() {
                LeadersAnswer::Absent
            } else {
                LeadersAnswer::Found(Arc::new(Layout {
                    cluster_id: metadata.cluster_id().map(str::to_owned),
                    topic_id: entry.id,
                    leaders: entry.leaders_with_epochs().collect(),
                    nodes: Arc::clone(&nodes),
                }))
            };
        });
        let each = questions.iter().map(|question| {
            let answer = answers.get(question.topic.as_str());
            answer.cloned().unwrap_or(LeadersAnswer::Unknown)
        });
        Ok(Answers::without_records(each.collect()))
    }
}
