//! Tests that the responses to requests other than Produce are identical to the broker's, except
//! for addresses.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Message, Request};
use memchr::memmem;
use sizegate_protocol::wire::api;
use sizegate_test_support::client::{Part, frame, text};
use sizegate_test_support::{Connection, batch_of_bytes};

use super::raw::any_frame;
use super::ways::{End, Heard, RESPONSE_TIMEOUT, SILENCE, Ways, talk, ways};

/// The maximum number of attempts at a comparison. An attempt is repeated if another test changes
/// the cluster during it.
const ATTEMPTS: usize = 40;

/// The API keys of StreamsGroupHeartbeat, StreamsGroupDescribe and two newer requests.
/// `kafka-protocol` cannot encode them, so they are compared only with invalid bodies.
const UNKNOWN_TO_US: [i16; 4] = [88, 89, 93, 94];

/// A request type that `kafka-protocol` can encode, with every field at its default.
struct Minimal {
    api_key: i16,
    newest: i16,
    oldest: i16,
    /// A function that encodes the request in a version from `oldest` to `newest`.
    frame: fn(i16) -> Vec<u8>,
}

macro_rules! minimal {
    ($($request:ident),+ $(,)?) => {
        [$(Minimal {
            api_key: $request::KEY,
            oldest: $request::VERSIONS.min,
            newest: $request::VERSIONS.max,
            frame: |version| frame(&$request::default(), version, 7, Some("raw")),
        }),+]
    };
}

fn minimal_requests() -> impl IntoIterator<Item = Minimal> {
    minimal![
        AddOffsetsToTxnRequest,
        AddPartitionsToTxnRequest,
        AddRaftVoterRequest,
        AlterClientQuotasRequest,
        AlterConfigsRequest,
        AlterPartitionReassignmentsRequest,
        AlterReplicaLogDirsRequest,
        AlterShareGroupOffsetsRequest,
        AlterUserScramCredentialsRequest,
        ConsumerGroupDescribeRequest,
        ConsumerGroupHeartbeatRequest,
        CreateAclsRequest,
        CreateDelegationTokenRequest,
        CreatePartitionsRequest,
        CreateTopicsRequest,
        DeleteAclsRequest,
        DeleteGroupsRequest,
        DeleteRecordsRequest,
        DeleteShareGroupOffsetsRequest,
        DeleteShareGroupStateRequest,
        DeleteTopicsRequest,
        DescribeAclsRequest,
        DescribeClientQuotasRequest,
        DescribeClusterRequest,
        DescribeConfigsRequest,
        DescribeDelegationTokenRequest,
        DescribeGroupsRequest,
        DescribeLogDirsRequest,
        DescribeProducersRequest,
        DescribeQuorumRequest,
        DescribeShareGroupOffsetsRequest,
        DescribeTopicPartitionsRequest,
        DescribeTransactionsRequest,
        DescribeUserScramCredentialsRequest,
        ElectLeadersRequest,
        EndTxnRequest,
        ExpireDelegationTokenRequest,
        FetchRequest,
        FindCoordinatorRequest,
        GetTelemetrySubscriptionsRequest,
        HeartbeatRequest,
        IncrementalAlterConfigsRequest,
        InitProducerIdRequest,
        InitializeShareGroupStateRequest,
        JoinGroupRequest,
        LeaveGroupRequest,
        ListConfigResourcesRequest,
        ListGroupsRequest,
        ListOffsetsRequest,
        ListPartitionReassignmentsRequest,
        ListTransactionsRequest,
        MetadataRequest,
        OffsetCommitRequest,
        OffsetDeleteRequest,
        OffsetFetchRequest,
        OffsetForLeaderEpochRequest,
        ProduceRequest,
        PushTelemetryRequest,
        ReadShareGroupStateRequest,
        ReadShareGroupStateSummaryRequest,
        RemoveRaftVoterRequest,
        RenewDelegationTokenRequest,
        SaslAuthenticateRequest,
        SaslHandshakeRequest,
        ShareAcknowledgeRequest,
        ShareFetchRequest,
        ShareGroupDescribeRequest,
        ShareGroupHeartbeatRequest,
        SyncGroupRequest,
        TxnOffsetCommitRequest,
        UnregisterBrokerRequest,
        UpdateFeaturesRequest,
        WriteShareGroupStateRequest,
        WriteTxnMarkersRequest,
    ]
}

pub fn every_other_request_in_every_version_with_a_minimal_body(version: &str) {
    let ways = ways(version);
    for (api_key, oldest, newest) in advertised(ways) {
        if api_key == api::API_VERSIONS {
            continue;
        }
        let minimal = minimal_requests()
            .into_iter()
            .find(|minimal| minimal.api_key == api_key);
        let Some(minimal) = minimal else {
            assert!(
                UNKNOWN_TO_US.contains(&api_key),
                "no minimal body for key {api_key}: add its request"
            );
            continue;
        };
        for api_version in oldest..=newest {
            // If `kafka-protocol` does not know this version, use the body of the nearest one. The
            // response may then be an error.
            let mut frame = (minimal.frame)(api_version.clamp(minimal.oldest, minimal.newest));
            frame[6..8].copy_from_slice(&api_version.to_be_bytes());
            compare(
                ways,
                &format!("key {api_key} v{api_version}"),
                api_key,
                &frame,
            );
        }
    }
}

pub fn every_request_in_every_version_without_a_body(version: &str) {
    let ways = ways(version);
    for (api_key, oldest, newest) in advertised(ways) {
        for api_version in oldest - 1..=newest + 1 {
            for body in [&[][..], &[0], &[0xff; 30]] {
                let frame = any_frame(api_key, api_version, 7, body);
                compare(
                    ways,
                    &format!("key {api_key} v{api_version}, {} bytes of body", body.len()),
                    api_key,
                    &frame,
                );
            }
        }
    }
}

pub fn requests_about_a_topic_with_records(version: &str) {
    let ways = ways(version);
    let topic = ways.kafka.topic("read", 2, &[]);
    let mut connection = Connection::open(ways.sizegate.bootstrap().as_str());
    for bytes in [500, 100_000, 900_000, 900_000] {
        let responses =
            connection.produce(8, -1, &[Part::new(&topic, batch_of_bytes(bytes).build())]);
        assert_eq!(responses[0].code, 0, "{responses:?}");
    }
    let name = || TopicName(text(&topic.name));

    let fetch = |epoch: i32, max_bytes: i32| {
        let part = |partition: i32| {
            fetch_request::FetchPartition::default()
                .with_partition(partition)
                .with_current_leader_epoch(epoch)
                .with_partition_max_bytes(max_bytes)
        };
        let entry = fetch_request::FetchTopic::default()
            .with_topic(name())
            .with_topic_id(topic.id)
            .with_partitions(vec![part(0), part(1), part(9)]);
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_bytes(i32::MAX)
            .with_session_epoch(-1)
            .with_topics(vec![entry])
    };
    every_version(ways, "Fetch", |_| fetch(-1, 1_000_000));
    every_version(ways, "Fetch of everything", |_| fetch(0, i32::MAX));
    every_version(ways, "Fetch at another epoch", |version| {
        fetch(if version < 9 { -1 } else { 77 }, 1_000)
    });

    every_version(ways, "Metadata of one topic", |version| {
        let mut one = metadata_request::MetadataRequestTopic::default().with_name(Some(name()));
        if version >= 12 {
            one = one.with_name(None).with_topic_id(topic.id);
        }
        MetadataRequest::default()
            .with_topics(Some(vec![one]))
            .with_allow_auto_topic_creation(true)
    });
    every_version(ways, "Metadata of no topic", |_| {
        MetadataRequest::default()
            .with_topics(Some(vec![]))
            .with_allow_auto_topic_creation(true)
    });
    every_version(ways, "FindCoordinator", |version| match version {
        ..4 => FindCoordinatorRequest::default().with_key(text("a group")),
        4.. => FindCoordinatorRequest::default().with_coordinator_keys(vec![
            text("a group"),
            text("another"),
            text(""),
        ]),
    });
    every_version(ways, "DescribeCluster", |version| {
        DescribeClusterRequest::default()
            .with_endpoint_type(1)
            .with_include_fenced_brokers(version >= 2)
    });
    every_version(ways, "DescribeTopicPartitions", |_| {
        let one = describe_topic_partitions_request::TopicRequest::default().with_name(name());
        DescribeTopicPartitionsRequest::default()
            .with_topics(vec![one])
            .with_response_partition_limit(10)
    });
    every_version(ways, "ListOffsets", |_| {
        let part = list_offsets_request::ListOffsetsPartition::default()
            .with_timestamp(-1)
            .with_current_leader_epoch(-1);
        let one = list_offsets_request::ListOffsetsTopic::default()
            .with_name(name())
            .with_partitions(vec![part]);
        ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![one])
    });
    every_version(ways, "DescribeConfigs of the topic", |_| {
        let one = describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&topic.name))
            .with_configuration_keys(None);
        DescribeConfigsRequest::default().with_resources(vec![one])
    });
    every_version(ways, "OffsetForLeaderEpoch", |_| {
        let part = offset_for_leader_epoch_request::OffsetForLeaderPartition::default()
            .with_current_leader_epoch(-1);
        let one = offset_for_leader_epoch_request::OffsetForLeaderTopic::default()
            .with_topic(name())
            .with_partitions(vec![part]);
        OffsetForLeaderEpochRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![one])
    });
    every_version(ways, "DescribeQuorum", |_| {
        let part = describe_quorum_request::PartitionData::default();
        let one = describe_quorum_request::TopicData::default()
            .with_topic_name(TopicName(text("__cluster_metadata")))
            .with_partitions(vec![part]);
        DescribeQuorumRequest::default().with_topics(vec![one])
    });
    every_version(ways, "ShareFetch", |_| {
        let part = share_fetch_request::FetchPartition::default().with_partition_max_bytes(1_000);
        let one = share_fetch_request::FetchTopic::default()
            .with_topic_id(topic.id)
            .with_partitions(vec![part]);
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("a share group"))))
            .with_member_id(Some(text("AAAAAAAAAAAAAAAAAAAAAQ")))
            .with_share_session_epoch(0)
            .with_max_bytes(10_000)
            .with_topics(vec![one])
    });
}

/// Compares a request in all versions that both `kafka-protocol` and the broker know.
fn every_version<R: Request>(ways: &Ways, what: &str, request: impl Fn(i16) -> R) {
    let known = advertised(ways)
        .into_iter()
        .find(|(api_key, ..)| *api_key == R::KEY);
    let (_, oldest, newest) = known.unwrap_or_else(|| panic!("{what} is not advertised"));
    let versions = oldest.max(R::VERSIONS.min)..=newest.min(R::VERSIONS.max);
    assert!(!versions.is_empty(), "{what}");
    for api_version in versions {
        let frame = frame(&request(api_version), api_version, 7, Some("raw"));
        let answered = compare(ways, &format!("{what} v{api_version}"), R::KEY, &frame);
        assert!(answered, "{what} v{api_version}: not answered");
    }
}

/// Returns each API key that the broker advertises, with its oldest and newest version.
fn advertised(ways: &Ways) -> Vec<(i16, i16, i16)> {
    let response = Connection::open(ways.kafka.bootstrap().as_str()).api_versions("raw", "1");
    response
        .api_keys
        .iter()
        .map(|key| (key.api_key, key.min_version, key.max_version))
        .collect()
}

/// Asserts that sizegate returns the broker's response byte for byte, except for addresses. Returns
/// whether there was a response. To rule out concurrent changes, the broker is asked directly
/// before and after the proxied request. The comparison counts only if those two responses are
/// equal.
fn compare(ways: &Ways, case: &str, api_key: i16, frame: &[u8]) -> bool {
    let patience = if is_never_answered(frame) {
        SILENCE
    } else {
        RESPONSE_TIMEOUT
    };
    let direct = || {
        let heard = talk(&ways.kafka.bootstrap(), &[frame.to_vec()], patience);
        Heard {
            frames: heard
                .frames
                .iter()
                .map(|frame| translated(ways, frame))
                .collect(),
            end: heard.end,
        }
    };
    let mut before = direct();
    for attempt in 1..=ATTEMPTS {
        let proxied = talk(&ways.sizegate.bootstrap(), &[frame.to_vec()], patience);
        assert_names_no_broker(ways, case, &proxied);
        let after = direct();
        let shape = |heard: &Heard| {
            (
                heard.frames.iter().map(Vec::len).collect::<Vec<_>>(),
                heard.end,
            )
        };
        let is_stable = if is_never_the_same(api_key) {
            shape(&before) == shape(&after)
        } else {
            before == after
        };
        if is_stable {
            assert_eq!(
                before.end == End::Silent,
                is_never_answered(frame),
                "{case}"
            );
            let same = if is_never_the_same(api_key) {
                shape(&before) == shape(&proxied)
            } else {
                before == proxied
            };
            if !same && may_change_and_change_back(api_key) && attempt < ATTEMPTS {
                before = after;
                continue;
            }
            assert!(
                same,
                "{case}\n  broker:   {before:02x?}\n  sizegate: {proxied:02x?}"
            );
            return !proxied.frames.is_empty();
        }
        before = after;
    }
    panic!("{case}: the broker never returned the same response twice in a row");
}

/// Returns whether the broker never answers this request. That is true of an empty
/// AddPartitionsToTxn request from v4 on.
fn is_never_answered(frame: &[u8]) -> bool {
    let empty = frame.ends_with(&[1, 0]) && frame.len() < 24;
    frame[4..6] == AddPartitionsToTxnRequest::KEY.to_be_bytes() && frame[7] >= 4 && empty
}

/// The API key of DescribeLogDirs. Its response has the logs' sizes on disk, which other tests
/// change concurrently.
const DESCRIBE_LOG_DIRS: i16 = 35;

/// Returns whether this API's responses differ every time, because they contain new ids, timestamps
/// or other tests' activity. Only the lengths of such responses are compared.
fn is_never_the_same(api_key: i16) -> bool {
    matches!(
        api_key,
        api::DESCRIBE_QUORUM
            | InitProducerIdRequest::KEY
            | GetTelemetrySubscriptionsRequest::KEY
            | DESCRIBE_LOG_DIRS
    )
}

/// Returns whether other tests can change this API's response and then change it back. For example,
/// a transaction becomes ongoing again, a group becomes stable again, or a new topic takes as many
/// bytes in the response as a deleted one.
fn may_change_and_change_back(api_key: i16) -> bool {
    matches!(
        api_key,
        ListTransactionsRequest::KEY | ListGroupsRequest::KEY | DESCRIBE_LOG_DIRS
    )
}

/// Replaces the broker's address in a response with the address that the proxy advertises for it.
fn translated(ways: &Ways, frame: &[u8]) -> Vec<u8> {
    let port = |address: &str| {
        address
            .rsplit(':')
            .next()
            .unwrap()
            .parse::<i32>()
            .unwrap()
            .to_be_bytes()
    };
    let real = port(&ways.kafka.bootstrap());
    let ours = port(&ways.sizegate.node(1));
    let mut out = frame.to_vec();
    let real = [b"127.0.0.1", &real[..]].concat();
    for at in memmem::find_iter(frame, &real) {
        out[at + 9..at + 13].copy_from_slice(&ours);
    }
    out
}

/// Asserts that no response contains a broker's host and port, whether the port is an INT32, an
/// INT16 or text.
///
/// This does not apply to DescribeConfigs for a broker, which returns `advertised.listeners` as a
/// setting. No client connects to that value.
fn assert_names_no_broker(ways: &Ways, case: &str, heard: &Heard) {
    let first: u16 = ways
        .kafka
        .bootstrap()
        .rsplit(':')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    for frame in &heard.frames {
        let frame = Bytes::copy_from_slice(frame);
        // DescribeQuorum lists the controllers' own endpoints, which sizegate does not proxy.
        let is_quorum = case.starts_with("DescribeQuorum");
        for port in first..first + if is_quorum { 1 } else { 5 } {
            let ways_to_say_it = [
                [b"127.0.0.1", &i32::from(port).to_be_bytes()[..]].concat(),
                [b"127.0.0.1", &port.to_be_bytes()[..]].concat(),
                format!("127.0.0.1:{port}").into_bytes(),
            ];
            for said in ways_to_say_it {
                assert!(
                    memmem::find(&frame, &said).is_none(),
                    "{case} names the broker's port {port}: {frame:02x?}"
                );
            }
        }
    }
}
