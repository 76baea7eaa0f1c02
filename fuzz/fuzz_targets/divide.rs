//! Divides a batch for diverting. Every record is either copied or kept, in order and unchanged, and the batches of the
//! kept records are within their limits.
#![no_main]

// This module is private, and its crate takes minutes to build.
#[path = "../../../crates/proxy/src/produce/divert/divide.rs"]
mod divide;
mod produce;

use libfuzzer_sys::fuzz_target;
use sizegate_fuzz::batch::{Batch, Header, Record};
use sizegate_fuzz::input::open_batch;
use sizegate_protocol::batch::Headers;
use sizegate_protocol::inspect::ContentLimits;
use sizegate_protocol::vocabulary::Codec;
use sizegate_ticket::{OpenBatch, Subset, restamp};

use crate::produce::state::{CodecRule, Facts, Learned, Policy, ToDivert, Topic};

const ADDED: (&str, &str) = ("origin", "orders");

/// Checks that `part` has the next records of `expected`, numbered from zero, and a header that describes them.
fn check_part(part: &Batch, original: Header, expected: &mut impl Iterator<Item = Record>) {
    for (offset_delta, record) in (0..).zip(&part.records) {
        assert_eq!(
            *record,
            Record {
                offset_delta,
                ..expected.next().expect("a record was added")
            }
        );
    }
    let latest = part
        .records
        .iter()
        .map(|record| record.timestamp_delta)
        .max();
    let header = Header {
        last_offset_delta: part.records.len() as i64 - 1,
        max_timestamp: original.base_timestamp.wrapping_add(latest.unwrap()),
        ..original
    };
    assert_eq!(part.header, header);
}

fn with_added_header(record: &Record) -> Record {
    let mut record = record.clone();
    record.headers.push((ADDED.0.into(), Some(ADDED.1.into())));
    record
}

/// Copies the removed records, with one header added and those named `trace` dropped.
fn check_copies(open: &OpenBatch, original: &Batch, removed: &[u32]) {
    let (mut subset, mut expected) = (Subset::new(open), Vec::new());
    for (index, parts) in open
        .parts()
        .filter(|(index, _)| removed.binary_search(index).is_ok())
    {
        let dropped: Vec<_> = Headers::of(&parts, open.records())
            .filter(|header| open.records()[header.name.clone()] == *b"trace")
            .map(|header| header.header)
            .collect();
        subset
            .push_without(&parts, &dropped, dropped.len(), &[ADDED])
            .unwrap();
        let mut record = with_added_header(&original.records[index as usize]);
        record.headers.retain(|(name, _)| name != b"trace");
        expected.push(record);
    }
    let mut expected = expected.into_iter();
    if let Some(pieces) = subset.finish().unwrap() {
        check_part(&Batch::decode(&pieces), original.header, &mut expected);
    }
    assert_eq!(expected.next(), None, "a copy was lost");
}

/// Builds the batch with which a record is produced again.
fn check_redrive(open: &OpenBatch, original: &Batch, index: usize) {
    let (_, parts) = open.parts().nth(index).unwrap();
    let batch = Batch::decode(&[restamp(open, &parts, &[ADDED], 7).unwrap()]);
    let expected = Record {
        attributes: 0,
        timestamp_delta: 0,
        offset_delta: 0,
        ..with_added_header(&original.records[index])
    };
    assert_eq!(batch.records, [expected]);
    assert_eq!(
        (batch.header.base_timestamp, batch.header.producer),
        (7, [-1; 3])
    );
}

fuzz_target!(|input: (u8, [u16; 3], &[u8])| {
    let (removed_mask, limits, bytes) = input;
    let Some((open, original)) = open_batch(bytes) else {
        return;
    };
    let is_removed = |index: &u32| removed_mask >> (index % 8) & 1 == 1;
    let (removed, kept): (Vec<u32>, Vec<u32>) =
        (0..original.records.len() as u32).partition(is_removed);
    check_copies(&open, &original, &removed);
    if let Some(index) = removed.last() {
        check_redrive(&open, &original, *index as usize);
    }

    let [wire_bytes, uncompressed_bytes, codec_bytes] =
        limits.map(|limit| (limit > 0).then_some(u64::from(limit)));
    let policy = Policy {
        inside: ContentLimits {
            uncompressed_bytes,
            ..ContentLimits::NONE
        },
        codecs: codec_bytes.map(|above_bytes| CodecRule { above_bytes }),
    };
    let codec = open.header().codec();
    let batch = ToDivert {
        topic: Topic { policy },
        learned: Learned { own: wire_bytes },
        facts: Facts {
            codec,
            wire_bytes: original.wire_bytes,
        },
        max_sendable_bytes: u64::MAX,
    };
    let is_within = |size: u64, limit: Option<u64>| limit.is_none_or(|limit| size <= limit);
    let Ok(parts) = divide::divide(&open, &removed, &batch) else {
        // Dividing must succeed if the records are numbered as the broker requires and each one easily fits alone.
        let is_numbered = (0..)
            .zip(&original.records)
            .all(|(index, record)| record.offset_delta == index);
        let largest_bytes = open
            .parts()
            .map(|(_, parts)| parts.record.len() as u64)
            .max()
            .unwrap();
        let fits = is_within(2 * largest_bytes + 256, wire_bytes)
            && is_within(largest_bytes + 61, uncompressed_bytes);
        assert!(!(is_numbered && fits && codec_bytes.is_none() && kept.len() <= 4096));
        return;
    };
    let parts: Vec<Batch> = parts.iter().map(|pieces| Batch::decode(pieces)).collect();
    let mut expected = kept
        .iter()
        .map(|index| original.records[*index as usize].clone());
    for part in &parts {
        check_part(part, original.header, &mut expected);
        assert!(is_within(part.wire_bytes, wire_bytes));
        assert!(is_within(part.uncompressed_bytes, uncompressed_bytes));
        // The codec gate sees only the first part.
        if codec == Some(Codec::None) && is_within(parts[0].wire_bytes, codec_bytes) {
            assert!(is_within(part.wire_bytes, codec_bytes));
        }
    }
    assert_eq!(expected.next(), None, "a record was lost");
});
