//! Tests against real brokers that rules stay enforced in three situations: while partitions and
//! ACLs change, when the broker rewrites a batch, and in transactions.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::admin::TopicAcl;
use sizegate_test_support::batch::compress;
use sizegate_test_support::client::produce_request;
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_512_USER};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record,
    Response, Sizegate, Topic, admin, batch, eventually, unique,
};

use crate::rules_hold::behind::value;

/// Kafka's `AclOperation` codes.
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const DESCRIBE: i8 = 8;
pub const DESCRIBE_CONFIGS: i8 = 10;

/// Starts a cluster that enforces ACLs. ANONYMOUS, on the plaintext listener, is a superuser.
/// Producers log in as alice, and the proxy's control plane logs in as carol. Every node except the
/// first can be paused.
pub fn guarded(nodes: i32) -> Kafka {
    let options = KafkaOptions {
        nodes,
        sasl: true,
        ..KafkaOptions::default().apart(2..=nodes)
    }
    .property(
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    )
    .property("super.users", "User:ANONYMOUS");
    let kafka = Kafka::start(LATEST_KAFKA, options);
    for (principal, operations) in [
        ("User:alice", [READ, WRITE, DESCRIBE]),
        ("User:carol", [DESCRIBE, DESCRIBE_CONFIGS, DESCRIBE]),
    ] {
        for operation in operations {
            let acl = TopicAcl {
                principal,
                topic: "*",
                operation,
                allows: true,
            };
            acl.create(&kafka.node(1));
        }
    }
    admin::wait_for_changes(&kafka.bootstrap());
    kafka
}

/// Starts a proxy with these rules in front of a [`guarded`] cluster. The proxy's control plane
/// logs in as carol.
pub fn proxy(kafka: &Kafka, refresh: &str, rules: &str) -> Sizegate {
    let (user, password) = SCRAM_512_USER;
    Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: SCRAM-SHA-512, username: {user}, password: {password}}}, refresh_interval: {refresh}}}"
        ))
        .yaml(rules)
        .start()
}

/// Opens a connection and logs in as alice.
pub fn session(address: String) -> Connection {
    let mut connection = Connection::open(address);
    connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
    connection
}

/// Creates or deletes an ACL that denies Describe on all topics to the control plane's user.
pub fn deny_describe(kafka: &Kafka, is_denied: bool) {
    let acl = TopicAcl {
        principal: "User:carol",
        topic: "*",
        operation: DESCRIBE,
        allows: false,
    };
    if is_denied {
        acl.create(&kafka.node(1));
    } else {
        acl.delete(&kafka.node(1));
    }
}

/// Sends one batch above the rule's limit and one within it, and asserts that the first is never
/// accepted. Returns `true` if the first got `MESSAGE_TOO_LARGE (10)` and the second was stored, or
/// `false` after a retriable error.
fn holds(connection: &mut Connection, version: i16, topic: &Topic, partition: i32) -> bool {
    let sent = [Part::at(topic, partition, value(2_000))];
    let refused = connection.produce(version, -1, &sent).remove(0);
    assert!(
        matches!(refused.code, 3 | 10 | 100) && refused.text.is_some(),
        "v{version} {topic:?}-{partition}: {refused:?}"
    );
    let sent = [Part::at(topic, partition, value(500))];
    let taken = connection.produce(version, -1, &sent).remove(0);
    assert_matches!(
        taken.code,
        0 | 3 | 6 | 100,
        "v{version} {topic:?}-{partition}: {taken:?}"
    );
    (refused.code, taken.code) == (10, 0)
}

#[test]
fn a_rule_applies_to_added_partitions_from_their_first_batch() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .cluster("admin: {refresh_interval: 10m}")
            .yaml("rules: [{name: small, topics: ['added-*'], limits: {record_bytes: 1000}}]")
            .start();
        let topic = kafka.topic("added", 1, &[]);
        let mut sessions = [9, 13].map(|version| (version, Connection::open(sizegate.node(1))));
        for (version, connection) in &mut sessions {
            eventually(
                HANG_TIMEOUT,
                "the rule applies to the first partition",
                || holds(connection, *version, &topic, 0).then_some(()),
            );
        }
        for count in 2..=4 {
            admin::request_partitions(&kafka.bootstrap(), &topic.name, count);
            for (version, connection) in &mut sessions {
                eventually(
                    HANG_TIMEOUT,
                    "the rule applies to the new partition",
                    || holds(connection, *version, &topic, count - 1).then_some(()),
                );
            }
        }
        for partition in 0..4 {
            let stored = admin::fetch_stored(&kafka.bootstrap(), &topic.name, partition, 1 << 20);
            assert!(!stored.is_empty());
            for batch in batches(&stored) {
                assert!(batch.len() < 1_000, "{} bytes", batch.len());
            }
        }
    }
}

/// Splits fetched bytes into their complete batches.
pub fn batches(mut stored: &[u8]) -> Vec<&[u8]> {
    let mut all = Vec::new();
    while let Some(length) = stored.get(8..12) {
        let bytes = 12 + i32::from_be_bytes(length.try_into().unwrap()) as usize;
        let Some((batch, rest)) = stored.split_at_checked(bytes) else {
            break;
        };
        all.push(batch);
        stored = rest;
    }
    all
}

#[test]
fn a_rule_applies_to_open_connections_while_describe_is_revoked_and_restored() {
    let kafka = guarded(1);
    let sizegate = proxy(
        &kafka,
        "200ms",
        "rules: [{name: small, topics: ['hidden-*'], limits: {record_bytes: 1000}}]",
    );
    let topic = kafka.topic("hidden", 1, &[]);
    let mut sessions = [9, 13].map(|version| (version, session(sizegate.node(1))));
    let mut settle = |partition: i32| {
        for (version, connection) in &mut sessions {
            eventually(
                HANG_TIMEOUT,
                "the large batch is refused and the small one is stored",
                || holds(connection, *version, &topic, partition).then_some(()),
            );
        }
    };
    settle(0);
    deny_describe(&kafka, true);
    // No client uses this topic, so only the control plane can learn of it. Five refreshes would
    // have shown it.
    let unused = kafka.topic("unused", 1, &[]);
    let sees_unused = || sizegate.get("/api/v1/topics").1.contains(&unused.name);
    std::thread::sleep(Duration::from_secs(1));
    assert!(!sees_unused());
    settle(0);
    admin::request_partitions(&kafka.node(1), &topic.name, 2);
    settle(1);
    deny_describe(&kafka, false);
    settle(1);
    eventually(
        HANG_TIMEOUT,
        "the control plane can read the topics again",
        || sees_unused().then_some(()),
    );
    admin::request_partitions(&kafka.node(1), &topic.name, 3);
    settle(2);
    for partition in 0..3 {
        let stored = admin::fetch_stored(&kafka.node(1), &topic.name, partition, 1 << 20);
        for batch in batches(&stored) {
            assert!(batch.len() < 1_000, "{} bytes", batch.len());
        }
    }
}

/// Returns a batch that grows when the broker re-encodes it. Its records have no key and an empty
/// value. Unlike in a normal client's batch, every offset delta is 0, and the first record is
/// 2^40 ms older than the others.
fn odd(codec: Codec, records: usize) -> Bytes {
    let mut plain = Vec::new();
    for at in 0..records {
        let record = Record {
            timestamp_delta: if at == 0 { -(1 << 40) } else { 0 },
            ..Record::filled(0)
        };
        plain.extend(record.encode(0));
    }
    let count = i32::try_from(records).unwrap();
    batch((0..records).map(|_| Record::filled(0)))
        .codec(codec)
        .count(count)
        .payload(compress(codec, &plain))
        .build()
}

/// A topic with its own `compression.type` stores the batch as the broker re-encodes it, not as it
/// was sent.
#[test]
fn a_batch_that_the_broker_rewrites_is_measured_at_its_rewritten_size() {
    const RECORDS: usize = 702;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let unique = unique("rewritten");
    let topic = |stem: &str, compression: &str| {
        kafka.create_topic(
            &format!("{unique}-{stem}"),
            1,
            1,
            &[("compression.type", compression)],
        )
    };
    let direct = topic("direct", "uncompressed");
    let bytes_stored = |at: usize| {
        let stored = admin::fetch_stored(&kafka.bootstrap(), &direct.name, 0, 1 << 24);
        batches(&stored)[at].len()
    };
    let compressed = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    let mut connection = Connection::open(kafka.bootstrap());
    for (at, codec) in compressed.into_iter().enumerate() {
        let sent = [Part::new(&direct, odd(codec, RECORDS))];
        assert_eq!(connection.produce(9, -1, &sent)[0].code, 0, "{codec}");
        assert_eq!(bytes_stored(at), bytes_stored(0), "{codec}");
    }
    let stored = bytes_stored(0);
    let came = odd(Codec::None, RECORDS).len();
    assert!(stored > came + 4_000, "stored {stored} bytes, sent {came}");
    // The largest rewritten record has 1 byte of attributes, a 6-byte timestamp delta and a 2-byte
    // offset delta. Its key length, value length, header count and record length take 1 byte each.
    let record = 13;
    let topics = [
        (
            "whole",
            "uncompressed",
            format!("uncompressed_bytes: {stored}"),
            0,
        ),
        (
            "short",
            "uncompressed",
            format!("uncompressed_bytes: {}", stored - 1),
            10,
        ),
        (
            "gzip",
            "gzip",
            format!("uncompressed_bytes: {}", stored - 1),
            10,
        ),
        (
            "record",
            "uncompressed",
            format!("record_bytes: {record}"),
            0,
        ),
        (
            "less",
            "uncompressed",
            format!("record_bytes: {}", record - 1),
            10,
        ),
        ("same", "producer", format!("uncompressed_bytes: {came}"), 0),
    ];
    let rules: Vec<String> = topics
        .iter()
        .map(|(stem, _, limits, _)| {
            format!("{{name: {stem}, topics: [{unique}-{stem}], limits: {{{limits}}}}}")
        })
        .collect();
    let topics = topics.map(|(stem, compression, _, code)| (topic(stem, compression), code));
    let sizegate = Sizegate::start(kafka, &format!("rules: [{}]", rules.join(", ")));
    let mut connection = Connection::open(sizegate.bootstrap());
    for (topic, code) in &topics {
        let is_same = topic.name.ends_with("same");
        let is_gzip = topic.name.ends_with("gzip");
        let codecs: Vec<Codec> = match () {
            // The broker stores an uncompressed batch unchanged, without renumbering its offset
            // deltas.
            () if is_same => vec![Codec::None],
            () if is_gzip => vec![Codec::None, Codec::Zstd],
            () => compressed.to_vec(),
        };
        for codec in codecs {
            for version in [9, 13] {
                let sent = [Part::new(topic, odd(codec, RECORDS))];
                let response: Response = connection.produce(version, -1, &sent).remove(0);
                assert_eq!(
                    response.code, *code,
                    "{} {codec} v{version}: {response:?}",
                    topic.name
                );
            }
        }
    }
}

/// Brokers validate the transaction before the size, so an oversized batch of an unknown
/// transaction gets a transaction error. sizegate must return the same error, unless the batch
/// violates a rule.
#[test]
fn a_batch_of_an_unknown_transaction_gets_the_brokers_error_unless_a_rule_refuses_it() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(
            kafka,
            "rules: [{name: small, topics: ['ruled-*'], limits: {record_bytes: 1000}}]",
        );
        let limits = [("max.message.bytes", "3000")];
        let topics = [("free", 3_001), ("ruled", 2_000)]
            .map(|(stem, bytes)| (kafka.topic(stem, 1, &limits), bytes));
        for version in 9..=13 {
            let send = |address: String, topic: &Topic, bytes: usize| {
                let records = batch([Record::filled(bytes)])
                    .producer(1 << 40, 0, 0)
                    .transactional()
                    .build();
                let mut connection = Connection::open(address);
                let sent = [Part::new(topic, records)];
                let request = produce_request(Some("never-begun"), -1, &sent);
                connection.send(&request, version);
                let (_, responses) = connection.receive_produce(version).unwrap();
                responses[0].code
            };
            let [(free, large), (ruled, above)] = &topics;
            let direct = send(kafka.bootstrap(), free, *large);
            assert!(direct != 0 && direct != 10, "v{version}: {direct}");
            assert_eq!(
                send(sizegate.bootstrap(), free, *large),
                direct,
                "v{version}"
            );
            assert_eq!(send(sizegate.bootstrap(), ruled, *above), 10, "v{version}");
        }
    }
}

/// A guard that sets a flag when it is dropped, including after a failed assertion.
pub struct OverWhenDropped<'a>(pub &'a AtomicBool);

impl Drop for OverWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
