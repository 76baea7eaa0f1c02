//! Tests near-limit reporting for every gate and codec, with sizes around half of the limit and at
//! the limit.

use sizegate_protocol::inspect::{ContentLimits, InspectOptions, InspectVerdict};
use sizegate_protocol::vocabulary::{Codec, Gate};
use sizegate_test_support::inspect::make::{batch, inspect_with, records, text, value};

use super::boundaries::{content, limit, sizes};

/// A fraction of a limit. Sizes above it count as near the limit. 0.5 is exact in binary, so
/// rounding cannot affect a result.
const HALF: f64 = 0.5;

fn near(batch: &[u8], limits: &ContentLimits) -> (Vec<Gate>, InspectVerdict) {
    let found = inspect_with(batch, limits, InspectOptions::VERDICT.with_near_share(HALF));
    (found.near.gates().collect(), found.finding)
}

/// Asserts that `gate` is reported as near for limits from `size` to `2 * size - 1`, and not for
/// larger limits.
fn assert_near_at(batch: &[u8], gate: Gate, size: u64, limits: impl Fn(u64) -> ContentLimits) {
    for (limit_bytes, is_near) in [
        (size, true),
        (size + 1, true),
        (2 * size - 1, true),
        (2 * size, false),
        (2 * size + 1, false),
        (20 * size, false),
    ] {
        let expected = if is_near { vec![gate] } else { vec![] };
        let found = near(batch, &limits(limit_bytes));
        assert_eq!(
            found,
            (expected, InspectVerdict::Within),
            "{gate} {limit_bytes}"
        );
        let found = inspect_with(batch, &limits(limit_bytes), InspectOptions::VERDICT);
        assert_eq!(
            found.near.gates().count(),
            0,
            "near gates were not requested"
        );
    }
}

#[test]
fn a_record_is_near_each_gate_above_its_share_of_the_limit() {
    for &codec in Codec::ALL {
        let batch = batch(codec, &content());
        for (gate, size) in sizes() {
            assert_near_at(&batch, gate, size, |bytes| limit(gate, bytes));
        }
    }
}

#[test]
fn a_single_record_batch_is_reported_near_the_limit_with_any_proof() {
    for value_bytes in [100u64, 5_000] {
        // The terms are the length, attributes, timestamp delta, offset delta, key length, value
        // length, value and header count.
        let record = 2 + 1 + 1 + 1 + 1 + 2 + value_bytes + 1;
        for &codec in Codec::ALL {
            let batch = batch(codec, &[value(text(1, value_bytes as usize))]);
            assert_near_at(&batch, Gate::Record, record, |bytes| {
                limit(Gate::Record, bytes)
            });
            assert_near_at(&batch, Gate::Value, value_bytes, |bytes| {
                limit(Gate::Value, bytes)
            });
            assert_near_at(&batch, Gate::Uncompressed, 61 + record, |bytes| {
                limit(Gate::Uncompressed, bytes)
            });
        }
    }
}

#[test]
fn a_batch_is_near_the_uncompressed_gate_above_its_share_of_the_limit() {
    let uncompressed = 61 + records(&content()).len() as u64;
    for &codec in Codec::ALL {
        let batch = batch(codec, &content());
        assert_near_at(&batch, Gate::Uncompressed, uncompressed, |bytes| {
            limit(Gate::Uncompressed, bytes)
        });
    }
}

#[test]
fn a_batch_is_near_the_ratio_gate_above_its_share_of_what_the_ratio_allows() {
    let content = [value(text(1, 3_000_000))];
    let uncompressed = 61 + records(&content).len() as u64;
    for &codec in Codec::ALL {
        let batch = batch(codec, &content);
        let ratio = uncompressed as f64 / batch.len() as f64;
        for (ratio, is_near) in [
            (ratio * 1.01, true),
            (ratio * 1.9, true),
            (ratio * 2.1, false),
        ] {
            let limits = ContentLimits {
                ratio: Some(ratio),
                ..ContentLimits::NONE
            };
            let expected = if is_near { vec![Gate::Ratio] } else { vec![] };
            assert_eq!(
                near(&batch, &limits),
                (expected, InspectVerdict::Within),
                "{codec}"
            );
        }
    }
}

#[test]
fn all_gates_near_their_limit_are_reported_together() {
    let uncompressed = 61 + records(&content()).len() as u64;
    let [
        (_, record),
        (_, estimate),
        (_, key),
        (_, value),
        (_, headers),
    ] = sizes();
    let limits = ContentLimits {
        uncompressed_bytes: Some(uncompressed),
        record_bytes: Some(record),
        estimate_bytes: Some(estimate),
        key_bytes: Some(key),
        value_bytes: Some(2 * value),
        headers_bytes: Some(headers),
        ratio: None,
        is_rewritten: false,
    };
    for &codec in Codec::ALL {
        let expected = [
            Gate::Uncompressed,
            Gate::Record,
            Gate::Estimate,
            Gate::Key,
            Gate::Headers,
        ];
        let found = near(&batch(codec, &content()), &limits);
        assert_eq!(
            found,
            (expected.to_vec(), InspectVerdict::Within),
            "{codec}"
        );
    }
}

/// If the headers already prove the verdict, the batch is decoded only for the near-limit check.
/// That check is optional, so the verdict remains valid if the decode runs out of budget.
#[test]
fn exhausting_the_budget_in_a_near_limit_check_does_not_change_the_verdict() {
    for &codec in Codec::ALL {
        let batch = batch(codec, &[value(text(1, 200_000))]);
        let limits = limit(Gate::Record, 220_000);
        let effort = InspectOptions::VERDICT
            .with_near_share(HALF)
            .decode_at_most(1_000);
        let found = inspect_with(&batch, &limits, effort);
        let is_proven = inspect_with(
            &batch,
            &limits,
            InspectOptions::VERDICT.decode_at_most(1_000),
        )
        .finding
            == InspectVerdict::Within;
        if is_proven {
            assert_eq!(found.finding, InspectVerdict::Within, "{codec}");
            assert_eq!(found.is_cut, codec != Codec::None, "{codec}");
        }
    }
}

#[test]
fn a_near_limit_result_from_headers_is_kept_when_the_decode_budget_runs_out() {
    let batch = batch(Codec::Snappy, &[value(text(1, 200_000))]);
    let effort = InspectOptions::MEASURES
        .with_near_share(HALF)
        .decode_at_most(1_000);
    let found = inspect_with(&batch, &limit(Gate::Uncompressed, 220_000), effort);
    assert!(found.is_cut);
    assert_eq!(found.near.gates().collect::<Vec<_>>(), [Gate::Uncompressed]);
}
