//! Tests families against real brokers. A record that is too large for a retry or dead-letter topic
//! is refused at the main topic, even while limits change and topics are created and deleted.

use bytes::Bytes;
use serde_json::{Value, json};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record,
    Response, Sizegate, Topic, batch, command, eventually, unique,
};

use crate::external::limit_changes::{SOON, applies, fresh, time};

const HEADROOM: usize = 65_536;

/// A main topic and its dead-letter topic.
struct Pair {
    main: Topic,
    dlt: Topic,
}

impl Pair {
    fn new(kafka: &Kafka, dlt_bytes: &str) -> Self {
        let main = kafka.topic("family", 1, &[]);
        let dlt = format!("{}-dlt", main.name);
        let dlt = kafka.create_topic(&dlt, 1, 1, &[("max.message.bytes", dlt_bytes)]);
        Self { main, dlt }
    }
}

fn config(main: &str, more: &str) -> String {
    format!(
        "families:\n  members:\n    - {{main: {main}, dead_letter: [\"{{main}}-dlt\"], retry: [\"{{main}}-retry-*\"]{more}}}\n"
    )
}

fn send(connection: &mut Connection, version: i16, topic: &Topic, batch: Bytes) -> Response {
    let parts = [Part::new(topic, batch)];
    connection.produce(version, -1, &parts).remove(0)
}

fn produce(connection: &mut Connection, version: i16, topic: &Topic, bytes: usize) -> Response {
    send(connection, version, topic, fresh(bytes))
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

fn family(sizegate: &Sizegate, main: &str) -> Option<Value> {
    let families = sizegate.json("/api/v1/families");
    let mut families = families["families"]
        .as_array()
        .cloned()
        .unwrap()
        .into_iter();
    families.find(|family| family["main"] == main)
}

/// Waits until the proxy has read a member's limits, and returns the member's entry in the families
/// API.
pub(crate) fn known(sizegate: &Sizegate, main: &str, member: &str) -> Value {
    eventually(HANG_TIMEOUT, "the family is known", || {
        let family = family(sizegate, main)?;
        let members = family["members"].as_array()?;
        let found = members.iter().find(|found| found["topic"] == member)?;
        (!found["aligned"].is_null()).then(|| found.clone())
    })
}

#[test]
fn a_batch_too_large_for_the_dead_letter_topic_is_refused_at_the_main_topic() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let Pair { main, dlt } = Pair::new(kafka, "200000");
        let sizegate = Sizegate::start(kafka, &config(&main.name, ""));
        let member = known(&sizegate, &main.name, &dlt.name);
        assert_eq!(
            (&member["kind"], &member["membership"], &member["aligned"]),
            (&json!("dead_letter"), &json!("configured"), &json!(false))
        );
        let mut gates = member["gates"].clone();
        let fixes: Vec<_> = gates
            .as_array_mut()
            .unwrap()
            .iter_mut()
            .map(|gap| gap["fix"].take())
            .collect();
        let raise = format!("raise {}'s max.message.bytes to at least 1114124", dlt.name);
        assert_eq!(fixes[0]["text"], raise.as_str());
        assert!(
            fixes[0]["command"]
                .as_str()
                .unwrap()
                .starts_with("sizegate align --config ")
        );
        assert!(
            fixes[1]["text"]
                .as_str()
                .unwrap()
                .starts_with("raise max.request.size to 1114139")
        );
        assert_eq!(
            gates,
            json!([{"gate": "batch", "holder": "member", "main_bytes": 1_048_588, "member_bytes": 200_000,
                    "headroom_bytes": HEADROOM, "gap_bytes": 914_124, "fix": null},
                   {"gate": "estimate", "holder": "writer", "main_bytes": 1_048_603, "member_bytes": 1_048_576,
                    "headroom_bytes": HEADROOM, "gap_bytes": 65_563, "fix": null}])
        );
        let limit = 200_000 - HEADROOM;
        let mut connection = Connection::open(sizegate.bootstrap());
        for version in [8, 13] {
            for (bytes, code) in [(limit - 1, 0), (limit, 0), (limit + 1, 10)] {
                let response = produce(&mut connection, version, &main, bytes);
                assert_eq!(response.code, code, "{bytes}: {response:?}");
                if code == 10 {
                    let text = text(&response);
                    let told = format!(
                        ", 1 more than the batch limit of 134,464 derived from family member \"{}\": its limit of \
                         200,000 minus 65,536 of headroom.",
                        dlt.name
                    );
                    assert!(text.contains(&told), "{text}");
                    let tail = format!(
                        "limit_bytes=134464 source=family member={} headroom_bytes=65536 ",
                        dlt.name
                    );
                    assert!(
                        text.contains(&tail) && text.contains("sizegate align"),
                        "{text}"
                    );
                }
            }
            // The member itself accepts batches up to its full `max.message.bytes`.
            for (bytes, code) in [(200_000, 0), (200_001, 10)] {
                assert_eq!(produce(&mut connection, version, &dlt, bytes).code, code);
            }
        }
        let labels = [
            ("topic", &*main.name),
            ("gate", "batch"),
            ("source", "family"),
        ];
        let pair = [("main", &*main.name), ("member", &*dlt.name)];
        let metrics = sizegate.metrics();
        assert_eq!(metrics.sum("limit_bytes", &labels), limit as f64);
        assert_eq!(metrics.sum("violations_total", &labels), 2.0);
        assert_eq!(metrics.sum("family_gap_bytes", &pair), 914_124.0);
        assert!(metrics.has("family_aligned"));
        assert_eq!(metrics.sum("family_aligned", &pair), 0.0);
        let topics = sizegate.json(&format!("/api/v1/topics?topic={}", main.name));
        assert_eq!(
            topics["topics"][0]["limits"],
            json!([{"gate": "batch", "limit_bytes": limit, "source": "family", "name": dlt.name, "is_per_record": true},
                   {"gate": "estimate", "limit_bytes": 983_040, "source": "family", "name": dlt.name}])
        );
        let line = sizegate.log_line(&["may be too large for this family member", &main.name]);
        assert!(line.contains("it is 914,124 bytes short; raise"), "{line}");
        let refusals = sizegate.json(&format!("/api/v1/refusals?topic={}", main.name));
        let refusal = &refusals["refusals"][0];
        assert_eq!(
            (&refusal["source"], &refusal["member"], &refusal["rule"]),
            (&json!("family"), &json!(dlt.name), &Value::Null)
        );
    }
}

/// If the proxy became ready before it enforced family limits, the first records after startup
/// could bypass them.
#[test]
fn family_limits_are_enforced_as_soon_as_the_proxy_is_ready() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "200000");
    let sizegate = Sizegate::start(kafka, &config(&main.name, ""));
    let found = family(&sizegate, &main.name).expect("the family");
    assert_eq!(found["members"][0]["topic"], dlt.name.as_str(), "{found}");
    let mut connection = Connection::open(sizegate.node(1));
    let response = produce(&mut connection, 8, &main, 200_000 - HEADROOM + 1);
    assert!(text(&response).contains("source=family"), "{response:?}");
}

#[test]
fn a_warn_only_or_detected_family_logs_its_gap_and_lowers_no_limit() {
    // Use a dedicated broker. The proxy logs only the first detected member, so other tests'
    // topics could keep this test's member out of the log.
    let kafka = &Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let Pair { main, dlt } = Pair::new(kafka, "200000");
    for (yaml, membership) in [
        (config(&main.name, ", alignment: warn"), "configured"),
        (String::new(), "detected"),
    ] {
        let sizegate = Sizegate::start(kafka, &yaml);
        let member = known(&sizegate, &main.name, &dlt.name);
        assert_eq!(
            (
                &member["membership"],
                &member["aligned"],
                &member["gap_bytes"]
            ),
            (&json!(membership), &json!(false), &json!(914_124))
        );
        assert_eq!(family(&sizegate, &main.name).unwrap()["alignment"], "warn");
        let mut connection = Connection::open(sizegate.bootstrap());
        assert_eq!(produce(&mut connection, 13, &main, 1_048_588).code, 0);
        let line = sizegate.log_line(&["may be too large for this family member", &main.name]);
        assert!(line.contains(membership), "{line}");
        assert_eq!(
            sizegate.metrics().has("family_detected"),
            membership == "detected"
        );
    }
    let sizegate = Sizegate::start(kafka, "families: {detect: false}");
    eventually(HANG_TIMEOUT, "topics are known", || {
        let topics = sizegate.json(&format!("/api/v1/topics?topic={}", dlt.name));
        topics["topics"][0].is_object().then_some(())
    });
    assert_eq!(sizegate.json("/api/v1/families"), json!({"families": []}));
}

#[test]
fn raising_a_members_limit_at_the_broker_promptly_raises_the_family_limit() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let Pair { main, dlt } = Pair::new(kafka, "100000");
        // The refresh interval is too long to elapse during the test, so the proxy can learn of the
        // change only by reading the limit on demand.
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .cluster("admin: {refresh_interval: 10m}")
            .yaml(&config(&main.name, ", writer_max_request_size: none"))
            .start();
        known(&sizegate, &main.name, &dlt.name);
        let mut connection = Connection::open(sizegate.bootstrap());
        let bytes = 150_000 - HEADROOM;
        assert!(text(&produce(&mut connection, 13, &main, bytes)).contains("limit_bytes=34464 "));
        kafka.alter_topic_config(&dlt.name, &[("max.message.bytes", Some("150000"))]);
        applies(kafka, &dlt, 150_000);
        let mut batches = 0;
        eventually(HANG_TIMEOUT, "the batch is accepted", || {
            batches += 1;
            let response = produce(&mut connection, 13, &main, bytes);
            (response.code == 0).then_some(())
        });
        assert!(batches <= SOON, "it took {batches} batches");
        let refused = produce(&mut connection, 13, &main, bytes + 1);
        assert!(
            text(&refused).contains("its limit of 150,000 minus"),
            "{refused:?}"
        );
        // Once the member's limit exceeds the main topic's limit plus the headroom, the main
        // topic's own limit applies again.
        kafka.alter_topic_config(&dlt.name, &[("max.message.bytes", Some("2000000"))]);
        applies(kafka, &dlt, 2_000_000);
        let refused = produce(&mut connection, 13, &main, 1_048_589);
        assert!(
            text(&refused).contains("limit_bytes=1048588 source=broker"),
            "{refused:?}"
        );
        assert_eq!(produce(&mut connection, 13, &main, 1_048_588).code, 0);
    }
}

/// The producer that writes dead letters has its own `max.request.size`, which is independent of
/// the topics' limits.
#[test]
fn the_dead_letter_producers_max_request_size_limits_the_main_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "2000000");
    // For a record without a key or headers, the Java producer's estimate is 87 bytes more than the
    // value.
    let most = 1_048_576 - HEADROOM - 87;
    let record = |value_bytes| batch([Record::random(value_bytes, 3)]).base_timestamp(time());
    let zeros = |value_bytes| {
        let records = batch([Record::filled(value_bytes)]).base_timestamp(time());
        records.codec(Codec::Zstd).build()
    };
    let sizegate = Sizegate::start(kafka, &config(&main.name, ""));
    let member = known(&sizegate, &main.name, &dlt.name);
    assert_eq!(
        (&member["aligned"], &member["gap_bytes"]),
        (&json!(false), &json!(65_563)),
        "the topics are aligned, but the dead-letter producer's limit is too small"
    );
    let line = sizegate.log_line(&[
        "may be too large for this family member",
        &main.name,
        "its producer accepts",
    ]);
    assert!(
        line.contains("writer_max_request_size") && line.contains("to 1114139"),
        "{line}"
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    for version in [8, 13] {
        for (value_bytes, code) in [(most - 1, 0), (most, 0), (most + 1, 10)] {
            let response = send(&mut connection, version, &main, record(value_bytes).build());
            assert_eq!(response.code, code, "{value_bytes}: {response:?}");
            // Compression does not change the verdict, because the dead-letter producer checks the
            // uncompressed size.
            let response = send(&mut connection, version, &main, zeros(value_bytes));
            assert_eq!(response.code, code, "{value_bytes}: {response:?}");
            if code == 10 {
                let told = format!(
                    "is 983,041 bytes by the Java producer's estimate, 1 more than the estimate limit of 983,040 derived \
                     from family member \"{}\": its producer's limit of 1,048,576 (max.request.size) minus 65,536 of \
                     headroom.",
                    dlt.name
                );
                let text = text(&response);
                assert!(
                    text.contains(&told)
                        && text.contains("raise both max.request.size in the producer that writes")
                        && text.contains(
                            "gate=estimate size_bytes=983041 limit_bytes=983040 source=family"
                        ),
                    "{text}"
                );
            }
        }
        // sizegate does not enforce the dead-letter producer's limit on the dead-letter topic
        // itself, because that producer has already checked every record that it sends.
        let response = send(&mut connection, version, &dlt, record(1_500_000).build());
        assert_eq!(response.code, 0, "{response:?}");
    }
    drop(sizegate);
    for (more, value_bytes) in [
        (", writer_max_request_size: none", 1_048_516),
        (", writer_max_request_size: 1114139", 1_048_516),
    ] {
        let sizegate = Sizegate::start(kafka, &config(&main.name, more));
        let member = known(&sizegate, &main.name, &dlt.name);
        assert_eq!(member["aligned"], true, "{member}");
        let pair = [("main", &*main.name), ("member", &*dlt.name)];
        assert_eq!(sizegate.metrics().sum("family_aligned", &pair), 1.0);
        let mut connection = Connection::open(sizegate.bootstrap());
        let response = send(&mut connection, 13, &main, record(value_bytes).build());
        assert_eq!(response.code, 0, "{more}: {response:?}");
    }
}

#[test]
fn a_refusal_at_the_main_topic_names_the_member_rule_that_caused_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "2000000");
    let rules = format!(
        "rules: [{{name: dead, topics: [{}], limits: {{record_bytes: 100KiB, batch_bytes: 300KiB}}}}]\n",
        dlt.name
    );
    let sizegate = Sizegate::start(kafka, &format!("{rules}{}", config(&main.name, "")));
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    let refused = produce(&mut connection, 13, &main, 40_000);
    let told = format!(
        "more than the record limit of 36,864 derived from family member \"{}\": its limit of 102,400 (rule \"dead\") minus \
         65,536 of headroom",
        dlt.name
    );
    let said = text(&refused);
    assert!(
        said.contains(&told)
            && said.contains("ask an administrator to raise record_bytes in rule \"dead\"")
            && !said.contains("align"),
        "{said}"
    );
    let many = batch((0..100).map(|n| Record::random(3_000, n))).base_timestamp(time());
    assert_eq!(send(&mut connection, 13, &main, many.build()).code, 0);
    let refused = produce(&mut connection, 13, &main, 250_000);
    let said = text(&refused);
    assert!(
        said.contains("It also exceeds that member's record limit (36,864).")
            && said.contains("sizegate explain --error")
            && !said.contains("raise"),
        "{said}"
    );
    drop(sizegate);

    // The limit that `explain` advises is sufficient for both the main topic and the member.
    let rule = |record_bytes: &str| {
        format!(
            "rules: [{{name: dead, topics: [{}], limits: {{record_bytes: {record_bytes}}}}}]\n{}",
            dlt.name,
            config(&main.name, "")
        )
    };
    let servers = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n",
        kafka.bootstrap()
    );
    let explained = command::sizegate(
        &[
            "explain",
            &main.name,
            "--value-bytes=50000",
            "--output=json",
        ],
        &format!("{servers}{}", rule("100KiB")),
    );
    let text = explained.json()["remedy"][1]["command"].clone();
    let (_, needed) = text.as_str().unwrap().split_once("record_bytes: ").unwrap();
    // The advice is the record's 50,011 bytes plus the headroom and a 10% margin, rounded up.
    assert_eq!(needed, "128KiB", "{text}");
    let sizegate = Sizegate::start(kafka, &rule(needed));
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    let record = || Record::random(50_000, 5);
    let sent = |record: Record| batch([record]).base_timestamp(time()).build();
    let response = send(&mut connection, 13, &main, sent(record()));
    assert_eq!(response.code, 0, "{response:?}");
    // This header uses up the whole headroom: its name and length prefixes take the remaining 5
    // bytes.
    let header = vec![b'x'; HEADROOM - 5];
    let response = send(
        &mut connection,
        13,
        &dlt,
        sent(record().header("h", header)),
    );
    assert_eq!(response.code, 0, "{response:?}");
}

#[test]
fn the_family_limit_is_updated_when_members_are_created_and_deleted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("family", 1, &[]);
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .cluster("admin: {refresh_interval: 2s}")
        .yaml(&config(&main.name, ""))
        .start();
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(produce(&mut connection, 13, &main, 100_000).code, 0);
    let name = format!("{}-retry-0", main.name);
    for limit in [70_000, 90_000] {
        kafka.create_topic(&name, 1, 1, &[("max.message.bytes", &limit.to_string())]);
        eventually(HANG_TIMEOUT, "the new member's limit applies", || {
            let response = produce(&mut connection, 13, &main, 100_000);
            (response.code == 10).then(|| {
                let left = format!(
                    "limit_bytes={} source=family member={name} ",
                    limit - HEADROOM
                );
                assert!(text(&response).contains(&left), "{response:?}");
            })
        });
        kafka.delete_topic(&name);
        eventually(
            HANG_TIMEOUT,
            "the deleted member's limit no longer applies",
            || (produce(&mut connection, 13, &main, 100_000).code == 0).then_some(()),
        );
    }
}

#[test]
fn members_without_a_rule_inherit_the_main_topics_limits_plus_headroom() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "2000000");
    let sizegate = Sizegate::start(
        kafka,
        &format!(
            "rules:\n  - {{name: notes, topics: [{}], limits: {{record_bytes: 20KiB, key_bytes: 8}}, remedy: Ask.}}\n{}",
            main.name,
            config(&main.name, "")
        ),
    );
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut send = |topic, key: &str, value_bytes, headers_bytes| {
        let record = Record::random(value_bytes, 7)
            .key(key)
            .header("trace", vec![b'x'; headers_bytes]);
        let batch = batch([record]).base_timestamp(time()).build();
        send(&mut connection, 13, topic, batch)
    };
    assert_eq!(send(&main, "k", 20_000, 100).code, 0);
    let refused = send(&main, "k", 20_000, 1_000);
    assert!(text(&refused).contains("more than the record limit of 20,480 set by rule \"notes\"."));
    // The dead-letter topic accepts the same record with a stack trace.
    assert_eq!(send(&dlt, "k", 20_000, 60_000).code, 0);
    // The limits that the member inherits are reported, but not enforced.
    assert_eq!(send(&dlt, "k", 20_000, 70_000).code, 0);
    let told = "more than the record limit of 86,016 set by rule \"notes\" for its main topic, including 65,536 of headroom.";
    let reported = || {
        sizegate.json("/api/v1/refusals")["refusals"][0]["text"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert!(reported().contains(told), "{}", reported());
    assert_eq!(send(&dlt, "123456789", 10, 10).code, 0);
    assert!(
        reported().contains(", 1 more than the key limit of 8 set by rule \"notes\"."),
        "{}",
        reported()
    );
}

#[test]
fn the_refusal_of_an_uncompressed_dead_letter_names_the_main_topics_codec() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "1048588");
    kafka.alter_topic_config(&dlt.name, &[("compression.type", Some("lz4"))]);
    let sizegate = Sizegate::start(kafka, &config(&main.name, ", alignment: warn"));
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    let note = || batch([Record::filled(1_880_000)]).base_timestamp(time());
    let sent = send(
        &mut connection,
        13,
        &main,
        note().codec(Codec::Gzip).build(),
    );
    assert_eq!(sent.code, 0, "{sent:?}");
    assert_eq!(send(&mut connection, 13, &dlt, fresh(1_000)).code, 0);
    let refused = send(&mut connection, 13, &dlt, note().build());
    let told = format!(
        "The batch is not compressed (codec=none). Batches on its main topic \"{}\" are compressed with gzip: use the \
         same compression.type for this topic's producer, or raise this topic's max.message.bytes.",
        main.name
    );
    assert!(text(&refused).contains(&told), "{refused:?}");
    let member = known(&sizegate, &main.name, &dlt.name);
    assert_eq!(
        member["warnings"],
        json!([
            "its compression.type is lz4, but its main topic's is producer",
            "1 of its batches arrived uncompressed, but its main topic's batches use gzip"
        ])
    );
    sizegate.log_line(&[
        "may be too large for this family member",
        &main.name,
        "its compression.type is lz4",
    ]);
}

#[test]
fn a_dead_letter_is_refused_once_its_stack_trace_headers_exceed_the_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "1048588");
    let sizegate = Sizegate::start(kafka, &config(&main.name, ", alignment: warn"));
    let mut connection = Connection::open(sizegate.bootstrap());
    for traces in 0..=5 {
        let mut record = Record::random(1_000_000, 13).key("k-0123456789");
        for _ in 0..traces {
            record = record.header(&"h".repeat(31), vec![b'x'; 9_800]);
        }
        let response = send(
            &mut connection,
            13,
            &dlt,
            batch([record]).base_timestamp(time()).build(),
        );
        if traces < 5 {
            assert_eq!(response.code, 0, "{traces}: {response:?}");
        } else {
            let text = text(&response);
            assert!(
                text.contains(
                    "1,049,260 bytes on the wire, 672 more than the batch limit of 1,048,588"
                ) && text.contains(" The record's headers account for 49,155 bytes."),
                "{text}"
            );
        }
    }
}

#[test]
fn a_value_that_grows_at_each_hop_is_refused_where_it_no_longer_fits() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("family", 1, &[]);
    let hops = [0, 1].map(|n| kafka.create_topic(&format!("{}-retry-{n}", main.name), 1, 1, &[]));
    let sizegate = Sizegate::start(kafka, &config(&main.name, ""));
    for hop in &hops {
        known(&sizegate, &main.name, &hop.name);
    }
    let mut connection = Connection::open(sizegate.bootstrap());
    let [first, second] = &hops;
    // Each hop encodes the value as Base64 again, which makes it a third larger.
    for (topic, value_bytes, code) in [
        (&main, 700_000, 0),
        (first, 933_336, 0),
        (second, 1_244_448, 10),
    ] {
        let record = Record::random(value_bytes, 17);
        let response = send(
            &mut connection,
            13,
            topic,
            batch([record]).base_timestamp(time()).build(),
        );
        assert_eq!(response.code, code, "{response:?}");
    }
}

#[test]
fn raising_only_the_main_topic_reports_a_gap_and_keeps_the_family_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("family", 1, &[("max.message.bytes", "10000000")]);
    let dlt = kafka.create_topic(&format!("{}-dlt", main.name), 1, 1, &[]);
    let sizegate = Sizegate::start(kafka, &config(&main.name, ""));
    let member = known(&sizegate, &main.name, &dlt.name);
    assert_eq!(
        member["gates"][0]["gap_bytes"],
        10_000_000 + HEADROOM - 1_048_588
    );
    // For a record that fills the batch, the Java producer's estimate is 14 bytes larger than the
    // batch. The dead-letter producer must allow that estimate plus the headroom.
    assert_eq!(
        member["gap_bytes"],
        10_000_014 + HEADROOM - 1_048_576,
        "gap_bytes must be the largest gap of any gate"
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    let refused = produce(&mut connection, 13, &main, 2_000_000);
    assert!(
        text(&refused).contains("its limit of 1,048,588 minus 65,536 of headroom"),
        "{refused:?}"
    );
}

#[test]
fn a_member_limit_below_the_headroom_is_an_error_and_is_not_enforced() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "60000");
    let sizegate = Sizegate::start(kafka, &config(&main.name, ""));
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(produce(&mut connection, 13, &main, 100).code, 0);
    let error = "batch limit of 60,000 leaves nothing after the headroom of 65,536";
    sizegate.log_line(&["level=error", &dlt.name, error]);
}

#[test]
fn observe_mode_forwards_and_reports_a_batch_above_the_family_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "200000");
    let sizegate = Sizegate::start(kafka, &format!("mode: observe\n{}", config(&main.name, "")));
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(produce(&mut connection, 13, &main, 150_000).code, 0);
    let labels = [
        ("topic", &*main.name),
        ("source", "family"),
        ("action", "observe"),
    ];
    assert_eq!(sizegate.metrics().sum("violations_total", &labels), 1.0);
    sizegate.log_line(&[
        "sizegate would refuse",
        &main.name,
        "derived from family member",
    ]);
}

#[test]
fn a_reload_applies_changes_to_families() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka, "200000");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sizegate.yaml");
    let minimal = "cluster: {bootstrap_servers: ['b:1']}\n";
    std::fs::write(&file, minimal).unwrap();
    let mut sizegate = Sizegate::builder(&kafka.bootstrap())
        .file(file.to_str().unwrap())
        .start();
    known(&sizegate, &main.name, &dlt.name);
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(produce(&mut connection, 13, &main, 150_000).code, 0);
    for (yaml, code) in [
        (config(&main.name, ""), 10),
        (config(&main.name, ", alignment: warn"), 0),
    ] {
        std::fs::write(&file, format!("{minimal}{yaml}")).unwrap();
        sizegate.process().signal("HUP");
        eventually(HANG_TIMEOUT, "the reloaded family takes effect", || {
            let response = produce(&mut connection, 13, &main, 150_000);
            (response.code == code).then_some(())
        });
    }
    std::fs::write(&file, minimal).unwrap();
    sizegate.process().signal("HUP");
    eventually(
        HANG_TIMEOUT,
        "the family is listed as detected again",
        || {
            let family = family(&sizegate, &main.name)?;
            (family["members"][0]["membership"] == "detected").then_some(())
        },
    );
}

#[test]
fn a_member_that_does_not_exist_is_listed_as_absent_and_imposes_no_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("family", 1, &[]);
    let lost = unique("lost");
    let sizegate = Sizegate::start(
        kafka,
        &format!(
            "families: {{members: [{{main: {}, dead_letter: [{lost}]}}]}}",
            main.name
        ),
    );
    let family = eventually(HANG_TIMEOUT, "the family is known", || {
        family(&sizegate, &main.name)
    });
    assert_eq!(
        (&family["members"], &family["absent"]),
        (&json!([]), &json!([lost]))
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(produce(&mut connection, 13, &main, 1_048_588).code, 0);
}

#[test]
fn detected_families_share_one_log_line_and_get_none_if_their_finding_is_ignored() {
    // Use a dedicated broker, because other tests' families would be logged too.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    for main in ["a0", "a1", "a2", "b", "zz"] {
        kafka.create_topic(main, 1, 1, &[]);
        kafka.create_topic(&format!("{main}-dlt"), 1, 1, &[]);
    }
    for (entry, expected) in [
        ("finding: family_codec", Some("and for 3 other detected")),
        (
            "finding: family_member_too_small, topic: 'a*'",
            Some("b-dlt"),
        ),
        ("finding: family_member_too_small", None),
    ] {
        let yaml = config("zz", ", alignment: warn");
        let yaml = format!("{yaml}\nignore: [{{{entry}, reason: theirs}}]");
        let sizegate = Sizegate::start(&kafka, &yaml);
        // A declared member is logged after the detected ones.
        sizegate.log_line(&["may be too large", "zz-dlt", "configured"]);
        let log = sizegate.log();
        let lines = Vec::from_iter(log.lines().filter(|line| line.contains("detected")));
        assert_eq!(lines.len(), usize::from(expected.is_some()), "{log}");
        assert!(
            expected.is_none_or(|words| lines[0].contains(words)),
            "{log}"
        );
    }
}

#[test]
fn only_a_limited_number_of_declared_members_is_logged() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let prefix = unique("many");
    for n in 0..21 {
        kafka.create_topic(&format!("{prefix}-{n}-main"), 1, 1, &[]);
        kafka.create_topic(&format!("{prefix}-{n}-main-dlt"), 1, 1, &[]);
    }
    let yaml = format!(
        "families: {{members: [{{main: '{prefix}-*-main', dead_letter: ['{{main}}-dlt'], alignment: warn}}]}}"
    );
    let sizegate = Sizegate::start(kafka, &yaml);
    sizegate.log_line(&["the alignment of more family members changed"]);
}
