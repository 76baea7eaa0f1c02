//! Tests the limits that are derived from histograms.

use super::*;
use crate::cli::suggest::Largest;

const BOUNDS: [u64; 14] = [
    256, 512, 1_024, 2_048, 4_096, 8_192, 16_384, 65_536, 262_144, 524_288, 1_048_576, 1_048_588,
    2_097_152, 4_194_304,
];
const TARGET: Target = Target {
    tight: false,
    margin: 0.25,
    min_measured: 100.0,
};

fn histogram(sizes: &[(u64, u32)]) -> Histogram {
    let count = |bound| {
        let within = sizes.iter().filter(|(bytes, _)| *bytes <= bound);
        within.map(|(_, times)| f64::from(*times)).sum()
    };
    Histogram {
        at_most: BOUNDS.iter().map(|bound| (*bound, count(*bound))).collect(),
        count: count(u64::MAX),
        ..Histogram::default()
    }
}

fn record(sizes: &[(u64, u32)], target: &Target) -> Proposal {
    let measured = MeasuredTopic {
        record: histogram(sizes),
        ..MeasuredTopic::default()
    };
    suggest(&measured, target).record
}

fn batch(sizes: &[(u64, u32)], target: &Target) -> Proposal {
    let measured = MeasuredTopic {
        batch: histogram(sizes),
        ..MeasuredTopic::default()
    };
    suggest(&measured, target).batch
}

#[test]
fn the_largest_record_gets_the_same_limit_if_it_is_also_the_percentile() {
    let sizes = [(100, 100), (200_011, 1)];
    for tight in [false, true] {
        let Proposal::Limit(found) = record(&sizes, &Target { tight, ..TARGET }) else {
            panic!()
        };
        assert_eq!((found.bytes, found.tighter), (524_288, None));
    }
}

#[test]
fn the_suggested_limit_refuses_nothing_and_a_tighter_alternative_reports_its_refusals() {
    // p99.9 is in the bucket that ends at 1,024. With a margin of 25%, that is 1,280.
    let found = record(&[(900, 99_990), (60_000, 10)], &TARGET);
    assert_eq!(
        found,
        Proposal::Limit(Suggestion {
            bytes: 262_144,
            measured: 100_000.0,
            refuses: 0.0,
            tighter: Some((16_384, 10.0)),
            raised_for: None,
            is_current: false,
        })
    );
    let tight = Target {
        tight: true,
        ..TARGET
    };
    assert_eq!(
        record(&[(900, 99_990), (60_000, 10)], &tight),
        Proposal::Limit(Suggestion {
            bytes: 16_384,
            measured: 100_000.0,
            refuses: 10.0,
            tighter: None,
            raised_for: None,
            is_current: false,
        })
    );
}

#[test]
fn every_suggestion_reports_its_exact_refusal_count() {
    let sizes = [
        (100, 5_000),
        (3_000, 400),
        (20_000, 30),
        (300_000, 4),
        (3_000_000, 1),
    ];
    for margin in [0.0, 0.25, 1.0, 10.0] {
        for tight in [false, true] {
            let target = Target {
                tight,
                margin,
                ..TARGET
            };
            let Proposal::Limit(found) = record(&sizes, &target) else {
                panic!("there are enough samples for a limit");
            };
            for (bytes, refuses) in [(found.bytes, found.refuses)]
                .into_iter()
                .chain(found.tighter)
            {
                let larger = sizes.iter().filter(|(size, _)| *size > bytes);
                let actual: f64 = larger.map(|(_, times)| f64::from(*times)).sum();
                assert_eq!(refuses, actual, "{bytes}");
            }
            assert!(tight || found.refuses == 0.0);
        }
    }
}

#[test]
fn a_batch_limit_is_never_below_what_batching_clients_need() {
    let small = batch(&[(5_000, 1_000)], &TARGET);
    assert_eq!(
        small,
        Proposal::Leave {
            measured: 1_000.0,
            all_within: Some(8_192)
        }
    );
    let Proposal::Limit(large) = batch(&[(5_000, 1_000), (1_500_000, 3)], &TARGET) else {
        panic!("batches above 1 MiB should get a limit");
    };
    assert_eq!((large.bytes, large.refuses), (4_194_304, 0.0));
    // Three in 1,003 batches are large, so p99.9 is among them and no limit is tighter.
    assert_eq!(large.tighter, None);
    let Proposal::Limit(rare) = batch(&[(5_000, 100_000), (1_500_000, 3)], &TARGET) else {
        panic!("batches above 1 MiB should get a limit");
    };
    assert_eq!(rare.tighter, Some((1_048_576, 3.0)));
    let measured = MeasuredTopic {
        uncompressed: histogram(&[(5_000, 1_000)]),
        ..MeasuredTopic::default()
    };
    let Proposal::Limit(found) = suggest(&measured, &TARGET).uncompressed else {
        panic!("there are enough samples for a limit");
    };
    assert_eq!(found.bytes, BATCHING_BYTES);
}

#[test]
fn the_brokers_default_limit_is_a_candidate_only_for_batches() {
    let sizes = [(1_048_580, 1_000)];
    assert_eq!(
        batch(&sizes, &TARGET),
        Proposal::Leave {
            measured: 1_000.0,
            all_within: Some(1_048_588)
        },
        "the topic's own limit already has this value"
    );
    let Proposal::Limit(found) = record(&sizes, &TARGET) else {
        panic!("there are enough samples for a limit");
    };
    assert_eq!(found.bytes, 2_097_152);
}

/// A suggested limit is high enough that no measured size exceeds 80% of it, the default
/// `near_limit`. It is also never below 16 KiB.
#[test]
fn a_suggested_limit_has_headroom_and_a_minimum() {
    for (largest, expected) in [
        (200, 16_384),
        (3_000, 16_384),
        (12_000, 65_536),
        (16_384, 65_536),
        (65_400, 262_144),
        (2_000_000, 4_194_304),
        (4_000_000, 8_388_608),
    ] {
        let Proposal::Limit(found) = record(&[(largest, 1_000)], &TARGET) else {
            panic!("there are enough samples for a limit");
        };
        assert_eq!((found.bytes, found.refuses), (expected, 0.0), "{largest}");
        assert!(largest as f64 <= 0.8 * found.bytes as f64);
    }
}

#[test]
fn no_limit_is_below_a_size_that_may_have_passed_unmeasured() {
    let mut measured = MeasuredTopic {
        record: histogram(&[(300, 2_000)]),
        ..MeasuredTopic::default()
    };
    for (bound, margin, expected) in [
        (16_383.0, 0.0, 16_384),
        (16_384.0, 0.0, 16_384),
        (16_385.0, 0.0, 32_768),
        (700_000.0, 0.25, 972_800),
        (800_000.0, 0.25, 1_048_576),
        (900_000.0, 0.25, 2_097_152),
    ] {
        for tight in [false, true] {
            measured.unmeasured.record = bound;
            let target = Target {
                tight,
                margin,
                ..TARGET
            };
            let Proposal::Limit(found) = suggest(&measured, &target).record else {
                panic!("the finite bound {bound} should yield a limit");
            };
            assert_eq!((found.bytes, found.tighter), (expected, None), "{bound}");
        }
    }
    let withheld = |reason| Proposal::Withheld {
        measured: 2_000.0,
        reason,
    };
    measured.unmeasured.record = f64::INFINITY;
    assert_eq!(
        suggest(&measured, &TARGET).record,
        withheld(WithheldReason::Compressed)
    );
    measured.unmeasured.is_offloaded = true;
    assert_eq!(
        suggest(&measured, &TARGET).record,
        withheld(WithheldReason::Offloaded)
    );
}

#[test]
fn the_uncompressed_limit_never_makes_the_record_limit_redundant() {
    let measured = MeasuredTopic {
        record: histogram(&[(600_012, 100)]),
        uncompressed: histogram(&[(600_073, 100)]),
        ..MeasuredTopic::default()
    };
    let limits = suggest(&measured, &TARGET);
    let bytes = [limits.record, limits.uncompressed].map(|proposal| match proposal {
        Proposal::Limit(found) => found.bytes,
        other => panic!("{other:?}"),
    });
    assert_eq!(bytes, [2 << 20, 4 << 20]);
}

#[test]
fn an_exact_size_is_rounded_once_and_not_beyond_a_patterns_floor() {
    for (largest, expected) in [
        (300_011, 524_288),
        (419_430, 524_288),
        (419_431, 972_800),
        (778_240, 972_800),
        (778_241, 1_048_576),
        (3_000_000, 4_194_304),
    ] {
        let mut measured = MeasuredTopic {
            record: histogram(&[(largest, 100)]),
            ..MeasuredTopic::default()
        };
        measured.record.largest = Largest::Exact(largest);
        for tight in [false, true] {
            let Proposal::Limit(found) = suggest(&measured, &Target { tight, ..TARGET }).record
            else {
                panic!("there are enough samples for a limit");
            };
            assert_eq!((found.bytes, found.refuses), (expected, 0.0), "{largest}");
        }
    }
}

#[test]
fn too_few_samples_or_very_large_records_yield_no_suggestion() {
    assert_eq!(
        record(&[(900, 99)], &TARGET),
        Proposal::TooFew { measured: 99.0 }
    );
    assert_eq!(record(&[], &TARGET), Proposal::TooFew { measured: 0.0 });
    assert_eq!(
        record(&[(9_000_000, 100)], &TARGET),
        Proposal::Leave {
            measured: 100.0,
            all_within: None
        }
    );
}
