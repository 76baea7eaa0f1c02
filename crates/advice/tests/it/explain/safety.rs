//! Tests that the safest remedy comes first. Also tests that `explain` never advises a change that
//! the client program would revert or make ineffective.

use sizegate_advice::explain::Question;
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::settings::{Cleanup, Setting, SettingSource};

use super::{MIB, answered, ask, own, topic, with};

const SOCKET_BYTES: u64 = 100 * MIB;

fn sent_by(client: &str, value_bytes: u64) -> Question {
    with(ask(value_bytes), |question| {
        question.client = Some(client.to_owned())
    })
}

pub fn with_cleanup(name: &str, policy: &str) -> TopicFacts {
    let mut facts = topic(name);
    facts.edit().retention.cleanup = Some(Setting::of(
        Cleanup::read(policy).unwrap(),
        SettingSource::Topic,
    ));
    facts
}

#[test]
fn diverting_is_advised_first_only_where_it_is_possible_and_safe() {
    let yaml = "rules: [{name: all, topics: ['*'], limits: {record_bytes: 256KiB}}]";
    for (client, name, cleanup, is_advised) in [
        ("librdkafka", "logs", "delete", true),
        ("filebeat", "logs", "delete", true),
        ("librdkafka", "logs", "compact", false),
        ("librdkafka", "connect-offsets", "delete", false),
        ("mirrormaker2", "logs", "delete", false),
        ("java", "logs", "delete", false),
    ] {
        let question = with(sent_by(client, 300_000), |question| {
            question.topic = name.to_owned()
        });
        let text = answered(
            yaml,
            vec![with_cleanup(name, cleanup)],
            SOCKET_BYTES,
            &question,
        )
        .summary();
        let (before, _) = text.split_once("\n1. ").expect(&text);
        let before = Vec::from_iter(before.split_whitespace()).join(" ");
        assert_eq!(
            text.contains("divert"),
            is_advised,
            "{client} {name}: {text}"
        );
        assert_eq!(
            before.contains("divert in rule \"all\"") && before.contains("until it is redriven"),
            is_advised,
            "{text}"
        );
    }
}

#[test]
fn a_mirrored_topic_is_raised_after_its_source() {
    let changes = answered(
        "",
        vec![topic("orders")],
        SOCKET_BYTES,
        &sent_by("mirrormaker2", 1_770_000),
    )
    .changes;
    assert_eq!(
        Vec::from_iter(changes.iter().map(|change| change.kind)),
        ["source_topic", "producer"]
    );
    assert!(
        changes[0]
            .text
            .contains("TARGET.producer.compression.type="),
        "{changes:?}"
    );
    let (source, copy) = changes[0].paste.split_once('\n').unwrap();
    assert!(
        source.contains("SOURCE_TOPIC") && !source.contains("orders"),
        "{source}"
    );
    assert!(
        copy.contains("orders") && !copy.contains("SOURCE_"),
        "{copy}"
    );
}

/// A chunk grows when Fluentd converts it to JSON. If each line has twelve short fields, a chunk of
/// 700,000 bytes still fits Kafka's default limit, but a chunk of 943,730 bytes does not.
#[test]
fn fluentds_chunks_get_room_to_grow() {
    let question = with(sent_by("fluentd", 300), |question| {
        question.records = Some(8_000)
    });
    let answer = answered("", vec![topic("orders")], SOCKET_BYTES, &question);
    let words: Vec<&str> = answer.changes[0].paste.split_whitespace().collect();
    assert_eq!(words[1], "chunk_limit_size");
    assert!(
        words[2].parse::<u64>().unwrap() <= 700_000 && answer.safest.is_some(),
        "{answer:?}"
    );
}

#[test]
fn bounds_are_raised_before_topics_and_members_before_their_main_topics() {
    let yaml = "rules: [{name: bounds, topics: ['*'], topic_config: {max_message_bytes: {max: 2MiB}}}]\n\
                families: {members: [{main: orders, retry: [retry], writer_max_request_size: none},\n\
                {main: retry, dead_letter: [parking], writer_max_request_size: none}]}";
    let topics = vec![
        own("orders", MIB),
        own("retry", MIB + 65_536),
        own("parking", MIB + 131_072),
    ];
    let changes = answered(yaml, topics, SOCKET_BYTES, &ask(2_000_000)).changes;
    let names: Vec<&str> = changes
        .iter()
        .filter_map(|change| change.name.as_deref())
        .collect();
    assert_eq!(names, ["bounds", "parking", "retry", "orders"]);
    let limit = |index: usize| {
        changes[index]
            .paste
            .rsplit('=')
            .next()
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    assert!(
        limit(1) >= limit(2) + 65_536 && limit(2) >= limit(3) + 65_536,
        "{changes:?}"
    );
}

#[test]
fn a_member_is_explained_with_the_rule_that_it_inherits() {
    let yaml = "limits: {value_bytes: 100KiB}\n\
                rules: [{name: main, topics: [orders]}, {name: rest, topics: ['*']}]\n\
                families: {members: [{main: orders, dead_letter: [orders-dlt]}]}";
    let question = with(ask(200_000), |question| {
        question.topic = "orders-dlt".to_owned()
    });
    let answer = answered(
        yaml,
        vec![topic("orders"), topic("orders-dlt")],
        SOCKET_BYTES,
        &question,
    );
    assert_eq!(answer.rule.as_deref(), Some("main"));
    assert!(
        answer.changes.is_empty(),
        "an inherited limit refuses nothing"
    );
}
