//! Tests the `config` gate against real brokers: no request can set a value that a rule forbids or that opens a gap in
//! a family. All other changes are forwarded unchanged.

use std::time::Duration;

use kafka_protocol::messages::alter_configs_request::{
    AlterConfigsResource as Replaced, AlterableConfig as ReplacedConfig,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource as Changed, AlterableConfig as ChangedConfig,
};
use kafka_protocol::messages::{AlterConfigsRequest, IncrementalAlterConfigsRequest};
use serde_json::json;
use sizegate_test_support::client::text;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, eventually, unique,
};

use crate::governed::{
    Configs, MAX, Ops, RULE, Told, change, create, create_request, families, is_refused, set,
};

const HANG_TIMEOUT: Duration = Duration::from_secs(60);

fn replace(connection: &mut Connection, version: i16, topic: &str, configs: Configs<'_>) -> Told {
    let configs = configs.iter().map(|(key, value)| {
        ReplacedConfig::default()
            .with_name(text(key))
            .with_value(value.map(text))
    });
    let resource = Replaced::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_configs(configs.collect());
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let response = connection.ask(&request, version);
    assert_eq!(response.responses.len(), 1);
    let found = &response.responses[0];
    let message = found.error_message.as_deref().unwrap_or_default();
    (found.error_code, message.to_owned())
}

/// Reads a config directly from the broker, and returns its value and whether the topic overrides it.
fn value(kafka: &Kafka, topic: &str, key: &str) -> (String, bool) {
    sizegate_test_support::admin::topic_config(&kafka.bootstrap(), topic, key)
}

/// Waits until the broker reports this value. The controller acknowledges a change before the broker has applied it.
fn becomes(kafka: &Kafka, topic: &str, key: &str, wanted: &str) {
    eventually(HANG_TIMEOUT, &format!("{topic} has {key}={wanted}"), || {
        (value(kafka, topic, key).0 == wanted).then_some(())
    });
}

fn exists(kafka: &Kafka, topic: &str) -> bool {
    let mut connection = Connection::open(kafka.bootstrap());
    sizegate_test_support::admin::metadata(&mut connection, &[topic]).topics[0].error_code == 0
}

/// Waits until a new topic appears in the broker's metadata.
fn appears(kafka: &Kafka, topic: &str) {
    eventually(HANG_TIMEOUT, &format!("{topic} exists"), || {
        exists(kafka, topic).then_some(())
    });
}

#[test]
fn create_topics_refuses_only_the_topics_that_violate_their_rule() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, RULE);
        let mut connection = Connection::open(sizegate.bootstrap());
        for version in 2..=7 {
            let names: Vec<String> = ["gov-a", "gov-b", "gov-c", "free", "gov-d"]
                .map(unique)
                .into();
            let told = create(
                &mut connection,
                version,
                &[
                    (&names[0], &[("max.message.bytes", Some("10485761"))]),
                    (
                        &names[1],
                        &[
                            ("max.message.bytes", Some("10485760")),
                            ("retention.ms", Some("1000")),
                        ],
                    ),
                    (
                        &names[2],
                        &[
                            ("segment.bytes", Some("16777215")),
                            ("compression.type", Some("gzip")),
                        ],
                    ),
                    (&names[3], &[("max.message.bytes", Some("10485761"))]),
                    // This topic inherits the broker's defaults, which the rule allows.
                    (&names[4], &[]),
                ],
            );
            is_refused(
                &told[0],
                &[
                    &format!(
                        "sizegate refused to create {}: max.message.bytes=10,485,761 is 1 more than the maximum of 10,485,760 set by rule \"bounded\".",
                        names[0]
                    ),
                    "Set max.message.bytes to at most 10485760",
                    "[gate=config key=max.message.bytes size_bytes=10485761 limit_bytes=10485760 source=rule bound=max rule=bounded topic=gov-a",
                ],
            );
            is_refused(
                &told[2],
                &[
                    "segment.bytes=16,777,215 is 1 less than the minimum of 16,777,216 set by rule \"bounded\"",
                    "Also, compression.type=gzip is not allowed by rule \"bounded\" (allowed: producer, zstd).",
                ],
            );
            let codes: Vec<i16> = told.iter().map(|(code, _)| *code).collect();
            assert_eq!(codes, [44, 0, 44, 0, 0], "{version}: {told:?}");
            for (name, is_there) in names.iter().zip([false, true, false, true, true]) {
                let settled = || (exists(kafka, name) == is_there).then_some(());
                eventually(HANG_TIMEOUT, &format!("{name} exists: {is_there}"), settled);
            }
        }
        // If every topic in a request is refused, the request is not forwarded to the broker.
        let name = unique("gov");
        let told = create(
            &mut connection,
            7,
            &[(&name, &[("segment.bytes", Some("14"))])],
        );
        is_refused(&told[0], &["segment.bytes=14"]);
        assert!(!exists(kafka, &name));
        sizegate.log_line(&["gate=config", "error_code=44", &name]);
        let listed = sizegate.json(&format!("/api/v1/refusals?topic={name}&gate=config"));
        assert_eq!(listed["refusals"][0]["limit_bytes"], 16_777_216, "{listed}");
        let metrics = sizegate.metrics();
        let requests = |verdict| metrics.sum("config_requests_total", &[("verdict", verdict)]);
        assert_eq!((requests("partial"), requests("refused")), (6.0, 1.0));
    }
}

#[test]
fn the_api_shows_the_config_bounds_and_codecs_of_a_topics_rule() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[0]);
    let name = kafka.topic("gov-shown", 1, &[]).name;
    let codecs = "    codecs: {allow: [zstd, snappy], above: 100KiB}\n";
    let sizegate = Sizegate::start(kafka, &format!("{RULE}{codecs}"));
    let shown = eventually(HANG_TIMEOUT, "the topic is known", || {
        let listed = sizegate.json(&format!("/api/v1/topics?topic={name}"));
        listed["topics"].get(0).cloned()
    });
    assert_eq!(
        shown["topic_config"],
        json!({
            "max_message_bytes": {"min": "64KiB", "max": "10MiB"}, "segment_bytes": {"min": "16MiB"},
            "compression_type": ["producer", "zstd"], "brokers": false,
        })
    );
    assert_eq!(
        shown["codecs"],
        json!({"allow": ["zstd", "snappy"], "above": "100KiB", "unless_incompressible": true})
    );
    let free = sizegate.json("/api/v1/topics");
    let free = free["topics"].as_array().unwrap().iter();
    let mut free = free.filter(|topic| topic["rule"].is_null());
    assert!(free.all(|topic| topic["topic_config"].is_null() && topic["codecs"].is_null()));
}

#[test]
fn no_alter_configs_operation_can_set_a_value_that_the_rule_forbids() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, RULE);
        let topic = kafka
            .topic("gov", 1, &[("max.message.bytes", "2000000")])
            .name;
        let mut connection = Connection::open(sizegate.bootstrap());
        let c = &mut connection;
        let max = "max.message.bytes";
        for version in [0, 1] {
            for (operation, key, value, code) in [
                (0, max, Some("65535"), 44),
                (0, max, Some(" +10485761 "), 44),
                (0, max, Some("65536"), 0),
                // Deleting the override is allowed, because the broker's default is within the rule's bounds.
                (1, max, None, 0),
                (0, "compression.type", Some("lz4"), 44),
                (0, "compression.type", Some("zstd"), 0),
                (0, "retention.ms", Some("60000"), 0),
                (2, "cleanup.policy", Some("compact"), 0),
                (3, "cleanup.policy", Some("compact"), 0),
                (0, "no.such.config", Some("1"), 40),
                (0, max, Some("much"), 40),
                (0, max, Some("-1"), 40),
                // The broker rejects APPEND and SUBTRACT with `INVALID_CONFIG (40)`, because this config is not a list.
                (2, max, Some("20000000"), 40),
                (3, max, Some("20000000"), 40),
            ] {
                let ops = [(operation, key, value)];
                let told = change(c, version, &[(2, &topic, &ops)], false).remove(0);
                assert_eq!(told.0, code, "{operation} {key} {value:?}: {told:?}");
                assert_eq!(told.1.contains("sizegate"), code == 44, "{told:?}");
            }
        }
        becomes(kafka, &topic, "compression.type", "zstd");
        // The non-incremental AlterConfigs request, which replaces all overrides, is also checked.
        for version in 0..=2 {
            let told = replace(c, version, &topic, &[(max, Some("20000000"))]);
            is_refused(&told, &["max.message.bytes=20,000,000"]);
            assert_eq!(replace(c, version, &topic, &[(max, Some("3000000"))]).0, 0);
        }
        becomes(kafka, &topic, max, "3000000");
        // A request with `validate_only` gets the same verdict as a real one, and changes nothing.
        let ops = [(0, max, Some("20000000"))];
        let told = change(c, 1, &[(2, &topic, &ops)], true).remove(0);
        is_refused(&told, &["max.message.bytes=20,000,000"]);
        let told = change(c, 1, &[(2, &topic, &[(0, max, Some("4000000"))])], true).remove(0);
        assert_eq!(told.0, 0);
        assert_eq!(value(kafka, &topic, max).0, "3000000");
        // In a request with several resources, only the one that violates its rule is refused. The broker handles the others.
        let other = kafka.topic("free", 1, &[]).name;
        let told = change(
            c,
            1,
            &[
                (2, &other, &[(0, max, Some("20000000"))]),
                (
                    2,
                    &topic,
                    &[(0, "retention.ms", Some("1")), (0, max, Some("20000000"))],
                ),
                (2, "no-such-topic", &[(0, max, Some("20000000"))]),
            ],
            false,
        );
        assert_eq!((told[0].0, told[1].0, told[2].0), (0, 44, 3), "{told:?}");
        becomes(kafka, &other, max, "20000000");
        assert_ne!(value(kafka, &topic, "retention.ms").0, "1");
        // If a request names a resource twice and one entry violates the rule, sizegate refuses both entries.
        // Forwarding only the valid entry would make the broker apply it, although the broker normally rejects
        // duplicates.
        let request = IncrementalAlterConfigsRequest::default().with_resources(
            [Some("3000001"), Some("20000000")]
                .map(|bytes| {
                    Changed::default()
                        .with_resource_type(2)
                        .with_resource_name(text(&topic))
                        .with_configs(vec![
                            ChangedConfig::default()
                                .with_name(text(max))
                                .with_value(bytes.map(text)),
                        ])
                })
                .to_vec(),
        );
        let response = c.ask(&request, 1);
        assert_eq!(response.responses.len(), 1);
        assert_eq!(response.responses[0].error_code, 44);
        assert_eq!(value(kafka, &topic, max).0, "3000000");
    }
}

#[test]
fn an_override_outside_the_bounds_may_be_repeated_but_not_changed() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[1]);
    let sizegate = Sizegate::start(kafka, RULE);
    let (max, retention) = ("max.message.bytes", "retention.ms");
    let topic = kafka.topic("gov", 1, &[(max, "20000000")]).name;
    let mut connection = Connection::open(sizegate.bootstrap());
    // Like Terraform's Kafka provider, send all overrides in each request, including the unchanged ones.
    for (bytes, retention_ms, code) in [
        ("20000000", "60000", 0),
        ("20000001", "70000", 44),
        ("19999999", "70000", 44),
    ] {
        let configs = [(max, Some(bytes)), (retention, Some(retention_ms))];
        let (told, message) = replace(&mut connection, 2, &topic, &configs);
        assert_eq!(told, code, "{bytes}: {message}");
        becomes(kafka, &topic, retention, "60000");
    }
}

/// Uses a dedicated broker, because it changes the defaults that topics inherit.
#[test]
fn inherited_values_are_checked_for_new_topics_and_deleted_overrides() {
    let options = KafkaOptions::default().property("message.max.bytes", "50000");
    let kafka = &Kafka::start(LATEST_KAFKA, options);
    let sizegate = Sizegate::start(kafka, RULE);
    let mut connection = Connection::open(sizegate.bootstrap());
    let c = &mut connection;
    let max = "max.message.bytes";
    let inherits = "max.message.bytes=50,000, which the topic would inherit, is 15,536 less than the minimum of 65,536";
    let name = unique("gov");
    // The inherited value is checked even though the cluster has no topics yet.
    is_refused(
        &create(c, 7, &[(&name, &[])])[0],
        &[inherits, "size_bytes=50000"],
    );
    is_refused(&create(c, 7, &[(&name, &[(max, None)])])[0], &[inherits]);
    assert_eq!(create(c, 7, &[(&name, &[(max, Some("70000"))])])[0].0, 0);
    appears(kafka, &name);
    // An existing topic gets `TOPIC_ALREADY_EXISTS (36)`. The request creates nothing, so it violates no rule.
    let again = create(c, 7, &[(&name, &[(max, Some("1"))])]).remove(0);
    assert_eq!(again, (36, format!("Topic '{name}' already exists.")));
    for (operation, value) in [(1, None), (0, None)] {
        let told = set(c, &name, &[(operation, max, value)]);
        is_refused(
            &told,
            &["which would be inherited without the override, is 15,536 less than"],
        );
    }
    is_refused(
        &replace(c, 2, &name, &[("retention.ms", Some("60000"))]),
        &["max.message.bytes=50,000, which would be inherited without the override"],
    );
    assert_eq!(value(kafka, &name, max), ("70000".to_owned(), true));
    // The gate uses the current cluster-wide default, not the one from startup.
    kafka.alter_broker_config("", &[("message.max.bytes", Some("80000"))]);
    eventually(HANG_TIMEOUT, "the new default is inherited", || {
        let told = set(c, &name, &[(1, max, None)]);
        (told.0 == 0).then_some(())
    });
    let settled = || (value(kafka, &name, max) == ("80000".to_owned(), false)).then_some(());
    eventually(HANG_TIMEOUT, "the override is deleted", settled);
    // The gate checks only the configs that the request changes.
    assert_eq!(set(c, &name, &[(0, "retention.ms", Some("60000"))]).0, 0);
}

#[test]
fn broker_configs_are_checked_only_if_the_rule_includes_brokers() {
    let kafka = &Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let free = Sizegate::start(kafka, RULE);
    let held = Sizegate::start(kafka, &format!("{RULE}      brokers: true\n"));
    let max = "message.max.bytes";
    let mut connection = Connection::open(held.bootstrap());
    let c = &mut connection;
    let mut alter = |name: &str, ops: Ops<'_>| change(c, 1, &[(4, name, ops)], false).remove(0);
    for name in ["", "1"] {
        is_refused(
            &alter(name, &[(0, max, Some("20000000"))]),
            &[
                "message.max.bytes=20,000,000 is 9,514,240 more than the maximum of 10,485,760 set by rule \"bounded\"",
                if name.is_empty() {
                    "sizegate refused the configs of all brokers: "
                } else {
                    "sizegate refused the configs of broker 1: "
                },
                "[gate=config key=message.max.bytes size_bytes=20000000 limit_bytes=10485760 source=rule",
            ],
        );
        assert_eq!(alter(name, &[(0, max, Some("2000000"))]).0, 0);
        is_refused(
            &alter(name, &[(0, "compression.type", Some("gzip"))]),
            &["compression.type=gzip"],
        );
        is_refused(
            &alter(name, &[(0, "log.segment.bytes", Some("1048576"))]),
            &["log.segment.bytes=1,048,576"],
        );
    }
    // Deleting broker 1's override is allowed, because the cluster-wide default that then applies is within the bounds.
    assert_eq!(alter("1", &[(1, max, None)]).0, 0);
    let mut past = Connection::open(free.bootstrap());
    let told = change(
        &mut past,
        1,
        &[(4, "", &[(0, max, Some("20000000"))])],
        false,
    );
    assert_eq!(
        told[0].0, 0,
        "broker configs must not be checked unless a rule includes brokers"
    );
    let mut other = Connection::open(free.bootstrap());
    let told = change(
        &mut other,
        1,
        &[(4, "1", &[(0, max, Some("3000000"))])],
        false,
    );
    assert_eq!(told[0].0, 0);
    eventually(
        HANG_TIMEOUT,
        "the deletion is refused because the broker would inherit 20,000,000",
        || {
            let told = alter("1", &[(1, max, None)]);
            (told.0 == 44
                && told
                    .1
                    .contains("message.max.bytes=20,000,000, which would be inherited"))
            .then_some(())
        },
    );
}

#[test]
fn observe_mode_forwards_and_reports_a_forbidden_config() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[0]);
    let rule = RULE.replace("    topics:", "    action: observe\n    topics:");
    let mode = format!("mode: observe\n{RULE}");
    for yaml in [rule, mode] {
        let sizegate = Sizegate::start(kafka, &yaml);
        let mut connection = Connection::open(sizegate.bootstrap());
        let name = unique("gov");
        let told = create(
            &mut connection,
            7,
            &[(&name, &[("max.message.bytes", Some("20000000"))])],
        );
        assert_eq!(told[0].0, 0);
        sizegate.log_line(&["sizegate would refuse to create", &name, "action=observe"]);
        let metrics = sizegate.metrics();
        let observed = metrics.sum("config_requests_total", &[("verdict", "observed")]);
        assert_eq!(observed, 1.0);
    }
}

#[test]
fn pipelined_create_topics_requests_are_answered_in_order_despite_refusals() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let mut connection = Connection::open(sizegate.bootstrap());
    let names: Vec<String> = (0..30).map(|_| unique("gov")).collect();
    let mut ids = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let configs: Configs<'_> = match at % 3 {
            0 => &[("max.message.bytes", Some("1"))],
            1 => &[
                ("max.message.bytes", Some("70000")),
                ("segment.bytes", Some("20000000")),
                ("compression.type", Some("zstd")),
            ],
            // For this topic, the proxy must first read the defaults that it would inherit.
            _ => &[],
        };
        ids.push(connection.send(
            &create_request(&[(name, configs)], false),
            5 + (at % 3) as i16,
        ));
    }
    for (at, name) in names.iter().enumerate() {
        let version = 5 + (at % 3) as i16;
        let (id, response) =
            connection.receive::<kafka_protocol::messages::CreateTopicsResponse>(version);
        let topic = &response.topics[0];
        let code = if at % 3 == 0 { 44 } else { 0 };
        assert_eq!(
            (id, topic.error_code, &*topic.name.0),
            (ids[at], code, name.as_str())
        );
    }
}

/// A main topic and its dead-letter topic. The main topic's limit is 1,000,000 bytes, and the dead-letter topic's limit
/// is larger by exactly the headroom.
struct Pair {
    main: String,
    dlt: String,
}

impl Pair {
    fn new(kafka: &Kafka) -> Self {
        let main = kafka.topic("fam", 1, &[(MAX, "1000000")]).name;
        let dlt = format!("{main}-dlt");
        kafka.create_topic(&dlt, 1, 1, &[(MAX, "1065536")]);
        Self { main, dlt }
    }
}

#[test]
fn a_change_that_would_open_a_gap_in_a_family_says_what_to_change_first() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    let sizegate = Sizegate::start(kafka, &families(&main, "enforce"));
    let mut connection = Connection::open(sizegate.bootstrap());
    let c = &mut connection;
    // Raising the main topic's limit above what its member allows is refused.
    let told = set(c, &main, &[(0, MAX, Some("2000000"))]);
    is_refused(
        &told,
        &[
            &format!(
                "with max.message.bytes=2,000,000, the topic would accept batches that are too large for family member {dlt}, which allows 1,065,536 minus 65,536 of headroom."
            ),
            &format!("First raise max.message.bytes of {dlt} to 2065536, then repeat this change"),
            &format!(
                "[gate=config key=max.message.bytes size_bytes=2000000 limit_bytes=1000000 source=family member={dlt} headroom_bytes=65536 topic={main}"
            ),
        ],
    );
    // Setting the member's limit one byte too low is refused. A segment size that is too small is also refused.
    let told = set(c, &dlt, &[(0, MAX, Some("1065535"))]);
    is_refused(
        &told,
        &[
            &format!(
                "max.message.bytes=1,065,535 is too small for its main topic {main}, which requires 1,000,000 plus 65,536 of headroom. Set max.message.bytes to at least 1065536; or first lower max.message.bytes of {main} to 999999, then repeat this change."
            ),
            &format!("source=family main={main}"),
        ],
    );
    let told = set(c, &dlt, &[(0, "segment.bytes", Some("1048576"))]);
    is_refused(
        &told,
        &["segment.bytes=1,048,576 is too small for its main topic"],
    );
    // Deleting the member's override is refused, because the broker's default is too small.
    is_refused(
        &set(c, &dlt, &[(1, MAX, None)]),
        &["max.message.bytes=1,048,588 is too small for"],
    );
    is_refused(
        &replace(c, 2, &dlt, &[]),
        &["max.message.bytes=1,048,588 is too small for"],
    );
    // Giving the member a different codec from its main topic is refused.
    let told = set(c, &dlt, &[(0, "compression.type", Some("gzip"))]);
    is_refused(
        &told,
        &[
            "First set compression.type=gzip on ",
            "value=gzip source=family",
        ],
    );
    // The changes succeed in the advised order. To raise the limits, start with the member. To lower them, start with
    // the main topic.
    for (topic, bytes) in [
        (&dlt, "2065536"),
        (&main, "2000000"),
        (&main, "500000"),
        (&dlt, "565536"),
    ] {
        let told = set(c, topic, &[(0, MAX, Some(bytes))]);
        assert_eq!(told.0, 0, "{topic} {bytes}: {told:?}");
        // Wait for the broker, because the gate checks the next change against the values that the broker reports. A
        // busy broker can lag for longer than sizegate waits.
        becomes(kafka, topic, MAX, bytes);
    }
    for topic in [&main, &dlt] {
        let told = set(c, topic, &[(0, "compression.type", Some("gzip"))]);
        assert_eq!(told.0, 0, "{topic}: {told:?}");
        becomes(kafka, topic, "compression.type", "gzip");
    }
    // One request may raise both topics, because the changes together leave no gap.
    let told = change(
        c,
        1,
        &[
            (2, &main, &[(0, MAX, Some("900000"))]),
            (2, &dlt, &[(0, MAX, Some("965536"))]),
        ],
        false,
    );
    assert_eq!((told[0].0, told[1].0), (0, 0), "{told:?}");
    becomes(kafka, &main, MAX, "900000");
    // A new member is recognised by its name.
    let retry = format!("{main}-retry-1");
    let told = create(
        c,
        7,
        &[(
            &retry,
            &[(MAX, Some("965536")), ("compression.type", Some("gzip"))],
        )],
    );
    assert_eq!(told[0].0, 0, "{told:?}");
    appears(kafka, &retry);
    // An existing gap may stay the same or shrink, but may not grow.
    kafka.alter_topic_config(&retry, &[(MAX, Some("100000"))]);
    assert_eq!(set(c, &retry, &[(0, MAX, Some("200000"))]).0, 0);
    becomes(kafka, &retry, MAX, "200000");
    assert_eq!(set(c, &retry, &[(0, MAX, Some("150000"))]).0, 44);
    assert_eq!(set(c, &main, &[(0, MAX, Some("800000"))]).0, 0);
    assert_eq!(set(c, &main, &[(0, "retention.ms", Some("60000"))]).0, 0);
}

#[test]
fn a_whole_family_is_created_even_if_a_member_is_too_small() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("whole");
    let sizegate = Sizegate::start(kafka, &families(&format!("{stem}-?"), "enforce"));
    let mut connection = Connection::open(sizegate.bootstrap());
    let (main, dlt, retry) = (
        format!("{stem}-a"),
        format!("{stem}-a-dlt"),
        format!("{stem}-a-retry-1"),
    );
    let told = create(
        &mut connection,
        7,
        &[
            (&dlt, &[]),
            (&main, &[(MAX, Some("2000000"))]),
            (&retry, &[(MAX, Some("2065536"))]),
        ],
    );
    assert_eq!((told[0].0, told[1].0, told[2].0), (0, 0, 0), "{told:?}");
    let limit = &sizegate.json(&format!("/api/v1/topics?topic={main}"))["topics"][0]["limits"][0];
    assert_eq!(limit["name"], dlt, "{limit}");
}

#[test]
fn a_warn_only_family_allows_and_reports_a_change_that_opens_a_gap() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    let sizegate = Sizegate::start(kafka, &families(&main, "warn"));
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(
        set(&mut connection, &main, &[(0, MAX, Some("2000000"))]).0,
        0
    );
    sizegate.log_line(&[
        "would refuse the configs of",
        &main,
        "source=family",
        "action=observe",
    ]);
    let listed = sizegate.json(&format!("/api/v1/refusals?topic={main}&gate=config"));
    assert!(
        listed["refusals"][0]["text"]
            .as_str()
            .unwrap()
            .contains(&dlt),
        "{listed}"
    );
}

/// Runs `align --apply` through the proxy. It only raises members' limits, which never opens a gap.
#[test]
fn align_can_apply_its_changes_through_the_config_gate() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[0]);
    let Pair { main, dlt } = Pair::new(kafka);
    kafka.alter_topic_config(&dlt, &[(MAX, Some("300000"))]);
    let yaml = families(&main, "enforce");
    let sizegate = Sizegate::start(kafka, &yaml);
    let file = file(sizegate.bootstrap(), &yaml);
    let output = std::process::Command::new(program())
        .args(["align", "--apply", "--config"])
        .arg(&*file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    becomes(kafka, &dlt, MAX, "1065536");
}

/// Writes a temporary configuration file for a command. The file is deleted when the returned path is dropped.
fn file(bootstrap: impl std::fmt::Display, yaml: &str) -> tempfile::TempPath {
    let config = format!("cluster: {{bootstrap_servers: ['{bootstrap}']}}\n{yaml}");
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    std::fs::write(file.path(), config).unwrap();
    file.into_temp_path()
}

/// Runs a sizegate command, and returns its exit code and its standard output followed by its standard error.
fn sizegate(args: &[&str], file: &std::path::Path) -> (Option<i32>, String) {
    let output = std::process::Command::new(program())
        .args(args)
        .arg("--config")
        .arg(file)
        .output()
        .unwrap();
    let said = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&said).into_owned(),
    )
}

/// Parses the JSON at the start of a command's output, and ignores the rest. If the cluster was slow, the rest is a
/// notice from standard error.
fn json_in(said: &str) -> serde_json::Value {
    let mut values = serde_json::Deserializer::from_str(said).into_iter();
    let first = values.next().and_then(Result::ok);
    first.unwrap_or_else(|| panic!("no JSON: {said}"))
}

#[test]
fn explain_set_predicts_the_verdict_of_the_config_gate() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    let governed = kafka.topic("gov", 1, &[(MAX, "2000000")]).name;
    let file = file(
        kafka.bootstrap(),
        &format!("{RULE}{}", families(&main, "enforce")),
    );
    let new = unique("gov");
    for (topic, set, code, parts) in [
        (
            &governed,
            "max.message.bytes=20971520",
            1,
            vec![
                "refused: sizegate refused the configs of ",
                "more than the maximum of 10,485,760",
            ],
        ),
        (&governed, "max.message.bytes=3000000", 0, vec!["passes: "]),
        (&governed, "max.message.bytes=", 0, vec!["passes: "]),
        (
            &governed,
            "retention.ms=1",
            0,
            vec!["not checked by sizegate for this topic: retention.ms"],
        ),
        (
            &new,
            "max.message.bytes=20971520",
            1,
            vec!["sizegate refused to create "],
        ),
        (&new, "max.message.bytes=2000000", 0, vec!["passes: "]),
        (
            &main,
            "max.message.bytes=2000000",
            1,
            vec!["First raise max.message.bytes of", "to 2065536"],
        ),
        (
            &dlt,
            "max.message.bytes=100",
            1,
            vec!["is too small for its main topic"],
        ),
        (&dlt, "max.message.bytes=5000000", 0, vec!["passes: "]),
        (
            &governed,
            "max.message.bytes",
            64,
            vec!["--set max.message.bytes is not KEY=VALUE"],
        ),
    ] {
        let (exit, said) = sizegate(&["explain", topic, "--set", set], &file);
        assert_eq!(exit, Some(code), "{topic} {set}: {said}");
        for part in parts {
            assert!(said.contains(part), "{part}: {said}");
        }
    }
    let (_, said) = sizegate(
        &[
            "explain",
            &governed,
            "--output",
            "json",
            "--set",
            "segment.bytes=14",
        ],
        &file,
    );
    let json = json_in(&said);
    assert_eq!(json["verdict"], "refused");
    // Without `--set`, `explain` lists the rule's config bounds.
    let (_, said) = sizegate(&["explain", &governed], &file);
    assert!(
        said.contains("topic_config.max_message_bytes.max of rule \"bounded\""),
        "{said}"
    );
}

#[test]
fn check_finds_topics_whose_configs_violate_their_rule() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[0]);
    let stem = unique("checked");
    let configs = [(MAX, "20000000"), ("compression.type", "gzip")];
    kafka.create_topic(&format!("{stem}-wrong"), 1, 1, &configs);
    kafka.create_topic(&format!("{stem}-right"), 1, 1, &[]);
    let file = file(
        kafka.bootstrap(),
        &RULE.replace("gov-*", &format!("{stem}-*")),
    );
    let (exit, said) = sizegate(&["check", "--cluster", "--output", "json"], &file);
    assert_eq!(exit, Some(1), "{said}");
    let json = json_in(&said);
    let findings = json["findings"].as_array().unwrap();
    let broken: Vec<_> = findings
        .iter()
        .filter(|finding| finding["rule"] == "topic_config_broken")
        .map(|finding| {
            (
                finding["topics"][0].as_str().unwrap(),
                finding["fix"].as_str().unwrap(),
            )
        })
        .collect();
    assert_eq!(broken.len(), 2, "{said}");
    assert!(
        broken
            .iter()
            .all(|(topic, _)| *topic == format!("{stem}-wrong"))
    );
    let fixes = format!("{broken:?}");
    assert!(
        fixes.contains("--add-config max.message.bytes=10485760"),
        "{fixes}"
    );
    assert!(
        fixes.contains("--add-config compression.type=producer"),
        "{fixes}"
    );
}

/// Returns a request frame with this API key, version and body. Its header has no client id and no tagged fields.
fn raw(key: u8, version: u8, body: &[u8]) -> Vec<u8> {
    let mut request = vec![0, key, 0, version, 0, 0, 0, 7, 0xff, 0xff];
    request.extend_from_slice(body);
    let mut frame = (request.len() as u32).to_be_bytes().to_vec();
    frame.extend(request);
    frame
}

#[test]
fn hostile_requests_close_their_own_connection_and_nothing_else() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let counts = [i32::MAX, -1, 1_000_000];
    let mut frames: Vec<Vec<u8>> = Vec::new();
    for (key, version) in [(19, 2), (33, 0), (33, 1), (44, 0)] {
        // These requests have an invalid array length, or end in the middle of an entry.
        frames.extend(counts.map(|count| raw(key, version, &count.to_be_bytes())));
        frames.push(raw(key, version, &[0, 0, 0, 1, 2, 0, 5, b'g']));
    }
    // This request has 40,000 minimal resources, more than any controller accepts.
    let mut many = 40_000u32.to_be_bytes().to_vec();
    for _ in 0..40_000 {
        many.extend([2, 0, 1, b'g', 0, 0, 0, 0]);
    }
    many.push(0);
    frames.push(raw(44, 0, &many));
    for frame in frames {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_bytes(&frame);
        assert!(
            connection.is_closed_within(HANG_TIMEOUT),
            "{:?}",
            &frame[..frame.len().min(40)]
        );
    }
    // This request is well formed, but all of its 5,000 topics violate the rule. The response must have a bounded size,
    // and the refusals must not flood the log.
    let names: Vec<String> = (0..5_000).map(|at| format!("gov-{at}")).collect();
    let configs: Configs<'_> = &[(MAX, Some("1"))];
    let topics: Vec<(&str, Configs<'_>)> =
        names.iter().map(|name| (name.as_str(), configs)).collect();
    let mut connection = Connection::open(sizegate.bootstrap());
    let response = connection.ask(&create_request(&topics, false), 7);
    assert_eq!(response.topics.len(), 5_000);
    assert!(response.topics.iter().all(|topic| topic.error_code == 44));
    let texts = response
        .topics
        .iter()
        .map(|topic| topic.error_message.as_ref().unwrap().len());
    assert!(texts.sum::<usize>() < 1_000_000);
    sizegate.log_line(&["more=4900", "logged individually"]);
    // A connection that stalls in the middle of a request does not block other connections.
    let mut half = Connection::open(sizegate.bootstrap());
    half.send_bytes(&raw(44, 0, &[0; 4_000])[..2_000]);
    let name = unique("gov");
    let told = create(&mut connection, 7, &[(&name, &[(MAX, Some("70000"))])]);
    assert_eq!(told[0].0, 0, "{told:?}");
}

#[test]
fn config_requests_are_forwarded_unchecked_if_no_rule_restricts_configs() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(
        kafka,
        "rules: [{name: sizes, topics: ['*'], limits: {record_bytes: 1MiB}}]\n",
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    let name = unique("gov");
    let told = create(&mut connection, 7, &[(&name, &[(MAX, Some("1"))])]);
    assert_eq!(told[0].0, 0);
    assert_eq!(
        set(
            &mut connection,
            &name,
            &[(0, "compression.type", Some("gzip"))]
        )
        .0,
        0
    );
    assert!(!sizegate.metrics().has("config_requests_total"));
}

/// Offloaded objects are kept for 16 days by default. A topic's `retention.ms` plus its `segment.ms` plus a one-day
/// margin must not exceed that.
#[test]
fn a_topic_does_not_keep_tickets_for_longer_than_their_objects_are_kept() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (stem, folder) = (unique("life"), new_dir("claims"));
    let rules = format!(
        "claim_check:\n  store: file://{}\n  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n\
             rules:\n- name: large\n  topics: ['{stem}-*']\n  limits: {{record_bytes: 64KiB}}\n  action: offload\n  \
             offload: {{redeem: false}}\n",
        folder.display()
    );
    let sizegate = Sizegate::start(kafka, &rules);
    let mut connection = Connection::open(sizegate.bootstrap());
    let days = |days: i64| (days * 86_400_000).to_string();
    let week = days(7);
    let (own, other) = (format!("{stem}-own"), unique("other"));
    for topic in [&own, &other] {
        let configs = [("retention.ms", week.as_str()), ("segment.ms", &week)];
        kafka.create_topic(topic, 1, 1, &configs);
    }
    for (key, value, code) in [
        ("retention.ms", days(9), 44),
        ("retention.ms", "-1".to_owned(), 44),
        ("segment.ms", days(9), 44),
        ("cleanup.policy", "compact".to_owned(), 44),
        ("cleanup.policy", "delete".to_owned(), 0),
        ("retention.ms", days(8), 0),
        ("max.message.bytes", "2000000".to_owned(), 0),
        ("retention.ms", days(9), 44),
        ("retention.ms", days(3), 0),
    ] {
        let (told, said) = set(&mut connection, &own, &[(0, key, Some(&value))]);
        assert_eq!(told, code, "{key}={value}: {said}");
        if code != 0 {
            let tail = format!("[gate=config key={key} value={value} source=rule");
            for words in [&tail, "kept for only 16d", "rule=large"] {
                assert!(said.contains(words), "{words}: {said}");
            }
        }
    }
    // The controller acknowledges a change before the broker has applied it.
    eventually(HANG_TIMEOUT, "the topic's retention is three days", || {
        (value(kafka, &own, "retention.ms") == (days(3), true)).then_some(())
    });
    // `explain --set` predicts the same verdicts.
    let config = file(kafka.bootstrap(), &rules);
    let (new, three_days) = (
        format!("{stem}-explained"),
        format!("retention.ms={}", days(3)),
    );
    for (topic, change, code, words) in [
        (
            &own,
            "retention.ms=-1",
            1,
            "[gate=config key=retention.ms value=-1 source=rule",
        ),
        (
            &own,
            "cleanup.policy=compact",
            1,
            "[gate=config key=cleanup.policy value=compact source=rule",
        ),
        (
            &new,
            "retention.ms=-1",
            1,
            "refused: sizegate refused to create ",
        ),
        (&own, &three_days, 0, "passes: "),
        (&other, "retention.ms=-1", 0, "passes: "),
    ] {
        let (exit, said) = self::sizegate(&["explain", topic, "--set", change], &config);
        assert_eq!(exit, Some(code), "{topic} {change}: {said}");
        assert!(said.contains(words), "{words}: {said}");
        assert_eq!(
            said.contains("not checked by sizegate"),
            *topic == other,
            "{said}"
        );
    }
    // APPEND and SUBTRACT, which add or remove one item of a list, are also checked.
    for (operation, word) in [(2, "compact"), (3, "delete")] {
        let change = [(operation, "cleanup.policy", Some(word))];
        let (told, said) = set(&mut connection, &own, &change);
        assert_eq!(told, 44, "{word}: {said}");
        assert!(said.contains("would keep them indefinitely"), "{said}");
    }
    assert_eq!(value(kafka, &own, "cleanup.policy").0, "delete");
    // A topic that holds no tickets may have any retention.
    let (told, said) = set(&mut connection, &other, &[(0, "retention.ms", Some("-1"))]);
    assert_eq!(told, 0, "{said}");

    // The same check applies to AlterConfigs, which replaces all overrides, and to CreateTopics.
    let long = days(20);
    let (told, said) = replace(&mut connection, 1, &own, &[("retention.ms", Some(&long))]);
    assert_eq!(told, 44, "{said}");
    let (new, fallback) = (format!("{stem}-new"), format!("{own}.claim.missing"));
    for topic in [&new, &fallback] {
        let refused = create(
            &mut connection,
            7,
            &[(topic, &[("retention.ms", Some(&long))])],
        );
        assert_eq!(refused[0].0, 44, "{topic}: {}", refused[0].1);
        assert!(refused[0].1.contains("needed for 21d"), "{}", refused[0].1);
        let made = create(
            &mut connection,
            7,
            &[(topic, &[("retention.ms", Some(&week))])],
        );
        assert_eq!(made[0].0, 0, "{topic}: {}", made[0].1);
    }
    let _ = std::fs::remove_dir_all(&folder);
}
