//! Tests batches that declare wrong sizes or counts. Inspection must either measure the actual
//! content or report the batch as undecodable.

use std::assert_matches;

use sizegate_protocol::batch::RecordError;
use sizegate_protocol::codec::DecodeError;
use sizegate_protocol::inspect::{ContentLimits, InspectVerdict, Undecodable};
use sizegate_protocol::vocabulary::{Codec, Gate};
use sizegate_test_support::inspect::make::{
    COMPRESSED, XERIAL_HEADER, batch, batch_of, body, check_limits, compress, encode, measure,
    records, snappy_raw, text, update_crc, value, varint, zstd_sized,
};

/// Limits that force a decode, regardless of the sizes that the payload's headers declare.
const DEEP: ContentLimits = ContentLimits {
    record_bytes: Some(1_000_000),
    key_bytes: Some(0),
    ..ContentLimits::NONE
};

fn reason(batch: &[u8]) -> Undecodable {
    match check_limits(batch, &DEEP).finding {
        InspectVerdict::Undecodable(reason) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_batch_with_a_wrong_record_count_is_undecodable() {
    let content = [value(text(1, 100)), value(text(2, 100))];
    let bytes = records(&content);
    for &codec in Codec::ALL {
        let with_count = |count| reason(&batch_of(codec, &compress(codec, &bytes), count));
        assert_eq!(
            with_count(1),
            Undecodable::Records(RecordError::TrailingBytes),
            "{codec}"
        );
        assert_eq!(
            with_count(3),
            Undecodable::Records(RecordError::Truncated),
            "{codec}"
        );
        assert_eq!(
            with_count(i32::MAX),
            Undecodable::Records(RecordError::Truncated),
            "{codec}"
        );
        assert_eq!(with_count(0), Undecodable::RecordCount, "{codec}");
        assert_eq!(with_count(-1), Undecodable::RecordCount, "{codec}");
        assert_eq!(with_count(0).label(), "record_count");
    }
}

#[test]
fn records_of_negative_length_and_negative_header_counts_are_undecodable() {
    let mut negative_headers = body(&value("x"), 0);
    negative_headers.pop();
    negative_headers.extend(varint(-1));
    let framed = [varint(negative_headers.len() as i64), negative_headers].concat();
    for &codec in Codec::ALL {
        let framed = batch_of(codec, &compress(codec, &framed), 1);
        assert_eq!(
            reason(&framed),
            Undecodable::Records(RecordError::NegativeLength),
            "{codec}"
        );
    }
    let negative = [varint(-5), body(&value("x"), 0)].concat();
    assert_eq!(
        reason(&batch_of(Codec::None, &negative, 1)),
        Undecodable::Records(RecordError::NegativeLength)
    );
}

#[test]
fn a_truncated_record_is_undecodable_rather_than_over_its_limit() {
    // The record declares a value of 2 GiB but holds only five bytes.
    let mut claim = vec![0, 0, 0];
    claim.extend(varint(-1));
    claim.extend(varint(i64::from(i32::MAX)));
    claim.extend(b"five!");
    let bytes = [varint(i64::from(i32::MAX)), claim].concat();
    for codec in COMPRESSED {
        let batch = batch_of(codec, &compress(codec, &bytes), 1);
        assert_eq!(
            reason(&batch),
            Undecodable::Records(RecordError::Truncated),
            "{codec}"
        );
    }
}

#[test]
fn a_truncated_batch_fails_the_crc_check() {
    let mut batch = batch(Codec::Zstd, &[value(text(1, 100))]);
    batch.pop();
    assert_matches!(check_limits(&batch, &DEEP).finding, InspectVerdict::BadCrc);
}

#[test]
fn an_unknown_codec_is_undecodable_only_if_a_limit_requires_decoding() {
    for id in 5..=7u8 {
        let mut batch = batch(Codec::None, &[value("x")]);
        batch[22] = id;
        update_crc(&mut batch);
        assert_eq!(reason(&batch), Undecodable::UnknownCodec);
        assert_eq!(reason(&batch).label(), "unknown_codec");
        assert_eq!(
            check_limits(&batch, &ContentLimits::NONE).finding,
            InspectVerdict::Within
        );
        assert_eq!(measure(&batch).finding, InspectVerdict::Within);
    }
}

#[test]
fn a_snappy_block_that_declares_less_or_more_than_it_holds_is_undecodable() {
    let bytes = encode(&value(text(1, 3_000)), 0);
    let sound = snappy_raw(&bytes);
    let elements = &sound[2..];
    for declared in [
        1,
        bytes.len() as u32 - 1,
        bytes.len() as u32 + 1,
        1_000_000,
        i32::MAX as u32,
        u32::MAX,
    ] {
        let mut raw = declared;
        let mut block = Vec::new();
        while raw >= 0x80 {
            block.push(raw as u8 | 0x80);
            raw >>= 7;
        }
        block.push(raw as u8);
        block.extend(elements);
        assert_eq!(
            reason(&batch_of(Codec::Snappy, &block, 1)),
            Undecodable::Payload(DecodeError::Corrupt)
        );
        let chunk = [
            &XERIAL_HEADER[..],
            &(block.len() as u32).to_be_bytes(),
            &block,
        ]
        .concat();
        assert_eq!(
            reason(&batch_of(Codec::Snappy, &chunk, 1)),
            Undecodable::Payload(DecodeError::Corrupt)
        );
    }
}

#[test]
fn a_zstd_frame_that_declares_less_or_more_than_it_holds_is_undecodable() {
    let bytes = encode(&value(text(1, 3_000)), 0);
    let frame = zstd_sized(&bytes);
    for declared in [bytes.len() as u16 - 1, bytes.len() as u16 + 1, 256, 60_000] {
        let mut lying = frame.clone();
        lying[5..7].copy_from_slice(&(declared - 256).to_le_bytes());
        assert_eq!(
            reason(&batch_of(Codec::Zstd, &lying, 1)),
            Undecodable::Payload(DecodeError::Corrupt),
            "{declared}"
        );
    }
}

#[test]
fn a_fake_gzip_trailer_does_not_hide_the_uncompressed_size() {
    // The member holds 10 MB and is followed by a fake trailer that declares 10 bytes.
    let mut payload = compress(Codec::Gzip, &encode(&value(vec![b'A'; 10_000_000]), 0));
    payload.extend([1, 2, 3, 4, 10, 0, 0, 0]);
    let limits = ContentLimits {
        uncompressed_bytes: Some(1 << 20),
        ..ContentLimits::NONE
    };
    let InspectVerdict::Over(over) =
        check_limits(&batch_of(Codec::Gzip, &payload, 1), &limits).finding
    else {
        panic!()
    };
    assert_eq!(over.gate, Gate::Uncompressed);
}

#[test]
fn empty_payloads_hold_no_records_in_any_codec() {
    for codec in COMPRESSED {
        let found = measure(&batch_of(codec, &[], 1));
        assert_eq!(
            (found.finding, found.records),
            (InspectVerdict::Within, None),
            "{codec}"
        );
    }
}

#[test]
fn bytes_after_the_end_of_a_batch_are_ignored() {
    for &codec in Codec::ALL {
        let mut batch = batch(codec, &[value(text(1, 1_000))]);
        let before = measure(&batch);
        batch.extend([0xab; 16]);
        assert_eq!(measure(&batch), before, "{codec}");
        assert_eq!(
            check_limits(&batch, &DEEP).finding,
            InspectVerdict::Within,
            "{codec}"
        );
    }
}

#[test]
fn the_largest_of_a_hundred_thousand_tiny_records_is_found() {
    let mut content: Vec<_> = (0..100_000).map(|_| value("")).collect();
    content[77_777] = value(text(1, 500));
    for &codec in Codec::ALL {
        let batch = batch(codec, &content);
        let limits = ContentLimits {
            value_bytes: Some(499),
            ..ContentLimits::NONE
        };
        let InspectVerdict::Over(over) = check_limits(&batch, &limits).finding else {
            panic!("{codec}")
        };
        assert_eq!(
            over.record.map(|record| record.index),
            Some(77_777),
            "{codec}"
        );
        assert_eq!(
            measure(&batch).largest.map(|record| record.index),
            Some(77_777),
            "{codec}"
        );
    }
}

/// zstd checks a frame's declared size only at the last block, and skips the check if that block is
/// empty. The test covers both cases. If the last block is empty, Kafka accepts the frame.
/// Otherwise, Kafka refuses it, but only after decoding all of it.
#[test]
fn a_zstd_frame_cannot_evade_a_limit_by_understating_its_size() {
    let long = records(&[value(vec![0; 30_000_000])]);
    let (head, zeros) = long.split_at(16);
    let block = |size_and_kind: usize, bytes: &[u8]| {
        [&(size_and_kind as u32).to_le_bytes()[..3], bytes].concat()
    };
    for declared in [20_000u32, 1_000_000] {
        let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x80, 0x38];
        frame.extend(declared.to_le_bytes());
        frame.extend(block(head.len() << 3, head));
        for zeros in zeros.chunks(100_000) {
            frame.extend(block((zeros.len() << 3) | 2, &[0]));
        }
        for last in [block(1, &[]), block((1 << 3) | 1, &[0])] {
            let batch = batch_of(Codec::Zstd, &[&frame[..], &last].concat(), 1);
            let limits = ContentLimits {
                uncompressed_bytes: Some(4_000_000),
                ..ContentLimits::NONE
            };
            let finding = check_limits(&batch, &limits).finding;
            assert_matches!(
                finding,
                InspectVerdict::Over(_) | InspectVerdict::Undecodable(_),
                "{declared}"
            );
        }
    }
}
