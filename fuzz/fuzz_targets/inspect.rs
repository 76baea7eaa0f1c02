//! Inspects a batch with a corrected checksum. The verdict must agree with a full measurement.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, InspectVerdict, Scratch, inspect};
use sizegate_protocol::vocabulary::Size;

const MAX_DECODED_BYTES: u64 = 8 * 1024 * 1024;

fuzz_target!(|input: (u16, &[u8])| {
    let (limit, bytes) = input;
    if bytes.len() < 61 {
        return;
    }
    let batch = sizegate_fuzz::input::seal(bytes.to_vec());
    let header = BatchHeader::read(&batch).unwrap();
    let limit = Some(u64::from(limit));
    let limits = ContentLimits {
        record_bytes: limit,
        value_bytes: limit,
        uncompressed_bytes: Some(1 << 20),
        ..ContentLimits::NONE
    };
    let mut scratch = Scratch::new();
    let measured = inspect(
        &header,
        &batch,
        &ContentLimits::NONE,
        InspectOptions::MEASURES.decode_at_most(MAX_DECODED_BYTES),
        &mut scratch,
    );
    assert_eq!(measured.finding, InspectVerdict::Within);
    if let (Some(records), Some(Size::Exact(size))) = (measured.records, measured.uncompressed) {
        let sizes = scratch.sizes().record_bytes;
        assert_eq!(sizes.count(), records);
        assert_eq!(sizes.sum_bytes() + 61, size);
    }
    let judged = inspect(
        &header,
        &batch,
        &limits,
        InspectOptions::VERDICT,
        &mut scratch,
    );
    match judged.finding {
        InspectVerdict::Over(over) => assert!(over.size.bytes() > over.limit_bytes),
        InspectVerdict::BadCrc | InspectVerdict::Unfinished => panic!("{judged:?}"),
        InspectVerdict::Within | InspectVerdict::Undecodable(_) => {}
    }
    if let (Some(Size::Exact(size)), Some(largest)) = (measured.uncompressed, measured.largest) {
        let is_over = size > 1 << 20 || Some(largest.record_bytes) > limit;
        assert!(
            !is_over || matches!(judged.finding, InspectVerdict::Over(_)),
            "{measured:?} {judged:?}"
        );
    }
});
