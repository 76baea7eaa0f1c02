//! Tests that no spelling, combination or timing of a config change bypasses the `config` gate.

use std::sync::Barrier;

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use sizegate_test_support::client::text;
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Program, Sizegate};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const POLICY_VIOLATION: i16 = 44;
const MAX: &str = "max.message.bytes";

/// Sets configs of one resource, and returns the error code and message.
fn set(
    address: &str,
    kind: i8,
    name: &str,
    configs: &[(&str, &str)],
    validate_only: bool,
) -> (i16, String) {
    let configs = configs.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(validate_only);
    let response = Connection::open(address)
        .ask(&request, 1)
        .responses
        .remove(0);
    (
        response.error_code,
        response.error_message.unwrap_or_default().to_string(),
    )
}

/// Builds a StreamsGroupHeartbeat v0 frame whose topology has one changelog topic with this
/// `max.message.bytes`.
pub fn streams_heartbeat(changelog: &str, max_message_bytes: &str) -> Vec<u8> {
    let string = |text: &str| [&[text.len() as u8 + 1], text.as_bytes()].concat();
    let body = [
        // Key 88, version 0, correlation id 1, no client id, no tags.
        &[0, 88, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0][..],
        &string("group"),
        &string("member"),
        // Two epochs, no instance id or rack id, a rebalance timeout, and a topology of epoch 0
        // with one subtopology.
        &[
            0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x75, 0x30, 1, 0, 0, 0, 0, 2,
        ],
        &string("0"),
        &[2],
        &string("absent"),
        // No patterns, one changelog topic.
        &[1, 2],
        &string(changelog),
        // Partitions, replication factor, one config.
        &[0, 0, 0, 0, 0, 1, 2],
        &string(MAX),
        &string(max_message_bytes),
        // The config's and topic's tags, three empty arrays, the subtopology's and topology's tags,
        // and three empty task lists.
        &[0, 0, 1, 1, 1, 0, 0, 1, 1, 1],
        &string("process"),
        // No endpoint, client tags or offsets; no shutdown; no tags.
        &[0xff, 0, 0, 0, 0, 0],
    ]
    .concat();
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}

#[test]
fn a_rule_that_observes_does_not_hide_one_that_rejects() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let rules = "rules:
  - {name: watch, topics: [a], action: observe, topic_config: {brokers: true, max_message_bytes: {max: 1MiB}}}
  - {name: stop, topics: [b], topic_config: {brokers: true, max_message_bytes: {max: 8MiB}}}";
    let sizegate = Sizegate::start(kafka, rules);
    let raise = |bytes| {
        set(
            &sizegate.bootstrap(),
            BROKER,
            "",
            &[("message.max.bytes", bytes)],
            true,
        )
    };
    assert_eq!(raise("8388608").0, 0);
    let (code, message) = raise("8388609");
    assert_eq!(code, POLICY_VIOLATION);
    assert!(message.contains("rule=stop"), "{message}");
}

#[test]
fn values_are_validated_as_the_broker_parses_them() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("parsed", 1, &[]);
    let rule = "rules: [{name: r, topics: ['parsed-*'], topic_config: {max_message_bytes: {min: 64KiB}, \
                segment_bytes: {min: 16MiB}, compression_type: [producer, zstd]}}]";
    let sizegate = Sizegate::start(kafka, rule);
    let internal = "internal.segment.bytes";
    for (configs, code) in [
        (&[(MAX, "-0")][..], POLICY_VIOLATION),
        (&[(MAX, "\u{1}-000 ")], POLICY_VIOLATION),
        (&[(MAX, " +065536")], 0),
        (
            &[("segment.bytes", "1048576"), (internal, "16777216")],
            POLICY_VIOLATION,
        ),
        (
            &[("segment.bytes", "16777216"), (internal, "1048576")],
            POLICY_VIOLATION,
        ),
        (&[("segment.bytes", "16777216"), (internal, "16777216")], 0),
        (&[(internal, "-5")], POLICY_VIOLATION),
        (&[("compression.type", " zstd\t")], 0),
    ] {
        let attempt = |address: &str| set(address, TOPIC, &topic.name, configs, true);
        assert_eq!(
            attempt(&kafka.bootstrap()).0,
            0,
            "the broker accepts {configs:?}"
        );
        assert_eq!(attempt(&sizegate.bootstrap()).0, code, "{configs:?}");
    }
}

#[test]
fn simultaneous_changes_to_one_family_are_serialized() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let families = "families: {members: [{main: '/^turns-[0-9a-f]+$/', dead_letter: ['{main}-dlt'], alignment: enforce}]}";
    let sizegate = Sizegate::start(kafka, families);
    for _ in 0..3 {
        let main = kafka.topic("turns", 1, &[(MAX, "1000000")]).name;
        let member = kafka
            .create_topic(&format!("{main}-dlt"), 1, 1, &[(MAX, "3000000")])
            .name;
        let start = Barrier::new(2);
        let address = sizegate.bootstrap();
        let change = |topic: &str, bytes: &str| {
            start.wait();
            set(&address, TOPIC, topic, &[(MAX, bytes)], false).0
        };
        // Each change is valid alone, but together they would give the member a lower limit than
        // its main topic.
        let mut codes = std::thread::scope(|scope| {
            let raised = scope.spawn(|| change(&main, "2500000"));
            [change(&member, "1500000"), raised.join().unwrap()]
        });
        codes.sort_unstable();
        assert_eq!(codes, [0, POLICY_VIOLATION]);
    }
}

#[test]
fn topics_that_a_streams_group_asks_for_are_governed() {
    let rule =
        "rules: [{name: r, topics: ['words-*'], topic_config: {max_message_bytes: {max: 2MiB}}}]";
    // The older broker uses version 0 of StreamsGroupHeartbeat, and the newer one uses version 1.
    for (version, bytes) in [
        ("4.3.0", 2_097_153),
        (LATEST_KAFKA, 2_097_153),
        (LATEST_KAFKA, 2_097_152),
    ] {
        let kafka = Kafka::shared(version);
        let sizegate = Sizegate::start(kafka, rule);
        let program = Program::java_with("StreamsWordCount", LATEST_KAFKA, "streams");
        let state = program.dir().join("state");
        let done = program
            .arg("bootstrap", sizegate.bootstrap())
            .arg("input", kafka.topic("lines", 1, &[]).name)
            .arg("output", kafka.topic("counts", 1, &[]).name)
            .arg("state", state.display())
            .arg("lines", 5)
            .arg("protocol", "streams")
            .arg("p.topic.max.message.bytes", bytes)
            .run_unchecked();
        let is_allowed = bytes <= 2 << 20;
        assert_eq!(done.code == 0, is_allowed, "{version}: {}", done.stderr);
        let shown = done
            .stderr
            .contains("max.message.bytes=2,097,153 is 1 more than the maximum of 2,097,152");
        assert_eq!(shown, !is_allowed, "{version}: {}", done.stderr);
    }
}
