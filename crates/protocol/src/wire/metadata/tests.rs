//! Tests `MetadataReader` on responses that `kafka-protocol` encodes.

use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataResponse, TopicName};
use kafka_protocol::protocol::{Encodable as _, StrBytes};

use super::*;

fn topic(name: &str, partitions: usize, replicas: usize) -> MetadataResponseTopic {
    let partition = MetadataResponsePartition::default()
        .with_replica_nodes(vec![BrokerId(-1); replicas])
        .with_isr_nodes(vec![BrokerId(2)])
        .with_offline_replicas(vec![BrokerId(3); 2])
        .with_unknown_tagged_field(7, vec![0xff; 3].into());
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(name.to_owned()))))
        .with_topic_id(format!("{:032x}", name.len()).parse().unwrap())
        .with_is_internal(name.starts_with("__"))
        .with_partitions(vec![partition; partitions])
        .with_unknown_tagged_field(1, vec![0xff; 200].into())
}

/// Encodes a response, and returns the bytes after its empty broker list.
fn encode(topics: &[MetadataResponseTopic], version: i16) -> Vec<u8> {
    let mut bytes = Vec::new();
    let response = MetadataResponse::default()
        .with_cluster_id(Some(StrBytes::from_static_str("east")))
        .with_topics(topics.to_vec());
    response.encode(&mut bytes, version).unwrap();
    bytes.split_off(match version {
        ..3 => 4,
        3..9 => 8,
        _ => 5,
    })
}

fn read(bytes: &[u8], version: i16, chunk_bytes: usize) -> Result<Vec<String>, Malformed> {
    let mut reader = MetadataReader::new(version, bytes.len());
    let mut entries = Vec::new();
    for chunk in bytes.chunks(chunk_bytes) {
        reader.read(chunk, &mut |entry| entries.push(format!("{entry:?}")))?;
        assert!(reader.partial.len() <= MAX_ITEM_BYTES);
    }
    assert!(reader.is_finished());
    Ok(entries)
}

#[test]
fn every_version_gives_the_same_topics_wherever_its_chunks_end() {
    let topics = [
        topic("orders", 3, 3),
        topic(&"x".repeat(i16::MAX as usize), 0, 0).with_error_code(17),
        topic("__consumer_offsets", 2000, 1),
        topic("empty", 0, 0),
        topic("replicated", 2, 130),
        topic("last", 1, 1),
    ];
    for version in 0..=13 {
        let valid = topics.iter().filter(|topic| topic.error_code == 0);
        let entries = valid.map(|topic| MetadataEntry::Topic {
            name: topic.name.as_ref().unwrap().as_bytes(),
            id: if version >= 10 {
                topic.topic_id.into_bytes()
            } else {
                [0; 16]
            },
            is_internal: version >= 1 && topic.is_internal,
            partitions: topic.partitions.len(),
        });
        let cluster = (version >= 2).then_some(MetadataEntry::ClusterId(b"east"));
        let expected: Vec<_> = cluster
            .into_iter()
            .chain(entries)
            .map(|entry| format!("{entry:?}"))
            .collect();
        let bytes = encode(&topics, version);
        for chunk_bytes in [1, 7, 61, 4096, 40_000, usize::MAX] {
            assert_eq!(
                read(&bytes, version, chunk_bytes).unwrap(),
                expected,
                "v{version} in chunks of {chunk_bytes}"
            );
        }
    }
}

#[test]
fn an_oversized_partition_is_not_buffered() {
    let bytes = encode(&[topic("a", 1, MAX_ITEM_BYTES), topic("b", 1, 1)], 12);
    for chunk_bytes in [100, 2 * MAX_ITEM_BYTES] {
        assert_eq!(
            read(&bytes, 12, chunk_bytes).unwrap_err().reason,
            MalformedReason::TooLong
        );
    }
}

#[test]
fn a_partition_count_beyond_the_response_is_rejected() {
    let bytes = encode(&[topic("a", 1000, 1)], 12);
    let error = Malformed::new("partitions", MalformedReason::ImpossibleCount);
    assert_eq!(read(&bytes[..100], 12, 10), Err(error));
}
