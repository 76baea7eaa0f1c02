//! Sends single requests for `probe`: a topic of its own, and batches whose response is what is wanted. Nothing is sent
//! again that was answered.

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
use tokio::time::sleep;

use crate::call_error::CallError;
use crate::link::Link;
use crate::responses::failure_name;
use crate::survey::{CALL_DEADLINE, OPEN_DEADLINE, RESOURCE_TOPIC};
use crate::{Cluster, LimitsUnread, Lookup};

/// A topic that was just created is not known everywhere, and a leader may not lead yet.
const SETTLING: u32 = 100;
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT_MS: i32 = 15_000;

/// The topic configs that decide whether a batch is accepted, and those that a rule checks when a topic is created.
const COPIED_CONFIGS: [&str; 6] = [
    "max.message.bytes",
    "max.decompressed.message.bytes",
    "segment.bytes",
    "compression.type",
    "retention.ms",
    "segment.ms",
];
/// `ConfigSource.DYNAMIC_TOPIC_CONFIG`: the topic overrides the broker's value.
const SET_ON_TOPIC: i8 = 1;

/// The name and value of a topic config.
type ConfigEntry = (StrBytes, Option<StrBytes>);

/// The broker's response to a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeResponse {
    /// Kafka's error code; 0: stored.
    pub error_code: i16,
    /// The words that came with it.
    pub text: Option<String>,
}

impl Cluster {
    /// Creates a topic of one partition with the cluster's defaults, and waits until it is known. `Err` inside: the
    /// broker's error and words.
    ///
    /// # Errors
    /// No broker answered.
    pub async fn create_probe_topic(&self, name: &str) -> Result<Result<(), String>, CallError> {
        self.create_probe_topic_with(name, &[]).await
    }

    /// Reads the overrides that a scratch topic needs to have the limits of `model`. The inner error is the broker's.
    pub async fn configs_for_probe(
        &self,
        model: &str,
    ) -> Result<Result<Vec<ConfigEntry>, String>, CallError> {
        let mut link = self.0.shared.open_any(deadline_in(OPEN_DEADLINE)).await?;
        let resource = DescribeConfigsResource::default()
            .with_resource_type(RESOURCE_TOPIC)
            .with_resource_name(topic_name(model).0)
            .with_configuration_keys(Some(COPIED_CONFIGS.map(StrBytes::from_static_str).into()));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response = link.call(&request, deadline_in(CALL_DEADLINE)).await?;
        let result = response.results.into_iter().next();
        let code = result.as_ref().map_or(-1, |result| result.error_code);
        let configs = result.into_iter().flat_map(|result| result.configs);
        let overrides = configs.filter(|config| config.config_source == SET_ON_TOPIC);
        Ok(outcome(code, None).map(|()| {
            overrides
                .map(|config| (config.name, config.value))
                .collect()
        }))
    }

    /// Creates a topic like [`Cluster::create_probe_topic`], with these overrides.
    pub async fn create_probe_topic_with(
        &self,
        name: &str,
        configs: &[ConfigEntry],
    ) -> Result<Result<(), String>, CallError> {
        let mut link = self.0.shared.open_any(deadline_in(OPEN_DEADLINE)).await?;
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
        let response = link.call(&request, deadline_in(CALL_DEADLINE)).await?;
        let found = response.topics.first();
        let code = found.map_or(-1, |topic| topic.error_code);
        let words = found.and_then(|topic| topic.error_message.as_ref());
        if code == 0 {
            self.wait_until_known(name).await;
        }
        Ok(outcome(code, words))
    }

    /// The cluster says yes before its brokers have heard of a topic: until then they deny it, or its configs.
    async fn wait_until_known(&self, name: &str) {
        for _ in 0..SETTLING {
            let is_denied = match self.find_topic(name).await {
                Lookup::Found(topic) => {
                    let limits = self.read_limits(&topic, None, Duration::ZERO).await;
                    limits == Err(LimitsUnread::Gone)
                }
                Lookup::Absent => true,
                Lookup::Hidden | Lookup::Unreachable => false,
            };
            if !is_denied {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    /// Deletes it.
    ///
    /// # Errors
    /// As for creating.
    pub async fn delete_probe_topic(&self, name: &str) -> Result<Result<(), String>, CallError> {
        let mut link = self.0.shared.open_any(deadline_in(OPEN_DEADLINE)).await?;
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(TIMEOUT_MS);
        let response = link.call(&request, deadline_in(CALL_DEADLINE)).await?;
        let code = response
            .responses
            .first()
            .map_or(-1, |topic| topic.error_code);
        Ok(outcome(code, None))
    }

    /// Sends one batch to partition 0, once: only where it met a broker that does not lead the partition, or does not know
    /// the topic yet, it is sent again.
    ///
    /// # Errors
    /// The connection: what became of the batch is not known.
    pub async fn probe(&self, topic: &str, batch: &Bytes) -> Result<ProbeResponse, CallError> {
        let mut last = ProbeResponse {
            error_code: UNKNOWN_TOPIC_OR_PARTITION,
            text: None,
        };
        for _ in 0..SETTLING {
            if let Some(mut leader) = self.probe_leader(topic).await? {
                last = ask(&mut leader, topic, batch).await?;
                if !matches!(
                    last.error_code,
                    UNKNOWN_TOPIC_OR_PARTITION | LEADER_NOT_AVAILABLE | NOT_LEADER_OR_FOLLOWER
                ) {
                    return Ok(last);
                }
            }
            sleep(PAUSE).await;
        }
        Ok(last)
    }

    /// A link to whoever leads partition 0; `None` while nobody does.
    async fn probe_leader(&self, topic: &str) -> Result<Option<Link>, CallError> {
        let shared = &self.0.shared;
        let mut link = shared.open_any(deadline_in(OPEN_DEADLINE)).await?;
        let request = MetadataRequest::default()
            .with_topics(Some(vec![
                MetadataRequestTopic::default().with_name(Some(topic_name(topic))),
            ]))
            .with_allow_auto_topic_creation(false);
        let metadata = link.metadata(&request, deadline_in(CALL_DEADLINE)).await?;
        let mut leader_id = None;
        metadata.each_topic(|entry| {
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
            Some(address) => shared
                .open(&address, deadline_in(OPEN_DEADLINE))
                .await
                .map(Some),
            None => Ok(None),
        }
    }
}

async fn ask(link: &mut Link, topic: &str, batch: &Bytes) -> Result<ProbeResponse, CallError> {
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
    let response = link.call(&request, deadline_in(CALL_DEADLINE)).await?;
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

fn outcome(code: i16, words: Option<&StrBytes>) -> Result<(), String> {
    match failure_name(code) {
        None => Ok(()),
        Some(error) => Err(words.map_or(error.clone(), |words| format!("{error}: {words}"))),
    }
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
