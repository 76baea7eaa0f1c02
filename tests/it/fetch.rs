//! What consumers are served: sizes by topic, batches above a consumer's own settings, and consumers that do not get
//! past a large one. Requests and responses pass unchanged.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{
    FetchResponse, FetchableTopicResponse, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::{BrokerId, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use sizegate::wire::fetch::{RequestReader, RequestVisitor};
use sizegate_protocol::wire::fetch::{PartitionRequest, ResponseReader, ResponseVisitor, VERSIONS};
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::walk::{FETCH_RESPONSE, Walker};
use sizegate_test_support::client::{frame, text};
use sizegate_test_support::fixtures::fetch::{ask, asks};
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

impl RequestVisitor for Told {
    fn client_id(&mut self, client_id: Option<&[u8]>) {
        self.0.push(format!("client {client_id:?}"));
    }

    fn begins(&mut self, max_bytes: i32, starts_anew: bool) {
        self.0.push(format!("{max_bytes} anew {starts_anew}"));
    }

    fn partition(&mut self, topic: TopicKey<'_>, ask: PartitionRequest) {
        self.0.push(format!("{} {ask:?}", name_of(topic)));
    }
}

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

#[test]
fn a_request_is_understood_in_every_version_in_whatever_pieces_it_comes() {
    let topics = [
        (
            topic(1),
            vec![ask(0, 17, 1_000), ask(3, i64::MAX, i32::MAX)],
        ),
        (topic(2), vec![]),
        (topic(3), vec![ask(7, 0, 1)]),
    ];
    for version in VERSIONS {
        for (epoch, starts_anew) in [(-1, true), (0, true), (5, false)] {
            if version < 7 && epoch != -1 {
                continue; // no sessions yet
            }
            let request = asks(&topics, 50_000).with_session_epoch(epoch);
            let bytes = frame(&request, version, 9, Some("checkout"));
            let mut expected = vec![
                format!("client {:?}", Some(b"checkout")),
                format!("50000 anew {starts_anew}"),
            ];
            for (topic, asks) in &topics {
                expected.extend(asks.iter().map(|ask| format!("{} {ask:?}", topic.name)));
            }
            for size in [1, 2, 3, 7, 50, bytes.len()] {
                let (mut reader, mut told) =
                    (RequestReader::new(version, bytes.len()), Told::default());
                for piece in bytes.chunks(size) {
                    reader.read(piece, &mut told).unwrap();
                }
                assert_eq!(told.0, expected, "v{version} in pieces of {size}");
            }
        }
    }
}

/// A response's body, from behind its correlation id.
fn response_bytes(response: &FetchResponse, version: i16) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    let header = ResponseHeader::default().with_correlation_id(9);
    header
        .encode(&mut bytes, FetchResponse::header_version(version))
        .unwrap();
    response.encode(&mut bytes, version).unwrap();
    bytes[4..].to_vec()
}

/// Partitions and their records.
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
    let (mut response, mut told) = (ResponseReader::default(), Told::default());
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
fn the_batches_of_a_response_are_counted_in_every_version_in_whatever_pieces_it_comes() {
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
                "v{version} in pieces of {size}: the batch that was cut is not served"
            );
        }
    }
}

#[test]
fn records_that_are_no_batches_are_passed_over() {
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
