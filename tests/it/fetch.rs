//! Tests the streaming Fetch request reader that the root library keeps for compatibility.

use sizegate::wire::fetch::{RequestReader, RequestVisitor};
use sizegate_protocol::wire::fetch::{PartitionRequest, VERSIONS};
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_test_support::Topic;
use sizegate_test_support::client::frame;
use sizegate_test_support::fixtures::fetch::{fetch_request, partition_request};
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

#[test]
fn a_fragmented_fetch_request_is_parsed_in_every_version() {
    let topics = [
        (
            topic(1),
            vec![
                partition_request(0, 17, 1_000),
                partition_request(3, i64::MAX, i32::MAX),
            ],
        ),
        (topic(2), vec![]),
        (topic(3), vec![partition_request(7, 0, 1)]),
    ];
    for version in VERSIONS {
        for (epoch, starts_anew) in [(-1, true), (0, true), (5, false)] {
            if version < 7 && epoch != -1 {
                continue; // Fetch sessions require v7 or later.
            }
            let request = fetch_request(&topics, 50_000).with_session_epoch(epoch);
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
