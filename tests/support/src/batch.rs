//! Builds record batches (magic 2) byte by byte, so that a test controls every field and can make
//! any of them invalid.

use std::io::Write;

use bytes::Bytes;
pub use sizegate_protocol::vocabulary::Codec;

/// The size of a batch's header, which precedes its records.
pub const HEADER_BYTES: usize = 61;

/// One record of a batch.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// The key, or `None` for a null key.
    pub key: Option<Vec<u8>>,
    /// The value, or `None` for a null value.
    pub value: Option<Vec<u8>>,
    /// The name and value of each header.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The record's timestamp, in milliseconds after the batch's base timestamp.
    pub timestamp_delta: i64,
}

impl Record {
    /// Returns a record with this value and a null key.
    pub fn value(value: impl Into<Vec<u8>>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// Returns a record with a null key, whose value is the letter `A` repeated `value_bytes`
    /// times.
    pub fn filled(value_bytes: usize) -> Self {
        Self::value(vec![b'A'; value_bytes])
    }

    /// Returns a record with a null key, whose value is seeded random bytes and therefore
    /// incompressible.
    pub fn random(value_bytes: usize, seed: u64) -> Self {
        Self::value(random(value_bytes, seed))
    }

    /// Sets the key.
    pub fn key(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Appends a header.
    pub fn header(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.to_string(), Some(value.into())));
        self
    }

    /// Encodes the record, including its length varint. The record gate measures this size.
    pub fn encode(&self, offset_delta: i32) -> Vec<u8> {
        let mut body = vec![0];
        put_varint(&mut body, self.timestamp_delta);
        put_varint(&mut body, i64::from(offset_delta));
        put_bytes(&mut body, self.key.as_deref());
        put_bytes(&mut body, self.value.as_deref());
        put_varint(&mut body, self.headers.len() as i64);
        for (name, value) in &self.headers {
            put_bytes(&mut body, Some(name.as_bytes()));
            put_bytes(&mut body, value.as_deref());
        }
        let mut record = Vec::with_capacity(body.len() + 5);
        put_varint(&mut record, body.len() as i64);
        record.extend_from_slice(&body);
        record
    }
}

/// Returns `len` pseudorandom bytes (xorshift*). A seed gives the same bytes on every platform.
pub fn random(len: usize, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut out = Vec::with_capacity(len + 8);
    while out.len() < len {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        out.extend_from_slice(&state.wrapping_mul(0x2545_F491_4F6C_DD1D).to_le_bytes());
    }
    out.truncate(len);
    out
}

/// A builder for a record batch. The batch is valid by default.
#[derive(Debug, Clone)]
pub struct Batch {
    records: Vec<Record>,
    codec: Codec,
    base_offset: i64,
    magic: i8,
    attributes: i16,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    base_timestamp: i64,
    count: Option<i32>,
    payload: Option<Vec<u8>>,
    length: Option<i32>,
    invalid_crc: bool,
    trailing: Vec<u8>,
}

/// Returns a builder for a valid batch of these records, without compression or a producer id.
pub fn batch(records: impl IntoIterator<Item = Record>) -> Batch {
    Batch {
        records: records.into_iter().collect(),
        codec: Codec::None,
        base_offset: 0,
        magic: 2,
        attributes: 0,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        base_timestamp: 1_700_000_000_000,
        count: None,
        payload: None,
        length: None,
        invalid_crc: false,
        trailing: Vec::new(),
    }
}

/// Returns an uncompressed batch whose wire size is exactly `wire_bytes` (at least 69).
///
/// The batch usually has one record. Some sizes need two, because a record's size skips a value
/// where its length varint grows. For example, a body of 8,191 bytes gives a record of 8,193 bytes,
/// and a body of 8,192 gives 8,195.
pub fn batch_of_bytes(wire_bytes: usize) -> Batch {
    for first in [vec![], vec![Record::filled(1)]] {
        for overhead in HEADER_BYTES + 7..HEADER_BYTES + 32 {
            let Some(value_bytes) = wire_bytes.checked_sub(overhead) else {
                continue;
            };
            let mut records = first.clone();
            records.push(Record::filled(value_bytes));
            let batch = batch(records);
            if batch.uncompressed_bytes() == wire_bytes {
                return batch;
            }
        }
    }
    panic!("no batch of {wire_bytes} bytes");
}

impl Batch {
    /// Sets the codec. The records become one gzip member, raw snappy block, lz4 frame or zstd
    /// frame.
    pub fn codec(mut self, codec: Codec) -> Self {
        self.codec = codec;
        self
    }

    /// Sets the fields that an idempotent producer sends.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as transactional.
    pub fn transactional(mut self) -> Self {
        self.attributes |= 1 << 4;
        self
    }

    /// Sets the timestamp of the first record, in milliseconds.
    pub fn base_timestamp(mut self, millis: i64) -> Self {
        self.base_timestamp = millis;
        self
    }

    /// Sets the base offset. A broker refuses any value other than 0.
    pub fn base_offset(mut self, base_offset: i64) -> Self {
        self.base_offset = base_offset;
        self
    }

    /// Overrides the magic byte, which is 2 by default.
    pub fn magic(mut self, magic: i8) -> Self {
        self.magic = magic;
        self
    }

    /// Sets attribute bits in addition to those of the codec.
    pub fn attributes(mut self, bits: i16) -> Self {
        self.attributes |= bits;
        self
    }

    /// Overrides the record count in the header, so that it can differ from the actual count.
    pub fn count(mut self, count: i32) -> Self {
        self.count = Some(count);
        self
    }

    /// Replaces the encoded and compressed records with these bytes.
    pub fn payload(mut self, payload: impl Into<Vec<u8>>) -> Self {
        self.payload = Some(payload.into());
        self
    }

    /// Overrides the batch length field, so that it can differ from the actual length.
    pub fn length(mut self, length: i32) -> Self {
        self.length = Some(length);
        self
    }

    /// Makes the CRC invalid.
    pub fn invalid_crc(mut self) -> Self {
        self.invalid_crc = true;
        self
    }

    /// Appends extra bytes after the batch. The batch's length field does not count them.
    pub fn trailing(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.trailing = bytes.into();
        self
    }

    /// Returns the size of the header and the uncompressed records.
    pub fn uncompressed_bytes(&self) -> usize {
        HEADER_BYTES + self.encoded_records().len()
    }

    /// Encodes the batch, as in the `records` field of a Produce request.
    pub fn build(self) -> Bytes {
        let count = self.count.unwrap_or(self.records.len() as i32);
        let payload = match &self.payload {
            Some(payload) => payload.clone(),
            None => compress(self.codec, &self.encoded_records()),
        };
        let last_delta = self
            .records
            .iter()
            .map(|record| record.timestamp_delta)
            .max()
            .unwrap_or(0);
        let codec_bits = Codec::ALL
            .iter()
            .position(|codec| *codec == self.codec)
            .unwrap() as i16;

        let mut covered = Vec::with_capacity(HEADER_BYTES + payload.len());
        covered.extend((self.attributes | codec_bits).to_be_bytes());
        covered.extend((self.records.len() as i32 - 1).to_be_bytes());
        covered.extend(self.base_timestamp.to_be_bytes());
        covered.extend((self.base_timestamp + last_delta).to_be_bytes());
        covered.extend(self.producer_id.to_be_bytes());
        covered.extend(self.producer_epoch.to_be_bytes());
        covered.extend(self.base_sequence.to_be_bytes());
        covered.extend(count.to_be_bytes());
        covered.extend(payload);
        let crc = crc32c::crc32c(&covered) ^ u32::from(self.invalid_crc);

        let mut out = Vec::with_capacity(covered.len() + 21 + self.trailing.len());
        out.extend(self.base_offset.to_be_bytes());
        // In addition to the bytes that the CRC covers, the length counts the leader epoch (4
        // bytes), magic (1) and CRC (4).
        out.extend(
            self.length
                .unwrap_or(covered.len() as i32 + 9)
                .to_be_bytes(),
        );
        out.extend((-1_i32).to_be_bytes());
        out.extend(self.magic.to_be_bytes());
        out.extend(crc.to_be_bytes());
        out.extend(covered);
        out.extend(self.trailing);
        Bytes::from(out)
    }

    fn encoded_records(&self) -> Vec<u8> {
        let mut records = Vec::new();
        for (i, record) in self.records.iter().enumerate() {
            records.extend_from_slice(&record.encode(i as i32));
        }
        records
    }
}

/// Compresses a batch's encoded records with `codec`.
#[allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "not by the product's own encoders"
)]
pub fn compress(codec: Codec, plain: &[u8]) -> Vec<u8> {
    match codec {
        Codec::None => plain.to_vec(),
        Codec::Gzip => {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(plain).unwrap();
            encoder.finish().unwrap()
        }
        Codec::Snappy => snap::raw::Encoder::new().compress_vec(plain).unwrap(),
        Codec::Lz4 => {
            use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
            // Like @platformatic/kafka, this chooses the block size by the size of the input.
            let block_size = match plain.len() {
                0..=65_536 => BlockSize::Max64KB,
                65_537..=262_144 => BlockSize::Max256KB,
                _ => BlockSize::Max4MB,
            };
            let info = FrameInfo::new().block_size(block_size);
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(plain).unwrap();
            encoder.finish().unwrap()
        }
        Codec::Zstd => zstd::encode_all(plain, 3).unwrap(),
    }
}

/// Appends a zig-zag varint.
pub fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest > 0x7F {
        out.push((rest & 0x7F) as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}
