//! Defines the cluster's topics, and builds the responses that list them.

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, MetadataRequest, MetadataResponse,
};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::scripted::{self, ScriptedTopic};
use uuid::Uuid;

use super::Cluster;
use crate::simulation::history::claims::Partition;
use crate::simulation::scenario::claims::OFFLOADED_TOPICS;
use crate::simulation::scenario::{
    LOGS, MIB, PARTITIONS, RECOMPRESSING_TOPICS, Scenario, TOPICS, Topic,
};
use crate::simulation::world::broker_address;

/// The endless topic from which clients fetch if the scenario has no claim check.
pub(in crate::simulation) const BACKLOG_TOPIC: &str = "backlog";
const SIDE_TOPIC_SUFFIX: &str = ".oversized";
pub(super) const FALLBACK_SUFFIX: &str = ".claim.missing";

pub(in crate::simulation) fn side_topic(topic: &str) -> String {
    format!("{topic}{SIDE_TOPIC_SUFFIX}")
}

/// Returns a topic's id, which is the topic name padded or truncated to 16 bytes.
pub(in crate::simulation) fn topic_id(name: &str) -> Uuid {
    Uuid::from_slice(&format!("{name:16}").as_bytes()[..16]).unwrap()
}

/// Returns the name and `max.message.bytes` of every topic.
pub(super) fn topics(scenario: &Scenario) -> Vec<(String, usize)> {
    let with = |topic: Topic, other| {
        [
            (topic.name.to_owned(), topic.max_message_bytes),
            (other, 7 * MIB),
        ]
    };
    let mut topics = Vec::new();
    if scenario.claims.is_some() {
        topics.push((LOGS.name.to_owned(), LOGS.max_message_bytes));
        topics.extend(
            OFFLOADED_TOPICS
                .into_iter()
                .flat_map(|topic| with(topic, format!("{}{FALLBACK_SUFFIX}", topic.name))),
        );
    } else {
        let all = TOPICS.into_iter().chain(RECOMPRESSING_TOPICS);
        topics.extend(all.flat_map(|topic| with(topic, side_topic(topic.name))));
    }
    for (topic, _) in &scenario.lifetimes.topics {
        if topics.iter().all(|(name, _)| name != topic.name) {
            topics.push((topic.name.to_owned(), topic.max_message_bytes));
        }
    }
    topics.push((BACKLOG_TOPIC.to_owned(), MIB));
    topics
}

/// Returns a topic's `compression.type`, or `None` for `producer`.
pub(super) fn stored_codec(topic: &str) -> Option<Codec> {
    RECOMPRESSING_TOPICS
        .iter()
        .find(|known| known.name == topic)?
        .codec
}

pub(super) fn api_versions() -> ApiVersionsResponse {
    let keys = [
        (ApiKey::Produce, 3, 13),
        (ApiKey::Fetch, 4, 17),
        (ApiKey::ListOffsets, 1, 9),
        (ApiKey::Metadata, 0, 13),
        (ApiKey::JoinGroup, 2, 9),
        (ApiKey::ApiVersions, 0, 4),
        (ApiKey::InitProducerId, 0, 4),
        (ApiKey::DescribeConfigs, 1, 4),
        (ApiKey::ShareFetch, 1, 1),
        (ApiKey::ShareAcknowledge, 1, 1),
    ];
    let keys = keys.map(|(key, min, max)| {
        ApiVersion::default()
            .with_api_key(key as i16)
            .with_min_version(min)
            .with_max_version(max)
    });
    ApiVersionsResponse::default().with_api_keys(keys.to_vec())
}

impl Cluster {
    /// Returns a partition's leader. Partition `n` of a side topic has the same leader as partition
    /// `n + 1` of other topics, so that a diverted copy goes to a different broker than the rest of
    /// its batch.
    pub(super) fn leader(&self, topic: &str, partition: i32) -> usize {
        let leaders = self.leaders.lock();
        leaders
            [(partition as usize + usize::from(topic.ends_with(SIDE_TOPIC_SUFFIX))) % leaders.len()]
    }

    pub(super) fn leads(&self, broker: usize, (topic, index): &Partition) -> bool {
        self.leader(topic, *index as i32) == broker
    }

    /// Returns the name of the topic that a request names in either way.
    pub(super) fn topic_name(&self, name: &str, id: Uuid) -> String {
        let found = self
            .topics
            .iter()
            .find(|(known, _)| known == name || topic_id(known) == id);
        found
            .expect("a broker received a request for an unknown topic")
            .0
            .clone()
    }

    pub(super) fn view(&self) -> scripted::Cluster {
        let topics = self
            .topics
            .iter()
            .cloned()
            .map(|(name, max_message_bytes)| ScriptedTopic {
                topic: sizegate_test_support::Topic {
                    id: topic_id(&name),
                    name,
                },
                partitions: PARTITIONS as i32,
                max_message_bytes: Some(max_message_bytes as u64),
            });
        let brokers = 0..self.world.scenario.brokers;
        scripted::Cluster {
            id: Some("scripted".to_owned()),
            address: broker_address(0),
            nodes: brokers
                .map(|broker| (broker as i32, broker_address(broker)))
                .collect(),
            topics: topics.collect(),
            message_max_bytes: None,
            forbids_configs: false,
            session_lifetime_ms: None,
        }
    }

    pub(super) fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let mut response = self.view().metadata(request);
        if self
            .world
            .scenario
            .joins_at()
            .is_some_and(|at| self.world.now() < at)
        {
            response.brokers.pop();
        }
        for topic in &mut response.topics {
            if request.include_topic_authorized_operations {
                topic.topic_authorized_operations = i32::MAX;
            }
            for partition in &mut topic.partitions {
                let leader = self.leader(topic.name.as_ref().unwrap(), partition.partition_index);
                partition.leader_id = BrokerId(leader as i32);
            }
        }
        response
    }
}
