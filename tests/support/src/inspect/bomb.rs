//! Builds decompression bombs: 1 GiB of zeros in every codec.

use std::io::Write;

use sizegate_protocol::vocabulary::Codec;

use super::make::{XERIAL_HEADER, varint, xerial_chunk};

const GIBIBYTE: usize = 1 << 30;

/// Encodes a record with a value of `zeros` zero bytes, and returns only the bytes before the value
/// and the bytes after it.
fn record_head_and_tail(zeros: usize) -> (Vec<u8>, Vec<u8>) {
    let mut head = vec![0, 0, 0];
    head.extend(varint(-1));
    head.extend(varint(zeros as i64));
    let mut record = varint((head.len() + zeros + 1) as i64);
    record.extend(head);
    (record, vec![0])
}

/// Writes one record to an encoder. The record's value consists of `zeros` zero bytes.
fn write_record(out: &mut impl Write, zeros: usize) {
    let (head, tail) = record_head_and_tail(zeros);
    out.write_all(&head).unwrap();
    let piece = vec![0; 1 << 20];
    for _ in 0..zeros / piece.len() {
        out.write_all(&piece).unwrap();
    }
    out.write_all(&tail).unwrap();
}

fn gzip_bomb() -> Vec<u8> {
    // Repeat one gzip member of 4 MiB, because compressing 1 GiB would be slow.
    let (head, tail) = record_head_and_tail(GIBIBYTE);
    let member = |write: &dyn Fn(&mut dyn Write)| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(1));
        write(&mut encoder);
        encoder.finish().unwrap()
    };
    let zeros = member(&|out| out.write_all(&vec![0; 4 << 20]).unwrap());
    let mut payload = member(&|out| out.write_all(&head).unwrap());
    for _ in 0..GIBIBYTE >> 22 {
        payload.extend(&zeros);
    }
    payload.extend(member(&|out| out.write_all(&tail).unwrap()));
    payload
}

fn zstd_bomb() -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    write_record(&mut encoder, GIBIBYTE);
    encoder.finish().unwrap()
}

/// Returns one lz4 frame that repeats a compressed block of zeros. The record's head and tail are
/// in uncompressed blocks.
fn lz4_bomb() -> Vec<u8> {
    let (head, tail) = record_head_and_tail(GIBIBYTE);
    let mut frame = vec![0x04, 0x22, 0x4d, 0x18, 0x60, 0x70, 0x73];
    let stored =
        |bytes: &[u8]| [&(bytes.len() as u32 | 0x8000_0000).to_le_bytes()[..], bytes].concat();
    let block = lz4_flex::block::compress(&vec![0; 4 << 20]);
    frame.extend(stored(&head));
    for _ in 0..GIBIBYTE >> 22 {
        frame.extend((block.len() as u32).to_le_bytes());
        frame.extend(&block);
    }
    frame.extend(stored(&tail));
    frame.extend([0; 4]);
    frame
}

fn xerial_bomb() -> Vec<u8> {
    let (head, tail) = record_head_and_tail(GIBIBYTE);
    let mut payload = XERIAL_HEADER.to_vec();
    let zeros = xerial_chunk(&vec![0; 1 << 20]);
    payload.extend(xerial_chunk(&head));
    for _ in 0..GIBIBYTE >> 20 {
        payload.extend(&zeros);
    }
    payload.extend(xerial_chunk(&tail));
    payload
}

/// Returns one raw snappy block that expands to 1 GiB: a literal, followed by copies with an offset
/// of one byte.
fn snappy_bomb() -> Vec<u8> {
    let (head, tail) = record_head_and_tail(GIBIBYTE);
    let mut declared = head.len() + GIBIBYTE + tail.len();
    let mut block = Vec::new();
    while declared >= 0x80 {
        block.push(declared as u8 | 0x80);
        declared >>= 7;
    }
    block.push(declared as u8);
    let literal = [head.as_slice(), &[0; 64]].concat();
    block.push(60 << 2);
    block.push(literal.len() as u8 - 1);
    block.extend(literal);
    for _ in 0..GIBIBYTE / 64 - 1 {
        block.extend([(63 << 2) | 2, 1, 0]);
    }
    block.push(0);
    block.extend(tail);
    block
}

/// Returns one 1 GiB record compressed with gzip, zstd and lz4. Each payload is at most a few
/// megabytes.
pub fn small_bombs() -> [(Codec, Vec<u8>); 3] {
    [
        (Codec::Gzip, gzip_bomb()),
        (Codec::Zstd, zstd_bomb()),
        (Codec::Lz4, lz4_bomb()),
    ]
}

/// Returns the payload of one 1 GiB record in snappy (about 50 MB), both with xerial framing and as
/// one raw block.
pub fn snappy_bombs() -> [(Codec, Vec<u8>); 2] {
    [
        (Codec::Snappy, xerial_bomb()),
        (Codec::Snappy, snappy_bomb()),
    ]
}
