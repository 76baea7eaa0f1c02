//! Reads the topics of a streamed Metadata response. The entries must match a reference decoder's
//! for any chunk size.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_fuzz::cursor::Cursor;
use sizegate_protocol::wire::MalformedReason;
use sizegate_protocol::wire::metadata::{MetadataEntry, MetadataReader};

#[derive(Debug, PartialEq)]
enum Entry {
    ClusterId(Vec<u8>),
    Topic {
        name: Vec<u8>,
        id: [u8; 16],
        is_internal: bool,
        partitions: usize,
    },
}

/// Returns the reported entries, and whether the reader reached the last topic.
fn read(
    bytes: &[u8],
    version: i16,
    piece_bytes: usize,
) -> (Vec<Entry>, Result<bool, MalformedReason>) {
    let (mut reader, mut entries) = (MetadataReader::new(version, bytes.len()), Vec::new());
    let mut report = |entry: MetadataEntry<'_>| {
        entries.push(match entry {
            MetadataEntry::ClusterId(id) => Entry::ClusterId(id.to_vec()),
            MetadataEntry::Topic {
                name,
                id,
                is_internal,
                partitions,
                ..
            } => Entry::Topic {
                name: name.to_vec(),
                id,
                is_internal,
                partitions,
            },
        });
    };
    let result = bytes
        .chunks(piece_bytes)
        .try_for_each(|piece| reader.read(piece, &mut report));
    (
        entries,
        result
            .map(|()| reader.is_finished())
            .map_err(|error| error.reason),
    )
}

/// Decodes a response from the end of its broker list to the partition count of its last topic.
fn decode(bytes: &[u8], version: i16) -> Vec<Entry> {
    let (mut r, flexible, mut entries) = (Cursor(bytes), version >= 9, Vec::new());
    if version >= 2 {
        entries.push(Entry::ClusterId(
            r.bytes(flexible, 2).unwrap_or_default().to_vec(),
        ));
    }
    let _controller_id = (version >= 1).then(|| r.int(4));
    for topics_left in (0..r.length(flexible, 4).unwrap_or(0)).rev() {
        let error_code = r.int(2);
        let name = r.bytes(flexible, 2).unwrap_or_default().to_vec();
        let id = if version >= 10 {
            r.take(16).try_into().unwrap()
        } else {
            [0; 16]
        };
        let is_internal = version >= 1 && r.int(1) != 0;
        let partitions = r.length(flexible, 4).unwrap_or(0);
        if error_code == 0 && !name.is_empty() {
            entries.push(Entry::Topic {
                name,
                id,
                is_internal,
                partitions,
            });
        }
        if topics_left == 0 {
            break;
        }
        for _ in 0..partitions {
            let (_error_code, _index, _leader_id) = (r.int(2), r.int(4), r.int(4));
            let _leader_epoch = (version >= 7).then(|| r.int(4));
            for _node_list in 0..2 + u8::from(version >= 5) {
                let nodes = r.length(flexible, 4).unwrap_or(0);
                r.take(4 * nodes);
            }
            r.skip_tags(flexible);
        }
        let _authorized_operations = (version >= 8).then(|| r.int(4));
        r.skip_tags(flexible);
    }
    entries
}

fuzz_target!(|input: (u8, u16, u8, u8, &[u8])| {
    let (version, step, filler_at, filler_kib, body) = input;
    let version = i16::from(version % 14);
    // The filler lets a short input describe a large response.
    let (front, back) = body.split_at(body.len().min(filler_at.into()));
    let bytes = [front, &vec![0; usize::from(filler_kib % 80) * 1024], back].concat();
    let whole = read(&bytes, version, usize::MAX);
    let pieces = read(&bytes, version, usize::from(step) + 1 + bytes.len() / 256);
    // The reader buffers an item only if it spans chunks, and refuses to buffer more than 33 KiB. A
    // larger item may therefore fail in chunks although it is accepted in one piece.
    if bytes.len() > 33 * 1024 && pieces.1 == Err(MalformedReason::TooLong) {
        assert!(whole.0.starts_with(&pieces.0));
    } else {
        assert_eq!(pieces, whole);
    }
    if whole.1 == Ok(true) {
        assert_eq!(whole.0, decode(&bytes, version));
    }
});
