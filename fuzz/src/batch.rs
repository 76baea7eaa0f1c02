//! A reference decoder for record batches.

use bytes::Bytes;

use crate::compression::decompress;
use crate::cursor::Cursor;

pub const HEADER_BYTES: usize = 61;

/// A batch's header without its length, checksum and record count.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Header {
    pub base_offset: i64,
    pub leader_epoch: i64,
    pub attributes: i64,
    pub last_offset_delta: i64,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    /// The producer's id, epoch and base sequence.
    pub producer: [i64; 3],
}

#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub attributes: i64,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

#[derive(Debug, Clone)]
pub struct Batch {
    pub bytes: Bytes,
    pub header: Header,
    pub records: Vec<Record>,
    pub wire_bytes: u64,
    pub uncompressed_bytes: u64,
}

impl Batch {
    /// Decodes a batch, and checks its checksum and every length and count.
    pub fn decode(pieces: &[Bytes]) -> Self {
        let batch = pieces.concat();
        Self::with_records(&batch, &decompress(batch[22] & 7, &batch[HEADER_BYTES..]))
    }

    pub(crate) fn with_records(batch: &[u8], plain: &[u8]) -> Self {
        let mut r = Cursor(batch);
        let base_offset = r.int(8);
        assert_eq!(r.int(4) as usize, r.0.len(), "length");
        let leader_epoch = r.int(4);
        assert_eq!(r.int(1), 2, "magic");
        assert_eq!(r.int(4) as u32, crc32c::crc32c(r.0), "checksum");
        let header = Header {
            base_offset,
            leader_epoch,
            attributes: r.int(2),
            last_offset_delta: r.int(4),
            base_timestamp: r.int(8),
            max_timestamp: r.int(8),
            producer: [r.int(8), r.int(2), r.int(4)],
        };
        let mut rest = Cursor(plain);
        let records = (0..r.int(4)).map(|_| record(&mut rest)).collect();
        assert!(rest.0.is_empty(), "bytes follow the last record");
        Self {
            bytes: Bytes::copy_from_slice(batch),
            header,
            records,
            wire_bytes: batch.len() as u64,
            uncompressed_bytes: (HEADER_BYTES + plain.len()) as u64,
        }
    }
}

fn record(records: &mut Cursor<'_>) -> Record {
    let body = field(records).unwrap();
    let r = &mut Cursor(&body);
    let record = Record {
        attributes: r.int(1),
        timestamp_delta: r.varlong(),
        offset_delta: r.varint(),
        key: field(r),
        value: field(r),
        headers: (0..r.varint())
            .map(|_| (field(r).unwrap(), field(r)))
            .collect(),
    };
    assert!(r.0.is_empty(), "bytes follow the last header");
    record
}

fn field(r: &mut Cursor<'_>) -> Option<Vec<u8>> {
    let length = r.varint().try_into().ok()?;
    Some(r.take(length).to_vec())
}
