//! Caches the leaders of a topic's partitions for all of its tasks.
//!
//! The leaders are read again from another broker each time. A broker that has lost its controller
//! still answers, and keeps naming the old leaders, including itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use sizegate_config::HostPort;
use sizegate_net::{deadline_in, race};
use sizegate_protocol::error_code::{INVALID_TOPIC_EXCEPTION, TOPIC_AUTHORIZATION_FAILED};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::{Metadata, failure_name};
use crate::control_plane::ControlPlane;
use crate::topology::Source;

/// The timeout of one Metadata lookup, including the connection.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for finding another broker, after which the same one is asked again. A copy is retried
/// for only 4 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's partitions and the addresses of their leaders.
#[derive(Debug, Default)]
pub(super) struct Leaders(BTreeMap<i32, Option<HostPort>>);

impl Leaders {
    pub(super) fn partitions(&self) -> usize {
        self.0.len()
    }

    pub(super) fn of(&self, partition: i32) -> Option<&HostPort> {
        self.0.get(&partition)?.as_ref()
    }
}

/// The reason why the leaders are unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LeaderError {
    /// A retry may succeed.
    Retriable(String),
    /// A retry will not succeed.
    Permanent(String),
}

/// The leaders of one topic, read on demand. Concurrent callers share a request.
pub(super) struct LeaderCache {
    pub(super) control_plane: Arc<ControlPlane>,
    pub(super) topic: Arc<str>,
    cached: Mutex<Cached>,
}

#[derive(Default)]
struct Cached {
    link: Option<Link>,
    leaders: Option<(Instant, Arc<Leaders>)>,
}

impl LeaderCache {
    pub(super) fn new(control_plane: Arc<ControlPlane>, topic: Arc<str>) -> Self {
        Self {
            control_plane,
            topic,
            cached: Mutex::default(),
        }
    }

    /// Returns the leaders as a broker reported them at or after `since`. `last_leader` is where
    /// the caller wrote last.
    pub(super) async fn leaders(
        &self,
        since: Instant,
        last_leader: Option<&HostPort>,
    ) -> Result<Arc<Leaders>, LeaderError> {
        let mut cached = self.cached.lock().await;
        if let Some((_, leaders)) = cached.leaders.as_ref().filter(|(at, _)| *at >= since) {
            return Ok(Arc::clone(leaders));
        }
        let sent_at = Instant::now();
        if cached.leaders.is_some() {
            self.change_broker(&mut cached.link, last_leader).await;
        }
        let metadata = match self.request_metadata(&mut cached.link).await {
            Ok(metadata) => metadata,
            Err(error) => {
                cached.link = None;
                return Err(LeaderError::Retriable(error.to_string()));
            }
        };
        let leaders = Arc::new(self.read(&metadata)?);
        cached.leaders = Some((sent_at, Arc::clone(&leaders)));
        Ok(leaders)
    }

    /// Replaces the link with one to another known broker, if one answers. `last_leader` is the
    /// last choice.
    async fn change_broker(&self, link: &mut Option<Link>, last_leader: Option<&HostPort>) {
        let control_plane = &self.control_plane;
        let mut others = control_plane
            .topology
            .lock()
            .listener(Source::ControlPlane)
            .ranked_brokers();
        if others.len() < 2 {
            return;
        }
        others.retain(|to| link.as_ref().is_none_or(|link| link.peer() != to));
        others.sort_by_key(|to| Some(to) == last_leader);
        let deadline = deadline_in(CHANGE_TIMEOUT);
        let opening = race(others, |to| control_plane.open_verified(to, deadline));
        if let Ok(Ok(other)) = timeout_at(deadline, opening).await {
            *link = Some(other);
        }
    }

    /// Requests Metadata over the existing link, or over a new one if that is stale.
    async fn request_metadata(&self, link: &mut Option<Link>) -> Result<Metadata, CallError> {
        let name = TopicName(StrBytes::from_string(self.topic.to_string()));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![
                MetadataRequestTopic::default().with_name(Some(name)),
            ]))
            .with_allow_auto_topic_creation(false);
        let deadline = deadline_in(METADATA_TIMEOUT);
        let ask = async |link: &mut Link| {
            let metadata = link.metadata(&request, deadline).await?;
            self.control_plane.learn_nodes(link, &metadata)?;
            Ok::<_, CallError>(metadata)
        };
        if let Some(existing_link) = link {
            match ask(existing_link).await {
                Err(error) if error.may_be_stale() => {}
                result => return result,
            }
        }
        ask(link.insert(self.control_plane.open_any(deadline).await?)).await
    }

    fn read(&self, metadata: &Metadata) -> Result<Leaders, LeaderError> {
        let nodes: BTreeMap<i32, HostPort> = metadata.nodes().into_iter().collect();
        let mut error_code = None;
        let mut leaders = Leaders::default();
        metadata.for_each_topic(|entry| {
            if entry.name == Some(&*self.topic) {
                error_code = Some(entry.error_code);
                let addresses = entry
                    .leaders()
                    .map(|(partition, id)| (partition, nodes.get(&id).cloned()));
                leaders.0.extend(addresses);
            }
        });
        if let Some(error) = failure_name(error_code.unwrap_or(0)) {
            let message = format!("topic {}: {error}", self.topic);
            return Err(match error_code {
                Some(TOPIC_AUTHORIZATION_FAILED | INVALID_TOPIC_EXCEPTION) => {
                    LeaderError::Permanent(message)
                }
                _ => LeaderError::Retriable(message),
            });
        }
        match leaders.partitions() {
            0 => Err(LeaderError::Retriable(format!(
                "topic {}: no partitions",
                self.topic
            ))),
            _ => Ok(leaders),
        }
    }
}
