//! Builds valid batches, and batches with arbitrary header fields and payloads.

use std::io::Write;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, Inspection, Scratch, inspect};
use sizegate_protocol::vocabulary::Codec;

/// Every codec except `none`.
pub const COMPRESSED: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// The content of one record. The default has a null key, a null value and no headers.
#[derive(Clone, Debug, Default)]
pub struct Record {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// Returns a record with a null key and this value.
pub fn value(value: impl Into<Vec<u8>>) -> Record {
    Record {
        value: Some(value.into()),
        ..Record::default()
    }
}

/// Encodes a zig-zag varint.
pub fn varint(n: i64) -> Vec<u8> {
    let mut raw = ((n << 1) ^ (n >> 63)) as u64;
    let mut out = Vec::new();
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
    out
}

fn bytes_field(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => out.extend(varint(-1)),
        Some(bytes) => {
            out.extend(varint(bytes.len() as i64));
            out.extend_from_slice(bytes);
        }
    }
}

/// Encodes a record without its length prefix.
pub fn body(record: &Record, offset_delta: usize) -> Vec<u8> {
    let mut out = vec![0];
    out.extend(varint(0));
    out.extend(varint(offset_delta as i64));
    bytes_field(&mut out, record.key.as_deref());
    bytes_field(&mut out, record.value.as_deref());
    out.extend(varint(record.headers.len() as i64));
    for (name, value) in &record.headers {
        bytes_field(&mut out, Some(name));
        bytes_field(&mut out, value.as_deref());
    }
    out
}

/// Encodes a record with its length prefix.
pub fn encode(record: &Record, offset_delta: usize) -> Vec<u8> {
    let body = body(record, offset_delta);
    let mut out = varint(body.len() as i64);
    out.extend(body);
    out
}

/// Encodes records and concatenates them.
pub fn records(records: &[Record]) -> Vec<u8> {
    let encoded: Vec<Vec<u8>> = records.iter().zip(0..).map(|(r, i)| encode(r, i)).collect();
    encoded.concat()
}

/// Wraps `payload` in a batch with a valid CRC. The payload is used unchanged, whatever the codec.
pub fn batch_of(codec: Codec, payload: &[u8], count: i32) -> Vec<u8> {
    let mut out = Vec::with_capacity(61 + payload.len());
    out.extend(0i64.to_be_bytes());
    out.extend((49 + payload.len() as i32).to_be_bytes());
    out.extend((-1i32).to_be_bytes());
    out.push(2);
    out.extend(0u32.to_be_bytes());
    let id: i16 = match codec {
        Codec::None => 0,
        Codec::Gzip => 1,
        Codec::Snappy => 2,
        Codec::Lz4 => 3,
        Codec::Zstd => 4,
    };
    out.extend(id.to_be_bytes());
    out.extend((count - 1).to_be_bytes());
    out.extend(1_700_000_000_000i64.to_be_bytes());
    out.extend(1_700_000_000_000i64.to_be_bytes());
    out.extend((-1i64).to_be_bytes());
    out.extend((-1i16).to_be_bytes());
    out.extend((-1i32).to_be_bytes());
    out.extend(count.to_be_bytes());
    out.extend_from_slice(payload);
    update_crc(&mut out);
    out
}

/// Recomputes the batch's CRC.
pub fn update_crc(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Returns a valid batch of these records.
pub fn batch(codec: Codec, content: &[Record]) -> Vec<u8> {
    batch_of(
        codec,
        &compress(codec, &records(content)),
        content.len() as i32,
    )
}

pub fn compress(codec: Codec, bytes: &[u8]) -> Vec<u8> {
    match codec {
        Codec::None => bytes.to_vec(),
        Codec::Gzip => gzip(bytes),
        Codec::Snappy => snappy_raw(bytes),
        Codec::Lz4 => lz4(bytes),
        Codec::Zstd => zstd(bytes),
    }
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(6));
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub fn snappy_raw(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).unwrap()
}

pub const XERIAL_HEADER: [u8; 16] = *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

pub fn xerial_chunk(bytes: &[u8]) -> Vec<u8> {
    let block = snappy_raw(bytes);
    let mut out = (block.len() as u32).to_be_bytes().to_vec();
    out.extend(block);
    out
}

pub fn xerial(bytes: &[u8]) -> Vec<u8> {
    let mut out = XERIAL_HEADER.to_vec();
    for chunk in bytes.chunks(32 * 1024) {
        out.extend(xerial_chunk(chunk));
    }
    out
}

pub fn lz4(bytes: &[u8]) -> Vec<u8> {
    lz4_with(
        bytes,
        lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB),
    )
}

pub fn lz4_with(bytes: &[u8], info: lz4_flex::frame::FrameInfo) -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Compresses with zstd and omits the content size from the frame header. Most clients omit it,
/// because they compress as a stream.
pub fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Compresses with zstd and includes the content size in the frame header.
pub fn zstd_sized(bytes: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(bytes, 3).unwrap()
}

/// Returns seeded JSON lines that compress to about a third of their size.
pub fn text(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut out = Vec::with_capacity(len + 64);
    while out.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        writeln!(
            out,
            "{{\"id\":{},\"state\":\"open\",\"amount\":{}}}",
            state % 100_000,
            state % 997
        )
        .unwrap();
    }
    out.truncate(len);
    out
}

/// Returns seeded, incompressible bytes.
pub fn random_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    (0..len)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 32) as u8
        })
        .collect()
}

/// Inspects a batch with a new scratch buffer.
pub fn inspect_with(batch: &[u8], limits: &ContentLimits, effort: InspectOptions) -> Inspection {
    let header = BatchHeader::read(batch).unwrap();
    inspect(&header, batch, limits, effort, &mut Scratch::new())
}

/// Inspects a batch, doing only the work that the limits require.
pub fn check_limits(batch: &[u8], limits: &ContentLimits) -> Inspection {
    inspect_with(batch, limits, InspectOptions::VERDICT)
}

/// Takes all measurements of a batch, without applying limits.
pub fn measure(batch: &[u8]) -> Inspection {
    inspect_with(batch, &ContentLimits::NONE, InspectOptions::MEASURES)
}

/// Returns an lz4 frame that declares a content size of `claim` and has a valid header checksum.
pub fn lz4_with_declared_size(
    bytes: &[u8],
    info: lz4_flex::frame::FrameInfo,
    claim: u64,
) -> Vec<u8> {
    let mut frame = lz4_with(bytes, info.content_size(Some(bytes.len() as u64)));
    frame[6..14].copy_from_slice(&claim.to_le_bytes());
    let mut hash = twox_hash::XxHash32::with_seed(0);
    std::hash::Hasher::write(&mut hash, &frame[4..14]);
    frame[14] = (hash.finish_32() >> 8) as u8;
    frame
}
