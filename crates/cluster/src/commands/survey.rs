//! Reads the size settings of all topics and brokers for `check --cluster`, `align` and `explain`.
//!
//! Invariants: requests are paged. Anything that could not be read is reported, with the ACL to
//! grant if a permission is missing, and is never mistaken for a default.

mod replication;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_policy::facts::{BrokerFacts, ClusterFacts, TopicFacts, UnreadFact};
use sizegate_policy::settings::SettingsLookup;
use sizegate_protocol::error_code::{
    TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION, is_retriable,
};
use sizegate_protocol::vocabulary::{MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES};
use sizegate_protocol::wire::config_requests::{RESOURCE_BROKER, RESOURCE_TOPIC};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::cache::topic::Topic;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::{AUTHORIZATION_ERRORS, Metadata, NOT_OFFERED_ERRORS, failure_name};
use crate::client::settings::{BROKER, SharedSettings, TOPIC};
use crate::control_plane::ControlPlane;
use crate::control_plane::describe::{DescribeOutcome, TOPICS_PER_REQUEST, describe, resource};
use crate::handle::Cluster;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

/// The topics that a survey reads.
#[derive(Debug, Clone, Copy)]
pub enum TopicSelection<'a> {
    /// All visible topics. Each of these names that is not among them is classified as hidden or
    /// absent.
    All(&'a [String]),
    /// Only these topics.
    Named(&'a [String]),
}

impl Cluster {
    /// Reads the current settings of topics and brokers. Works without [`Cluster::run`].
    ///
    /// # Errors
    /// No broker responded, or the connection failed. Missing permissions are reported in the
    /// result instead.
    pub async fn survey(
        &self,
        wanted: TopicSelection<'_>,
        commands: &Commands,
    ) -> Result<ClusterFacts, CallError> {
        let control_plane = &self.0.control_plane;
        let mut link = control_plane
            .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
            .await?;
        let mut facts = ClusterFacts::default();
        let mut nodes = match wanted {
            TopicSelection::Named(names) => {
                add_named_topics(&mut link, names, &mut facts, commands).await?
            }
            TopicSelection::All(names) => {
                let nodes = all(&mut link, &mut facts).await?;
                let missed: Vec<String> = names
                    .iter()
                    .filter(|name| facts.topic(name).is_none())
                    .cloned()
                    .collect();
                if !missed.is_empty() {
                    add_named_topics(&mut link, &missed, &mut facts, commands).await?;
                }
                nodes
            }
        };
        describe_topics(control_plane, &mut link, &mut facts, commands).await?;
        drop(link);
        let own = control_plane.own_nodes(&nodes).await;
        nodes.retain(|(node_id, _)| own.iter().all(|own| own.node_id != *node_id));
        facts.unseen.extend(own.iter().map(|own| UnreadFact {
            what: own.to_string(),
            grant: None,
        }));
        describe_brokers(control_plane, nodes, &mut facts, commands).await;
        Ok(facts)
    }

    /// Returns those of these topics that the login may not describe. The broker does not say
    /// whether they exist.
    ///
    /// # Errors
    /// No broker responded, or the connection failed.
    pub async fn hidden_topics(&self, names: &[String]) -> Result<Vec<String>, CallError> {
        let mut facts = ClusterFacts::default();
        if !names.is_empty() {
            let control_plane = &self.0.control_plane;
            let mut link = control_plane
                .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
                .await?;
            add_named_topics(&mut link, names, &mut facts, &Commands::default()).await?;
        }
        facts.hidden.sort();
        Ok(facts.hidden)
    }

    /// Returns the cached state of a topic's settings.
    pub fn settings(&self, topic: &str) -> SettingsLookup {
        match self
            .topic(topic)
            .map_or(SettingsLookup::Unread, |it| it.settings())
        {
            SettingsLookup::Unread if self.lacks_login() => SettingsLookup::Denied(None),
            settings => settings,
        }
    }

    /// Returns a topic's cached settings.
    pub fn known_facts(&self, topic: &Topic) -> TopicFacts {
        TopicFacts {
            name: Arc::clone(&topic.name),
            is_internal: topic.is_internal,
            settings: self.settings(&topic.name),
        }
    }

    /// Lists those of the absent topics whose configs sizegate could not read once they exist.
    /// Kafka checks the permission first.
    ///
    /// # Errors
    /// No broker responded, or the connection failed.
    pub async fn unreadable_once_created(
        &self,
        absent: &[String],
    ) -> Result<Vec<String>, CallError> {
        let control_plane = &self.0.control_plane;
        let mut unreadable = Vec::new();
        for names in absent.chunks(TOPICS_PER_REQUEST) {
            let deadline = deadline_in(OPEN_TIMEOUT);
            let mut link = control_plane.open_unless_degraded(deadline).await?;
            let topic =
                |name: &String| Arc::new(Topic::new(name.as_str().into(), Uuid::nil(), false));
            let topics = Vec::from_iter(names.iter().map(topic));
            let outcomes = describe(&mut link, control_plane, &topics, deadline).await?;
            let denied = names.iter().zip(outcomes).filter(|(_, outcome)| {
                !matches!(outcome, DescribeOutcome::Read | DescribeOutcome::Gone)
            });
            unreadable.extend(denied.map(|(name, _)| name.clone()));
        }
        Ok(unreadable)
    }

    /// Asks a broker for a topic's settings.
    ///
    /// # Errors
    /// No broker responded, or the connection failed.
    pub async fn read_settings(&self, topic: &str) -> Result<SettingsLookup, CallError> {
        let control_plane = &self.0.control_plane;
        let mut link = control_plane
            .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
            .await?;
        let mut facts = ClusterFacts::default();
        let commands = Commands::default();
        add_named_topics(&mut link, &[topic.to_owned()], &mut facts, &commands).await?;
        describe_topics(control_plane, &mut link, &mut facts, &commands).await?;
        Ok(match facts.topic(topic) {
            Some(topic) => topic.settings.clone(),
            None if facts.hidden.is_empty() => SettingsLookup::Absent,
            None => SettingsLookup::Denied(None),
        })
    }

    /// Lists the topics into which brokers may copy the records that share groups reject
    /// (KIP-1191). A topic whose configs cannot be read counts if it has the default prefix of such
    /// topics.
    ///
    /// # Errors
    /// No broker responded, or the connection failed.
    pub async fn share_dead_letter_topics(
        &self,
        facts: &ClusterFacts,
    ) -> Result<Vec<String>, CallError> {
        const ENABLE: &str = "errors.deadletterqueue.group.enable";
        let control_plane = &self.0.control_plane;
        let mut link = control_plane
            .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
            .await?;
        let (read, unread): (Vec<_>, Vec<_>) = facts
            .topics
            .iter()
            .partition(|topic| topic.max_message_bytes().is_some());
        let unread = unread.into_iter().map(|topic| topic.name.to_string());
        let mut found: Vec<String> = unread.filter(|name| name.starts_with("dlq.")).collect();
        for page in read.chunks(TOPICS_PER_REQUEST) {
            let resources = page
                .iter()
                .map(|topic| resource(RESOURCE_TOPIC, &topic.name, &[ENABLE]));
            for result in control_plane
                .describe_configs(&mut link, resources.collect(), deadline_in(REQUEST_TIMEOUT))
                .await?
            {
                let mut configs = result.configs.iter();
                if configs.any(|config| {
                    config.name.as_str() == ENABLE && config.value.as_deref() == Some("true")
                }) {
                    found.push(result.resource_name.to_string());
                }
            }
        }
        Ok(found)
    }

    /// Requests the cluster's id from a broker. Works without [`Cluster::run`].
    ///
    /// # Errors
    /// No broker responds.
    pub async fn read_cluster_id(&self) -> Result<Option<String>, CallError> {
        let control_plane = &self.0.control_plane;
        let mut link = control_plane
            .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
            .await?;
        // An empty topic list returns only the brokers and the cluster id.
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let deadline = deadline_in(REQUEST_TIMEOUT);
        let metadata = link.metadata(&request, deadline).await?;
        Ok(metadata.cluster_id().map(str::to_owned))
    }

    /// Lists the names of all visible topics except Kafka's internal ones. Works without
    /// [`Cluster::run`].
    ///
    /// # Errors
    /// No broker responded, or the connection failed.
    pub async fn list_topics(&self) -> Result<Vec<Arc<str>>, CallError> {
        let control_plane = &self.0.control_plane;
        let mut link = control_plane
            .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
            .await?;
        let mut facts = ClusterFacts::default();
        all(&mut link, &mut facts).await?;
        let topics = facts.topics.into_iter();
        Ok(topics
            .filter(|topic| !topic.is_internal)
            .map(|topic| topic.name)
            .collect())
    }
}

type Nodes = Vec<(i32, HostPort)>;

/// Adds every visible topic to `facts`, and returns the brokers.
async fn all(link: &mut Link, facts: &mut ClusterFacts) -> Result<Nodes, CallError> {
    let request = MetadataRequest::default()
        .with_topics(None)
        .with_allow_auto_topic_creation(false);
    let metadata = link
        .metadata(&request, deadline_in(REQUEST_TIMEOUT))
        .await?;
    metadata.for_each_topic(|entry| {
        if let Some(seen) = entry.existing() {
            facts
                .topics
                .push(TopicFacts::absent(seen.name.into(), seen.is_internal));
        }
    });
    facts.topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(metadata.nodes())
}

/// Requests the metadata of these topics, without creating them.
async fn metadata_of(link: &mut Link, names: &[String]) -> Result<Metadata, CallError> {
    let topics = names.iter().map(|name| {
        let name = TopicName(StrBytes::from_string(name.clone()));
        MetadataRequestTopic::default().with_name(Some(name))
    });
    let request = MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false);
    link.metadata(&request, deadline_in(REQUEST_TIMEOUT)).await
}

/// Adds these topics to `facts` as existing, absent or hidden, and returns the brokers.
async fn add_named_topics(
    link: &mut Link,
    names: &[String],
    facts: &mut ClusterFacts,
    commands: &Commands,
) -> Result<Nodes, CallError> {
    let mut nodes = Vec::new();
    let hidden_before = facts.hidden.len();
    // An empty list returns only the brokers. It means all topics only in versions that are not
    // used here.
    for page in names
        .chunks(TOPICS_PER_REQUEST)
        .chain(names.is_empty().then_some(names))
    {
        let metadata = metadata_of(link, page).await?;
        nodes = metadata.nodes();
        metadata.for_each_topic(|entry| {
            let name = entry.name.unwrap_or_default();
            match (entry.existing(), entry.error_code) {
                (Some(seen), _) => {
                    facts
                        .topics
                        .push(TopicFacts::absent(seen.name.into(), seen.is_internal));
                }
                (None, TOPIC_AUTHORIZATION_FAILED) => facts.hidden.push(name.to_owned()),
                (None, _) => facts.absent.push(name.to_owned()),
            }
        });
    }
    facts.topics.sort_by(|a, b| a.name.cmp(&b.name));
    let hidden = facts.hidden.get(hidden_before..).unwrap_or_default();
    let unseen: Vec<UnreadFact> = hidden
        .iter()
        .map(|name| UnreadFact {
            what: format!("topic {name} is hidden, so its existence and its limits are unknown"),
            grant: Some(commands.allow(&["Describe", "DescribeConfigs"], AclResource::Topic(name))),
        })
        .collect();
    facts.unseen.extend(unseen);
    Ok(nodes)
}

async fn describe_topics(
    control_plane: &ControlPlane,
    link: &mut Link,
    facts: &mut ClusterFacts,
    commands: &Commands,
) -> Result<(), CallError> {
    let all = facts.topics.len();
    let mut forbidden = Vec::new();
    let mut failed = Vec::new();
    let mut deleted = HashSet::new();
    let mut not_offered = None;
    let mut without_limit = Vec::new();
    let mut shared = SharedSettings::default();
    for page in facts.topics.chunks_mut(TOPICS_PER_REQUEST) {
        let resources = page
            .iter()
            .map(|topic| resource(RESOURCE_TOPIC, &topic.name, &TOPIC.names()));
        let results = control_plane
            .describe_configs(link, resources.collect(), deadline_in(REQUEST_TIMEOUT))
            .await?;
        let by_name: HashMap<&str, &DescribeConfigsResult> = results
            .iter()
            .filter(|result| result.resource_type == RESOURCE_TOPIC)
            .map(|result| (result.resource_name.as_str(), result))
            .collect();
        for topic in page {
            let result = by_name.get(&*topic.name);
            topic.settings = match result {
                Some(it) if it.error_code == 0 => SettingsLookup::Known(shared.parse(&it.configs)),
                Some(it) if !is_retriable(it.error_code) => SettingsLookup::Denied(None),
                Some(_) | None => SettingsLookup::Unread,
            };
            match result.map_or(-1, |it| it.error_code) {
                0 if topic.max_message_bytes().is_none() => without_limit.push(topic.name.clone()),
                0 => {}
                // The topic was deleted after it was listed.
                UNKNOWN_TOPIC_OR_PARTITION => {
                    deleted.insert(topic.name.clone());
                }
                code if AUTHORIZATION_ERRORS.contains(&code) => forbidden.push(topic.name.clone()),
                code if NOT_OFFERED_ERRORS.contains(&code) => not_offered = failure_name(code),
                code => failed.push((topic.name.clone(), failure_name(code).unwrap_or_default())),
            }
        }
    }
    facts.topics.retain(|topic| !deleted.contains(&topic.name));
    facts.omitted.extend(not_offered.map(|error| {
        format!("the limits and retention of topics, which this service does not report ({error})")
    }));
    facts.omitted.extend(without_limit.first().map(|first| {
        format!(
            "{MAX_MESSAGE_BYTES}, which this service does not report for {} of {all} topics, including {first}",
            without_limit.len()
        )
    }));
    if let Some(first) = forbidden.first() {
        let one = forbidden.len() == 1;
        let which = if one {
            first.to_string()
        } else {
            "*".to_owned()
        };
        facts.unseen.push(UnreadFact {
            what: if one {
                format!("not authorized to read the limits of topic {first}")
            } else {
                format!(
                    "not authorized to read the limits of {} of {all} topics, including {first}",
                    forbidden.len()
                )
            },
            grant: Some(commands.allow(&["DescribeConfigs"], AclResource::Topic(&which))),
        });
    }
    facts
        .unseen
        .extend(failed.into_iter().map(|(topic, error)| UnreadFact {
            what: format!("the limits of topic {topic} could not be read: {error}"),
            grant: None,
        }));
    Ok(())
}

/// Reads the settings of all brokers concurrently. Each broker reports only its own.
async fn describe_brokers(
    control_plane: &Arc<ControlPlane>,
    nodes: Nodes,
    facts: &mut ClusterFacts,
    commands: &Commands,
) {
    let ClusterFacts {
        brokers,
        unseen,
        omitted,
        unreachable,
        ..
    } = facts;
    let mut requests = JoinSet::new();
    for (node_id, address) in nodes {
        let control_plane = Arc::clone(control_plane);
        requests.spawn(async move {
            let deadline = deadline_in(OPEN_TIMEOUT);
            let response = match control_plane.open(&address, deadline).await {
                Ok(mut link) => {
                    let wanted = resource(RESOURCE_BROKER, &node_id.to_string(), &BROKER.names());
                    control_plane
                        .describe_configs(&mut link, vec![wanted], deadline_in(REQUEST_TIMEOUT))
                        .await
                }
                Err(error) => Err(error),
            };
            (node_id, address, response)
        });
    }
    let mut forbidden = Vec::new();
    let mut not_offered = None;
    let mut lacks_limit = false;
    while let Some(Ok((node_id, address, response))) = requests.join_next().await {
        let mut broker = BrokerFacts {
            node_id,
            ..BrokerFacts::default()
        };
        match response.as_deref().map(<[_]>::first) {
            Ok(Some(result)) if result.error_code == 0 => {
                BROKER.fill(&mut broker, &result.configs);
                lacks_limit |= broker.message_max_bytes.is_none();
            }
            Ok(Some(result)) if AUTHORIZATION_ERRORS.contains(&result.error_code) => {
                forbidden.push(node_id)
            }
            // Azure Event Hubs takes the broker's id for a topic name.
            Ok(Some(result))
                if NOT_OFFERED_ERRORS.contains(&result.error_code)
                    || result.error_code == UNKNOWN_TOPIC_OR_PARTITION =>
            {
                not_offered = failure_name(result.error_code);
            }
            Ok(result) => unseen.push(UnreadFact {
                what: format!(
                    "the settings of broker {node_id} could not be read: {}",
                    result
                        .and_then(|result| failure_name(result.error_code))
                        .unwrap_or_default()
                ),
                grant: None,
            }),
            Err(error) => {
                // A tunnel or a port forward accepts connections even if no broker is behind it.
                if matches!(
                    error,
                    CallError::Connect(_)
                        | CallError::Io { .. }
                        | CallError::Closed { .. }
                        | CallError::Timeout { .. }
                        | CallError::Malformed { .. }
                ) {
                    unreachable.push((node_id, address));
                }
                unseen.push(UnreadFact {
                    what: format!("broker {node_id} could not be reached: {error}"),
                    grant: None,
                });
            }
        }
        brokers.push(broker);
    }
    brokers.sort_by_key(|broker| broker.node_id);
    forbidden.sort_unstable();
    unreachable.sort_by_key(|(node_id, _)| *node_id);
    omitted.extend(not_offered.map(|error| {
        format!("the settings of the brokers, which this service does not report ({error})")
    }));
    omitted.extend(
        lacks_limit.then(|| {
            format!("the brokers' {MESSAGE_MAX_BYTES}, which this service does not report")
        }),
    );
    if !forbidden.is_empty() {
        unseen.push(UnreadFact {
            what: format!(
                "not authorized to read the settings of brokers {forbidden:?}: message.max.bytes, \
                 socket.request.max.bytes, replica.fetch.max.bytes"
            ),
            grant: Some(commands.allow(&["DescribeConfigs"], AclResource::Cluster)),
        });
    }
}
