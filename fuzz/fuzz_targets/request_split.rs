//! Splits a Produce request. For any chunk size, the parts must contain every partition once, in
//! order and unchanged.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use sizegate_fuzz::cursor::Cursor;
use sizegate_fuzz::produce::Request;
use sizegate_protocol::wire::FrameHead;
use sizegate_protocol::wire::produce::{ProduceLayout, RequestStart, Splitter};

const NEXT_REQUEST: &[u8] = b"next";
/// A request below this size is too small to reach the splitter's limits on entries and tagged
/// fields, so it must be accepted if it is valid.
const ALWAYS_SPLIT_BYTES: usize = 48 * 1024;

/// Returns the bytes of the parts, and whether the whole request was accepted.
fn split(
    frame: &[u8],
    start: &RequestStart,
    piece_bytes: usize,
    limit_bytes: usize,
) -> (Vec<u8>, bool) {
    let (arrived, rest) = frame.split_at(start.records.start);
    let (mut input, mut output) = (BytesMut::from(arrived), Vec::new());
    let mut splitter = Splitter::new(start, &mut input, limit_bytes);
    for piece in [rest, NEXT_REQUEST].concat().chunks(piece_bytes) {
        input.extend_from_slice(piece);
        while let Some(next) = splitter.next_bytes(&mut input).transpose() {
            let Ok(bytes) = next else {
                return (output, false);
            };
            output.extend_from_slice(&bytes);
        }
        assert!(input.len() <= 64 * 1024, "too much input is held");
    }
    assert!(splitter.is_finished());
    assert_eq!(input, NEXT_REQUEST);
    (output, true)
}

fuzz_target!(|input: (u16, u8, u16, u8, u8, &[u8])| {
    let (limit, step, filler_at, filler_kib, version, body) = input;
    let (version, limit_bytes) = (version % 14, usize::from(limit) * 3);
    // The filler lets a short input describe a large request.
    let (front, back) = body.split_at(body.len().min(filler_at.into()));
    let filler = vec![0; usize::from(filler_kib) * 1024];
    let request = [&[0, 0, 0, version, 0, 0, 0, 7], front, &filler, back].concat();
    let frame = [&(request.len() as u32).to_be_bytes(), &request[..]].concat();
    let Some(start) = FrameHead::read(&frame)
        .ok()
        .and_then(|head| RequestStart::read(&frame, &head))
    else {
        return;
    };
    let whole = split(&frame, &start, usize::MAX, limit_bytes);
    let piece_bytes = usize::from(step) + 1 + frame.len() / 256;
    assert_eq!(split(&frame, &start, piece_bytes, limit_bytes), whole);
    let (output, is_accepted) = whole;
    if is_accepted || frame.len() < ALWAYS_SPLIT_BYTES {
        assert_eq!(
            ProduceLayout::default()
                .read(&frame, version.into())
                .is_ok(),
            is_accepted
        );
    }

    // Check the parts even if splitting failed, because the parts that precede the error have
    // already been sent to the broker.
    let (mut parts, mut partitions) = (Cursor(&output), Vec::new());
    while !parts.0.is_empty() {
        let bytes = parts.bytes(false, 4).unwrap();
        let part = Request::decode(bytes);
        assert!(request.starts_with(part.header));
        assert!(!part.partitions.is_empty() && part.trailing.is_empty());
        assert!(part.partitions.len() == 1 || bytes.len() <= limit_bytes);
        partitions.extend(part.partitions);
    }
    if is_accepted {
        assert_eq!(partitions, Request::decode(&request).partitions);
    }
});
