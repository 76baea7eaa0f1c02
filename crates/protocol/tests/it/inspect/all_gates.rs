//! Tests which violations are reported when several records or gates exceed their limits.

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, Scratch, SizeViolation, inspect,
};
use sizegate_protocol::vocabulary::{Codec, Gate, Size};
use sizegate_test_support::inspect::make::{
    COMPRESSED, Record, batch, check_limits, inspect_with, records, text, value,
};

use super::boundaries::limit;

fn keyed(key_bytes: usize, value_bytes: usize) -> Record {
    Record {
        key: Some(text(1, key_bytes)),
        ..value(text(2, value_bytes))
    }
}

/// Returns a violation's gate, size and record index.
pub fn told(over: &SizeViolation) -> (Gate, Size, Option<u32>) {
    (over.gate, over.size, over.record.map(|record| record.index))
}

#[test]
fn each_gate_reports_its_first_oversized_record_with_the_exact_size() {
    // The first record is exactly at the key limit and the value limit, so it passes. The next two
    // values are so large that a decoder outputs them in many chunks.
    let content = [
        keyed(10, 1_000),
        keyed(10, 700_000),
        keyed(11, 800_000),
        keyed(12, 10),
    ];
    let uncompressed = 61 + records(&content).len() as u64;
    for &codec in Codec::ALL {
        let batch = batch(codec, &content);
        let header = BatchHeader::read(&batch).unwrap();
        let overs = |uncompressed_bytes, effort| {
            let limits = ContentLimits {
                key_bytes: Some(10),
                value_bytes: Some(1_000),
                uncompressed_bytes: Some(uncompressed_bytes),
                ..ContentLimits::NONE
            };
            let mut scratch = Scratch::new();
            inspect(&header, &batch, &limits, effort, &mut scratch);
            scratch.violations().iter().map(told).collect::<Vec<_>>()
        };
        let all = [
            (Gate::Value, Size::Exact(700_000), Some(1)),
            (Gate::Key, Size::Exact(11), Some(2)),
            (Gate::Uncompressed, Size::Exact(uncompressed), None),
        ];
        let effort = InspectOptions::VERDICT.with_all_gates();
        assert_eq!(overs(uncompressed - 1, effort), all, "{codec}");
        assert_eq!(overs(uncompressed, effort), all[..2], "{codec}");
        assert_eq!(
            overs(uncompressed, InspectOptions::VERDICT),
            [],
            "violations are listed only with `with_all_gates`"
        );
    }
}

#[test]
fn a_verdict_names_the_first_oversized_record_rather_than_the_largest() {
    let content = [keyed(0, 10), keyed(0, 1_001), keyed(0, 700_000)];
    for &codec in Codec::ALL {
        let found = check_limits(&batch(codec, &content), &limit(Gate::Value, 1_000));
        let InspectVerdict::Over(over) = found.finding else {
            panic!("{codec}: {found:?}")
        };
        assert_eq!(told(&over), (Gate::Value, Size::Exact(1_001), Some(1)));
    }
}

#[test]
fn a_partially_decoded_batch_reports_the_largest_record_seen_so_far() {
    for (first_bytes, second_bytes, index) in [(100, 900_000, 1), (250_000, 240_000, 0)] {
        let content = [keyed(0, first_bytes), keyed(0, second_bytes)];
        let found = check_limits(
            &batch(Codec::Gzip, &content),
            &limit(Gate::Uncompressed, 300_000),
        );
        let seen = found.seen.map(|record| record.index);
        assert_eq!((found.largest, seen), (None, Some(index)));
        assert!(
            !found.is_cut,
            "the size limit, not the budget, should stop the decode"
        );
    }
}

#[test]
fn two_records_near_the_same_limit_report_the_gate_once() {
    let content = [keyed(0, 900), keyed(0, 950)];
    for codec in COMPRESSED {
        let effort = InspectOptions::VERDICT.with_near_share(0.5);
        let found = inspect_with(&batch(codec, &content), &limit(Gate::Value, 1_000), effort);
        assert_eq!(found.near.gates().collect::<Vec<_>>(), [Gate::Value]);
    }
}
