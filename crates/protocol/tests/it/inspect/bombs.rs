//! Tests that decoding a decompression bomb (1 GiB of zeros) stops at the limit, in every codec.

use std::assert_matches;

use sizegate_protocol::inspect::{ContentLimits, InspectOptions, InspectVerdict, Undecodable};
use sizegate_protocol::vocabulary::{Codec, Gate, Size};
use sizegate_test_support::inspect::bomb::{small_bombs, snappy_bombs};
use sizegate_test_support::inspect::make::{XERIAL_HEADER, batch_of, check_limits, inspect_with};

#[test]
fn a_gibibyte_of_zeros_in_any_codec_is_refused_without_unpacking_it() {
    for (codec, payload) in small_bombs().into_iter().chain(snappy_bombs()) {
        let batch = batch_of(codec, &payload, 1);
        for (gate, limits) in [
            (
                Gate::Uncompressed,
                ContentLimits {
                    uncompressed_bytes: Some(16 << 20),
                    ..ContentLimits::NONE
                },
            ),
            (
                Gate::Record,
                ContentLimits {
                    record_bytes: Some(64 << 10),
                    ..ContentLimits::NONE
                },
            ),
        ] {
            let found = check_limits(&batch, &limits);
            let InspectVerdict::Over(over) = found.finding else {
                panic!("{codec} {gate}: {found:?}")
            };
            assert_eq!(over.gate, gate, "{codec}");
            assert_matches!(over.size, Size::AtLeast(_), "{codec}: {over:?}");
            assert!(found.decoded_bytes < 32 << 20, "{codec} {gate}: {found:?}");
        }
        let bounded = inspect_with(
            &batch,
            &ContentLimits::NONE,
            InspectOptions::MEASURES.decode_at_most(1 << 20),
        );
        assert_eq!(
            (bounded.finding, bounded.decoded_bytes),
            (InspectVerdict::Within, (1 << 20) + 1),
            "{codec}"
        );
    }
}

#[test]
fn xerial_chunks_that_claim_fifty_megabytes_and_hold_nothing_are_undecodable() {
    let mut payload = XERIAL_HEADER.to_vec();
    // Each chunk holds a four-byte block that declares a size of 50 MB.
    for _ in 0..1_000 {
        payload.extend([0, 0, 0, 4, 0x80, 0xe1, 0xeb, 0x17]);
    }
    let limits = ContentLimits {
        record_bytes: Some(64 << 10),
        ..ContentLimits::NONE
    };
    let found = check_limits(&batch_of(Codec::Snappy, &payload, 1), &limits);
    assert_matches!(
        found.finding,
        InspectVerdict::Undecodable(Undecodable::Payload(_)),
        "{found:?}"
    );
    assert_eq!(found.decoded_bytes, 0);
}
