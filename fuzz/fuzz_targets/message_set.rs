//! Corrects the checksums of a legacy message set, and inspects it. The inspection must find any
//! oversized message. With a limit on decoded bytes, it must either give the same verdict or report
//! that it is unfinished.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_protocol::batch::{BatchHeader, largest_message, messages};
use sizegate_protocol::codec::crc32;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, Scratch, inspect_message_set,
};

const MAX_DECODED_BYTES: u64 = 1024 * 1024;

fuzz_target!(|input: (u16, &[u8])| {
    let (limit, bytes) = input;
    let mut set = bytes.to_vec();
    let mut at = 0;
    while let Some(Ok(message)) = messages(&bytes[at..]).next() {
        if message.magic < 2 {
            let crc = crc32(message.checked());
            set[at + 12..at + 16].copy_from_slice(&crc.to_be_bytes());
        }
        at += message.bytes.len();
    }
    let limit = Some(u64::from(limit));
    let limits = ContentLimits {
        record_bytes: limit,
        uncompressed_bytes: limit,
        key_bytes: limit,
        ..ContentLimits::NONE
    };
    let mut scratch = Scratch::new();
    let judged = inspect_message_set(&set, &limits, InspectOptions::VERDICT, &mut scratch);
    match judged.finding {
        InspectVerdict::Over(over) => assert!(over.size.bytes() > over.limit_bytes),
        InspectVerdict::Unfinished => panic!("{judged:?}"),
        InspectVerdict::BadCrc | InspectVerdict::Within | InspectVerdict::Undecodable(_) => {}
    }
    // Skip a set in which a batch has an incomplete header, because the broker refuses such a set
    // entirely.
    let is_whole = messages(&set)
        .flatten()
        .all(|message| message.magic < 2 || BatchHeader::read(message.bytes).is_ok());
    if let (true, Ok((largest, _))) = (is_whole, largest_message(&set)) {
        let is_plain = largest.magic < 2 && largest.attributes & 7 == 0;
        let is_over = is_plain && Some(largest.wire_bytes()) > limit;
        assert!(
            !is_over || judged.finding != InspectVerdict::Within,
            "{judged:?}"
        );
    }
    let bounded = inspect_message_set(
        &set,
        &limits,
        InspectOptions::VERDICT.decode_at_most(MAX_DECODED_BYTES),
        &mut scratch,
    );
    assert!(bounded.finding == judged.finding || bounded.finding == InspectVerdict::Unfinished);
});
