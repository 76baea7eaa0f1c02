//! Parses Fetch messages. Lowering a request's limits must preserve its partitions and offsets, and
//! a response must yield the same batches however it is split into chunks.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_protocol::wire::fetch::{ResponseReader, ResponseVisitor};
use sizegate_protocol::wire::fetch_request::FetchRequestLayout;
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::walk::{FETCH_RESPONSE, SHARE_FETCH_RESPONSE, Walker};

#[derive(Default, PartialEq, Debug)]
struct Fields {
    lines: Vec<String>,
    batch_bytes: u64,
}

impl ResponseVisitor for Fields {
    fn topic(&mut self, topic: TopicKey<'_>) {
        self.lines.push(format!("{topic:?}"));
    }

    fn first(&mut self, topic: TopicKey<'_>, partition: i32, wire_bytes: u64) -> bool {
        self.lines
            .push(format!("{topic:?} {partition} {wire_bytes}"));
        // The result decides whether the partition's remaining batches are read or skipped. Cover
        // both cases.
        partition % 2 == 0
    }

    fn batch(&mut self, wire_bytes: u64) {
        self.batch_bytes += wire_bytes;
    }
}

fn check_request(bytes: &[u8], version: i16, max_bytes: i32) {
    let Ok(mut expected) = FetchRequestLayout::read(bytes, version) else {
        return;
    };
    let mut frame = bytes.to_vec();
    expected.lower_max_bytes(&mut frame, max_bytes);
    for partition in &mut expected.partitions {
        partition.lower_max_bytes(&mut frame, max_bytes);
        partition.max_bytes = partition.max_bytes.min(max_bytes);
    }
    let lowered = FetchRequestLayout::read(&frame, version).unwrap();
    assert_eq!(lowered.max_bytes, expected.max_bytes.min(max_bytes));
    assert_eq!(lowered.partitions, expected.partitions);
    for topic in &expected.topics {
        assert_eq!(
            topic.key(&frame, version).unwrap(),
            topic.key(bytes, version).unwrap()
        );
    }
}

fn response(bytes: &[u8], version: i16, size: usize, is_shared: bool) -> (Fields, bool) {
    let message = if is_shared {
        &SHARE_FETCH_RESPONSE
    } else {
        &FETCH_RESPONSE
    };
    let (mut response, mut fields) = (ResponseReader::default(), Fields::default());
    let mut walker = Walker::new(message, version, bytes.len() as u64);
    let is_valid = bytes.chunks(size).all(|piece| {
        walker.is_at_tail()
            || walker
                .advance(piece, &mut response.seen_by(&mut fields))
                .is_ok()
    });
    (fields, is_valid)
}

fuzz_target!(|input: (u8, u8, u8, &[u8])| {
    let (which, version, step, bytes) = input;
    let version = i16::from(version % 15) + 4;
    let (whole, size) = (bytes.len().max(1), usize::from(step).max(1));
    let (in_one, in_pieces) = match which % 3 {
        0 => return check_request(bytes, version, step.into()),
        kind => (
            response(bytes, version, whole, kind == 1),
            response(bytes, version, size, kind == 1),
        ),
    };
    assert_eq!(in_one, in_pieces);
    assert!(in_one.0.batch_bytes <= bytes.len() as u64);
});
