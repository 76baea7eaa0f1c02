//! Sends the requests of `probe`: it creates a scratch topic, produces single batches and returns
//! the broker's responses. A batch that the leader has accepted or rejected is never resent.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest, MetadataRequest,
    ProduceRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use sizegate_net::deadline_in;
use sizegate_protocol::error_code::{
    LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_OR_PARTITION,
};
use sizegate_protocol::vocabulary::{
    COMPRESSION_TYPE, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, RETENTION_MS,
    SEGMENT_BYTES, SEGMENT_MS,
};
use sizegate_protocol::wire::config_requests::RESOURCE_TOPIC;
use tokio::time::sleep;

use crate::client::SOURCE_TOPIC;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::failure_name;
use crate::handle::Cluster;
use crate::handle::lookup::{LimitsError, Lookup};
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

/// The maximum number of attempts while a new topic propagates: not every broker knows it yet, and
/// its leader may not be ready.
const MAX_ATTEMPTS: u32 = 100;
const RETRY_DELAY: Duration = Duration::from_millis(100);
const TIMEOUT_MS: i32 = 15_000;

/// The topic configs that decide whether a batch is accepted, and those that a rule checks when a
/// topic is created.
const COPIED_CONFIGS: [&str; 6] = [
    MAX_MESSAGE_BYTES,
    MAX_DECOMPRESSED_MESSAGE_BYTES,
    SEGMENT_BYTES,
    COMPRESSION_TYPE,
    RETENTION_MS,
    SEGMENT_MS,
];

/// The name and value of a topic config.
type ConfigEntry = (StrBytes, Option<StrBytes>);

/// The broker's response to a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeResponse {
    /// The Kafka error code; 0 means that the batch was stored.
    pub error_code: i16,
    /// The broker's error message.
    pub text: Option<String>,
}

impl Cluster {
    /// Reads the overrides that a scratch topic needs to have the limits of `model`. The inner
    /// error is the broker's.
    pub async fn configs_for_probe(
        &self,
        model: &str,
    ) -> Result<Result<Vec<ConfigEntry>, String>, CallError> {
        let mut link = self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await?;
        let resource = DescribeConfigsResource::default()
            .with_resource_type(RESOURCE_TOPIC)
            .with_resource_name(topic_name(model).0)
            .with_configuration_keys(Some(COPIED_CONFIGS.map(StrBytes::from_static_str).into()));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
        let result = response.results.into_iter().next();
        let code = result.as_ref().map_or(-1, |result| result.error_code);
        let configs = result.into_iter().flat_map(|result| result.configs);
        let overrides = configs.filter(|config| config.config_source == SOURCE_TOPIC);
        Ok(outcome(code, None).map(|()| {
            overrides
                .map(|config| (config.name, config.value))
                .collect()
        }))
    }

    /// Creates a topic with one partition and these overrides, and waits until brokers know it. The
    /// inner error is the broker's.
    pub async fn create_probe_topic(
        &self,
        name: &str,
        configs: &[ConfigEntry],
    ) -> Result<Result<(), String>, CallError> {
        let mut link = self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await?;
        let configs = configs.iter().cloned().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(name)
                .with_value(value)
        });
        let topic = CreatableTopic::default()
            .with_configs(configs.collect())
            .with_name(topic_name(name))
            .with_num_partitions(1)
            .with_replication_factor(-1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(TIMEOUT_MS);
        let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
        let found = response.topics.first();
        let code = found.map_or(-1, |topic| topic.error_code);
        let message = found.and_then(|topic| topic.error_message.as_ref());
        if code == 0 {
            self.wait_until_known(name).await;
        }
        Ok(outcome(code, message))
    }

    /// Waits until brokers know a new topic. The cluster acknowledges its creation earlier, and
    /// until then brokers report the topic or its configs as unknown.
    async fn wait_until_known(&self, name: &str) {
        for _ in 0..MAX_ATTEMPTS {
            let is_unknown = match self.find_topic(name).await {
                Lookup::Found(topic) => {
                    let limits = self.read_limits(&topic, None, Duration::ZERO).await;
                    limits == Err(LimitsError::Gone)
                }
                Lookup::Absent => true,
                Lookup::Hidden | Lookup::Unreachable => false,
            };
            if !is_unknown {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Deletes the scratch topic. The inner error is the broker's.
    ///
    /// # Errors
    /// No broker responded.
    pub async fn delete_probe_topic(&self, name: &str) -> Result<Result<(), String>, CallError> {
        let mut link = self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await?;
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(TIMEOUT_MS);
        let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
        let code = response
            .responses
            .first()
            .map_or(-1, |topic| topic.error_code);
        Ok(outcome(code, None))
    }

    /// Sends one batch to partition 0. Retries only if the broker is not the leader or does not
    /// know the topic yet.
    ///
    /// # Errors
    /// The connection failed, so the outcome of the batch is unknown.
    pub async fn probe(&self, topic: &str, batch: &Bytes) -> Result<ProbeResponse, CallError> {
        let mut last = ProbeResponse {
            error_code: UNKNOWN_TOPIC_OR_PARTITION,
            text: None,
        };
        for _ in 0..MAX_ATTEMPTS {
            if let Some(mut leader) = self.probe_leader(topic).await? {
                last = produce(&mut leader, topic, batch).await?;
                if !matches!(
                    last.error_code,
                    UNKNOWN_TOPIC_OR_PARTITION | LEADER_NOT_AVAILABLE | NOT_LEADER_OR_FOLLOWER
                ) {
                    return Ok(last);
                }
            }
            sleep(RETRY_DELAY).await;
        }
        Ok(last)
    }

    /// Opens a link to the leader of partition 0. Returns `None` if there is no leader.
    async fn probe_leader(&self, topic: &str) -> Result<Option<Link>, CallError> {
        let control_plane = &self.0.control_plane;
        let mut link = control_plane.open_any(deadline_in(OPEN_TIMEOUT)).await?;
        let request = MetadataRequest::default()
            .with_topics(Some(vec![
                MetadataRequestTopic::default().with_name(Some(topic_name(topic))),
            ]))
            .with_allow_auto_topic_creation(false);
        let metadata = link
            .metadata(&request, deadline_in(REQUEST_TIMEOUT))
            .await?;
        let mut leader_id = None;
        metadata.for_each_topic(|entry| {
            leader_id = entry
                .leaders()
                .find(|(partition, _)| *partition == 0)
                .map(|(_, id)| id);
        });
        let nodes = metadata.nodes().into_iter();
        let leader = nodes
            .filter(|(id, _)| Some(*id) == leader_id)
            .map(|(_, at)| at)
            .next();
        match leader {
            Some(address) if address == *link.peer() => Ok(Some(link)),
            Some(address) => control_plane
                .open(&address, deadline_in(OPEN_TIMEOUT))
                .await
                .map(Some),
            None => Ok(None),
        }
    }
}

async fn produce(link: &mut Link, topic: &str, batch: &Bytes) -> Result<ProbeResponse, CallError> {
    let data = PartitionProduceData::default()
        .with_index(0)
        .with_records(Some(batch.clone()));
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![
            TopicProduceData::default()
                .with_name(topic_name(topic))
                .with_partition_data(vec![data]),
        ]);
    let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
    let mut found = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    Ok(found.next().map_or(
        ProbeResponse {
            error_code: -1,
            text: None,
        },
        |found| ProbeResponse {
            error_code: found.error_code,
            text: found.error_message.as_ref().map(ToString::to_string),
        },
    ))
}

fn outcome(code: i16, message: Option<&StrBytes>) -> Result<(), String> {
    match failure_name(code) {
        None => Ok(()),
        Some(error) => Err(message.map_or(error.clone(), |message| format!("{error}: {message}"))),
    }
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
