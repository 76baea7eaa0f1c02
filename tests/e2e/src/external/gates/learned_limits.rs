//! Tests changing a limit at the broker while producers are running. The proxy must apply the new
//! limit within a second, and must never refuse a batch because of a stale limit.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record,
    Response, Sizegate, Topic, admin, batch, eventually, unique,
};

use crate::external::limit_changes::{SOON, applies, applies_at, fresh};

fn produce(connection: &mut Connection, version: i16, topic: &Topic, bytes: usize) -> Response {
    connection
        .produce(version, -1, &[Part::new(topic, fresh(bytes))])
        .remove(0)
}

/// Asserts that sizegate refused the batch with `MESSAGE_TOO_LARGE (10)`, and returns the message.
fn text(response: &Response) -> &str {
    let text = response.text.as_deref().unwrap_or_default();
    assert!(
        response.code == 10 && text.starts_with("sizegate refused "),
        "{response:?}"
    );
    text
}

/// The times at which a batch was sent and answered, and the response.
type Seen = (Instant, Instant, Response);

/// Sends batches of 2,500 bytes until `is_over` is set, and records each result in `seen`.
fn keep_producing(
    sizegate: &Sizegate,
    version: i16,
    topic: &Topic,
    seen: &Mutex<Vec<Seen>>,
    is_over: &AtomicBool,
) {
    let mut connection = Connection::open(sizegate.bootstrap());
    while !is_over.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let response = produce(&mut connection, version, topic, 2_500);
        seen.lock().unwrap().push((sent, Instant::now(), response));
        std::thread::sleep(Duration::from_millis(3));
    }
}

/// Returns whether the response to a 2,500-byte batch shows that the proxy applies this limit. A
/// refusal by the broker does not count.
fn is_judged_by(limit: usize, response: &Response) -> bool {
    if limit >= 2_500 {
        return response.code == 0;
    }
    let text = response.text.as_deref().unwrap_or_default();
    response.code == 10
        && text.starts_with("sizegate refused ")
        && text.contains(&format!("limit_bytes={limit} source=topic"))
}

#[test]
fn a_limit_changed_under_load_takes_effect_within_a_bounded_number_of_batches() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        // The refresh interval is too long to elapse during the test, so the proxy can learn of a
        // change only by reading the limit on demand.
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .cluster("admin: {refresh_interval: 10m}")
            .start();
        let topic = kafka.topic("live", 1, &[("max.message.bytes", "2000")]);
        let is_over = AtomicBool::new(false);
        let producers = [8, 13].map(|version| (version, Mutex::new(Vec::new())));
        let changes = std::thread::scope(|scope| {
            let is_over = OverWhenDropped(&is_over);
            for (version, seen) in &producers {
                let sizegate = &sizegate;
                let topic = &topic;
                let is_over = is_over.0;
                scope.spawn(move || keep_producing(sizegate, *version, topic, seen, is_over));
            }
            let mut changes = Vec::new();
            for limit in [3_000, 2_000, 4_000, 2_499, 2_500, 1_000] {
                let asked = Instant::now();
                let value = limit.to_string();
                kafka.alter_topic_config(&topic.name, &[("max.message.bytes", Some(&value))]);
                applies(kafka, &topic, limit);
                let applied = Instant::now();
                for (version, seen) in &producers {
                    eventually(
                        HANG_TIMEOUT,
                        &format!("the limit of {limit} applies to v{version}"),
                        || {
                            let seen = seen.lock().unwrap();
                            let after = seen.iter().rev().take_while(|(sent, ..)| *sent > applied);
                            let judged =
                                after.filter(|(.., response)| is_judged_by(limit, response));
                            (judged.count() >= 5).then_some(())
                        },
                    );
                }
                changes.push((asked, applied, limit));
            }
            changes
        });
        for (n, (_, applied, limit)) in changes.iter().enumerate() {
            let until = changes.get(n + 1).map(|(asked, ..)| *asked);
            for (version, seen) in &producers {
                let seen = seen.lock().unwrap();
                let since: Vec<&Response> = seen
                    .iter()
                    .filter(|(sent, answered, _)| {
                        sent > applied && until.is_none_or(|until| *answered < until)
                    })
                    .map(|(.., response)| response)
                    .collect();
                let first = since
                    .iter()
                    .position(|response| is_judged_by(*limit, response))
                    .expect("the test has waited for such a response");
                // A raised limit applies to the very first batch. After a limit is lowered, the
                // broker refuses batches until the proxy learns of the change.
                assert!(
                    first == 0 || *limit < 2_500,
                    "limit {limit} v{version}: {:?}",
                    since[0]
                );
                assert!(
                    first <= SOON && since[..first].iter().all(|response| response.code == 10),
                    "limit {limit} v{version}: after {first} batches"
                );
                for response in &since[first..] {
                    // If a busy broker does not report the limit in time, the proxy forwards the
                    // batch and the broker refuses it.
                    let is_brokers = *limit < 2_500
                        && response.code == 10
                        && response
                            .text
                            .as_deref()
                            .is_some_and(|text| text.starts_with("sizegate forwarded a batch "));
                    assert!(
                        is_brokers || is_judged_by(*limit, response),
                        "limit {limit} v{version}: {response:?}"
                    );
                }
            }
        }
    }
}

/// A guard that stops the producers when it is dropped, including after a failed assertion.
struct OverWhenDropped<'a>(&'a AtomicBool);

impl Drop for OverWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_raised_topic_limit_applies_to_the_next_batch() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, "");
        let topic = kafka.topic("raised", 1, &[("max.message.bytes", "1000")]);
        let mut connection = Connection::open(sizegate.bootstrap());
        for n in 1..=10_usize {
            let limit = 1_000 * n;
            assert!(
                text(&produce(&mut connection, 8, &topic, limit + 1))
                    .contains(&format!("limit_bytes={limit} "))
            );
            kafka.alter_topic_config(
                &topic.name,
                &[("max.message.bytes", Some(&(limit + 1_000).to_string()))],
            );
            applies(kafka, &topic, limit + 1_000);
            let response = produce(&mut connection, 13, &topic, limit + 1);
            assert_eq!(response.code, 0, "{response:?}");
        }
    }
}

#[test]
fn a_change_of_the_brokers_default_limit_applies_without_a_restart() {
    for version in KAFKA_VERSIONS {
        // Use a dedicated broker, because changing its default would affect other tests.
        let kafka = Kafka::start(version, KafkaOptions::default());
        let sizegate = Sizegate::start(&kafka, "");
        let inherits = kafka.topic("inherits", 1, &[]);
        let own = kafka.topic("own", 1, &[("max.message.bytes", "6000")]);
        let mut connection = Connection::open(sizegate.bootstrap());
        assert!(
            text(&produce(&mut connection, 8, &inherits, 1_048_589))
                .contains("limit_bytes=1048588 source=broker")
        );
        for (id, limit) in [("", 5_000), ("1", 4_000), ("1", 8_000)] {
            kafka.alter_broker_config(id, &[("message.max.bytes", Some(&limit.to_string()))]);
            applies(&kafka, &inherits, limit);
            let mut batches = 0;
            let words = format!("limit_bytes={limit} source=broker");
            eventually(HANG_TIMEOUT, "the new default is in force", || {
                batches += 1;
                let response = produce(&mut connection, 13, &inherits, limit + 1);
                assert_eq!(
                    response.code, 10,
                    "either sizegate or the broker must refuse the batch: {response:?}"
                );
                response
                    .text
                    .as_deref()
                    .is_some_and(|text| text.contains(&words))
                    .then_some(())
            });
            assert!(batches <= SOON, "it took {batches} batches");
            assert_eq!(produce(&mut connection, 8, &inherits, limit).code, 0);
            assert!(
                text(&produce(&mut connection, 8, &own, 6_001))
                    .contains("limit_bytes=6000 source=topic")
            );
        }
        // After both overrides are deleted, Kafka's built-in default applies again.
        kafka.alter_broker_config("1", &[("message.max.bytes", None)]);
        kafka.alter_broker_config("", &[("message.max.bytes", None)]);
        eventually(HANG_TIMEOUT, "the built-in default is in force", || {
            (produce(&mut connection, 8, &inherits, 1_000_000).code == 0).then_some(())
        });
    }
}

/// `message.max.bytes` can be set per broker. Only the partition leader's value may cause a
/// refusal, even if another broker's value is smaller.
#[test]
fn the_leaders_default_limit_applies_when_brokers_have_different_defaults() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(2));
    let sizegate = Sizegate::start(&kafka, "");
    for (id, limit) in [("1", "3000"), ("2", "5000")] {
        let broker = kafka.node(id.parse().unwrap());
        admin::alter_broker_config(&broker, id, &[("message.max.bytes", Some(limit))]);
    }
    let topic = kafka.create_topic(&unique("apart"), 2, 1, &[]);
    let metadata = admin::metadata(&mut Connection::open(kafka.node(1)), &[&topic.name]);
    let leaders = metadata.topics[0].partitions.iter();
    let leaders: Vec<(i32, i32)> = leaders
        .map(|part| (part.partition_index, part.leader_id.0))
        .collect();
    let limit = |leader| if leader == 1 { 3_000 } else { 5_000 };
    for &(partition, leader) in &leaders {
        applies_at(&kafka.node(leader), &topic, partition, limit(leader));
    }
    std::thread::scope(|scope| {
        for (partition, leader) in leaders {
            let sizegate = &sizegate;
            let topic = &topic;
            scope.spawn(move || {
                let mut connection = Connection::open(sizegate.node(leader));
                for n in 0..60 {
                    let version = if n % 2 == 0 { 8 } else { 13 };
                    let mut send = |bytes| {
                        let part = Part::at(topic, partition, fresh(bytes));
                        connection.produce(version, -1, &[part]).remove(0)
                    };
                    let response = send(4_000);
                    if leader == 1 {
                        assert!(
                            text(&response).contains("limit_bytes=3000 source=broker"),
                            "{response:?}"
                        );
                    } else {
                        assert_eq!(response.code, 0, "{response:?}");
                    }
                    let response = send(5_001);
                    let words = format!("limit_bytes={} source=broker", limit(leader));
                    assert!(text(&response).contains(&words), "{response:?}");
                }
            });
        }
    });
}

#[test]
fn a_smaller_segment_size_is_the_limit_and_refuses_with_message_too_large() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, "");
        let topic = kafka.topic(
            "segment",
            1,
            &[
                ("max.message.bytes", "2097152"),
                ("segment.bytes", "1048576"),
            ],
        );
        let sent = [Part::new(&topic, fresh(1_048_577))];
        let direct = Connection::open(kafka.bootstrap())
            .produce(8, -1, &sent)
            .remove(0);
        assert_eq!(
            direct.code, 18,
            "the broker itself must return RECORD_LIST_TOO_LARGE"
        );
        for version in 3..=13 {
            let response = Connection::open(sizegate.bootstrap())
                .produce(version, -1, &sent)
                .remove(0);
            assert_eq!(response.code, 10, "v{version}: {response:?}");
            if version >= 8 {
                assert!(
                    text(&response)
                        .contains("size_bytes=1048577 limit_bytes=1048576 source=segment"),
                    "{response:?}"
                );
            }
        }
        let fits = produce(
            &mut Connection::open(sizegate.bootstrap()),
            8,
            &topic,
            1_048_576,
        );
        assert_eq!(fits.code, 0);
    }
}

#[test]
fn a_recreated_topic_gets_its_new_limit() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, "");
        let first = kafka.topic("anew", 1, &[("max.message.bytes", "2000")]);
        let mut connection = Connection::open(sizegate.bootstrap());
        for version in [8, 13] {
            assert!(
                text(&produce(&mut connection, version, &first, 2_001))
                    .contains("limit_bytes=2000 ")
            );
        }
        kafka.delete_topic(&first.name);
        let second = kafka.create_topic(&first.name, 1, 1, &[("max.message.bytes", "5000")]);
        assert_ne!(first.id, second.id);
        // A broker reports the new topic in its metadata before it has replaced the old topic's
        // log.
        applies(kafka, &second, 5_000);
        for (version, topic) in [(8, &second), (13, &second), (8, &second)] {
            let response = produce(&mut connection, version, topic, 4_000);
            assert_eq!(response.code, 0, "v{version}: {response:?}");
        }
        eventually(HANG_TIMEOUT, "the new limit is in force", || {
            let responses =
                [8, 13].map(|version| produce(&mut connection, version, &second, 5_001));
            assert!(
                responses.iter().all(|response| response.code == 10),
                "{responses:?}"
            );
            let is_ours = |response: &Response| {
                response
                    .text
                    .as_deref()
                    .is_some_and(|text| text.contains("limit_bytes=5000 "))
            };
            responses.iter().all(is_ours).then_some(())
        });
        // A batch for the old topic id gets `UNKNOWN_TOPIC_ID (100)`, regardless of its size.
        let response = produce(&mut connection, 13, &first, 4_000);
        assert_eq!(response.code, 100, "{response:?}");
        assert_eq!(produce(&mut connection, 13, &first, 2_001).code, 100);
    }
}

#[test]
fn a_brokers_refusal_of_a_batch_that_grew_when_rewritten_is_explained() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, "");
        let topic = kafka.topic("stored", 1, &[("compression.type", "uncompressed")]);
        let records = batch([Record::filled(1_880_000)])
            .codec(Codec::Gzip)
            .build();
        let mut connection = Connection::open(sizegate.bootstrap());
        for version in [3, 8, 12, 13] {
            let response = connection
                .produce(version, -1, &[Part::new(&topic, records.clone())])
                .remove(0);
            assert_eq!(response.code, 10, "v{version}: {response:?}");
            if version >= 8 {
                let text = response.text.unwrap();
                assert!(text.starts_with("sizegate forwarded a batch "), "{text}");
                assert!(text.contains("refused_by=broker code=10"), "{text}");
            }
        }
        // Once the proxy has read the topic's configs, the message also gives the reason.
        let text = eventually(HANG_TIMEOUT, "the message gives the reason", || {
            let response = connection
                .produce(8, -1, &[Part::new(&topic, records.clone())])
                .remove(0);
            response
                .text
                .filter(|text| text.contains("compression.type="))
        });
        // The message is formatted like sizegate's own refusals: it says "1 record", and its
        // sentences use thousands separators.
        for words in [
            "the broker refused it: the batch of 1 record is ",
            " bytes on the wire (codec=gzip",
            "the topic stores batches uncompressed (compression.type=uncompressed)",
            "its max.message.bytes of 1,048,588. Send smaller records, or set compression.type=producer",
            " codec=gzip records=1 limit_bytes=1048588 notes=recompressed]",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert_eq!(produce(&mut connection, 8, &topic, 1_000_000).code, 0);
    }
}

#[test]
fn a_brokers_refusal_of_a_record_too_large_after_decompression_is_explained() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = kafka.topic(
        "inflated",
        1,
        &[("max.decompressed.message.bytes", "10000")],
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let records = batch([Record::filled(20_000)]).codec(codec).build();
        let direct = Connection::open(kafka.bootstrap())
            .produce(8, -1, &[Part::new(&topic, records.clone())])
            .remove(0);
        assert_eq!(
            (direct.code, &direct.text),
            (87, &None),
            "{codec}: the broker itself must send no error message"
        );
        for version in [8, 13] {
            let response = connection
                .produce(version, -1, &[Part::new(&topic, records.clone())])
                .remove(0);
            assert_eq!(response.code, 87, "{codec} v{version}");
            let text = response.text.unwrap_or_default();
            assert!(
                text.starts_with("sizegate forwarded a batch ")
                    && text.contains("max.decompressed.message.bytes (10,000)"),
                "{codec} v{version}: {text}"
            );
        }
    }
    // `max.decompressed.message.bytes` applies only to compressed batches.
    assert_eq!(produce(&mut connection, 8, &topic, 20_000).code, 0);
}

#[test]
fn a_brokers_refusal_of_a_null_key_on_a_compacted_topic_is_forwarded_unchanged() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = kafka.topic("compacted", 1, &[("cleanup.policy", "compact")]);
    let sent = [Part::new(
        &topic,
        batch([Record::filled(100)]).codec(Codec::Gzip).build(),
    )];
    let direct = Connection::open(kafka.bootstrap()).produce(8, -1, &sent);
    let proxied = Connection::open(sizegate.bootstrap()).produce(8, -1, &sent);
    assert_eq!(direct, proxied);
    assert_eq!(direct[0].code, 87);
    assert!(direct[0].text.is_some());
}

#[test]
fn the_pending_summary_of_repeated_refusals_is_logged_on_sigterm() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("last-words", 1, &[]);
    let mut sizegate = Sizegate::start(kafka, "limits: {batch_bytes: 2000}");
    let mut connection = Connection::open(sizegate.bootstrap());
    for _ in 0..5 {
        assert_eq!(produce(&mut connection, 8, &topic, 2_001).code, 10);
    }
    drop(connection);
    sizegate.process().signal("TERM");
    assert_eq!(sizegate.process().wait(HANG_TIMEOUT), Some(0));
    sizegate.log_line(&["refus", "count=4", &topic.name]);
}

#[test]
fn a_broker_refusal_says_why_sizegate_knew_no_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("unguarded", 1, &[]);
    let rules = format!(
        "rules: [{{name: open, topics: [{}], limits: {{batch_bytes: none}}}}]",
        topic.name
    );
    for (yaml, why) in [
        (
            rules.as_str(),
            "rule \"open\" leaves the batch limit to the broker (batch_bytes: none), and it most likely exceeds",
        ),
        (
            "limits: {batch_bytes: none}",
            "the default leaves the batch limit to the broker (batch_bytes: none), and it most likely exceeds",
        ),
    ] {
        let sizegate = Sizegate::start(kafka, yaml);
        let mut connection = Connection::open(sizegate.bootstrap());
        let response = produce(&mut connection, 8, &topic, 1_048_589);
        let text = response.text.unwrap_or_default();
        assert!(
            response.code == 10 && text.starts_with("sizegate forwarded a batch "),
            "{text}"
        );
        assert!(text.contains(why), "{text}");
    }
}

#[test]
fn with_acks_0_a_current_limit_drops_only_its_batch_and_a_stale_limit_drops_nothing() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, "");
        let topic = kafka.topic("silent", 1, &[("max.message.bytes", "2000")]);
        let send = |version: i16, bytes: usize| {
            let mut connection = Connection::open(sizegate.bootstrap());
            connection.send_produce(version, 0, &[Part::new(&topic, fresh(bytes))]);
            connection
        };
        for version in [3, 8, 13] {
            assert_eq!(
                produce(&mut send(version, 2_001), version, &topic, 100).code,
                0,
                "v{version}"
            );
        }
        assert_eq!(kafka.latest_offset(&topic.name, 0), 3);
        kafka.alter_topic_config(&topic.name, &[("max.message.bytes", Some("3000"))]);
        applies(kafka, &topic, 3_000);
        // Sleep until the cached limit is older than `MAX_LIMIT_AGE`. Do not wait for the proxy to
        // learn the new limit, because the test must show that a batch with acks=0 makes the proxy
        // read it again.
        std::thread::sleep(Duration::from_millis(110));
        let before = kafka.latest_offset(&topic.name, 0);
        for version in [3, 8, 13] {
            let mut connection = send(version, 2_001);
            assert_eq!(
                produce(&mut connection, version, &topic, 100).code,
                0,
                "v{version}: the connection must stay open"
            );
        }
        assert_eq!(kafka.latest_offset(&topic.name, 0), before + 6);
    }
}
