//! Tests the parsing of Fetch responses, and of the group and offset requests that consumers send,
//! in every version.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{
    FetchResponse, FetchableTopicResponse, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    BrokerId, ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, ListOffsetsRequest,
    OffsetFetchRequest, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};
use sizegate_protocol::wire::consumer::{ConsumerRequest, ConsumerRequestVisitor};
use sizegate_protocol::wire::fetch::{ResponseReader, ResponseVisitor, VERSIONS};
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::walk::{FETCH_RESPONSE, Walker};
use sizegate_test_support::client::{frame, text};
use sizegate_test_support::{Topic, batch_of_bytes};
use uuid::Uuid;

fn topic(n: u128) -> Topic {
    Topic {
        name: format!("topic-{n}"),
        id: Uuid::from_u128(n),
    }
}

fn name_of(key: TopicKey<'_>) -> String {
    match key {
        TopicKey::Name(name) => String::from_utf8(name.to_vec()).unwrap(),
        TopicKey::Id(id) => format!("topic-{}", Uuid::from_bytes(id).as_u128()),
    }
}

#[derive(Debug, Default, PartialEq)]
struct Told(Vec<String>);

impl ResponseVisitor for Told {
    fn topic(&mut self, topic: TopicKey<'_>) {
        self.0.push(format!("topic {}", name_of(topic)));
    }

    fn first(&mut self, topic: TopicKey<'_>, partition: i32, wire_bytes: u64) -> bool {
        self.0
            .push(format!("first {}-{partition} {wire_bytes}", name_of(topic)));
        true
    }

    fn batch(&mut self, wire_bytes: u64) {
        self.0.push(format!("batch {wire_bytes}"));
    }
}

/// Encodes a response and returns the bytes after its correlation id.
fn response_bytes(response: &FetchResponse, version: i16) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    let header = ResponseHeader::default().with_correlation_id(9);
    header
        .encode(&mut bytes, FetchResponse::header_version(version))
        .unwrap();
    response.encode(&mut bytes, version).unwrap();
    bytes[4..].to_vec()
}

/// The index and the records of each partition.
type Partitions = Vec<(i32, Option<Bytes>)>;

fn serves(topics: Vec<(Topic, Partitions)>) -> FetchResponse {
    let responses = topics.into_iter().map(|(topic, partitions)| {
        let partitions = partitions.into_iter().map(|(index, records)| {
            PartitionData::default()
                .with_partition_index(index)
                .with_records(records)
        });
        FetchableTopicResponse::default()
            .with_topic(TopicName(text(&topic.name)))
            .with_topic_id(topic.id)
            .with_partitions(partitions.collect())
    });
    FetchResponse::default().with_responses(responses.collect())
}

fn told_of(bytes: &[u8], version: i16, size: usize) -> Told {
    let mut response = ResponseReader::default();
    let mut told = Told::default();
    let mut walker = Walker::new(&FETCH_RESPONSE, version, bytes.len() as u64);
    for piece in bytes.chunks(size) {
        walker
            .advance(piece, &mut response.seen_by(&mut told))
            .unwrap();
    }
    assert!(walker.is_at_tail());
    told
}

#[test]
fn batches_in_a_fragmented_fetch_response_are_counted_in_every_version() {
    let batches = [100, 5_000, 70].map(|bytes| batch_of_bytes(bytes).build());
    let all = batches.concat();
    let cut = [&all[..], &batch_of_bytes(9_000).build()[..8_999]].concat();
    let old = [&[0; 8][..], &14_i32.to_be_bytes(), &[0; 4], &[1], &[0; 9]].concat();
    let topics = vec![
        (
            topic(1),
            vec![(0, Some(all.into())), (1, None), (2, Some(Bytes::new()))],
        ),
        (topic(2), vec![(5, Some(cut.into())), (6, Some(old.into()))]),
        (topic(3), vec![]),
    ];
    let endpoint = NodeEndpoint::default()
        .with_node_id(BrokerId(1))
        .with_host(text("b1"))
        .with_port(9092);
    let expected = [
        "topic topic-1",
        "first topic-1-0 100",
        "batch 100",
        "batch 5000",
        "batch 70",
        "topic topic-2",
        "first topic-2-5 100",
        "batch 100",
        "batch 5000",
        "batch 70",
        "first topic-2-6 26",
        "batch 26",
        "topic topic-3",
    ];
    for version in VERSIONS {
        let mut response = serves(topics.clone());
        if version >= 16 {
            response = response.with_node_endpoints(vec![endpoint.clone()]);
        }
        let bytes = response_bytes(&response, version);
        for size in [1, 2, 5, 16, 17, 18, 61, 1_000, bytes.len()] {
            assert_eq!(
                told_of(&bytes, version, size).0,
                expected,
                "v{version} in pieces of {size}: the truncated batch must not be counted"
            );
        }
    }
}

#[test]
fn partitions_with_an_invalid_batch_header_are_skipped() {
    for (length, magic) in [(-1_i32, 2), (13, 2), (i32::MIN, 0), (100, 3), (100, 255)] {
        let head = [&[0; 8][..], &length.to_be_bytes(), &[0; 4], &[magic]].concat();
        let junk = [head, batch_of_bytes(500).build().to_vec()].concat();
        let topics = vec![(
            topic(1),
            vec![
                (0, Some(junk.into())),
                (1, Some(batch_of_bytes(80).build())),
            ],
        )];
        let bytes = response_bytes(&serves(topics), 12);
        assert_eq!(
            told_of(&bytes, 12, 10).0,
            ["topic topic-1", "first topic-1-1 80", "batch 80"],
            "length {length}, magic {magic}"
        );
    }
}

#[derive(Debug, Default, PartialEq)]
struct Position(Vec<String>);

impl ConsumerRequestVisitor for Position {
    fn client_id(&mut self, client_id: Option<&[u8]>) {
        self.0.push(format!("client {client_id:?}"));
    }

    fn group(&mut self, group_id: &[u8]) {
        self.0
            .push(format!("group {}", String::from_utf8_lossy(group_id)));
    }

    fn joins(&mut self, has_member_id: bool) {
        self.0.push(format!("joins {has_member_id}"));
    }

    fn is_in(&mut self, member_id: &[u8], epoch: i32) {
        self.0
            .push(format!("{} in {epoch}", String::from_utf8_lossy(member_id)));
    }

    fn resets(&mut self, topic: &[u8], partition: i32) {
        self.0.push(format!(
            "resets {}-{partition}",
            String::from_utf8_lossy(topic)
        ));
    }
}

/// Asserts that parsing a request reports the `expected` events, for every version and for several
/// chunk sizes.
fn position_of<R: Request>(requests: impl Fn(i16) -> R, expected: &[&str]) {
    let versions = R::VERSIONS;
    for version in versions.min..=versions.max {
        let bytes = frame(&requests(version), version, 9, Some("checkout"));
        let client = format!("client {:?}", Some(b"checkout"));
        for size in [1, 2, 7, bytes.len()] {
            let mut seen = Position::default();
            let mut reader = ConsumerRequest::new(R::KEY, version, bytes.len()).unwrap();
            for piece in bytes.chunks(size) {
                reader.read(piece, &mut seen).unwrap();
            }
            assert_eq!(seen.0[0], client);
            assert_eq!(seen.0[1..], *expected, "{} v{version}", R::KEY);
        }
        // A corrupted request may cause an error, but never a panic.
        for at in 0..bytes.len() {
            let mut broken = bytes.clone();
            broken[at] ^= 0xff;
            let mut reader = ConsumerRequest::new(R::KEY, version, broken.len()).unwrap();
            let _ = reader.read(&broken, &mut Position::default());
        }
        let unknown = versions.max + 20;
        assert!(ConsumerRequest::new(R::KEY, unknown, bytes.len()).is_none());
    }
}

#[test]
fn group_and_offset_requests_are_parsed_in_every_version() {
    for (member_id, expected) in [("", "joins false"), ("importer-1", "joins true")] {
        let join = JoinGroupRequest::default()
            .with_group_id(GroupId(text("importers")))
            .with_member_id(text(member_id))
            .with_protocol_type(text("consumer"));
        position_of(|_| join.clone(), &["group importers", expected]);
    }
    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("importers")))
        .with_member_id(text("importer-1"))
        .with_member_epoch(7);
    let expected = ["group importers", "importer-1 in 7"];
    position_of(|_| heartbeat.clone(), &expected);
    let committed = |version: i16| {
        let request = OffsetFetchRequest::default();
        if version < 8 {
            return request.with_group_id(GroupId(text("importers")));
        }
        let groups = ["importers", "others"]
            .map(|name| OffsetFetchRequestGroup::default().with_group_id(GroupId(text(name))));
        request.with_groups(groups.to_vec())
    };
    position_of(committed, &["group importers"]);
    let list = |_| {
        // The three partitions ask for the earliest offset, the latest offset and the offset at a
        // timestamp.
        let partitions = [(0, -2), (1, -1), (2, 1_790_000_000_000)].map(|(index, timestamp)| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(timestamp)
        });
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(text("orders")))
            .with_partitions(partitions.to_vec());
        ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic])
    };
    position_of(list, &["resets orders-0", "resets orders-2"]);
}
