//! Tests every gate in every codec with sizes of limit − 1, limit and limit + 1.

use std::assert_matches;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, RecordSummary, Scratch, SizeViolation, inspect,
    within_by_header,
};
use sizegate_protocol::vocabulary::{Codec, Gate, Size};
use sizegate_test_support::inspect::make::{
    COMPRESSED, Record, batch, check_limits, measure, random_bytes, records, text, value,
};

/// Returns three records. The middle one has the largest key, value and headers.
pub fn content() -> Vec<Record> {
    let headers = vec![
        (b"trace".to_vec(), Some(random_bytes(2, 300))),
        (b"none".to_vec(), None),
    ];
    vec![
        Record {
            key: Some(random_bytes(3, 10)),
            value: Some(text(1, 1_000)),
            headers: vec![],
        },
        Record {
            key: Some(random_bytes(4, 200)),
            value: Some(text(2, 70_000)),
            headers,
        },
        value(text(3, 500)),
    ]
}

/// Returns the size of the middle record of `content()`, as each gate measures it.
pub fn sizes() -> [(Gate, u64); 5] {
    let record = 3 + 1 + 1 + 1 + (2 + 200) + (3 + 70_000) + 1 + (1 + 5) + (2 + 300) + (1 + 4) + 1;
    let estimate = 61 + 21 + (2 + 200) + (3 + 70_000) + 1 + (1 + 5) + (2 + 300) + (1 + 4) + 1;
    [
        (Gate::Record, record),
        (Gate::Estimate, estimate),
        (Gate::Key, 200),
        (Gate::Value, 70_000),
        (Gate::Headers, 5 + 300 + 4),
    ]
}

pub fn limit(gate: Gate, bytes: u64) -> ContentLimits {
    let bytes = Some(bytes);
    match gate {
        Gate::Uncompressed => ContentLimits {
            uncompressed_bytes: bytes,
            ..ContentLimits::NONE
        },
        Gate::Record => ContentLimits {
            record_bytes: bytes,
            ..ContentLimits::NONE
        },
        Gate::Estimate => ContentLimits {
            estimate_bytes: bytes,
            ..ContentLimits::NONE
        },
        Gate::Key => ContentLimits {
            key_bytes: bytes,
            ..ContentLimits::NONE
        },
        Gate::Value => ContentLimits {
            value_bytes: bytes,
            ..ContentLimits::NONE
        },
        Gate::Headers => ContentLimits {
            headers_bytes: bytes,
            ..ContentLimits::NONE
        },
        Gate::Batch | Gate::Ratio | Gate::Frame | Gate::Codec | Gate::Config => {
            panic!("{gate} is not a byte limit on a batch's content")
        }
    }
}

#[test]
fn each_record_gate_passes_at_the_limit_and_refuses_one_byte_more() {
    for &codec in Codec::ALL {
        let batch = batch(codec, &content());
        for (gate, size) in sizes() {
            for within in [size, size + 1] {
                assert_eq!(
                    check_limits(&batch, &limit(gate, within)).finding,
                    InspectVerdict::Within,
                    "{codec} {gate}"
                );
            }
            let InspectVerdict::Over(over) = check_limits(&batch, &limit(gate, size - 1)).finding
            else {
                panic!("{codec} {gate}")
            };
            assert_eq!(
                (over.gate, over.size, over.limit_bytes),
                (gate, Size::Exact(size), size - 1),
                "{codec}"
            );
            let [(_, record_bytes), ..] = sizes();
            let guilty = RecordSummary {
                index: 1,
                record_bytes,
                key_bytes: 200,
                headers_bytes: 309,
            };
            assert_eq!(over.record, Some(guilty), "{codec} {gate}");
        }
    }
}

#[test]
fn the_uncompressed_gate_passes_at_the_limit_and_refuses_one_byte_more() {
    let uncompressed = 61 + records(&content()).len() as u64;
    for &codec in Codec::ALL {
        let batch = batch(codec, &content());
        for within in [uncompressed, uncompressed + 1] {
            let limits = limit(Gate::Uncompressed, within);
            assert_eq!(
                check_limits(&batch, &limits).finding,
                InspectVerdict::Within,
                "{codec}"
            );
        }
        let found = check_limits(&batch, &limit(Gate::Uncompressed, uncompressed - 1));
        let InspectVerdict::Over(over) = found.finding else {
            panic!("{codec}")
        };
        assert_eq!(
            (over.gate, over.size.bytes(), over.record),
            (Gate::Uncompressed, uncompressed, None),
            "{codec}"
        );
    }
}

#[test]
fn a_decode_that_stops_at_the_limit_reports_a_lower_bound() {
    for codec in COMPRESSED {
        let batch = batch(codec, &[value(text(1, 3_000_000))]);
        let found = check_limits(&batch, &limit(Gate::Uncompressed, 1_000_000));
        let InspectVerdict::Over(SizeViolation {
            size: Size::AtLeast(bytes),
            ..
        }) = found.finding
        else {
            panic!("{codec}: {found:?}")
        };
        assert_eq!(bytes, 1_000_001, "{codec}");
        assert_eq!(
            found.uncompressed,
            Some(Size::AtLeast(1_000_001)),
            "{codec}"
        );
        assert_eq!((found.records, found.largest), (None, None), "{codec}");
    }
}

#[test]
fn a_record_far_over_its_limit_is_reported_with_a_lower_bound() {
    for codec in COMPRESSED {
        let whole = 20_000_000;
        let batch = batch(codec, &[value("small"), value(vec![b'A'; whole])]);
        let found = check_limits(&batch, &limit(Gate::Record, 65_536));
        let InspectVerdict::Over(over) = found.finding else {
            panic!("{codec}: {found:?}")
        };
        let Size::AtLeast(bytes) = over.size else {
            panic!("{codec}: {over:?}")
        };
        assert!((65_536..whole as u64).contains(&bytes), "{codec}: {bytes}");
        assert_eq!(over.record.map(|record| record.index), Some(1), "{codec}");
        // Decoding stops soon after the first violation. The margin allows for one lz4 block of up
        // to 4 MiB.
        assert!(
            found.decoded_bytes < 8_000_000,
            "{codec}: {}",
            found.decoded_bytes
        );
    }
}

#[test]
fn the_ratio_gate_looks_at_batches_above_one_mebibyte_only() {
    let ratio = |ratio| ContentLimits {
        ratio: Some(ratio),
        ..ContentLimits::NONE
    };
    for codec in COMPRESSED {
        // The batch header takes 61 bytes. The record takes 11 bytes in addition to its value: two
        // lengths of three bytes each, and five fields of one byte each.
        let mebibyte = batch(codec, &[value(vec![b'A'; 1024 * 1024 - 61 - 11])]);
        assert_eq!(
            measure(&mebibyte).uncompressed,
            Some(Size::Exact(1024 * 1024)),
            "{codec}"
        );
        assert_eq!(
            check_limits(&mebibyte, &ratio(2.0)).finding,
            InspectVerdict::Within,
            "{codec}"
        );
        let one_more = batch(codec, &[value(vec![b'A'; 1024 * 1024 - 61 - 10])]);
        let InspectVerdict::Over(over) = check_limits(&one_more, &ratio(2.0)).finding else {
            panic!("{codec}")
        };
        assert_eq!(
            (over.gate, over.limit_bytes),
            (Gate::Ratio, 1024 * 1024),
            "{codec}"
        );
        let wire = one_more.len() as f64;
        let exact = (1024.0 * 1024.0 + 1.0) / wire;
        assert_eq!(
            check_limits(&one_more, &ratio(exact + 0.001)).finding,
            InspectVerdict::Within,
            "{codec}"
        );
    }
    let plain = batch(Codec::None, &[value(random_bytes(1, 2_000_000))]);
    assert_eq!(
        check_limits(&plain, &ratio(1.0)).finding,
        InspectVerdict::Within
    );
}

#[test]
fn the_stricter_of_the_uncompressed_and_ratio_limits_is_reported() {
    let batch = batch(Codec::Zstd, &[value(vec![b'A'; 3_000_000])]);
    let both = |uncompressed, ratio| {
        let limits = ContentLimits {
            uncompressed_bytes: Some(uncompressed),
            ratio: Some(ratio),
            ..ContentLimits::NONE
        };
        match check_limits(&batch, &limits).finding {
            InspectVerdict::Over(over) => over.gate,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(both(2_000_000, 100_000.0), Gate::Uncompressed);
    assert_eq!(both(2_000_000, 2.0), Gate::Ratio);
}

#[test]
fn the_largest_record_is_known_when_only_the_batch_is_over() {
    // This is a real-world case: one batch holds two records, each with a body of 20,008 bytes.
    let batch = batch(
        Codec::None,
        &[
            value(random_bytes(1, 20_000)),
            value(random_bytes(2, 20_000)),
        ],
    );
    let found = check_limits(&batch, &limit(Gate::Uncompressed, 32_768));
    assert_matches!(
        found.finding,
        InspectVerdict::Over(SizeViolation {
            gate: Gate::Uncompressed,
            record: None,
            ..
        })
    );
    assert_eq!(
        found.largest.map(|record| record.record_bytes),
        Some(20_011)
    );
    assert_eq!(found.records, Some(2));
}

/// Returns every gate whose limit the batch exceeds, with the measured size.
fn all_overs(batch: &[u8], limits: &ContentLimits) -> Vec<(Gate, Size)> {
    let header = BatchHeader::read(batch).unwrap();
    let mut scratch = Scratch::new();
    let effort = InspectOptions::VERDICT.with_all_gates();
    inspect(&header, batch, limits, effort, &mut scratch);
    let overs = scratch.violations().iter();
    overs.map(|over| (over.gate, over.size)).collect()
}

#[test]
fn checking_all_gates_finds_violations_far_beyond_the_uncompressed_limit() {
    let last = Record {
        key: Some(random_bytes(1, 200)),
        ..value("last")
    };
    let content = [value(vec![b'A'; 8_000_000]), last];
    let uncompressed = 61 + records(&content).len() as u64;
    let key = (Gate::Key, Size::Exact(200));
    let whole = (Gate::Uncompressed, Size::Exact(uncompressed));
    for &codec in Codec::ALL {
        let batch = batch(codec, &content);
        let overs = |uncompressed_bytes| {
            let limits = ContentLimits {
                key_bytes: Some(199),
                ..limit(Gate::Uncompressed, uncompressed_bytes)
            };
            all_overs(&batch, &limits)
        };
        assert_eq!(overs(uncompressed), [key], "{codec}");
        assert_eq!(overs(uncompressed - 1), [key, whole], "{codec}");
        assert_eq!(overs(1_000), [key, whole], "{codec}");
    }
}

#[test]
fn only_an_uncompressed_batch_within_the_limit_passes_on_its_header_alone() {
    let by_header = |batch: &[u8], bytes| {
        let header = BatchHeader::read(batch).unwrap();
        within_by_header(
            &header,
            &limit(Gate::Uncompressed, bytes),
            InspectOptions::VERDICT,
        )
        .is_some()
    };
    let plain = batch(Codec::None, &content());
    let bytes = plain.len() as u64;
    assert!(by_header(&plain, bytes));
    assert!(!by_header(&plain, bytes - 1));
    for codec in COMPRESSED {
        assert!(!by_header(&batch(codec, &content()), bytes), "{codec}");
    }
}
