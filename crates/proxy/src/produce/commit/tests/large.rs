//! Tests the reported sizes of compressed batches that are not decoded to their end, and
//! `explain`'s steps for them.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use sizegate_advice::explain::{Answer, Question, diagnose};
use sizegate_protocol::error_code::{INVALID_RECORD, MESSAGE_TOO_LARGE};
use sizegate_protocol::vocabulary::{Codec, Gate};
use sizegate_telemetry::RefusalRecord;
use sizegate_test_support::inspect::make;
use sizegate_test_support::{Record, batch};

use super::world::{Names, World};
use super::{apply, world_of};

/// Returns a topic with Kafka's default limit, a rule with these limits, and no family.
fn under(limits: &Value) -> World {
    let mut world = world_of(Names::of_lengths(|| 1), &[], "unknown", limits);
    world.config.as_object_mut().unwrap().remove("families");
    world
}

fn under_two_limits() -> World {
    under(&json!({"record_bytes": "512KiB", "uncompressed_bytes": "2MiB"}))
}

/// Returns a topic whose dead-letter topic has these limits.
fn under_member(limits: &Value) -> World {
    let mut world = world_of(Names::of_lengths(|| 1), &[], "unknown", &json!({}));
    let rule = json!({"name": "m", "topics": [world.names.member], "limits": limits});
    world.config["rules"].as_array_mut().unwrap().push(rule);
    world
}

fn zstd(records: impl IntoIterator<Item = Record>) -> Bytes {
    batch(records).codec(Codec::Zstd).build()
}

/// Returns a batch that declares `count` records, and whose payload decompresses to `records`.
fn compressed(codec: Codec, records: &[u8], count: i32) -> Bytes {
    make::batch_of(codec, &make::compress(codec, records), count).into()
}

fn refusal(world: &World, batch: &Bytes) -> Arc<RefusalRecord> {
    world.send_encoded(batch.clone()).unwrap().record
}

fn explain(world: &World, text: &str) -> Answer {
    world.explain(&diagnose(text, &Question::default()).unwrap())
}

/// Follows `explain` until the batch is accepted, and returns the steps of each round.
fn rounds(mut world: World, batch: &Bytes) -> Vec<String> {
    let mut rounds = Vec::new();
    while let Some(refused) = world.send_encoded(batch.clone()) {
        let text = &refused.record.text;
        assert!(rounds.len() < 3, "{rounds:?} {text}");
        let changes = explain(&world, text).changes;
        for change in &changes {
            apply(&mut world, change).unwrap();
        }
        rounds.push(Vec::from_iter(changes.into_iter().map(|change| change.paste)).join("\n"));
    }
    rounds
}

/// Returns the batch's uncompressed size or its bound, from the bracketed fields.
fn uncompressed_bytes(text: &str) -> u64 {
    let (_, field) = text.rsplit_once(" uncompressed_").unwrap();
    field.split(['=', ' ']).nth(1).unwrap().parse().unwrap()
}

#[track_caller]
fn assert_close_below(reported: u64, truth: usize, text: &str) {
    let truth = truth as u64;
    assert!(
        (truth - truth / 100..=truth).contains(&reported),
        "{reported} for {truth}: {text}"
    );
}

fn check_one_large_value(codec: Codec) {
    for value_bytes in [2_000_000, 9_000_000] {
        let record = Record::filled(value_bytes).key("key");
        let record = record.header("trace", [b'h'; 200]).encode(0);
        let batch = compressed(codec, &record, 1);
        let mut small_topic = under_two_limits();
        let topic = small_topic.names.topic.clone();
        small_topic.topics.insert(topic, batch.len() as u64 - 1);
        let worlds = [
            under(&json!({"record_bytes": "64KiB", "headers_bytes": 1_000})),
            under(&json!({"value_bytes": "64KiB"})),
            under(&json!({"estimate_bytes": "64KiB"})),
            under(&json!({"uncompressed_bytes": "1MiB"})),
            under(&json!({"ratio": 5})),
            under_two_limits(),
            under_member(&json!({})),
            under_member(&json!({"uncompressed_bytes": "256KiB"})),
            small_topic,
        ];
        for world in worlds {
            let refused = refusal(&world, &batch);
            let text = &refused.text;
            let whole_bytes = 61 + record.len();
            let truth = match refused.gate {
                Gate::Batch => batch.len(),
                Gate::Uncompressed | Gate::Ratio => whole_bytes,
                Gate::Record => record.len(),
                Gate::Value => value_bytes,
                // Java assumes 21 bytes for the length, the attributes and the deltas, which take 7
                // here.
                Gate::Estimate => whole_bytes + 21 - 7,
                gate => panic!("{gate}"),
            };
            assert_close_below(refused.size_bytes, truth, text);
            assert_close_below(uncompressed_bytes(text), whole_bytes, text);
            assert!(
                refused.at_least || refused.size_bytes == truth as u64,
                "{text}"
            );
            assert_eq!(refused.error_code, MESSAGE_TOO_LARGE, "{text}");
            let rounds = rounds(world, &batch);
            assert_eq!(rounds.len(), 1, "{text}\n{rounds:?}");
        }
    }
}

#[test]
fn a_large_value_in_gzip_is_reported_with_its_size_and_accepted_after_one_round() {
    check_one_large_value(Codec::Gzip);
}

#[test]
fn a_large_value_in_snappy_is_reported_with_its_size_and_accepted_after_one_round() {
    check_one_large_value(Codec::Snappy);
}

#[test]
fn a_large_value_in_lz4_is_reported_with_its_size_and_accepted_after_one_round() {
    check_one_large_value(Codec::Lz4);
}

#[test]
fn a_large_value_in_zstd_is_reported_with_its_size_and_accepted_after_one_round() {
    check_one_large_value(Codec::Zstd);
}

#[test]
fn a_declared_length_is_a_bound_and_counts_only_for_its_own_field() {
    let large = || vec![b'x'; 9_000_000];
    for (key, record, expected) in [
        ("record_bytes", Record::value(large()), 9_000_012),
        ("key_bytes", Record::filled(9).key(large()), 9_000_000),
        ("key_bytes", Record::value(large()).key([0; 2_000]), 2_000),
        (
            "headers_bytes",
            Record::filled(9).header("h", large()),
            9_000_001,
        ),
        (
            "value_bytes",
            Record::filled(2_000).header("h", large()),
            2_000,
        ),
    ] {
        let text = &refusal(&under(&json!({key: 1_000})), &zstd([record])).text;
        assert!(
            text.contains(&format!(" at_least_bytes={expected} ")),
            "{text}"
        );
        let diagnosis = diagnose(text, &Question::default()).unwrap();
        assert!(
            diagnosis
                .missing
                .contains(&sizegate_advice::explain::Missing::ExactSize),
            "{text}"
        );
    }
}

#[test]
fn a_size_is_exact_if_the_batch_was_measured_to_its_end_for_the_message() {
    let records = vec![Record::filled(1_000); 400];
    let whole_bytes = batch(records.clone()).uncompressed_bytes();
    let world = under(&json!({"uncompressed_bytes": "256KiB"}));
    let text = &refusal(&world, &zstd(records)).text;
    assert!(
        text.contains(&format!(" size_bytes={whole_bytes} ")),
        "{text}"
    );

    let record = (0..100).fold(Record::filled(400_000), |record, _| record.header("h", "v"));
    for (key, expected) in [
        (
            "record_bytes",
            format!(" size_bytes={} ", record.encode(0).len()),
        ),
        // The lengths of the headers must not be taken for a part of the value.
        ("value_bytes", " at_least_bytes=400000 ".to_owned()),
    ] {
        let world = under(&json!({"uncompressed_bytes": "256KiB", key: "64KiB"}));
        let text = &refusal(&world, &zstd([record.clone()])).text;
        assert!(text.contains(&expected), "{text}");
    }
}

#[test]
fn a_bound_that_only_repeats_the_limit_states_no_excess_and_no_average() {
    let mut world = under_two_limits();
    world.client = ("apache-kafka-java", "4.1.0", "producer-1");
    let refused = refusal(&world, &zstd(vec![Record::filled(1_000); 9_000]));
    let text = &refused.text;
    for words in [
        "the batch of 9,000 records exceeds the uncompressed limit of 2,097,152 set by rule \"r\", and measuring stopped there.",
        ", or shrink any record that is too large on its own.",
        "[gate=uncompressed at_least_bytes=2097153 limit_bytes=2097152 ",
    ] {
        assert!(text.contains(words), "{text}");
    }
    let diagnosis = diagnose(text, &Question::default()).unwrap();
    assert_eq!(
        diagnosis.verdict,
        "sizegate refused the batch: it exceeds the limit of 2,097,152 bytes."
    );
    assert!(
        diagnosis
            .missing
            .contains(&sizegate_advice::explain::Missing::ExactSize)
    );
    let answer = world.explain(&diagnosis);
    assert!(!answer.summary().contains("average"), "{answer:?}");
    let kinds = Vec::from_iter(answer.changes.iter().map(|change| change.kind));
    assert_eq!(kinds, ["producer"], "{answer:?}");
}

#[test]
fn the_topics_limit_is_not_raised_for_large_records_in_a_batch_that_is_small_on_the_wire() {
    let batch = zstd([3_000_000, 6_000_000].map(Record::filled));
    for world in [
        under_two_limits(),
        under(&json!({"record_bytes": "512KiB"})),
    ] {
        let text = &refusal(&world, &batch).text;
        // The user may add the size that the message lacks. The message does not show that the
        // batch holds a much larger record.
        for (value_bytes, expected) in [
            (None, &["rule"][..]),
            (Some(3_000_000), &["rule"]),
            (Some(6_000_000), &["rule", "topic"]),
        ] {
            let given = Question {
                value_bytes,
                ..Question::default()
            };
            let answer = world.explain(&diagnose(text, &given).unwrap());
            let kinds = Vec::from_iter(answer.changes.iter().map(|change| change.kind));
            assert_eq!(kinds, expected, "{answer:?}");
        }
    }
    let rounds = rounds(under(&json!({"record_bytes": "512KiB"})), &batch);
    assert_eq!(rounds.len(), 2, "{rounds:?}");
}

#[test]
fn the_bound_of_a_batch_is_not_taken_for_the_size_of_one_of_its_records() {
    let world = under_two_limits();
    let records = (0..10).map(|seed| Record::value(make::text(seed, 900_000)));
    let refused = refusal(&world, &zstd(records));
    assert_eq!(refused.gate, Gate::Batch);
    let steps = explain(&world, &refused.text).summary();
    assert!(steps.contains("record_bytes: 1MiB"), "{steps}");
}

#[test]
fn the_sentence_states_the_size_of_a_record_that_is_also_too_large_on_the_wire() {
    let world = under_two_limits();
    let refused = refusal(&world, &zstd([Record::value(make::text(1, 9_000_000))]));
    assert!(
        refused
            .sentence()
            .contains("(at least 9,000,073 bytes uncompressed)"),
        "{refused:?}"
    );
    let steps = explain(&world, &refused.text).summary();
    assert!(steps.contains("record_bytes: 10MiB"), "{steps}");
}

#[test]
fn explain_asks_for_the_size_if_an_lz4_block_is_too_large_to_decode_for_the_message() {
    // This encoder writes blocks of 4 MiB for so large a record.
    let record = Record::value(make::text(1, 9_000_000));
    let mut world = under_two_limits();
    let batch = batch([record]).codec(Codec::Lz4).build();
    let text = &refusal(&world, &batch).text;
    assert!(!text.contains(" uncompressed_"), "{text}");
    let mut given = Question::default();
    assert!(
        diagnose(text, &given)
            .unwrap()
            .missing
            .contains(&sizegate_advice::explain::Missing::ExactSize)
    );
    given.value_bytes = Some(9_000_000);
    for change in world.explain(&diagnose(text, &given).unwrap()).changes {
        apply(&mut world, &change).unwrap();
    }
    assert!(world.send_encoded(batch).is_none());
}

#[test]
fn an_older_message_about_several_records_gives_its_limit_and_asks_for_the_size() {
    for (text, verdict, value_bytes, step) in [
        (
            "the batch of 21 records is 1,301,312 bytes on the wire, 252,724 more than the batch limit of 1,048,588 set by the \
             topic's max.message.bytes. Not all records were measured; the largest measured is number 11 of 21 (9,000,012 bytes, \
             including a 0-byte key). It also exceeds record_bytes of \"r\" (524,288). [gate=batch size_bytes=1301312 \
             limit_bytes=1048588 source=topic topic=Q partition=0 batch_bytes=1301312 uncompressed_at_least_bytes=1626702 \
             codec=zstd records=21 collateral_records=20 id=1ac53b]",
            "it is 1,301,312 bytes, and the limit is 1,048,588",
            Some(9_000_000),
            "record_bytes: 10MiB",
        ),
        (
            "record 1 of 1 is at least 1,835,008 bytes, at least 1,310,720 more than the record limit of 524,288 set by \
             rule \"r\". [gate=record at_least_bytes=1835008 limit_bytes=524288 source=rule rule=r topic=Q partition=0 \
             batch_bytes=372 uncompressed_at_least_bytes=1835069 codec=zstd records=1 record=1 key_bytes=0 id=141ebb]",
            "it is at least 1,835,008 bytes, and the limit is 524,288",
            None,
            "record_bytes: 2MiB",
        ),
        (
            "the batch of 9,000 records is at least 2,097,153 bytes uncompressed, at least 1 more than the uncompressed limit of \
             2,097,152 set by rule \"r\". Not all records were measured. [gate=uncompressed at_least_bytes=2097153 \
             limit_bytes=2097152 source=rule rule=r topic=Q partition=0 batch_bytes=21120 uncompressed_at_least_bytes=2097153 \
             codec=zstd records=9000 collateral_records=8999 id=07d165]",
            "it exceeds the limit of 2,097,152 bytes",
            Some(1_000),
            "accepts the record",
        ),
    ] {
        let text = format!("sizegate refused Q-0: {text}");
        let alone = diagnose(&text, &Question::default()).unwrap();
        assert!(alone.verdict.contains(verdict), "{alone:?}");
        assert_eq!(alone.is_answerable, value_bytes.is_none(), "{alone:?}");
        let given = Question {
            value_bytes,
            ..Question::default()
        };
        let steps = under_two_limits()
            .explain(&diagnose(&text, &given).unwrap())
            .summary();
        assert!(steps.contains(step), "{steps}");
    }
}

#[test]
fn a_false_length_changes_no_error_code_and_is_ignored_if_the_data_was_decoded_to_its_end() {
    let cut = |declared, bytes| Record::filled(declared).encode(0)[..bytes].to_vec();
    let small = Vec::from_iter((0..700).flat_map(|offset| Record::filled(1_000).encode(offset)));
    let by_record = json!({"record_bytes": "64KiB"});
    let by_both = json!({"record_bytes": "64KiB", "uncompressed_bytes": "128KiB"});
    for (limits, records, count, code, max_bytes) in [
        (
            &by_record,
            cut(9_000_000, 300_000),
            1,
            MESSAGE_TOO_LARGE,
            300_000,
        ),
        // Only the measurement for the message reaches the end.
        (
            &by_both,
            cut(9_000_000, 300_000),
            1,
            MESSAGE_TOO_LARGE,
            300_000,
        ),
        // The false length would fit into the batch.
        (
            &by_record,
            [&small, &cut(600_000, 100_000)[..]].concat(),
            701,
            MESSAGE_TOO_LARGE,
            100_000,
        ),
        (
            &by_record,
            [&small, &cut(9_000_000, 100)[..]].concat(),
            701,
            INVALID_RECORD,
            0,
        ),
    ] {
        let refused = refusal(&under(limits), &compressed(Codec::Zstd, &records, count));
        let text = &refused.text;
        assert_eq!(refused.error_code, code, "{text}");
        assert!(refused.size_bytes <= max_bytes, "{text}");
        assert_eq!(
            uncompressed_bytes(text),
            61 + records.len() as u64,
            "{text}"
        );
    }
    // The length alone refuses nothing, so the broker judges this batch.
    let batch = compressed(Codec::Zstd, &cut(9_000_000, 300_000), 1);
    let world = under(&json!({"uncompressed_bytes": 310_000}));
    assert!(world.send_encoded(batch).is_none());
}
