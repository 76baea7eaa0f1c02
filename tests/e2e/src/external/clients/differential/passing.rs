//! Tests Produce requests near the size at which sizegate starts streaming. The requests are
//! corrupted at random positions and sent in fragments.
//!
//! Each request has two copies, one for the broker and one for sizegate, and both get the same
//! corruption. Topic names and ids are never corrupted where they differ between the copies.

use std::ops::Range;

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::produce::ProduceLayout;
use sizegate_test_support::{Random, Record, Topic, batch, batch_of_bytes};

use super::raw::{RawProduce, RawTopic, finish};
use super::ways::{End, Ways, ways};

/// The number of requests for each Kafka release.
const CASES: u64 = 160;
/// The `max.message.bytes` of one of the topics, which sizegate learns from the broker.
const LIMIT: usize = 100_000;

/// Returns random records for a partition: valid, or with a defect that the batch header may or may
/// not reveal.
fn records(random: &mut Random) -> Bytes {
    let bytes = random.choose(&[
        200,
        3_000,
        65_400,
        65_536,
        66_000,
        99_999,
        LIMIT,
        LIMIT + 1,
        200_000,
    ]);
    let of = || batch_of_bytes(bytes + random.0 as usize % 3);
    let small = || batch_of_bytes(300).build();
    match random.0 as usize / 7 % 24 {
        0 => Bytes::from([&of().build()[..], &small()].concat()),
        1 => Bytes::from([&small()[..], &of().build()].concat()),
        2 => of().build().slice(..bytes - 1),
        3 => of().trailing(vec![0; 16]).build(),
        4 => of().count(2).build(),
        5 => of().count(0).build(),
        6 => of().base_offset(1).build(),
        7 => of().attributes(5).build(),
        8 => of().attributes(1).build(),
        9 => of().transactional().producer(7, 0, 0).build(),
        10 => of().magic(1).build(),
        11 => of().length(bytes as i32 - 13).build(),
        12 => of().length(bytes as i32).build(),
        13 | 14 => batch([Record::random(bytes, 3), Record::filled(5_000)])
            .codec(Codec::Gzip)
            .build(),
        _ => of().build(),
    }
}

/// Returns a random request in two copies: one for the direct path and one for sizegate.
fn request(topics: &[Vec<Topic>; 2], random: &mut Random) -> [RawProduce; 2] {
    let version = random.choose(&[3, 5, 7, 8, 9, 11, 12, 13]);
    let acks = random.choose(&[-1, -1, -1, 1, 0, 2]);
    let mut entries: Vec<(usize, Vec<(i32, Bytes)>)> = Vec::new();
    for _ in 0..random.choose(&[1, 1, 2, 3]) {
        let partitions = (0..random.choose(&[1, 1, 2, 3]))
            .map(|_| (random.choose(&[0, 0, 1, 2, 2, 9]), records(random)))
            .collect();
        entries.push((random.index(topics[0].len()), partitions));
    }
    topics.each_ref().map(|topics| {
        let entries: Vec<(&Topic, &[(i32, Bytes)])> = entries
            .iter()
            .map(|(at, partitions)| (&topics[*at], partitions.as_slice()))
            .collect();
        RawProduce::new(version, acks, &entries)
    })
}

/// Returns the byte range of each batch in a frame.
fn batches(request: &RawProduce, frame: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut from = 0;
    let partitions = request
        .topics
        .iter()
        .flat_map(|topic: &RawTopic| &topic.partitions);
    for records in partitions.filter_map(|partition| partition.records.as_ref()) {
        let at = from + memchr::memmem::find(&frame[from..], records).unwrap();
        from = at + records.len();
        found.push(at..from);
    }
    found
}

/// Picks a position to corrupt: near the start of the frame, in or just before a batch header, or
/// at the end of the frame.
fn place(random: &mut Random, batches: &[Range<usize>], frame_bytes: usize) -> usize {
    let batch = batches[random.index(batches.len())].clone();
    match random.index(6) {
        0 | 1 => 12 + random.index(batches[0].start + 61 - 12),
        2 | 3 => batch.start + random.index(61),
        4 => batch.start - 1 - random.index(8),
        _ => frame_bytes - 1 - random.index(6),
    }
}

/// Corrupts both frames identically. Returns `false` if the frames already differ at a position
/// that was chosen for corruption. The caller must then skip the case.
fn mutate(frames: &mut [Vec<u8>; 2], batches: &[Range<usize>], random: &mut Random) -> bool {
    for _ in 0..random.choose(&[0, 1, 1, 1, 2]) {
        let at = place(random, batches, frames[0].len());
        let mask = random.choose(&[1, 2, 0x10, 0x20, 0x80, 0xff]);
        if frames[0][at] != frames[1][at] {
            return false;
        }
        let of = batches.iter().find(|batch| batch.contains(&at));
        let is_right = random.one_in(2);
        for frame in &mut *frames {
            frame[at] ^= mask;
            if let Some(batch) = of.filter(|batch| is_right && at >= batch.start + 21) {
                let crc = crc32c::crc32c(&frame[batch.start + 21..batch.end]);
                frame[batch.start + 17..batch.start + 21].copy_from_slice(&crc.to_be_bytes());
            }
        }
    }
    if random.one_in(8) {
        let bytes = 1 + random.index(5);
        let is_longer = random.one_in(2);
        for frame in frames {
            let length = if is_longer {
                frame.len() + bytes
            } else {
                frame.len() - bytes
            };
            frame.resize(length, 0);
            *frame = finish(std::mem::take(frame));
        }
    }
    true
}

/// Returns whether a partition has null records. Such cases are skipped here, because sizegate
/// answers them but a broker may not. A separate test covers them.
fn has_null_records(frame: &[u8]) -> bool {
    let version = i16::from_be_bytes([frame[6], frame[7]]);
    let mut layout = ProduceLayout::default();
    layout.read(frame, version).is_ok()
        && layout
            .partitions
            .iter()
            .any(|entry| entry.records.is_none())
}

fn is_without_acks(frame: &[u8]) -> bool {
    let version = i16::from_be_bytes([frame[6], frame[7]]);
    let mut layout = ProduceLayout::default();
    layout.read(frame, version).is_ok() && layout.acks == 0
}

fn pieces(frame_bytes: usize, batches: &[Range<usize>], random: &mut Random) -> Vec<Range<usize>> {
    let mut cuts = vec![0, frame_bytes];
    for _ in 0..random.index(8) {
        let heads = batches[random.index(batches.len())].start + 70;
        let near_end = frame_bytes - frame_bytes.min(70_000);
        cuts.push(match random.index(4) {
            0 => random.index(heads),
            1 => random.index(200),
            2 => near_end + random.index(frame_bytes - near_end),
            _ => random.index(frame_bytes),
        });
    }
    cuts.retain(|cut| *cut <= frame_bytes);
    cuts.sort_unstable();
    cuts.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

fn compare_one(ways: &Ways, topics: &[Vec<Topic>; 2], seed: u64) -> Option<(Vec<i16>, End)> {
    let mut random = Random(seed);
    let requests = request(topics, &mut random);
    let mut frames = requests.each_ref().map(RawProduce::frame);
    let batches = batches(&requests[0], &frames[0]);
    if !mutate(&mut frames, &batches, &mut random) || has_null_records(&frames[0]) {
        return None;
    }
    let pieces = pieces(frames[0].len(), &batches, &mut random);
    let case = format!("seed {seed}, v{}, pieces {pieces:?}", requests[0].version);
    let frames = frames.each_ref().map(Vec::as_slice);
    let (responses, end) = ways.compare_in_pieces(topics, &case, frames, &pieces);
    // With acks=0, the connection can close while the broker is still appending the request's valid
    // batches. Wait for them, because the next request could otherwise overtake them and get
    // different offsets.
    if end == End::Closed && is_without_acks(frames[0]) {
        ways.stored_the_same(topics, &[3, 3]);
    }
    Some((responses.iter().map(|of| of.code).collect(), end))
}

pub fn corrupted_large_requests_sent_in_fragments(version: &str) {
    let ways = ways(version);
    let limit = LIMIT.to_string();
    let limited = [("max.message.bytes", limit.as_str())];
    let topics = ways.mirrored(&[(3, &[]), (3, &limited)]);
    let heard: Vec<_> = (0..CASES)
        .filter_map(|seed| compare_one(ways, &topics, seed))
        .collect();
    ways.stored_the_same(&topics, &[3, 3]);
    // The random cases must cover all of these error codes, and both live and closed connections.
    for code in [0, 2, 3, 10, 21, 87] {
        assert!(
            heard.iter().any(|(codes, _)| codes.contains(&code)),
            "{code}: {heard:?}"
        );
    }
    for end in [End::Alive, End::Closed] {
        assert!(heard.iter().any(|(_, of)| *of == end), "{end:?}: {heard:?}");
    }
}
