//! Tests a three-broker cluster behind the proxy. Leader hints must point to the proxy for every
//! request type and response size. The proxy must also skip a dead bootstrap address.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, GroupId, ProduceResponse, ResponseHeader,
    ShareFetchRequest, TopicName, share_fetch_request,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use sizegate_cluster::PartitionRange;
use sizegate_test_support::client::{produce_request, text};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, SharedResource,
    Sizegate, Topic, admin, batch, batch_of_bytes, eventually, ports, unique,
};

/// Three brokers, the proxy and one topic. Each broker leads at least one of the topic's
/// partitions.
struct Trio {
    kafka: Kafka,
    sizegate: Sizegate,
    topic: Topic,
    /// The node id of each partition's leader.
    leaders: BTreeMap<i32, i32>,
}

fn trio() -> Arc<Trio> {
    static TRIO: SharedResource<Trio> = SharedResource::for_tests(6);
    TRIO.get(|| {
        let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(3));
        let sizegate = Sizegate::start(
            &kafka,
            "rules: [{name: small, topics: ['spread-*'], limits: {batch_bytes: 1000000}}]",
        );
        let topic = kafka.create_topic(&unique("spread"), 6, 1, &[("retention.ms", "-1")]);
        let metadata = admin::metadata(&mut Connection::open(sizegate.bootstrap()), &[&topic.name]);
        let leaders = metadata.topics[0]
            .partitions
            .iter()
            .map(|part| (part.partition_index, part.leader_id.0))
            .collect();
        Trio {
            kafka,
            sizegate,
            topic,
            leaders,
        }
    })
}

impl Trio {
    /// Returns the id of a broker that does not lead this partition.
    fn stranger(&self, partition: i32) -> i32 {
        self.leaders[&partition] % 3 + 1
    }

    fn led_by(&self, node_id: i32) -> i32 {
        *self
            .leaders
            .iter()
            .find(|(_, leader)| **leader == node_id)
            .unwrap()
            .0
    }

    /// Asserts that the frame does not contain any broker's real host and port.
    fn assert_names_no_broker(&self, case: &str, frame: &[u8]) {
        for address in self.kafka.bootstrap().split(',') {
            let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
            let said = [b"127.0.0.1", &i32::from(port).to_be_bytes()[..]].concat();
            let hosts = (0..frame.len())
                .filter(|at| frame[*at] == b'1' && frame[*at..].starts_with(b"127.0.0.1"));
            for at in hosts {
                assert!(!frame[at..].starts_with(&said), "{case} reveals {address}");
            }
        }
    }
}

fn assert_endpoint(trio: &Trio, case: &str, leader: i32, host: &str, port: i32) {
    assert_eq!(
        format!("{host}:{port}"),
        trio.sizegate.node(leader),
        "{case}"
    );
}

#[test]
fn produce_leader_hints_point_to_the_proxy_with_or_without_a_refusal() {
    let trio = trio();
    for version in 3..=13 {
        for refused in [false, true] {
            let case = format!("v{version}, with a refusal: {refused}");
            let wrong = 0;
            let own = trio.led_by(trio.stranger(0));
            let mut parts = vec![Part::at(&trio.topic, wrong, batch_of_bytes(200).build())];
            if refused {
                parts.push(Part::at(
                    &trio.topic,
                    own,
                    batch_of_bytes(1_000_001).build(),
                ));
            }
            let mut connection = Connection::open(trio.sizegate.node(trio.stranger(wrong)));
            let response: ProduceResponse =
                connection.ask(&produce_request(None, -1, &parts), version);
            let responses = sizegate_test_support::client::responses(&response, version);
            let codes: BTreeMap<i32, i16> = responses
                .iter()
                .map(|response| (response.partition, response.code))
                .collect();
            assert_eq!(codes.get(&wrong), Some(&6), "{case}");
            assert_eq!(codes.get(&own).copied(), refused.then_some(10), "{case}");
            if version >= 10 {
                let endpoint = &response.node_endpoints[0];
                assert_eq!(endpoint.node_id.0, trio.leaders[&wrong], "{case}");
                assert_endpoint(
                    &trio,
                    &case,
                    trio.leaders[&wrong],
                    &endpoint.host,
                    endpoint.port,
                );
            }
        }
    }
}

fn fetch(topic: &Topic, partitions: &[i32]) -> FetchRequest {
    let part = |partition: &i32| {
        FetchPartition::default()
            .with_partition(*partition)
            .with_current_leader_epoch(-1)
            .with_partition_max_bytes(i32::MAX)
    };
    let entry = FetchTopic::default()
        .with_topic(TopicName(text(&topic.name)))
        .with_topic_id(topic.id)
        .with_partitions(partitions.iter().map(part).collect());
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_bytes(i32::MAX)
        .with_session_epoch(-1)
        .with_topics(vec![entry])
}

fn decode(frame: Vec<u8>, version: i16) -> FetchResponse {
    let mut body = Bytes::from(frame);
    ResponseHeader::decode(&mut body, FetchResponse::header_version(version)).unwrap();
    FetchResponse::decode(&mut body, version).unwrap()
}

#[test]
fn fetch_leader_hints_point_to_the_proxy_at_any_response_size() {
    let trio = trio();
    let wrong = 1;
    let node_id = trio.stranger(wrong);
    let own = trio.led_by(node_id);
    // The cases range from a response that fits in one read to one that the proxy streams over many
    // reads.
    for (stored, batches) in [(0, 0), (300, 1), (400_000, 1), (400_000, 8)] {
        for _ in 0..batches {
            let records = batch([Record::random(stored, 1)]).build();
            let mut connection = Connection::open(trio.sizegate.node(node_id));
            assert_eq!(
                connection.produce(8, -1, &[Part::at(&trio.topic, own, records)])[0].code,
                0
            );
        }
        let versions = if stored > 1_000 {
            vec![12, 16, 18]
        } else {
            (4..=18).collect()
        };
        for version in versions {
            let case = format!("v{version} with {batches} more batches of {stored} bytes");
            let mut connection = Connection::open(trio.sizegate.node(node_id));
            let request = fetch(&trio.topic, &[own, wrong]);
            let mut direct = Connection::open(trio.kafka.node(node_id));
            let mut directly = || {
                direct.send(&request, version);
                direct.receive::<FetchResponse>(version).1
            };
            // Fetch directly from the broker before and after fetching through the proxy. Retry if
            // the two direct responses differ, because another test has then written to the topic.
            let (response, original) = eventually(
                HANG_TIMEOUT,
                "no concurrent write changes the response",
                || {
                    let before = directly();
                    connection.send(&request, version);
                    let frame = connection.read_frame().unwrap();
                    trio.assert_names_no_broker(&case, &frame);
                    let original = directly();
                    let is_stable = before.responses == original.responses;
                    is_stable.then(|| (decode(frame, version), original))
                },
            );
            let part = |index: i32| {
                response.responses[0]
                    .partitions
                    .iter()
                    .find(|part| part.partition_index == index)
                    .unwrap()
            };
            assert_eq!(part(wrong).error_code, 6, "{case}");
            assert_eq!(part(own).error_code, 0, "{case}");
            assert!(
                original.responses == response.responses,
                "{case}: the fetched data differs"
            );
            assert_eq!(
                original.node_endpoints.len(),
                usize::from(version >= 16),
                "{case}: the broker should send a leader hint from v16"
            );
            for endpoint in &response.node_endpoints {
                assert_eq!(endpoint.node_id.0, trio.leaders[&wrong], "{case}");
                assert_endpoint(
                    &trio,
                    &case,
                    trio.leaders[&wrong],
                    &endpoint.host,
                    endpoint.port,
                );
            }
            assert!(
                response.node_endpoints.len() == original.node_endpoints.len() || batches > 0,
                "{case}: the leader hint was dropped"
            );
            // The connection is still usable: the next request gets its own response,
            // `MESSAGE_TOO_LARGE (10)`.
            assert_eq!(
                connection.produce(
                    8,
                    -1,
                    &[Part::at(
                        &trio.topic,
                        trio.led_by(node_id),
                        batch_of_bytes(1_000_001).build()
                    )]
                )[0]
                .code,
                10
            );
        }
    }
}

#[test]
fn a_share_fetch_to_a_non_leader_reveals_no_broker_address() {
    let trio = trio();
    let wrong = 2;
    let part = share_fetch_request::FetchPartition::default()
        .with_partition_index(wrong)
        .with_partition_max_bytes(10_000);
    let entry = share_fetch_request::FetchTopic::default()
        .with_topic_id(trio.topic.id)
        .with_partitions(vec![part]);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(GroupId(text(&unique("share")))))
        .with_member_id(Some(text("AAAAAAAAAAAAAAAAAAAAAQ")))
        .with_share_session_epoch(0)
        .with_max_bytes(10_000)
        .with_topics(vec![entry]);
    let [direct, proxied] = [
        trio.kafka.node(trio.stranger(wrong)),
        trio.sizegate.node(trio.stranger(wrong)),
    ]
    .map(|address| {
        let mut connection = Connection::open(address);
        connection.send(&request, 1);
        connection.read_frame().unwrap()
    });
    assert_eq!(direct.len(), proxied.len());
    trio.assert_names_no_broker("ShareFetch", &proxied);
}

#[test]
fn discovery_responses_list_each_broker_at_its_proxy_address() {
    use kafka_protocol::messages::{
        DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest,
    };
    let trio = trio();
    let expected: BTreeMap<i32, String> = (1..=3).map(|id| (id, trio.sizegate.node(id))).collect();
    // Every listener must report the same addresses.
    for address in [
        trio.sizegate.bootstrap(),
        trio.sizegate.node(1),
        trio.sizegate.node(2),
        trio.sizegate.node(3),
    ] {
        let mut connection = Connection::open(address.as_str());
        // Skip version 0, in which an empty list rather than null requests all topics.
        for version in 1..=13 {
            let brokers = connection
                .ask(&MetadataRequest::default().with_topics(None), version)
                .brokers;
            let told: BTreeMap<i32, String> = brokers
                .iter()
                .map(|broker| (broker.node_id.0, format!("{}:{}", broker.host, broker.port)))
                .collect();
            assert_eq!(told, expected, "Metadata v{version} at {address}");
        }
        for version in 0..=2 {
            let brokers = connection
                .ask(
                    &DescribeClusterRequest::default().with_endpoint_type(1),
                    version,
                )
                .brokers;
            let told: BTreeMap<i32, String> = brokers
                .iter()
                .map(|broker| {
                    (
                        broker.broker_id.0,
                        format!("{}:{}", broker.host, broker.port),
                    )
                })
                .collect();
            assert_eq!(told, expected, "DescribeCluster v{version} at {address}");
        }
        for version in 4..=6 {
            let keys = (0..8).map(|n| text(&format!("group {n}"))).collect();
            let response = connection.ask(
                &FindCoordinatorRequest::default().with_coordinator_keys(keys),
                version,
            );
            for found in response
                .coordinators
                .iter()
                .filter(|found| found.error_code == 0)
            {
                assert_eq!(
                    format!("{}:{}", found.host, found.port),
                    trio.sizegate.node(found.node_id.0),
                    "v{version}"
                );
            }
        }
    }
}

#[test]
fn a_dead_bootstrap_address_is_skipped() {
    let trio = trio();
    let dead = format!("127.0.0.1:{}", ports::free_ports(1));
    let sizegate = Sizegate::builder(&format!("{dead},{}", trio.kafka.node(2))).start();
    for version in [8, 13] {
        let mut connection = Connection::open(sizegate.bootstrap());
        let own = trio.led_by(2);
        assert_eq!(
            connection.produce(
                version,
                -1,
                &[Part::at(&trio.topic, own, batch_of_bytes(200).build())]
            )[0]
            .code,
            0
        );
    }
}

/// The partition is reassigned to another broker in the middle of the read.
#[test]
fn reading_stored_batches_follows_the_leader() {
    let trio = trio();
    let topic = trio.kafka.create_topic(&unique("moved"), 1, 1, &[]);
    let bootstrap = trio.kafka.bootstrap();
    let old = admin::leader(&bootstrap, &topic.name, 0);
    for at in 0..6 {
        let sent = [Part::new(
            &topic,
            batch([Record::random(5_000, at)]).build(),
        )];
        let response = Connection::open(old.as_str()).produce(9, -1, &sent);
        assert_eq!(response[0].code, 0, "{:?}", response[0].text);
    }
    let running = crate::external::control_plane::Running::start(&bootstrap, &[]);
    crate::control_plane::runtime().block_on(async {
        let reader = running.cluster.reader(&topic.name).await;
        let mut reader = reader.unwrap().fetch_bytes(1);
        let mut batches = reader.batches([PartitionRange::new(0, 0..6)]);
        let mut read = Vec::new();
        while let Some(batch) = batches.next().await.unwrap() {
            read.push(batch.base_offset);
            if read.len() == 2 {
                let ids = trio.kafka.node_ids();
                let other = ids.iter().find(|id| trio.kafka.node(**id) != old);
                admin::move_partition(&bootstrap, &topic.name, 0, *other.unwrap());
                assert_ne!(admin::leader(&bootstrap, &topic.name, 0), old);
            }
        }
        assert_eq!(read, [0, 1, 2, 3, 4, 5]);
    });
}

/// A partition moves after it was partly read ahead, and another one before that.
#[test]
fn reading_ahead_from_several_leaders_misses_nothing_when_partitions_move() {
    let trio = trio();
    let topic = trio.kafka.create_topic(&unique("ahead"), 6, 1, &[]);
    let bootstrap = trio.kafka.bootstrap();
    let expected =
        Vec::from_iter((0..6).flat_map(|partition| (0..4).map(move |offset| (partition, offset))));
    for (partition, _) in &expected {
        let sent = [Part::at(
            &topic,
            *partition,
            batch([Record::filled(5_000)]).build(),
        )];
        let leader = admin::leader(&bootstrap, &topic.name, *partition);
        assert_eq!(
            Connection::open(leader.as_str()).produce(9, -1, &sent)[0].code,
            0
        );
    }
    let move_away = |partition| {
        let old = admin::leader(&bootstrap, &topic.name, partition);
        let ids = trio.kafka.node_ids();
        let other = ids.iter().find(|id| trio.kafka.node(**id) != old);
        admin::move_partition(&bootstrap, &topic.name, partition, *other.unwrap());
    };
    let cluster = crate::control_plane::unpolled(&bootstrap, &[]);
    crate::control_plane::runtime().block_on(async {
        let mut reader = cluster
            .reader(&topic.name)
            .await
            .unwrap()
            .fetch_bytes(12_000);
        let ranges = reader.ranges(&reader.partitions()).await.unwrap();
        move_away(4);
        let mut batches = reader.batches(ranges);
        let mut read = Vec::new();
        while let Some(batch) = batches.next().await.unwrap() {
            read.push((batch.partition, batch.base_offset));
            if read.len() == 1 {
                move_away(2);
            }
        }
        assert_eq!(read, expected);
    });
}
