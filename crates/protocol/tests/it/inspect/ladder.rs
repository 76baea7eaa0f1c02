//! Tests that inspection uses the cheapest method that can prove a verdict, and skips the more
//! expensive methods.

use std::assert_matches;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, Proof, Scratch, inspect,
};
use sizegate_protocol::vocabulary::{Codec, Size};
use sizegate_test_support::inspect::make::{
    COMPRESSED, batch, batch_of, check_limits, inspect_with, measure, records, text, value, xerial,
    zstd_sized,
};

const MEBIBYTE: u64 = 1024 * 1024;

const UNCOMPRESSED_4_MIB: ContentLimits = ContentLimits {
    uncompressed_bytes: Some(4 * MEBIBYTE),
    ..ContentLimits::NONE
};

#[test]
fn without_limits_nothing_is_read() {
    for codec in COMPRESSED {
        let found = check_limits(&batch_of(codec, b"rubbish", 1), &ContentLimits::NONE);
        assert_eq!(
            (found.finding, found.proof, found.decoded_bytes),
            (InspectVerdict::Within, Proof::Header, 0)
        );
        assert_eq!(found.uncompressed, None);
    }
    let plain = check_limits(&batch(Codec::None, &[value("x")]), &ContentLimits::NONE);
    assert_eq!(plain.uncompressed, Some(Size::Exact(61 + 8)));
}

#[test]
fn an_uncompressed_batch_within_every_limit_by_its_header_is_not_walked() {
    let limits = ContentLimits {
        record_bytes: Some(100),
        estimate_bytes: Some(178),
        ..ContentLimits::NONE
    };
    assert_eq!(
        check_limits(&batch_of(Codec::None, &[0xff; 100], 1), &limits).proof,
        Proof::Header
    );
    let found = check_limits(&batch(Codec::None, &[value(text(1, 100))]), &limits);
    assert_eq!(found.proof, Proof::Walk);
}

#[test]
fn ordinary_batches_in_the_default_profile_are_decided_without_a_decode_except_for_gzip() {
    for codec in [Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        for size in [16 * 1024, 64 * 1024, 1024 * 1024] {
            let content: Vec<_> = (0..size / 1024)
                .map(|i| value(text(i as u64, 1_000)))
                .collect();
            let found = check_limits(&batch(codec, &content), &UNCOMPRESSED_4_MIB);
            assert_eq!(
                (found.finding, found.proof, found.decoded_bytes),
                (InspectVerdict::Within, Proof::UpperBound, 0)
            );
        }
    }
}

#[test]
fn a_gzip_batch_is_decoded_only_if_its_maximum_expansion_could_exceed_the_limit() {
    let small = batch(Codec::Gzip, &[value(text(1, 12_000))]);
    assert!(small.len() < 4_000, "{}", small.len());
    let found = check_limits(&small, &UNCOMPRESSED_4_MIB);
    assert_eq!((found.proof, found.scanned_bytes), (Proof::UpperBound, 0));
    let content = [value(text(1, 60_000))];
    let large = batch(Codec::Gzip, &content);
    assert!(large.len() > 8_000, "{}", large.len());
    let found = check_limits(&large, &UNCOMPRESSED_4_MIB);
    let cost = records(&content).len() as u64;
    assert_eq!((found.proof, found.decoded_bytes), (Proof::Decode, cost));
    assert_eq!(found.scanned_bytes, 0);
    let little = InspectOptions::VERDICT.decode_at_most(cost - 1);
    assert_eq!(
        inspect_with(&large, &UNCOMPRESSED_4_MIB, little).finding,
        InspectVerdict::Unfinished
    );
    let exact = 61 + records(&content).len() as u64;
    let limited_to = |bytes| {
        check_limits(
            &large,
            &ContentLimits {
                uncompressed_bytes: Some(bytes),
                ..ContentLimits::NONE
            },
        )
    };
    let found = limited_to(exact);
    assert_eq!(
        (found.finding, found.proof),
        (InspectVerdict::Within, Proof::Decode)
    );
    assert_eq!(found.uncompressed, Some(Size::Exact(exact)));
    let found = limited_to(exact - 1);
    assert_matches!(found.finding, InspectVerdict::Over(_), "{found:?}");
    assert_eq!(found.proof, Proof::Decode);
}

#[test]
fn lz4_blocks_of_4_mib_are_scanned_when_the_header_bound_is_too_loose() {
    let info = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max4MB);
    let content: Vec<_> = (0..200).map(|i| value(text(i, 1_000))).collect();
    let payload = sizegate_test_support::inspect::make::lz4_with(&records(&content), info);
    assert!(payload.len() > 16 * 1024);
    let found = check_limits(&batch_of(Codec::Lz4, &payload, 200), &UNCOMPRESSED_4_MIB);
    assert_eq!((found.proof, found.decoded_bytes), (Proof::UpperBound, 0));
    assert_eq!(
        found.uncompressed,
        Some(Size::Exact(61 + records(&content).len() as u64))
    );
}

#[test]
fn declared_sizes_are_exact_where_decoders_enforce_them() {
    let content = [value(text(1, 50_000))];
    let bytes = records(&content);
    for (codec, payload) in [
        (
            Codec::Snappy,
            sizegate_test_support::inspect::make::snappy_raw(&bytes),
        ),
        (Codec::Snappy, xerial(&bytes)),
        (Codec::Zstd, zstd_sized(&bytes)),
    ] {
        let found = check_limits(&batch_of(codec, &payload, 1), &UNCOMPRESSED_4_MIB);
        assert_eq!(found.proof, Proof::UpperBound);
        assert_eq!(
            found.uncompressed,
            Some(Size::Exact(61 + bytes.len() as u64)),
            "{codec}"
        );
    }
}

#[test]
fn measuring_sizes_changes_neither_the_verdict_nor_the_proof() {
    for codec in COMPRESSED {
        let batch = batch(codec, &[value(text(1, 3_000)), value("")]);
        let verdict = check_limits(&batch, &UNCOMPRESSED_4_MIB);
        let measured = inspect_with(&batch, &UNCOMPRESSED_4_MIB, InspectOptions::MEASURES);
        assert_eq!(
            (verdict.finding, verdict.proof),
            (measured.finding, measured.proof),
            "{codec}"
        );
        assert_eq!(
            (verdict.decoded_bytes, measured.records),
            (0, Some(2)),
            "{codec}"
        );
        // An undecodable batch is not refused if no limit requires decoding it.
        let rubbish = inspect_with(
            &batch_of(codec, b"rubbish", 1),
            &ContentLimits::NONE,
            InspectOptions::MEASURES,
        );
        assert_eq!(
            (rubbish.finding, rubbish.records),
            (InspectVerdict::Within, None),
            "{codec}"
        );
    }
}

#[test]
fn a_decode_that_exhausts_its_budget_is_unfinished_and_can_be_retried() {
    let limits = ContentLimits {
        record_bytes: Some(MEBIBYTE),
        ..ContentLimits::NONE
    };
    for codec in COMPRESSED {
        let content: Vec<_> = (0..50).map(|i| value(text(i, 100_000))).collect();
        let batch = batch(codec, &content);
        let short = inspect_with(
            &batch,
            &limits,
            InspectOptions::VERDICT.decode_at_most(256 * 1024),
        );
        assert_eq!(short.finding, InspectVerdict::Unfinished, "{codec}");
        assert!(short.decoded_bytes <= 256 * 1024 + 1, "{codec}");
        assert_eq!(
            check_limits(&batch, &limits).finding,
            InspectVerdict::Within,
            "{codec}"
        );
        let measured = inspect_with(
            &batch,
            &ContentLimits::NONE,
            InspectOptions::MEASURES.decode_at_most(256 * 1024),
        );
        assert_eq!(
            (measured.finding, measured.records),
            (InspectVerdict::Within, None),
            "{codec}"
        );
        let expected = if codec == Codec::Snappy {
            // A snappy block declares its size and the decoder enforces it, so the size is exact
            // without a full decode.
            Size::Exact(61 + records(&content).len() as u64)
        } else {
            Size::AtLeast(61 + 256 * 1024 + 1)
        };
        assert_eq!(measured.uncompressed, Some(expected), "{codec}");
    }
}

#[test]
fn sizes_are_gathered_for_all_records_or_for_none() {
    let mut scratch = Scratch::new();
    let mut run = |batch: &[u8], limits: &ContentLimits, effort| {
        let header = BatchHeader::read(batch).unwrap();
        let found = inspect(&header, batch, limits, effort, &mut scratch);
        (
            found.records,
            scratch.sizes().record_bytes.count(),
            scratch.sizes().record_bytes.sum_bytes(),
        )
    };
    for &codec in Codec::ALL {
        let content = [value(text(1, 300)), value(text(2, 3_000_000))];
        let batch = batch(codec, &content);
        let total = records(&content).len() as u64;
        assert_eq!(
            run(&batch, &ContentLimits::NONE, InspectOptions::MEASURES),
            (Some(2), 2, total),
            "{codec}"
        );
        assert_eq!(
            run(&batch, &ContentLimits::NONE, InspectOptions::VERDICT),
            (None, 0, 0),
            "{codec}"
        );
        let stopped = ContentLimits {
            uncompressed_bytes: Some(1_000_000),
            ..ContentLimits::NONE
        };
        let (records, count, _) = run(&batch, &stopped, InspectOptions::MEASURES);
        if codec == Codec::None {
            assert_eq!((records, count), (Some(2), 2));
        } else {
            assert_eq!((records, count), (None, 0), "{codec}");
        }
    }
    assert_eq!(measure(&batch(Codec::Zstd, &[value("a")])).records, Some(1));
}
