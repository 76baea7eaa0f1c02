//! Sends admin and read requests: manages topics and their configuration, and reads offsets and
//! stored batches.
//!
//! A broker acknowledges a change before it applies it. These functions return only once the
//! addressed broker has applied theirs.

use bytes::Bytes;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::describe_client_quotas_request::{
    ComponentData, DescribeClientQuotasRequest,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use kafka_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use kafka_protocol::messages::metadata_response::MetadataResponse;
use kafka_protocol::messages::{
    BrokerId, DescribeConfigsRequest, InitProducerIdRequest, TopicName,
};

use super::client::{Connection, Topic, text};
use super::{HANG_TIMEOUT, eventually, unique};

/// The codes of `ConfigResource.Type`.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The special replica ids of `ListOffsetsRequest`.
const CONSUMER: BrokerId = BrokerId(-1);
const DEBUGGING_REPLICA: BrokerId = BrokerId(-2);
/// The timestamps with which ListOffsets asks for the end, and for the first local offset.
const LATEST: i64 = -1;
const EARLIEST_LOCAL: i64 = -4;

/// Returns the cluster's metadata, limited to these topics.
pub fn metadata(connection: &mut Connection, topics: &[&str]) -> MetadataResponse {
    let topics = topics
        .iter()
        .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(text(name)))));
    connection.ask(
        &MetadataRequest::default().with_topics(Some(topics.collect())),
        12,
    )
}

/// Creates a topic, and waits until every broker lists it and every partition's leader accepts
/// requests. The wait is needed because, right after CreateTopics, a broker may not know the topic
/// yet or may return `NOT_LEADER_OR_FOLLOWER (6)`.
pub fn create_topic(
    address: &str,
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(&str, &str)],
) -> Topic {
    let mut connection = Connection::open(address);
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    let response = connection.ask(&request, 7);
    let created = &response.topics[0];
    assert_eq!(
        created.error_code, 0,
        "CreateTopics {name}: {:?}",
        created.error_message
    );
    let topic = Topic {
        name: name.to_string(),
        id: created.topic_id,
    };
    for broker in metadata(&mut connection, &[]).brokers {
        let broker = format!("{}:{}", broker.host, broker.port);
        eventually(HANG_TIMEOUT, &format!("{broker} knows {name}"), || {
            // Skip an unreachable broker, because Metadata may still list one that was just killed.
            let Ok(mut connection) = Connection::try_open(broker.as_str()) else {
                return Some(());
            };
            let found = metadata(&mut connection, &[name]).topics;
            let is_known = found.iter().any(|found| {
                let led = found.partitions.iter().filter(|part| part.error_code == 0);
                found.topic_id == topic.id && led.count() == partitions as usize
            });
            is_known.then_some(())
        });
    }
    for partition in 0..partitions {
        latest_offset(address, name, partition);
    }
    topic
}

/// Returns the address of a partition's leader. `address` is a comma-separated bootstrap list.
pub fn leader(address: &str, topic: &str, partition: i32) -> String {
    eventually(
        HANG_TIMEOUT,
        &format!("a leader of {topic}-{partition}"),
        || {
            let mut connection = open_any(address)?;
            let metadata = metadata(&mut connection, &[topic]);
            let parts = &metadata.topics.first()?.partitions;
            let part = parts
                .iter()
                .find(|part| part.partition_index == partition && part.error_code == 0)?;
            let broker = metadata
                .brokers
                .iter()
                .find(|broker| broker.node_id == part.leader_id)?;
            Some(format!("{}:{}", broker.host, broker.port))
        },
    )
}

/// Connects to the first reachable address in a bootstrap list.
fn open_any(bootstrap: &str) -> Option<Connection> {
    bootstrap
        .split(',')
        .find_map(|address| Connection::try_open(address).ok())
}

/// Returns the offset that the partition's next record will get.
pub fn latest_offset(address: &str, topic: &str, partition: i32) -> i64 {
    list_offset(address, topic, partition, CONSUMER, LATEST)
}

/// Returns the end of the leader's log, which includes the records that the followers lack.
pub fn log_end_offset(address: &str, topic: &str, partition: i32) -> i64 {
    list_offset(address, topic, partition, DEBUGGING_REPLICA, LATEST)
}

/// Returns the first offset that is on the leader's disk. Earlier ones are in tiered storage.
pub fn local_start_offset(address: &str, topic: &str, partition: i32) -> i64 {
    list_offset(address, topic, partition, CONSUMER, EARLIEST_LOCAL)
}

fn list_offset(
    address: &str,
    topic: &str,
    partition: i32,
    replica_id: BrokerId,
    timestamp: i64,
) -> i64 {
    eventually(
        HANG_TIMEOUT,
        &format!("an offset of {topic}-{partition}"),
        || {
            let leader = leader(address, topic, partition);
            let part = ListOffsetsPartition::default()
                .with_partition_index(partition)
                .with_timestamp(timestamp);
            let entry = ListOffsetsTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(vec![part]);
            let request = ListOffsetsRequest::default()
                .with_replica_id(replica_id)
                .with_topics(vec![entry]);
            // Retry if the connection fails, because Metadata may name a leader that was just
            // killed.
            let version = if timestamp == EARLIEST_LOCAL { 8 } else { 7 };
            let mut connection = Connection::try_open(leader.as_str()).ok()?;
            let response = connection.ask(&request, version);
            let part = &response.topics[0].partitions[0];
            (part.error_code == 0).then_some(part.offset)
        },
    )
}

/// Fetches a partition's batches from offset 0.
pub fn fetch_stored(address: &str, topic: &str, partition: i32, max_bytes: i32) -> Bytes {
    let part = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(0)
        .with_partition_max_bytes(max_bytes);
    let entry = FetchTopic::default()
        .with_topic(TopicName(text(topic)))
        .with_partitions(vec![part]);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(max_bytes)
        .with_topics(vec![entry]);
    let response = Connection::open(leader(address, topic, partition).as_str()).ask(&request, 12);
    let part = &response.responses[0].partitions[0];
    assert_eq!(part.error_code, 0, "Fetch {topic}-{partition}");
    part.records.clone().unwrap_or_default()
}

/// Sets (`Some`) or unsets (`None`) keys of a topic's configuration.
pub fn alter_topic_config(address: &str, topic: &str, changes: &[(&str, Option<&str>)]) {
    alter_config(address, TOPIC, topic, changes);
}

/// Returns the value of a topic's config, and whether the topic overrides it.
pub fn topic_config(address: &str, topic: &str, key: &str) -> (String, bool) {
    /// The code of `ConfigSource.TOPIC_CONFIG`.
    const DYNAMIC_TOPIC_CONFIG: i8 = 1;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(topic))
        .with_configuration_keys(Some(vec![text(key)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = Connection::open(address).ask(&request, 4);
    let config = &response.results[0].configs[0];
    let value = config.value.as_deref().unwrap_or_default().to_owned();
    (value, config.config_source == DYNAMIC_TOPIC_CONFIG)
}

/// Sets or unsets keys of a broker's dynamic configuration. An empty `id` selects the cluster-wide
/// default.
pub fn alter_broker_config(address: &str, id: &str, changes: &[(&str, Option<&str>)]) {
    alter_config(address, BROKER, id, changes);
}

fn alter_config(address: &str, kind: i8, name: &str, changes: &[(&str, Option<&str>)]) {
    let configs = changes.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(if value.is_some() { 0 } else { 1 })
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = Connection::open(address).ask(&request, 1);
    let result = &response.responses[0];
    assert_eq!(
        result.error_code, 0,
        "IncrementalAlterConfigs {name}: {:?}",
        result.error_message
    );
    wait_for_changes(address);
}

/// Increases a topic's partition count to `count`.
pub fn create_partitions(address: &str, topic: &str, count: i32) {
    request_partitions(address, topic, count);
    wait_for_changes(address);
}

/// Adds partitions like [`create_partitions`] without waiting, for a test of the time before the
/// brokers know them.
pub fn request_partitions(address: &str, topic: &str, count: i32) {
    let entry = CreatePartitionsTopic::default()
        .with_name(TopicName(text(topic)))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![entry])
        .with_timeout_ms(30_000);
    let response = Connection::open(address).ask(&request, 3);
    let result = &response.results[0];
    assert_eq!(
        result.error_code, 0,
        "CreatePartitions {topic}: {:?}",
        result.error_message
    );
}

/// Moves a single-replica partition to broker `to`, and waits until that broker is its leader.
pub fn move_partition(address: &str, topic: &str, partition: i32, to: i32) {
    assign_replicas(address, topic, partition, &[to]);
}

/// Gives a partition these replicas, and waits until all are in sync and the first is the leader.
pub fn assign_replicas(address: &str, topic: &str, partition: i32, replicas: &[i32]) {
    let replicas = Vec::from_iter(replicas.iter().copied().map(BrokerId));
    let part = ReassignablePartition::default()
        .with_partition_index(partition)
        .with_replicas(Some(replicas.clone()));
    let entry = ReassignableTopic::default()
        .with_name(TopicName(text(topic)))
        .with_partitions(vec![part]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![entry])
        .with_timeout_ms(60_000);
    let response = open_any(address).expect("a broker").ask(&request, 0);
    assert_eq!(response.error_code, 0, "{response:?}");
    assert_eq!(
        response.responses[0].partitions[0].error_code, 0,
        "{response:?}"
    );
    let entry = TopicPartitions::default()
        .with_topic(TopicName(text(topic)))
        .with_partitions(vec![partition]);
    let preferred_election =
        ElectLeadersRequest::default().with_topic_partitions(Some(vec![entry]));
    eventually(
        HANG_TIMEOUT,
        &format!("{:?} leads {topic}-{partition}", replicas[0]),
        || {
            let mut connection = open_any(address)?;
            let metadata = metadata(&mut connection, &[topic]);
            let parts = &metadata.topics.first()?.partitions;
            let part = parts
                .iter()
                .find(|part| part.partition_index == partition)?;
            let is_in_sync = replicas.iter().all(|id| part.isr_nodes.contains(id));
            if is_in_sync && part.leader_id != replicas[0] {
                connection.ask(&preferred_election, 2);
            }
            (is_in_sync && part.leader_id == replicas[0]).then_some(())
        },
    );
}

/// An ACL on one topic, or on all topics if `topic` is `*`. `operation` is an `AclOperation` code.
#[derive(Debug, Clone, Copy)]
pub struct TopicAcl<'a> {
    pub principal: &'a str,
    pub topic: &'a str,
    pub operation: i8,
    pub allows: bool,
}

impl TopicAcl<'_> {
    const LITERAL: i8 = 3;

    /// Adds the ACL to the cluster.
    pub fn create(self, address: &str) {
        super::acl::create(address, &self.creation());
    }

    /// Removes the ACL from the cluster.
    pub fn delete(self, address: &str) {
        super::acl::delete(address, &self.creation());
    }

    fn creation(self) -> AclCreation {
        AclCreation::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(self.topic))
            .with_resource_pattern_type(Self::LITERAL)
            .with_principal(text(self.principal))
            .with_host(text("*"))
            .with_operation(self.operation)
            .with_permission_type(if self.allows { 3 } else { 2 })
    }
}

pub fn delete_topic(address: &str, topic: &str) {
    let state = DeleteTopicState::default().with_name(Some(TopicName(text(topic))));
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![state])
        .with_timeout_ms(30_000);
    let response = Connection::open(address).ask(&request, 6);
    assert_eq!(
        response.responses[0].error_code, 0,
        "DeleteTopics {topic}: {:?}",
        response.responses[0].error_message
    );
    wait_for_changes(address);
}

/// Deletes these topics, ignoring any that no longer exist. Does not wait for the broker.
pub fn delete_if_exists(address: &str, topics: &[Topic]) {
    let by_id = |topic: &Topic| {
        DeleteTopicState::default()
            .with_name(None)
            .with_topic_id(topic.id)
    };
    let request = DeleteTopicsRequest::default()
        .with_topics(topics.iter().map(by_id).collect())
        .with_timeout_ms(30_000);
    Connection::open(address).ask(&request, 6);
}

/// Returns a producer id and epoch for an idempotent producer without transactions.
pub fn init_producer_id(address: &str) -> (i64, i16) {
    eventually(HANG_TIMEOUT, "a producer id", || {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000);
        let response = Connection::open(address).ask(&request, 4);
        (response.error_code == 0).then_some((response.producer_id.0, response.producer_epoch))
    })
}

/// Deletes the records of partition 0 below an offset.
pub fn delete_records(address: &str, topic: &str, below: i64) {
    let part = DeleteRecordsPartition::default()
        .with_partition_index(0)
        .with_offset(below);
    let entry = DeleteRecordsTopic::default()
        .with_name(TopicName(text(topic)))
        .with_partitions(vec![part]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![entry])
        .with_timeout_ms(60_000);
    let to = leader(address, topic, 0);
    let response = Connection::open(to.as_str()).ask(&request, 2);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Sets a quota, such as `producer_byte_rate`, for a client id.
pub fn set_quota(address: &str, client_id: &str, key: &str, bytes_per_second: f64) {
    request_quota(address, client_id, key, bytes_per_second);
    wait_for_changes(address);
}

/// Waits until each broker in a bootstrap list has applied every change that the controller has
/// acknowledged.
///
/// A broker applies the changes in order, so this function makes one more and waits for that: a
/// quota for an unused client id. It does so twice, because a broker reports a group of changes
/// before its logs, listeners and authorizer have seen them.
pub fn wait_for_changes(bootstrap: &str) {
    let brokers = Vec::from_iter(bootstrap.split(','));
    for client_id in ["marker"; 2].map(unique) {
        request_quota(brokers[0], &client_id, "controller_mutation_rate", 1.0);
        let marker = ComponentData::default()
            .with_entity_type(text("client-id"))
            .with_match(Some(text(&client_id)));
        let request = DescribeClientQuotasRequest::default().with_components(vec![marker]);
        for broker in &brokers {
            let mut connection = Connection::open(broker);
            eventually(
                HANG_TIMEOUT,
                &format!("{broker} applies the changes"),
                || connection.ask(&request, 1).entries?.pop(),
            );
        }
    }
}

fn request_quota(address: &str, client_id: &str, key: &str, value: f64) {
    use kafka_protocol::messages::alter_client_quotas_request::{
        AlterClientQuotasRequest, EntityData, EntryData, OpData,
    };

    let entity = EntityData::default()
        .with_entity_type(text("client-id"))
        .with_entity_name(Some(text(client_id)));
    let rate = OpData::default().with_key(text(key)).with_value(value);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![rate]);
    let response = Connection::open(address).ask(
        &AlterClientQuotasRequest::default().with_entries(vec![entry]),
        1,
    );
    assert_eq!(response.entries[0].error_code, 0);
}
