//! A scripted broker's view of its cluster, and the responses that are derived from it.

use std::net::SocketAddr;

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, DescribeConfigsRequest, DescribeConfigsResponse,
    MetadataRequest, MetadataResponse, TopicName,
};
use uuid::Uuid;

use crate::client::{Topic, text};
use crate::ports;

/// The values of `config_source` in a DescribeConfigs response.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const STATIC_BROKER_CONFIG: i8 = 4;

/// A topic of the scripted cluster.
#[derive(Debug, Clone)]
pub struct ScriptedTopic {
    /// The topic's name and id.
    pub topic: Topic,
    /// The number of partitions.
    pub partitions: i32,
    /// `max.message.bytes`, if the topic overrides it.
    pub max_message_bytes: Option<u64>,
}

/// One broker's view of the cluster.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// The cluster's id.
    pub id: Option<String>,
    /// The address on which this broker listens.
    pub address: SocketAddr,
    /// The brokers, by node id.
    pub nodes: Vec<(i32, SocketAddr)>,
    /// The topics. Node 1 leads every partition.
    pub topics: Vec<ScriptedTopic>,
    /// This broker's `message.max.bytes`, if it reports one.
    pub message_max_bytes: Option<u64>,
    /// Whether DescribeConfigs fails with `TOPIC_AUTHORIZATION_FAILED (29)`.
    pub forbids_configs: bool,
    /// The lifetime of a SASL session, where 0 means unlimited. If set, every PLAIN login succeeds.
    /// If unset, the script must handle SASL.
    pub session_lifetime_ms: Option<i64>,
}

impl Cluster {
    /// Describes a single broker on a free port, with `topics` (name, partitions,
    /// `max.message.bytes`).
    pub fn new(topics: &[(&str, i32, u64)]) -> Self {
        let topics = topics
            .iter()
            .map(|(name, partitions, max_message_bytes)| ScriptedTopic {
                topic: Topic {
                    name: (*name).to_owned(),
                    id: Uuid::new_v4(),
                },
                partitions: *partitions,
                max_message_bytes: Some(*max_message_bytes),
            })
            .collect();
        let address = SocketAddr::from(([127, 0, 0, 1], ports::free_ports(1)));
        Self {
            id: Some("scripted".to_owned()),
            address,
            nodes: vec![(1, address)],
            topics,
            message_max_bytes: None,
            forbids_configs: false,
            session_lifetime_ms: None,
        }
    }

    pub(super) fn api_versions(&self) -> ApiVersionsResponse {
        let keys = [
            (ApiKey::Produce, 0, 13),
            (ApiKey::Fetch, 4, 18),
            (ApiKey::Metadata, 0, 13),
            (ApiKey::SaslHandshake, 0, 1),
            (ApiKey::ApiVersions, 0, 4),
            (ApiKey::CreateTopics, 2, 7),
            (ApiKey::DeleteTopics, 1, 6),
            (ApiKey::DescribeConfigs, 1, 4),
        ];
        let login = self
            .session_lifetime_ms
            .map(|_| (ApiKey::SaslAuthenticate, 0, 2));
        let keys = keys.into_iter().chain(login).map(|(key, min, max)| {
            ApiVersion::default()
                .with_api_key(key as i16)
                .with_min_version(min)
                .with_max_version(max)
        });
        ApiVersionsResponse::default().with_api_keys(keys.collect())
    }

    /// Answers a Metadata request.
    pub fn metadata(&self, asked: &MetadataRequest) -> MetadataResponse {
        let brokers = self.nodes.iter().map(|(id, address)| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(*id))
                .with_host(text(&address.ip().to_string()))
                .with_port(address.port().into())
        });
        let found = |topic: &ScriptedTopic| {
            let partitions = (0..topic.partitions).map(|index| {
                MetadataResponsePartition::default()
                    .with_partition_index(index)
                    .with_leader_id(BrokerId(1))
                    .with_replica_nodes(vec![BrokerId(1)])
                    .with_isr_nodes(vec![BrokerId(1)])
            });
            MetadataResponseTopic::default()
                .with_name(Some(TopicName(text(&topic.topic.name))))
                .with_topic_id(topic.topic.id)
                .with_partitions(partitions.collect())
        };
        let topics = match &asked.topics {
            None => self.topics.iter().map(found).collect(),
            Some(topics) => topics
                .iter()
                .map(|wanted| {
                    let known = self.topics.iter().find(|known| match &wanted.name {
                        Some(name) => known.topic.name == name.as_str(),
                        None => known.topic.id == wanted.topic_id,
                    });
                    let missing = || {
                        MetadataResponseTopic::default()
                            .with_error_code(if wanted.name.is_some() { 3 } else { 100 })
                            .with_name(wanted.name.clone())
                            .with_topic_id(wanted.topic_id)
                    };
                    known.map_or_else(missing, found)
                })
                .collect(),
        };
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(self.id.as_deref().map(text))
            .with_controller_id(BrokerId(1))
            .with_topics(topics)
    }

    /// Answers a DescribeConfigs request.
    pub fn describe_configs(&self, asked: &DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results = asked.resources.iter().map(|resource| {
            let known = self
                .topics
                .iter()
                .find(|known| known.topic.name == resource.resource_name.as_str());
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            if self.forbids_configs {
                return result.with_error_code(29);
            }
            let Some(known) = known else {
                return result.with_error_code(3);
            };
            let levels = [
                (
                    "max.message.bytes",
                    known.max_message_bytes,
                    DYNAMIC_TOPIC_CONFIG,
                ),
                (
                    "message.max.bytes",
                    self.message_max_bytes,
                    STATIC_BROKER_CONFIG,
                ),
            ];
            let synonyms = levels.into_iter().filter_map(|(name, bytes, source)| {
                bytes.map(|bytes| {
                    DescribeConfigsSynonym::default()
                        .with_name(text(name))
                        .with_value(Some(text(&bytes.to_string())))
                        .with_source(source)
                })
            });
            let synonyms: Vec<_> = synonyms.collect();
            let effective = synonyms.first().expect("a topic or broker limit");
            let config = DescribeConfigsResourceResult::default()
                .with_name(text("max.message.bytes"))
                .with_value(effective.value.clone())
                .with_config_source(effective.source)
                .with_synonyms(synonyms);
            result.with_configs(vec![config])
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }
}
