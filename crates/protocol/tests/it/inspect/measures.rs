//! Checks that a verdict derived from a batch's measured sizes matches a full inspection.

use std::ops::ControlFlow;

use proptest::prelude::*;
use sizegate_protocol::batch::{BatchHeader, walk_records};
use sizegate_protocol::inspect::{BatchMaxima, ContentLimits, InspectOptions, InspectVerdict};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make::{
    COMPRESSED, Record, batch, batch_of, compress, inspect_with, measure, records, text, value,
};

fn measured(content: &[Record]) -> BatchMaxima {
    let bytes = records(content);
    let mut measures = BatchMaxima::default();
    let walked = walk_records(&bytes, content.len() as u32, |sizes| {
        measures.record(sizes);
        ControlFlow::Continue(())
    });
    assert_eq!(walked, Ok(ControlFlow::Continue(())));
    measures.uncompressed_bytes = 61 + bytes.len() as u64;
    measures
}

fn assert_agree(codec: Codec, content: &[Record], limits: &ContentLimits, share: f64) {
    let batch = batch(codec, content);
    let header = BatchHeader::read(&batch).unwrap();
    let effort = InspectOptions::VERDICT.with_near_share(share);
    let found = inspect_with(&batch, limits, effort);
    let concluded = measured(content).within(&header, limits, effort);
    match (concluded, found.finding) {
        (Some(concluded), InspectVerdict::Within) => {
            assert_eq!(concluded.finding, InspectVerdict::Within);
            assert_eq!(concluded.near, found.near, "{limits:?}");
        }
        (None, InspectVerdict::Over(_)) => {}
        other => panic!("{other:?} by {limits:?}"),
    }
}

fn some_record() -> impl Strategy<Value = Record> {
    let key = proptest::option::of(0usize..60);
    let headers = proptest::collection::vec(0usize..40, 0..3);
    (key, 0usize..3_000, headers).prop_map(|(key, value_bytes, headers)| Record {
        key: key.map(|bytes| text(1, bytes)),
        headers: headers
            .into_iter()
            .map(|bytes| (b"name".to_vec(), Some(text(2, bytes))))
            .collect(),
        ..value(text(3, value_bytes))
    })
}

/// Generates either no limit or a limit in the range `about`. Callers choose a range close to the
/// sizes of the generated records.
fn some_limit(about: std::ops::Range<u64>) -> impl Strategy<Value = Option<u64>> {
    proptest::option::of(about)
}

proptest! {
    #[test]
    fn a_verdict_from_measured_sizes_matches_a_full_inspection(
        content in proptest::collection::vec(some_record(), 1..6),
        codec in proptest::sample::select(Codec::ALL),
        (record, estimate, value) in (some_limit(1..6_000), some_limit(60..6_100), some_limit(1..6_000)),
        (key, headers, uncompressed) in (some_limit(1..90), some_limit(1..120), some_limit(61..20_000)),
    ) {
        let limits = ContentLimits {
            record_bytes: record,
            estimate_bytes: estimate,
            value_bytes: value,
            key_bytes: key,
            headers_bytes: headers,
            uncompressed_bytes: uncompressed,
            ..ContentLimits::NONE
        };
        assert_agree(codec, &content, &limits, 0.75);
    }
}

#[test]
fn the_ratio_from_measured_sizes_is_based_on_wire_bytes() {
    let content = [value(text(1, 3_000_000))];
    for codec in [Codec::Lz4, Codec::Zstd] {
        let wire_bytes = batch(codec, &content).len() as f64;
        let ratio = measured(&content).uncompressed_bytes as f64 / wire_bytes;
        for factor in [0.9, 0.999, 1.001, 1.3, 1.5] {
            let limits = ContentLimits {
                ratio: Some(ratio * factor),
                ..ContentLimits::NONE
            };
            assert_agree(codec, &content, &limits, 0.75);
        }
    }
}

#[test]
fn measured_sizes_give_no_verdict_for_a_batch_that_the_broker_rewrites() {
    let content = [value(text(1, 100))];
    let batch = batch(Codec::Lz4, &content);
    let header = BatchHeader::read(&batch).unwrap();
    let limits = ContentLimits {
        record_bytes: Some(1_000_000),
        is_rewritten: true,
        ..ContentLimits::NONE
    };
    let concluded = measured(&content).within(&header, &limits, InspectOptions::VERDICT);
    assert_eq!(concluded, None);
}

#[test]
fn a_batch_with_fewer_records_than_it_declares_has_no_largest() {
    let two = records(&[value("one"), value("two")]);
    for codec in COMPRESSED {
        let largest =
            |declared| measure(&batch_of(codec, &compress(codec, &two), declared)).largest;
        assert!(largest(2).is_some(), "{codec}");
        assert_eq!(largest(3), None, "{codec}");
    }
}
