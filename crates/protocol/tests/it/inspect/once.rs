//! Tests that a batch is decoded at most once, and that the choice of decoder does not change its
//! verdict.

use std::assert_matches;

use lz4_flex::frame::{BlockSize, FrameInfo};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::DecodeError;
use sizegate_protocol::inspect::{
    CompressedRecords, ContentLimits, InspectOptions, InspectVerdict, Inspection, Proof, Scratch,
    Undecodable, inspect,
};
use sizegate_protocol::vocabulary::{Codec, Gate, Size};
use sizegate_test_support::inspect::make::{
    COMPRESSED, batch, batch_of, check_limits, compress, gzip, inspect_with, lz4_with, records,
    snappy_raw, text, value,
};

const README_LIMITS: ContentLimits = ContentLimits {
    record_bytes: Some(64 << 10),
    uncompressed_bytes: Some(4 << 20),
    ..ContentLimits::NONE
};

/// Returns `count` encoded records of about 1 kB.
fn content(count: i32) -> Vec<u8> {
    let values: Vec<_> = (0..count).map(|i| value(text(i as u64, 1_000))).collect();
    records(&values)
}

/// Inspects a batch. Returns the result and the number of bytes that the decoders produced,
/// including discarded bytes.
fn counted(batch: &[u8], effort: InspectOptions) -> (Inspection, u64) {
    let header = BatchHeader::read(batch).unwrap();
    let mut scratch = Scratch::new();
    let found = inspect(&header, batch, &README_LIMITS, effort, &mut scratch);
    (found, scratch.decoders().produced_bytes())
}

/// Compresses `content` with every codec. Also returns two layouts that the Go clients and
/// librdkafka write: lz4 with 4 MiB blocks, and raw snappy.
fn payloads(content: &[u8]) -> Vec<(Codec, Vec<u8>)> {
    let large_blocks = FrameInfo::new().block_size(BlockSize::Max4MB);
    let mut payloads = COMPRESSED
        .map(|codec| (codec, compress(codec, content)))
        .to_vec();
    payloads.push((Codec::Lz4, lz4_with(content, large_blocks)));
    payloads.push((Codec::Snappy, snappy_raw(content)));
    payloads
}

#[test]
fn a_batch_under_a_record_limit_is_decoded_at_most_once_and_never_scanned() {
    for count in [16, 60, 256, 900, 4_000] {
        let content = content(count);
        for (codec, payload) in payloads(&content) {
            let effort = InspectOptions::VERDICT.with_near_share(0.8);
            let (found, produced) = counted(&batch_of(codec, &payload, count), effort);
            assert_eq!(found.finding, InspectVerdict::Within, "{codec} {count}");
            assert_eq!(found.scanned_bytes, 0, "{codec} {count}");
            let is_bounded = codec == Codec::Snappy && count == 16;
            let expected = if is_bounded { 0 } else { content.len() as u64 };
            assert_eq!(produced, expected, "{codec} {count}");
        }
    }
}

#[test]
fn an_all_or_nothing_decode_finishes_or_does_not_start() {
    let effort = InspectOptions::VERDICT
        .decode_at_most(400 << 10)
        .all_or_nothing();
    for count in [100, 300, 400, 410, 500, 900] {
        let content = content(count);
        for (codec, payload) in payloads(&content) {
            let (found, produced) = counted(&batch_of(codec, &payload, count), effort);
            let expected = match found.finding {
                InspectVerdict::Unfinished if count > 100 => 0,
                InspectVerdict::Within if count < 900 => content.len() as u64,
                other => panic!("{codec} {count}: {other:?}"),
            };
            assert_eq!(produced, expected, "{codec} {count}");
        }
    }
}

#[test]
fn an_lz4_block_that_exceeds_its_estimate_is_finished() {
    let content = records(&vec![value(vec![0; 1_000]); 2_000]);
    let payload = lz4_with(&content, FrameInfo::new().block_size(BlockSize::Max4MB));
    let effort = InspectOptions::VERDICT
        .decode_at_most(400 << 10)
        .all_or_nothing();
    let (found, produced) = counted(&batch_of(Codec::Lz4, &payload, 2_000), effort);
    assert_eq!(
        (found.finding, produced),
        (InspectVerdict::Within, content.len() as u64)
    );
}

#[test]
fn empty_deflate_blocks_count_against_the_budget() {
    let member = gzip(&content(100));
    let (header, rest) = member.split_at(10);
    let empty_blocks = [0, 0, 0, 0xff, 0xff].repeat(100_000);
    let batch = batch_of(
        Codec::Gzip,
        &[header, &empty_blocks[..], rest].concat(),
        100,
    );
    let effort = InspectOptions::VERDICT
        .decode_at_most(400 << 10)
        .all_or_nothing();
    let (found, produced) = counted(&batch, effort);
    assert_eq!((found.finding, produced), (InspectVerdict::Unfinished, 0));
    let found = check_limits(&batch, &README_LIMITS);
    assert_eq!(found.finding, InspectVerdict::Within);
}

#[test]
fn an_lz4_block_that_breaks_at_its_end_counts_as_decoded() {
    let zeros = vec![0; 2_000_000];
    let mut payload = lz4_with(&zeros, FrameInfo::new().block_size(BlockSize::Max4MB));
    let end_mark = payload.len() - 4;
    payload[end_mark - 16..end_mark].fill(0xff);
    let (_, produced) = counted(&batch_of(Codec::Lz4, &payload, 1), InspectOptions::VERDICT);
    assert!(produced > 1 << 20, "{produced}");
}

#[test]
fn a_later_gzip_member_with_the_same_size_as_the_first_is_decoded() {
    let mut values = vec![value(text(1, 100)); 800];
    values.push(value(text(2, 70_000)));
    let content = records(&values);
    // The first and last gzip members hold equally many bytes. The size at the end of the payload
    // therefore matches the first member, which could be mistaken for the only one.
    let (first, rest) = content.split_at(content.len() / 2);
    let (odd, last) = rest.split_at(content.len() % 2);
    let payload = [gzip(first), gzip(odd), gzip(last)].concat();
    let (found, produced) = counted(
        &batch_of(Codec::Gzip, &payload, 801),
        InspectOptions::VERDICT,
    );
    let InspectVerdict::Over(over) = found.finding else {
        panic!("{found:?}")
    };
    assert_eq!((over.gate, produced), (Gate::Record, content.len() as u64));
}

#[test]
fn a_false_gzip_size_neither_hides_content_nor_escapes_the_budget() {
    let content = content(900);
    let honest = gzip(&content);
    for claim in [
        0,
        1_000,
        content.len() as u32 - 1,
        content.len() as u32 + 1,
        u32::MAX,
    ] {
        let claim = claim.to_le_bytes();
        let replaced = [&honest[..honest.len() - 4], &claim].concat();
        let error = Undecodable::Payload(DecodeError::ChecksumMismatch);
        let found = check_limits(&batch_of(Codec::Gzip, &replaced, 900), &README_LIMITS);
        assert_eq!(
            found.finding,
            InspectVerdict::Undecodable(error),
            "{claim:?}"
        );

        let appended = batch_of(Codec::Gzip, &[&honest[..], &claim].concat(), 900);
        let found = check_limits(&appended, &README_LIMITS);
        assert_eq!(
            found.uncompressed,
            Some(Size::Exact(61 + content.len() as u64))
        );
        let effort = InspectOptions::VERDICT
            .decode_at_most(400 << 10)
            .all_or_nothing();
        let (found, produced) = counted(&appended, effort);
        assert_eq!(found.finding, InspectVerdict::Unfinished, "{claim:?}");
        assert!(produced <= 600 << 10, "{claim:?}: {produced}");
    }
}

#[test]
fn a_broken_batch_that_cannot_exceed_a_limit_is_left_to_the_broker() {
    let content = content(16);
    let mut bad_checksum = gzip(&content);
    let at = bad_checksum.len() - 8;
    bad_checksum[at] ^= 1;
    for batch in [
        batch_of(Codec::Gzip, &bad_checksum, 16),
        batch_of(Codec::Gzip, &gzip(&content), 17),
        batch_of(Codec::Gzip, &gzip(&content), 0),
        batch_of(Codec::Lz4, &compress(Codec::Lz4, &content), 17),
    ] {
        let limited_to = |record_bytes| ContentLimits {
            record_bytes: Some(record_bytes),
            ..ContentLimits::NONE
        };
        let found = check_limits(&batch, &limited_to(content.len() as u64));
        assert_eq!(
            (found.finding, found.proof),
            (InspectVerdict::Within, Proof::UpperBound)
        );
        let found = check_limits(&batch, &limited_to(content.len() as u64 - 1));
        assert_matches!(found.finding, InspectVerdict::Undecodable(_), "{found:?}");
    }
}

#[test]
fn checking_all_gates_names_the_same_first_violation_as_a_verdict() {
    let mut values = vec![value(text(1, 1_000)); 300];
    values.push(value(text(2, 70_000)));
    for codec in COMPRESSED {
        let batch = batch(codec, &values);
        for (uncompressed_bytes, gate) in [(200_000, Gate::Uncompressed), (400_000, Gate::Record)] {
            let limits = ContentLimits {
                uncompressed_bytes: Some(uncompressed_bytes),
                ..README_LIMITS
            };
            let verdict = check_limits(&batch, &limits).finding;
            assert_matches!(verdict, InspectVerdict::Over(over) if over.gate == gate);
            let all = inspect_with(&batch, &limits, InspectOptions::VERDICT.with_all_gates());
            assert_eq!(all.finding, verdict, "{codec} {gate}");
        }
    }
}

#[test]
fn collecting_sizes_does_not_prolong_a_decode() {
    let batch = batch(Codec::Zstd, &vec![value(vec![0; 70_000]); 50]);
    let (_, without) = counted(&batch, InspectOptions::VERDICT);
    let (_, with) = counted(&batch, InspectOptions::VERDICT.with_sizes_if_decoded());
    assert_eq!(with, without);
    assert!(with < 2 << 20, "{with}");
}

/// Decompresses a batch into memory.
fn decompressed(batch: &[u8]) -> Option<Vec<u8>> {
    let header = BatchHeader::read(batch).unwrap();
    let compressed = CompressedRecords::of(&header, batch)?;
    let mut records = Vec::new();
    compressed
        .decompress(&mut records, Scratch::new().decoders())
        .then_some(records)
}

#[test]
fn records_of_every_codec_are_decompressed_into_memory() {
    let content = content(300);
    for (codec, payload) in payloads(&content) {
        let records = decompressed(&batch_of(codec, &payload, 300));
        assert!(records.as_ref() == Some(&content), "{codec}");
    }
}

#[test]
fn records_are_not_decompressed_beyond_their_declared_size_or_their_first_gzip_member() {
    let content = content(900);
    let (first, rest) = content.split_at(1_000);
    let members = [gzip(first), gzip(rest)].concat();
    let understated = [gzip(&content), 5_000u32.to_le_bytes().to_vec()].concat();
    for payload in [members, understated] {
        let batch = batch_of(Codec::Gzip, &payload, 900);
        assert!(decompressed(&batch).is_none());
        assert_eq!(
            check_limits(&batch, &README_LIMITS).finding,
            InspectVerdict::Within
        );
    }
}
