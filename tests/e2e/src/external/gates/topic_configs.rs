//! Tests the `config` gate against real brokers: no request can set a value that a rule forbids.
//! All other changes are forwarded unchanged.

mod advised_limits;
mod commands;
mod gaps;
mod requests;
mod retention;

use kafka_protocol::messages::alter_configs_request::{
    AlterConfigsResource as Replaced, AlterableConfig as ReplacedConfig,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource as Changed, AlterableConfig as ChangedConfig,
};
use kafka_protocol::messages::{AlterConfigsRequest, IncrementalAlterConfigsRequest};
use serde_json::json;
use sizegate_test_support::client::text;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate,
    eventually, unique,
};

use crate::governed::{Configs, MAX, Ops, RULE, Told, change, create, is_refused, set};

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

/// Reads a config directly from the broker, and returns its value and whether the topic overrides
/// it.
fn value(kafka: &Kafka, topic: &str, key: &str) -> (String, bool) {
    sizegate_test_support::admin::topic_config(&kafka.bootstrap(), topic, key)
}

/// Waits until the broker reports this value. The controller acknowledges a change before the
/// broker has applied it.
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

/// A main topic and its dead-letter topic. The main topic's limit is 1,000,000 bytes, and the
/// dead-letter topic's limit is larger by exactly the headroom.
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
    let kafka = Kafka::shared(LATEST_KAFKA);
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
                // Deleting the override is allowed, because the broker's default is within the
                // rule's bounds.
                (1, max, None, 0),
                (0, "compression.type", Some("lz4"), 44),
                (0, "compression.type", Some("zstd"), 0),
                (0, "retention.ms", Some("60000"), 0),
                (2, "cleanup.policy", Some("compact"), 0),
                (3, "cleanup.policy", Some("compact"), 0),
                (0, "no.such.config", Some("1"), 40),
                (0, max, Some("much"), 40),
                (0, max, Some("-1"), 40),
                // The broker rejects APPEND and SUBTRACT with `INVALID_CONFIG (40)`, because this
                // config is not a list.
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
        // In a request with several resources, only the one that violates its rule is refused. The
        // broker handles the others.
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
        // If a request names a resource twice and one entry violates the rule, sizegate refuses
        // both entries. Forwarding only the valid entry would make the broker apply it, although
        // the broker normally rejects duplicates.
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
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let max = "max.message.bytes";
    let retention = "retention.ms";
    let topic = kafka.topic("gov", 1, &[(max, "20000000")]).name;
    let mut connection = Connection::open(sizegate.bootstrap());
    // Like Terraform's Kafka provider, send all overrides in each request, including the unchanged
    // ones.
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
    // An existing topic gets `TOPIC_ALREADY_EXISTS (36)`. The request creates nothing, so it
    // violates no rule.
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
    // Deleting broker 1's override is allowed, because the cluster-wide default that then applies
    // is within the bounds.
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
    let kafka = Kafka::shared(LATEST_KAFKA);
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

/// Writes a temporary configuration file for a command. The file is deleted when the returned path
/// is dropped.
fn file(bootstrap: impl std::fmt::Display, yaml: &str) -> tempfile::TempPath {
    let config = format!("cluster: {{bootstrap_servers: ['{bootstrap}']}}\n{yaml}");
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    std::fs::write(file.path(), config).unwrap();
    file.into_temp_path()
}

/// Runs a sizegate command, and returns its exit code and its standard output followed by its
/// standard error.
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
