//! Tests how config changes are parsed and compared with a rule.

use sizegate_config::{Bounds, Compression, TopicConfig};

use super::GovernedKey::{CompressionType, MaxMessageBytes, SegmentBytes};
use super::*;

#[test]
fn a_value_is_normalized_to_what_java_parses() {
    for (written, parsed) in [
        ("\u{1}-1\n", "-1"),
        ("-\u{661}", "-1"),
        ("\u{ff19}\u{966}", "90"),
        (" compact,delete ", "compact,delete"),
    ] {
        assert_eq!(normalized(written), parsed);
    }
}

fn governed() -> TopicConfig {
    TopicConfig {
        max_message_bytes: Some(Bounds {
            min: Some(65_536),
            max: Some(10_485_760),
        }),
        segment_bytes: Some(Bounds {
            min: Some(16_777_216),
            max: None,
        }),
        compression_type: vec![Compression::Producer, Compression::Zstd],
        brokers: false,
    }
}

fn change(kind: ConfigRequestKind, ops: &[(GovernedKey, Option<&str>)]) -> ConfigChange {
    let op =
        |value: Option<&str>| value.map_or(ConfigOp::Delete, |text| ConfigOp::Set(text.to_owned()));
    ConfigChange {
        name: "orders".into(),
        is_broker: false,
        kind,
        ops: ops.iter().map(|(key, value)| (*key, op(*value))).collect(),
    }
}

fn faults(change: &ConfigChange, known: Option<&KnownConfigs>) -> Vec<(GovernedKey, BreachKind)> {
    let found = breaches(change, &governed(), known);
    found
        .into_iter()
        .map(|breach| (breach.key, breach.fault))
        .collect()
}

fn defaults(max: u64, segment: u64, word: &str) -> KnownConfigs {
    let inheriting = |value: ConfigValue| KnownValue {
        now: None,
        is_override: false,
        inherited: vec![value],
    };
    KnownConfigs {
        by_key: [
            inheriting(ConfigValue::Bytes(max)),
            inheriting(ConfigValue::Bytes(segment)),
            inheriting(ConfigValue::Word(word.to_owned())),
        ],
    }
}

#[test]
fn numeric_values_are_parsed_like_the_broker_does_and_checked_against_their_bounds() {
    for (text, fault) in [
        ("65535", Some(BreachKind::Below(65_536))),
        ("65536", None),
        ("10485760", None),
        ("10485761", Some(BreachKind::Above(10_485_760))),
        (" 10485761\t", Some(BreachKind::Above(10_485_760))),
        ("+10485761", Some(BreachKind::Above(10_485_760))),
        ("00010485761", Some(BreachKind::Above(10_485_760))),
        ("0", Some(BreachKind::Below(65_536))),
        // Java's `Integer.parseInt` accepts these digits.
        (
            "\u{661}\u{660}\u{664}\u{668}\u{665}\u{667}\u{666}\u{661}",
            Some(BreachKind::Illegible),
        ),
        // The broker refuses these values with its own message.
        ("-1", None),
        ("99999999999", None),
        ("1MiB", None),
        ("", None),
        ("+", None),
        ("1 0485761", None),
    ] {
        let change = change(ConfigRequestKind::Change, &[(MaxMessageBytes, Some(text))]);
        let expected: Vec<_> = fault
            .into_iter()
            .map(|fault| (MaxMessageBytes, fault))
            .collect();
        assert_eq!(faults(&change, None), expected, "{text:?}");
    }
}

#[test]
fn a_string_value_must_match_an_allowed_value_exactly() {
    for (word, is_allowed) in [
        ("zstd", true),
        ("producer", true),
        ("gzip", false),
        ("uncompressed", false),
        ("ZSTD", false),
        (" zstd", true),
        ("z std", false),
        ("brotli", false),
    ] {
        let change = change(ConfigRequestKind::Change, &[(CompressionType, Some(word))]);
        assert_eq!(faults(&change, None).is_empty(), is_allowed, "{word}");
    }
}

#[test]
fn deleting_an_override_validates_the_inherited_value() {
    let change = change(
        ConfigRequestKind::Change,
        &[(MaxMessageBytes, None), (SegmentBytes, None)],
    );
    assert!(needs_cluster_configs(&change, &governed()));
    assert_eq!(
        faults(&change, Some(&defaults(1_048_588, 1 << 30, "producer"))),
        []
    );
    assert_eq!(
        faults(&change, Some(&defaults(1000, 16_777_215, "gzip"))),
        [
            (MaxMessageBytes, BreachKind::Below(65_536)),
            (SegmentBytes, BreachKind::Below(16_777_216))
        ]
    );
    assert_eq!(
        faults(&change, None),
        [
            (MaxMessageBytes, BreachKind::Unread),
            (SegmentBytes, BreachKind::Unread)
        ]
    );
}

#[test]
fn the_inherited_value_of_every_broker_is_validated() {
    let mut known = defaults(1_048_588, 1 << 30, "producer");
    known.by_key[0]
        .inherited
        .push(ConfigValue::Bytes(20_000_000));
    let change = change(ConfigRequestKind::Change, &[(MaxMessageBytes, None)]);
    assert_eq!(
        faults(&change, Some(&known)),
        [(MaxMessageBytes, BreachKind::Above(10_485_760))]
    );
}

#[test]
fn inherited_values_are_validated_when_a_topic_is_created_but_not_when_it_is_altered() {
    let known = defaults(1000, 1 << 30, "gzip");
    let wrong = [
        (MaxMessageBytes, BreachKind::Below(65_536)),
        (
            CompressionType,
            BreachKind::NotAmong("producer, zstd".to_owned()),
        ),
    ];
    assert_eq!(
        faults(&change(ConfigRequestKind::Create, &[]), Some(&known)),
        wrong
    );
    assert_eq!(
        faults(&change(ConfigRequestKind::Change, &[]), Some(&known)),
        []
    );
    assert!(!needs_cluster_configs(
        &change(ConfigRequestKind::Change, &[]),
        &governed()
    ));
    // A value in the request replaces the inherited one.
    let given = [
        (MaxMessageBytes, Some("1000000")),
        (CompressionType, Some("zstd")),
    ];
    assert_eq!(
        faults(&change(ConfigRequestKind::Create, &given), Some(&known)),
        []
    );
}

#[test]
fn replacing_all_overrides_validates_the_inherited_values_of_omitted_ones() {
    let mut known = defaults(1000, 1 << 30, "producer");
    let change = change(
        ConfigRequestKind::Replace,
        &[(SegmentBytes, Some("16777216"))],
    );
    assert!(needs_cluster_configs(&change, &governed()));
    assert_eq!(
        faults(&change, Some(&known)),
        [],
        "a value that was already inherited should not be validated"
    );
    known.by_key[0].is_override = true;
    known.by_key[0].now = Some(ConfigValue::Bytes(1_000_000));
    assert_eq!(
        faults(&change, Some(&known)),
        [(MaxMessageBytes, BreachKind::Below(65_536))]
    );
}

#[test]
fn the_last_value_of_a_duplicated_config_key_wins() {
    let twice = [
        (MaxMessageBytes, Some("1")),
        (MaxMessageBytes, Some("65536")),
    ];
    assert_eq!(
        faults(&change(ConfigRequestKind::Create, &twice), None).first(),
        Some(&(SegmentBytes, BreachKind::Unread))
    );
    let twice = [
        (MaxMessageBytes, Some("65536")),
        (MaxMessageBytes, Some("1")),
    ];
    assert_eq!(
        faults(&change(ConfigRequestKind::Change, &twice), None),
        [(MaxMessageBytes, BreachKind::Below(65_536))]
    );
}
