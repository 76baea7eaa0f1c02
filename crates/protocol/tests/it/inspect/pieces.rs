//! Property tests of record parsing and inspection on arbitrary content and bytes.

use std::assert_matches;
use std::ops::ControlFlow;

use proptest::prelude::*;
use sizegate_protocol::batch::{BatchHeader, RecordSizes, RecordStream, walk_records};
use sizegate_protocol::codec::{DecodeOutcome, DecodeSink, Decoders, scanned_bound, upper_bound};
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, InspectVerdict, Scratch, inspect};
use sizegate_protocol::vocabulary::{Codec, Size};
use sizegate_test_support::inspect::make::{
    COMPRESSED, Record, batch, batch_of, body, check_limits, compress, encode, inspect_with,
    measure, records, varint, xerial, zstd_sized,
};

struct Bytes(Vec<u8>);

impl DecodeSink for Bytes {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.0.extend_from_slice(bytes);
        ControlFlow::Continue(())
    }
}

/// Decodes a valid payload.
pub fn decoded(codec: Codec, payload: &[u8]) -> Vec<u8> {
    let mut out = Bytes(Vec::new());
    let end = Decoders::new()
        .decoder(codec, u64::MAX)
        .decode(payload, &mut out);
    assert_eq!(end, Ok(DecodeOutcome::Complete), "{codec}");
    out.0
}

fn record() -> impl Strategy<Value = Record> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..200);
    let headers = proptest::collection::vec((bytes(), proptest::option::of(bytes())), 0..4);
    (
        proptest::option::of(bytes()),
        proptest::option::of(bytes()),
        headers,
    )
        .prop_map(|(key, value, headers)| Record {
            key,
            value,
            headers,
        })
}

/// Computes a record's expected sizes from its content.
fn sizes(record: &Record, index: usize) -> RecordSizes {
    let length = |bytes: Option<&Vec<u8>>| bytes.map_or(0, Vec::len) as u64;
    let nullable = |bytes: Option<&Vec<u8>>| match bytes {
        None => 1,
        Some(bytes) => (varint(bytes.len() as i64).len() + bytes.len()) as u64,
    };
    let headers: u64 = record
        .headers
        .iter()
        .map(|(n, v)| nullable(Some(n)) + nullable(v.as_ref()))
        .sum();
    RecordSizes {
        record_bytes: encode(record, index).len() as u64,
        estimate_bytes: 82
            + nullable(record.key.as_ref())
            + nullable(record.value.as_ref())
            + varint(record.headers.len() as i64).len() as u64
            + headers,
        key_bytes: length(record.key.as_ref()),
        value_bytes: length(record.value.as_ref()),
        headers_bytes: record
            .headers
            .iter()
            .map(|(n, v)| n.len() as u64 + length(v.as_ref()))
            .sum(),
        timestamp_delta: 0,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_slice_and_streaming_record_parsers_report_the_encoded_sizes(
        content in proptest::collection::vec(record(), 1..12),
        piece_bytes in 1usize..300,
    ) {
        let bytes = records(&content);
        let expected: Vec<_> = content.iter().enumerate().map(|(i, record)| sizes(record, i)).collect();
        let mut found = Vec::new();
        let whole = walk_records(&bytes, content.len() as u32, |sizes| {
            found.push(*sizes);
            ControlFlow::Continue(())
        });
        prop_assert_eq!(whole, Ok(ControlFlow::Continue(())));
        prop_assert_eq!(&found, &expected);
        let mut stream = RecordStream::new(content.len() as u32);
        found.clear();
        for piece in bytes.chunks(piece_bytes) {
            let partial_before = stream.partial();
            let flow = stream.feed(piece, |sizes| {
                found.push(*sizes);
                ControlFlow::Continue(())
            });
            prop_assert_eq!(flow, Ok(ControlFlow::Continue(())));
            prop_assert!(partial_before.record_bytes <= bytes.len() as u64);
        }
        prop_assert_eq!(stream.finish(), Ok(()));
        prop_assert_eq!(&found, &expected);
    }

    #[test]
    fn compression_does_not_change_the_measured_sizes(content in proptest::collection::vec(record(), 1..20)) {
        let plain = measure(&batch(Codec::None, &content));
        for codec in COMPRESSED {
            let packed = measure(&batch(codec, &content));
            prop_assert_eq!(packed.finding, InspectVerdict::Within);
            prop_assert_eq!(packed.uncompressed, plain.uncompressed, "{}", codec);
            prop_assert_eq!(packed.records, plain.records, "{}", codec);
            prop_assert_eq!(packed.largest, plain.largest, "{}", codec);
        }
    }

    #[test]
    fn an_upper_bound_is_never_below_the_decoded_size(bytes in proptest::collection::vec(0u8..4, 0..20_000)) {
        let packed = |codec| compress(codec, &bytes);
        for (codec, payload) in [
            (Codec::Gzip, packed(Codec::Gzip)),
            (Codec::Snappy, packed(Codec::Snappy)),
            (Codec::Snappy, xerial(&bytes)),
            (Codec::Lz4, packed(Codec::Lz4)),
            (Codec::Zstd, packed(Codec::Zstd)),
            (Codec::Zstd, zstd_sized(&bytes)),
        ] {
            let out = decoded(codec, &payload);
            prop_assert_eq!(&out, &bytes);
            let length = bytes.len() as u64;
            for bound in [upper_bound(codec, &payload), scanned_bound(codec, &payload, u64::MAX)].into_iter().flatten() {
                prop_assert!(bound.at_most >= length, "{} {:?}", codec, bound);
                prop_assert!(!bound.is_exact || bound.at_most == length, "{} {:?}", codec, bound);
            }
            // If the ceiling equals the actual size, a scan returns exactly that size. Snappy and
            // zstd have no scan.
            if let Some(bound) = scanned_bound(codec, &payload, length) {
                prop_assert_eq!(bound.at_most, length, "{}", codec);
            } else {
                prop_assert!(matches!(codec, Codec::Snappy | Codec::Zstd), "{}", codec);
            }
        }
    }

    #[test]
    fn the_cheapest_proof_agrees_with_a_full_decode(
        content in proptest::collection::vec(record(), 1..20),
        record_limit in 1u64..900,
        uncompressed_limit in 61u64..9_000,
    ) {
        let limits = ContentLimits {
            record_bytes: Some(record_limit),
            uncompressed_bytes: Some(uncompressed_limit),
            ..ContentLimits::NONE
        };
        let bytes = records(&content);
        let is_over = bytes.len() as u64 + 61 > uncompressed_limit
            || content.iter().enumerate().any(|(i, record)| encode(record, i).len() as u64 > record_limit);
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let batch = batch(codec, &content);
            for effort in [InspectOptions::VERDICT, InspectOptions::MEASURES] {
                let found = inspect_with(&batch, &limits, effort);
                prop_assert_eq!(matches!(found.finding, InspectVerdict::Over(_)), is_over, "{} {:?}", codec, found);
                if let Some(Size::Exact(size)) = found.uncompressed {
                    prop_assert_eq!(size, bytes.len() as u64 + 61);
                }
            }
        }
    }

    #[test]
    fn arbitrary_payloads_never_panic_and_reported_violations_exceed_the_limit(
        payload in proptest::collection::vec(any::<u8>(), 0..3_000),
        count in any::<i32>(),
        limit in 1u64..100_000,
    ) {
        let limits = ContentLimits { record_bytes: Some(limit), uncompressed_bytes: Some(limit), ..ContentLimits::NONE };
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let mut magic = match codec {
                Codec::Gzip => vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0],
                Codec::Lz4 => vec![0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82],
                Codec::Zstd => vec![0x28, 0xb5, 0x2f, 0xfd],
                Codec::Snappy | Codec::None => Vec::new(),
            };
            magic.extend(&payload);
            let found = check_limits(&batch_of(codec, &magic, count), &limits);
            if let InspectVerdict::Over(over) = found.finding {
                prop_assert!(over.size.bytes() > limit);
            }
        }
    }

    #[test]
    fn corrupted_and_truncated_batches_never_panic(
        content in proptest::collection::vec(record(), 1..6),
        flips in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut scratch = Scratch::new();
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let mut batch = batch(codec, &content);
            for (at, value) in &flips {
                let at = at.index(batch.len());
                batch[at] ^= value;
            }
            batch.truncate(61 + cut.index(batch.len() - 60));
            let header = BatchHeader::read(&batch).unwrap();
            let limits = ContentLimits { value_bytes: Some(1), uncompressed_bytes: Some(1 << 20), ..ContentLimits::NONE };
            inspect(&header, &batch, &limits, InspectOptions::MEASURES, &mut scratch);
        }
    }
}

#[test]
fn a_wrong_record_length_is_tolerated_only_in_a_compressed_batch() {
    // The broker parses the records of a compressed batch field by field
    // (`DefaultRecord.readPartiallyFrom`), so it accepts a record that declares a wrong length.
    let body = body(&sizegate_test_support::inspect::make::value("five!"), 0);
    for declared in [0, body.len() as i64 - 1, body.len() as i64 + 1, 1 << 30] {
        let bytes = [varint(declared), body.clone()].concat();
        let packed = measure(&batch_of(Codec::Gzip, &compress(Codec::Gzip, &bytes), 1));
        assert_eq!(
            packed.largest.map(|record| record.record_bytes),
            Some(bytes.len() as u64)
        );
        let limits = ContentLimits {
            record_bytes: Some(5),
            ..ContentLimits::NONE
        };
        let plain = check_limits(&batch_of(Codec::None, &bytes, 1), &limits);
        assert_matches!(plain.finding, InspectVerdict::Undecodable(_), "{plain:?}");
    }
}
