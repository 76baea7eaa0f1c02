//! Tests that `explain --error` recognizes every kind of message that sizegate writes.

use std::path::Path;

use regex::Regex;
use sizegate_policy::{
    BatchFacts, Enforcement, Library, Limit, MemberLimit, RecordSummary, RefusalBuilder,
    RefusalNote, Size, TopicPartition, Violation,
};
use sizegate_protocol::batch::RecordSizes;
use sizegate_protocol::vocabulary::{Codec, Gate, LimitSource};
use sizegate_test_support::programs::repo;

use super::diagnosed;

fn limit(gate: Gate, source: LimitSource, member_limit: Option<MemberLimit>) -> Limit {
    let is_family = source == LimitSource::Family;
    let name = Some(if is_family { "orders-dlt" } else { "small" }.into());
    Limit {
        gate,
        value: 1_000_000,
        source,
        name,
        headroom_bytes: if is_family { 500_000 } else { 0 },
        is_room: false,
        member_limit,
    }
}

/// Returns the refusal of an uncompressed batch whose records have the sizes in `records`. `size`
/// is the size measured at the gate. A per-record gate blames the first record.
fn refusal(
    enforcement: Enforcement,
    limit: Limit,
    size: u64,
    records: &[u64],
) -> RefusalBuilder<'static> {
    let summaries = || {
        (0..).zip(records).map(|(index, bytes)| {
            RecordSummary::of(
                index,
                &RecordSizes {
                    record_bytes: *bytes,
                    ..RecordSizes::default()
                },
            )
        })
    };
    let wire_bytes = 61 + records.iter().sum::<u64>();
    let largest = summaries().max_by_key(|record| record.record_bytes);
    let facts = BatchFacts {
        wire_bytes,
        uncompressed: Some(Size::Exact(wire_bytes)),
        codec: Some(Codec::None),
        records: records.len() as i32,
        largest,
        seen: largest,
    };
    let record = if limit.gate.is_per_record() {
        summaries().next()
    } else {
        None
    };
    let violation = Violation {
        limit,
        size: Size::Exact(size),
        record,
        unreadable: None,
    };
    let place = TopicPartition {
        topic: "orders".into(),
        partition: 3,
    };
    RefusalBuilder::new("0f3a00".to_owned(), enforcement, place, violation).facts(facts)
}

fn of_records(records: &[u64]) -> RefusalBuilder<'static> {
    refusal(
        Enforcement::Refused,
        limit(Gate::Record, LimitSource::Rule, None),
        records[0],
        records,
    )
}

fn assert_says(message: &str, words: &str) -> String {
    let output = diagnosed(message)
        .text()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    assert!(output.contains(words), "{words}\n{message}\n{output}");
    output
}

#[test]
fn every_verb_gate_and_source_is_read_back() {
    use LimitSource::{Broker, Family, Rule, Segment, Topic};
    let in_rule = [Gate::Batch, Gate::Uncompressed]
        .into_iter()
        .chain(Gate::PER_RECORD);
    let mut limits: Vec<_> = in_rule
        .map(|gate| {
            (
                limit(gate, Rule, None),
                format!("rule \"small\": limits: {}: 2304KiB", gate.limit_key()),
            )
        })
        .collect();
    limits.extend(
        [
            (Gate::Ratio, Rule, None, "ratio: "),
            (Gate::Batch, Topic, None, "max.message.bytes=2359296"),
            (Gate::Batch, Broker, None, "max.message.bytes=2359296"),
            (Gate::Batch, Segment, None, "segment.bytes=2359296"),
            (Gate::Frame, Rule, None, "frame_bytes: 2304KiB"),
            (
                Gate::Frame,
                Broker,
                None,
                "socket.request.max.bytes=2359296",
            ),
            (
                Gate::Batch,
                Family,
                None,
                "orders-dlt \\ --add-config max.message.bytes=2883584",
            ),
            (
                Gate::Estimate,
                Family,
                Some(MemberLimit::Writer),
                "writer_max_request_size: 2816KiB",
            ),
            (
                Gate::Record,
                Family,
                Some(MemberLimit::Rule("dead".into())),
                "rule \"dead\": limits: record_bytes: 2816KiB",
            ),
            (
                Gate::Record,
                Family,
                Some(MemberLimit::Rule("limits".into())),
                "rule for orders-dlt: limits: record_bytes: 2816KiB",
            ),
        ]
        .map(|(gate, source, member, words)| (limit(gate, source, member), words.to_owned())),
    );
    for (enforcement, verb) in [
        (Enforcement::Refused, "sizegate refused"),
        (Enforcement::Observed, "would refuse"),
        (Enforcement::AlsoObserved, "would refuse"),
        (Enforcement::WouldOffload, "would offload"),
        (Enforcement::AlsoWouldOffload, "would offload"),
        (Enforcement::Diverted, "sizegate diverted"),
        (Enforcement::WouldDivert, "would divert"),
    ] {
        for (limit, advice) in &limits {
            let text = refusal(enforcement, limit.clone(), 2_000_000, &[2_000_000])
                .build()
                .text;
            assert_says(&text, verb);
            assert_says(
                &text,
                if verb == "would offload" {
                    "No limit needs"
                } else {
                    advice
                },
            );
            let found = diagnosed(&text);
            assert_eq!(
                found.refused_by.is_some(),
                enforcement == Enforcement::Refused
            );
            assert_eq!(
                (&*found.question.topic, found.question.max_request_size),
                ("orders", None)
            );
        }
    }
}

#[test]
fn the_largest_refusal_of_a_log_decides() {
    let log = [1_300_000, 4_600_000, 2_200_000].map(|bytes| of_records(&[bytes]).build().text);
    assert_says(&log.join("\n"), "record_bytes: 5MiB");
}

#[test]
fn the_largest_record_of_a_batch_decides() {
    assert_says(
        &of_records(&[1_300_000, 4_600_000]).build().text,
        "record_bytes: 5MiB",
    );
}

#[test]
fn a_request_of_small_batches_needs_smaller_requests() {
    let text = refusal(
        Enforcement::Refused,
        limit(Gate::Frame, LimitSource::Broker, None),
        1_600_000,
        &[200_000],
    )
    .build()
    .text;
    assert!(
        !assert_says(&text, "request size to 900,000 bytes").contains("socket.request.max.bytes=")
    );
    assert_eq!(diagnosed(&text).question.value_bytes, None);
}

/// Returns the first capture group of each match in the source files at `path`. Multi-line string
/// literals are joined first.
fn literals(path: &Path, pattern: &Regex) -> Vec<String> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries
            .flat_map(|entry| literals(&entry.unwrap().path(), pattern))
            .collect();
    }
    let source = std::fs::read_to_string(path).unwrap().replace("\\\n", "");
    pattern
        .captures_iter(&source)
        .map(|groups| groups[1].to_owned())
        .collect()
}

#[test]
fn every_error_without_a_limit_is_attributed_to_sizegate_and_changes_no_limit() {
    let texts = literals(
        &repo().join("crates/proxy/src"),
        &Regex::new(r#""(sizegate(: | refused this)[^"]+)""#).unwrap(),
    );
    assert!(texts.len() >= 12, "{texts:?}");
    for text in texts {
        let found = diagnosed(&text.replace(
            "{problem}",
            "record 1 has the header x-claim-check but is not a valid ticket",
        ));
        assert_eq!(
            (
                found.refused_by.map(|by| by.label()),
                &found.causes[0].change
            ),
            (Some("sizegate"), &None),
            "{text}"
        );
    }
}

#[test]
fn advice_that_names_a_client_does_not_identify_the_sender() {
    let limit = limit(Gate::Batch, LimitSource::Topic, None);
    let text = refusal(Enforcement::Refused, limit, 2_000_061, &[200; 10_000])
        .build()
        .text;
    assert!(text.contains("such as kafka-go"), "{text}");
    let cut = &text[..text.find(" [gate=").unwrap()];
    for text in [&format!("message=\"{text}\" client_id=checkout"), cut] {
        assert_eq!(diagnosed(text).question.client, None, "{text}");
    }
    let unnamed = format!("message=\"{text}\" client_id=\"\" software=\"\" address=10.0.0.1:5000");
    assert_eq!(
        diagnosed(&unnamed).question.client.as_deref(),
        Some("kafka-go")
    );
    let with_sign = format!("KafkaJSProtocolError in kafkajs: {text}");
    assert_eq!(
        diagnosed(&with_sign).question.client.as_deref(),
        Some("kafkajs")
    );
}

#[test]
fn the_library_that_a_refusal_names_as_its_client_identifies_the_sender() {
    let notes = [
        RefusalNote::BatchFails(5_000),
        RefusalNote::LaterRecordsFail(1),
        RefusalNote::WaitingRecordsFail,
        RefusalNote::ProducerStops(false),
    ];
    let of_total = |library, enforcement, note: &RefusalNote| {
        let limit = limit(Gate::Batch, LimitSource::Topic, None);
        let builder = refusal(enforcement, limit, 10_000_061, &[2_000; 5_000]);
        builder
            .client(Some(library), None)
            .notes([note.clone()])
            .build()
            .text
    };
    for (library, note) in Library::ALL
        .iter()
        .flat_map(|it| notes.iter().map(|note| (*it, note)))
    {
        for enforcement in [Enforcement::Refused, Enforcement::Observed] {
            let text = of_total(library, enforcement, note);
            assert_eq!(
                diagnosed(&text).question.client.as_deref(),
                Some(library.label()),
                "{text}"
            );
        }
    }
    assert_says(
        &of_total(Library::Sarama, Enforcement::Refused, &notes[0]),
        "Flush.MaxMessages",
    );
}

#[test]
fn the_first_sentence_gives_the_size_that_the_fields_do() {
    for gate in [
        Gate::Record,
        Gate::Estimate,
        Gate::Value,
        Gate::Key,
        Gate::Batch,
        Gate::Uncompressed,
    ] {
        let limit = limit(gate, LimitSource::Rule, None);
        let text = refusal(Enforcement::Refused, limit, 2_000_061, &[2_000_000])
            .build()
            .text;
        let first = diagnosed(&text[..=text.find(". ").unwrap()]);
        assert!(first.verdict.contains("2,000,061"), "{first:?}");
        let bytes = first.question.value_bytes.or(first.question.key_bytes);
        assert!(bytes.unwrap().abs_diff(2_000_000) < 100, "{first:?}");
    }
}

#[test]
fn a_refusals_remedy_for_the_other_records_is_kept() {
    for (library, note, words) in [
        (
            Library::Java,
            RefusalNote::Unsplittable,
            "set batch.size below 1000000 to deliver the other records",
        ),
        (
            Library::Sarama,
            RefusalNote::ProducerStops(false),
            "disable its idempotence",
        ),
    ] {
        let builder = || of_records(&[1_300_000, 200]).client(Some(library), None);
        let text = builder().notes([note]).build().text;
        assert_says(&text, words);
        // A complete answer follows the headline.
        let headline = diagnosed(&text).headline().replace('\n', " ");
        assert!(headline.contains(words), "{headline}");
        assert_eq!(diagnosed(&builder().build().text).producer_remedy, None);
    }
}
