//! Builds the requests that clients send: valid Kafka frames that are encoded once and sent many
//! times.
//!
//! A frame is a whole request with its length prefix. Batches have magic 2 and a correct CRC, and
//! are uncompressed unless a codec is specified.

use std::io::Write as _;

use bytes::{Buf as _, BytesMut};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::Encodable;
use uuid::Uuid;

/// The topic of all requests except those that exercise the claim check.
pub const TOPIC: &str = "bench";

/// The id of [`TOPIC`].
pub const TOPIC_ID: Uuid = Uuid::from_u128(0x6265_6e63_6800_4000_8000_0000_0000_0001);

/// The topic whose large values are offloaded.
pub const CLAIMS_TOPIC: &str = "large";

/// The id of [`CLAIMS_TOPIC`].
pub const CLAIMS_TOPIC_ID: Uuid = Uuid::from_u128(0x6265_6e63_6800_4000_8000_0000_0000_0002);

/// The number of partitions of each topic.
pub const PARTITIONS: i32 = 1024;

/// The number of partitions through which single-partition requests rotate.
const TURNS: usize = 8;

/// The size of a typical event's value. The last records of a batch are sized to fill it.
const VALUE_BYTES: usize = 1000;

pub const BATCH_HEADER_BYTES: usize = 61;

/// The block size of `SnappyOutputStream` in the Java client.
const XERIAL_CHUNK_BYTES: usize = 32 << 10;
/// The header of the Java client's lz4 frames: independent blocks of 64 KiB, and no optional field.
pub const JAVA_LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
pub const LZ4_BLOCK_BYTES: usize = 64 << 10;
/// The bit of a block's length that marks an uncompressed block.
const LZ4_UNCOMPRESSED_FLAG: u32 = 1 << 31;

/// The version of Fetch requests. It identifies topics by id, and its responses can end with broker
/// addresses.
pub const FETCH_VERSION: i16 = 17;

/// An arbitrary timestamp: 2024-01-01.
const TIMESTAMP_MS: i64 = 1_704_067_200_000;

/// The content of the records' values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Content {
    /// Incompressible bytes.
    Random,
    /// JSON lines.
    Json,
}

/// A batch's compression codec, with the Java client's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    None,
    Gzip,
    /// Snappy with xerial framing.
    Snappy,
    /// An lz4 frame with independent blocks of 64 KiB and no checksums.
    Lz4,
    /// A zstd frame whose header omits the content size.
    Zstd,
}

impl Codec {
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    pub const fn label(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    #[allow(clippy::disallowed_types, clippy::disallowed_methods)]
    fn compress(self, records: &[u8]) -> Vec<u8> {
        match self {
            Self::None => records.to_vec(),
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
                encoder.write_all(records).expect("cannot write to a Vec");
                encoder.finish().expect("cannot write to a Vec")
            }
            Self::Snappy => {
                let mut out = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
                for chunk in records.chunks(XERIAL_CHUNK_BYTES) {
                    let chunk = snap::raw::Encoder::new().compress_vec(chunk);
                    let chunk = chunk.expect("a chunk is far below 4 GiB");
                    out.extend_from_slice(&(chunk.len() as u32).to_be_bytes());
                    out.extend_from_slice(&chunk);
                }
                out
            }
            Self::Lz4 => {
                // lz4_flex's encoder adds the content size to a short frame, which Java's does not.
                let mut out = JAVA_LZ4_HEADER.to_vec();
                for chunk in records.chunks(LZ4_BLOCK_BYTES) {
                    let compressed = lz4_flex::block::compress(chunk);
                    let (block, flag) = if compressed.len() < chunk.len() {
                        (&compressed[..], 0)
                    } else {
                        (chunk, LZ4_UNCOMPRESSED_FLAG)
                    };
                    out.extend_from_slice(&(block.len() as u32 | flag).to_le_bytes());
                    out.extend_from_slice(block);
                }
                out.extend_from_slice(&0_u32.to_le_bytes());
                out
            }
            Self::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), 3).expect("a zstd encoder");
                encoder.write_all(records).expect("cannot write to a Vec");
                encoder.finish().expect("cannot write to a Vec")
            }
        }
    }
}

/// The version of a Produce request, which determines how it identifies its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Version {
    /// Version 9, which uses the topic's name.
    #[value(name = "9")]
    V9,
    /// Version 13, which uses the topic's id.
    #[value(name = "13")]
    V13,
}

impl Version {
    const fn number(self) -> i16 {
        match self {
            Self::V9 => 9,
            Self::V13 => 13,
        }
    }
}

/// A sequence of frames that clients send repeatedly. The frames have the correlation ids 0, 1, 2,
/// … and are stored contiguously, so consecutive frames form one slice.
pub struct Ring {
    bytes: Vec<u8>,
    /// The position of each frame, followed by the end of the last.
    starts: Vec<usize>,
    version: Version,
    /// Whether the frames are Fetch requests. If so, throughput is measured in response bytes.
    is_fetch: bool,
}

impl Ring {
    /// Builds `count` Produce frames with `acks=all`. Each has one batch with a wire size of
    /// `batch_bytes`. The partition rotates from frame to frame.
    pub fn produce(count: usize, batch_bytes: usize, version: Version, content: Content) -> Self {
        Self::of(count, version, |n| batch(batch_bytes, content, n as u64))
    }

    /// Builds `count` Produce frames, in which frame `n` contains `batch(n)`. The partition rotates
    /// from frame to frame.
    pub fn of(count: usize, version: Version, batch: impl Fn(usize) -> Vec<u8>) -> Self {
        Self::in_a_row(count, version, |n| {
            let partition = (n % TURNS) as i32;
            produce(n as i32, version, &[(partition, batch(n))])
        })
    }

    /// Builds `count` Produce frames. Each frame writes to `partitions` partitions, with one batch
    /// of `batch_bytes` per partition.
    pub fn produce_to_many(
        count: usize,
        partitions: i32,
        batch_bytes: usize,
        version: Version,
        content: Content,
    ) -> Self {
        Self::in_a_row(count, version, |n| {
            let batches = (0..partitions).map(|at| (at, batch(batch_bytes, content, at as u64)));
            produce(n as i32, version, &batches.collect::<Vec<_>>())
        })
    }

    /// Builds `count` Fetch frames, each of which requests `records_bytes` per partition in batches
    /// of `batch_bytes`.
    pub fn fetch(count: usize, partitions: i32, records_bytes: usize, batch_bytes: usize) -> Self {
        let one = |n| fetch(n as i32, partitions, records_bytes, batch_bytes);
        Self {
            is_fetch: true,
            ..Self::in_a_row(count, Version::V13, one)
        }
    }

    fn in_a_row(count: usize, version: Version, frame: impl Fn(usize) -> Vec<u8>) -> Self {
        let (mut bytes, mut starts) = (Vec::new(), vec![0]);
        for n in 0..count {
            bytes.extend(frame(n));
            starts.push(bytes.len());
        }
        Self {
            bytes,
            starts,
            version,
            is_fetch: false,
        }
    }

    /// Returns whether the frames are Fetch requests. If so, throughput is measured in response
    /// bytes.
    pub const fn is_fetch(&self) -> bool {
        self.is_fetch
    }

    /// Returns the mean size of a frame, including its length prefix.
    pub const fn frame_bytes(&self) -> usize {
        self.bytes.len() / self.count()
    }

    /// Returns the version of the Produce frames.
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Returns the number of frames, after which the correlation ids repeat.
    pub const fn count(&self) -> usize {
        self.starts.len() - 1
    }

    /// Returns up to `wanted` consecutive frames as one slice, starting at index `nth`. The slice
    /// stops at the end of the ring.
    pub fn frames(&self, nth: usize, wanted: usize) -> &[u8] {
        let end = (nth + wanted).min(self.count());
        &self.bytes[self.starts[nth]..self.starts[end]]
    }
}

/// Builds the ApiVersions v3 request that a client sends first.
pub fn api_versions() -> Vec<u8> {
    let mut body = header(18, 3, 0);
    compact_string(&mut body, "loopback");
    compact_string(&mut body, "1.0.0");
    body.push(0);
    framed(&body)
}

/// Builds a Metadata v12 request for all topics.
pub fn all_topics() -> Vec<u8> {
    let mut body = header(3, 12, 0);
    // The body is a null list of topics, two flags and no tagged fields.
    body.extend([0; 4]);
    framed(&body)
}

/// Builds a Produce request to [`TOPIC`] with `acks=all` and one batch for each of these
/// partitions.
pub fn produce(correlation_id: i32, version: Version, batches: &[(i32, Vec<u8>)]) -> Vec<u8> {
    produce_to(TOPIC, TOPIC_ID, correlation_id, version, batches)
}

/// Builds a Produce request to any topic, with `acks=all` and one batch for each of these
/// partitions.
pub fn produce_to(
    topic: &str,
    topic_id: Uuid,
    correlation_id: i32,
    version: Version,
    batches: &[(i32, Vec<u8>)],
) -> Vec<u8> {
    let mut body = header(0, version.number(), correlation_id);
    body.push(0); // transactional_id: null
    body.extend_from_slice(&(-1i16).to_be_bytes());
    body.extend_from_slice(&30_000i32.to_be_bytes());
    body.push(2); // one topic
    match version {
        Version::V9 => compact_string(&mut body, topic),
        Version::V13 => body.extend_from_slice(topic_id.as_bytes()),
    }
    unsigned_varint(&mut body, batches.len() as u64 + 1);
    for (partition, batch) in batches {
        body.extend_from_slice(&partition.to_be_bytes());
        unsigned_varint(&mut body, batch.len() as u64 + 1);
        body.extend_from_slice(batch);
        body.push(0); // tags
    }
    body.extend_from_slice(&[0, 0]); // tags: topic, request
    framed(&body)
}

/// The size of the stamp: the unique number with which each value of [`Large`] starts.
const STAMP_BYTES: usize = 16;

/// A template for Produce requests to [`CLAIMS_TOPIC`], each with one large, unique value. Only the
/// first bytes of the frame are updated for each request, so building requests does not distort the
/// measurement.
pub struct Large {
    /// The first part of the frame. It ends with the stamp, which is the only part of the value
    /// that changes.
    head: Vec<u8>,
    rest: Vec<u8>,
    /// The position of the batch in `head`.
    batch_at: usize,
    /// The CRC of the part of the batch that is in `rest`.
    rest_crc: u32,
    rest_in_batch: usize,
    value_bytes: usize,
}

impl Large {
    /// Creates a template for values of `value_bytes` random bytes, to be produced to `partition`.
    pub fn new(value_bytes: usize, partition: i32) -> Self {
        let value = Source::new(Content::Random, partition as u64).value(value_bytes);
        let mut records = Vec::with_capacity(value_bytes + 32);
        record(&mut records, 0, &value);
        let batch = sealed(&records, 1, 0);
        let batch_bytes = batch.len();
        let frame = produce_to(
            CLAIMS_TOPIC,
            CLAIMS_TOPIC_ID,
            0,
            Version::V13,
            &[(partition, batch)],
        );
        // The batch is followed by three empty sets of tagged fields: the partition's, the topic's
        // and the request's.
        let batch_at = frame.len() - 3 - batch_bytes;
        // The value is followed by one byte, the record's header count of zero.
        let stamp_at = batch_at + batch_bytes - 1 - value_bytes;
        let (head, rest) = frame.split_at(stamp_at + STAMP_BYTES);
        let rest_in_batch = rest.len() - 3;
        Self {
            head: head.to_vec(),
            rest_crc: crc32c::crc32c(&rest[..rest_in_batch]),
            rest: rest.to_vec(),
            batch_at,
            rest_in_batch,
            value_bytes,
        }
    }

    /// Returns a frame in two pieces. Each `number` gives a different value.
    pub fn frame(&mut self, correlation_id: i32, number: u128) -> [&[u8]; 2] {
        self.head[8..12].copy_from_slice(&correlation_id.to_be_bytes());
        let stamp_at = self.head.len() - STAMP_BYTES;
        self.head[stamp_at..].copy_from_slice(&number.to_be_bytes());
        let crced = crc32c::crc32c(&self.head[self.batch_at + 21..]);
        let crc = crc32c::crc32c_combine(crced, self.rest_crc, self.rest_in_batch);
        self.head[self.batch_at + 17..self.batch_at + 21].copy_from_slice(&crc.to_be_bytes());
        [&self.head, &self.rest]
    }

    /// Returns the value for `number` in two pieces, without the frame around it.
    pub fn value(&mut self, number: u128) -> [&[u8]; 2] {
        let stamp_at = self.head.len() - STAMP_BYTES;
        self.head[stamp_at..].copy_from_slice(&number.to_be_bytes());
        let rest = self.value_bytes - STAMP_BYTES;
        [&self.head[stamp_at..], &self.rest[..rest]]
    }
}

/// Builds a Fetch request for up to `most_bytes` from one partition of [`CLAIMS_TOPIC`].
pub fn fetch_large(correlation_id: i32, partition: i32, offset: i64, most_bytes: i32) -> Vec<u8> {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(most_bytes);
    let request = FetchRequest::default()
        .with_min_bytes(1)
        .with_max_wait_ms(500)
        .with_max_bytes(50 << 20);
    fetch_of(correlation_id, request, CLAIMS_TOPIC_ID, vec![partition])
}

/// Builds a Fetch v17 request like that of a Kafka 4 consumer without a fetch session. The
/// `min_bytes` field is reused to tell the sink which batch size to return.
fn fetch(
    correlation_id: i32,
    partitions: i32,
    records_bytes: usize,
    batch_bytes: usize,
) -> Vec<u8> {
    // Advance the offset like a real consumer, because sizegate does extra work for a consumer that
    // repeats an offset.
    let offset = i64::from(correlation_id) * 1_000_000;
    let partition = |index| {
        FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(records_bytes as i32)
    };
    let request = FetchRequest::default()
        .with_min_bytes(batch_bytes as i32)
        .with_max_bytes(i32::MAX);
    let partitions = (0..partitions).map(partition).collect();
    fetch_of(correlation_id, request, TOPIC_ID, partitions)
}

/// Builds the frame of a Fetch request for one topic, outside a fetch session.
fn fetch_of(
    correlation_id: i32,
    request: FetchRequest,
    topic_id: Uuid,
    partitions: Vec<FetchPartition>,
) -> Vec<u8> {
    let topic = FetchTopic::default()
        .with_topic_id(topic_id)
        .with_partitions(partitions);
    let request = request.with_session_epoch(-1).with_topics(vec![topic]);
    let mut body = BytesMut::from(&header(1, FETCH_VERSION, correlation_id)[..]);
    request
        .encode(&mut body, FETCH_VERSION)
        .expect("cannot encode the Fetch request");
    framed(&body)
}

/// Builds an uncompressed batch of `batch_bytes`. The batch is one byte smaller if varint lengths
/// make the exact size impossible.
pub fn batch(batch_bytes: usize, content: Content, seed: u64) -> Vec<u8> {
    compressed_batch(batch_bytes, Codec::None, content, seed)
}

/// Builds a batch whose size before compression is `batch_bytes`.
pub fn compressed_batch(batch_bytes: usize, codec: Codec, content: Content, seed: u64) -> Vec<u8> {
    let mut source = Source::new(content, seed);
    let mut records = Vec::with_capacity(batch_bytes);
    let room = batch_bytes.saturating_sub(BATCH_HEADER_BYTES);
    let mut count = 0i32;
    while records.len() < room {
        let left = room - records.len();
        // The last two records share the remaining space, so that neither is tiny.
        let value_bytes = if left > 2 * (VALUE_BYTES + 16) {
            VALUE_BYTES
        } else if left > VALUE_BYTES + 16 {
            left / 2
        } else {
            largest_value(left, count)
        };
        let is_last = left <= VALUE_BYTES + 16;
        record(&mut records, count, &source.value(value_bytes));
        count += 1;
        if is_last {
            break;
        }
    }
    sealed(&codec.compress(&records), count, codec as i16)
}

/// Returns a batch of JSON values with these sizes.
pub fn batch_of_values(sizes: &[usize], codec: Codec, seed: u64) -> Vec<u8> {
    let (mut source, mut records) = (Source::new(Content::Json, seed << 32), Vec::new());
    for (offset_delta, value_bytes) in (0..).zip(sizes) {
        record(&mut records, offset_delta, &source.value(*value_bytes));
    }
    sealed(&codec.compress(&records), sizes.len() as i32, codec as i16)
}

/// Returns the offset after a batch's last record.
pub fn next_offset(mut batch: &[u8]) -> i64 {
    let base_offset = batch.get_i64();
    // Skip the length, leader epoch, magic, checksum and attributes.
    batch.advance(15);
    base_offset + i64::from(batch.get_i32()) + 1
}

/// Returns the size of the largest value whose record fits into `left` bytes.
fn largest_value(left: usize, offset_delta: i32) -> usize {
    (0..=left)
        .rev()
        .find(|value_bytes| record_bytes(*value_bytes, offset_delta) <= left)
        .unwrap_or(0)
}

fn record_bytes(value_bytes: usize, offset_delta: i32) -> usize {
    let body = record_body_bytes(value_bytes, offset_delta);
    varint_bytes(body as i64) + body
}

fn record_body_bytes(value_bytes: usize, offset_delta: i32) -> usize {
    // The fields are the attributes, a timestamp delta of 0, the offset delta, a null key, the
    // value and a header count of 0.
    1 + 1
        + varint_bytes(offset_delta.into())
        + 1
        + varint_bytes(value_bytes as i64)
        + value_bytes
        + 1
}

fn record(out: &mut Vec<u8>, offset_delta: i32, value: &[u8]) {
    varint(out, record_body_bytes(value.len(), offset_delta) as i64);
    out.push(0);
    out.push(0);
    varint(out, offset_delta.into());
    varint(out, -1);
    varint(out, value.len() as i64);
    out.extend_from_slice(value);
    varint(out, 0);
}

/// Builds a zstd batch with one record, whose value is `bytes` zeros. The compression ratio is
/// about 32,000.
#[allow(clippy::disallowed_types, clippy::disallowed_methods)]
pub fn zstd_bomb(bytes: usize) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 3).expect("a zstd encoder");
    let mut head = Vec::new();
    varint(&mut head, record_body_bytes(bytes, 0) as i64);
    head.extend_from_slice(&[0, 0, 0]); // attributes, deltas
    varint(&mut head, -1);
    varint(&mut head, bytes as i64);
    let zeros = vec![0; 1 << 20];
    let pieces = std::iter::repeat_n(&zeros[..], bytes / zeros.len());
    for piece in std::iter::once(&head[..])
        .chain(pieces)
        .chain([&zeros[..bytes % zeros.len() + 1]])
    {
        encoder.write_all(piece).expect("cannot write to a Vec"); // the last zero is the header count
    }
    sealed(&encoder.finish().expect("cannot write to a Vec"), 1, 4)
}

/// Builds a batch with the correct length and CRC. If `attributes` names a codec, `records` must
/// already be compressed.
fn sealed(records: &[u8], count: i32, attributes: i16) -> Vec<u8> {
    let mut crced = Vec::with_capacity(records.len() + 40);
    crced.extend_from_slice(&attributes.to_be_bytes());
    crced.extend_from_slice(&(count - 1).to_be_bytes());
    crced.extend_from_slice(&TIMESTAMP_MS.to_be_bytes());
    crced.extend_from_slice(&TIMESTAMP_MS.to_be_bytes());
    crced.extend_from_slice(&(-1i64).to_be_bytes()); // producer_id
    crced.extend_from_slice(&(-1i16).to_be_bytes()); // producer_epoch
    crced.extend_from_slice(&(-1i32).to_be_bytes()); // base_sequence
    crced.extend_from_slice(&count.to_be_bytes());
    crced.extend_from_slice(records);
    let mut batch = Vec::with_capacity(crced.len() + 21);
    batch.extend_from_slice(&0i64.to_be_bytes());
    batch.extend_from_slice(&(crced.len() as i32 + 9).to_be_bytes());
    batch.extend_from_slice(&(-1i32).to_be_bytes()); // partition_leader_epoch
    batch.push(2);
    batch.extend_from_slice(&crc32c::crc32c(&crced).to_be_bytes());
    batch.extend_from_slice(&crced);
    batch
}

/// Builds a version 2 request header.
fn header(api_key: i16, version: i16, correlation_id: i32) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend_from_slice(&api_key.to_be_bytes());
    body.extend_from_slice(&version.to_be_bytes());
    body.extend_from_slice(&correlation_id.to_be_bytes());
    let client_id = "loopback";
    body.extend_from_slice(&(client_id.len() as i16).to_be_bytes());
    body.extend_from_slice(client_id.as_bytes());
    body.push(0);
    body
}

/// Prepends the length prefix.
pub fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as u32).to_be_bytes().to_vec();
    frame.extend_from_slice(body);
    frame
}

fn compact_string(out: &mut Vec<u8>, text: &str) {
    unsigned_varint(out, text.len() as u64 + 1);
    out.extend_from_slice(text.as_bytes());
}

fn varint(out: &mut Vec<u8>, value: i64) {
    unsigned_varint(out, ((value << 1) ^ (value >> 63)) as u64);
}

fn varint_bytes(value: i64) -> usize {
    let mut out = Vec::new();
    varint(&mut out, value);
    out.len()
}

fn unsigned_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// A generator of values. It is seeded, so every run has the same frames.
struct Source {
    content: Content,
    state: u64,
}

impl Source {
    const fn new(content: Content, seed: u64) -> Self {
        Self {
            content,
            state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1),
        }
    }

    /// Returns the next number of the SplitMix64 generator.
    const fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn value(&mut self, bytes: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(bytes + 128);
        while value.len() < bytes {
            match self.content {
                Content::Random => value.extend_from_slice(&self.next().to_le_bytes()),
                Content::Json => {
                    let (id, amount) = (self.next() % 1_000_000, self.next() % 100_000);
                    let line = format!(
                        "{{\"id\":{id},\"kind\":\"order_placed\",\"currency\":\"EUR\",\"amount_cents\":{amount},\"note\":\"thank you\"}}\n"
                    );
                    value.extend_from_slice(line.as_bytes());
                }
            }
        }
        value.truncate(bytes);
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_batch_has_the_requested_size() {
        for wanted in [1024, 16 << 10, 64 << 10, 1 << 20] {
            for content in [Content::Random, Content::Json] {
                let batch = batch(wanted, content, 7);
                assert!((wanted - 1..=wanted).contains(&batch.len()), "{wanted}");
                let declared = i32::from_be_bytes(batch[8..12].try_into().unwrap());
                assert_eq!(declared as usize + 12, batch.len());
            }
        }
    }

    #[test]
    fn kafka_protocol_decodes_generated_batches_in_every_codec() {
        use kafka_protocol::records::RecordBatchDecoder;
        for codec in Codec::ALL {
            let bytes = compressed_batch(64 << 10, codec, Content::Json, 3);
            let mut buffer = bytes::Bytes::from(bytes);
            // The decoder also verifies the CRC.
            let set = RecordBatchDecoder::decode(&mut buffer).unwrap();
            assert!(set.records.len() > 60, "{codec:?}");
            let mut values = set.records.iter().map(|record| record.value.as_ref());
            assert!(values.all(|value| value.unwrap().len() > 300), "{codec:?}");
        }
    }

    #[test]
    fn kafka_protocol_decodes_large_requests_and_their_values_are_distinct() {
        use kafka_protocol::messages::{ProduceRequest, RequestHeader};
        use kafka_protocol::protocol::Decodable;
        use kafka_protocol::records::RecordBatchDecoder;
        let mut large = Large::new(70_000, 3);
        let mut seen = Vec::new();
        for number in [7, 8] {
            let frame = large.frame(5, number).concat();
            let mut rest = bytes::Bytes::from(frame).slice(4..);
            let header = RequestHeader::decode(&mut rest, 2).unwrap();
            assert_eq!(header.correlation_id, 5);
            let request = ProduceRequest::decode(&mut rest, 13).unwrap();
            assert!(rest.is_empty());
            let partition = &request.topic_data[0].partition_data[0];
            assert_eq!(partition.index, 3);
            let mut records = partition.records.clone().unwrap();
            // The decoder also verifies the CRC.
            let set = RecordBatchDecoder::decode(&mut records).unwrap();
            let value = set.records[0].value.clone().unwrap();
            assert_eq!(value, large.value(number).concat());
            assert_eq!(value.len(), 70_000);
            seen.push(value);
        }
        assert_ne!(seen[0], seen[1]);
    }

    #[test]
    fn kafka_protocol_decodes_generated_produce_requests_v9_and_v13() {
        use kafka_protocol::messages::{ProduceRequest, RequestHeader};
        use kafka_protocol::protocol::Decodable;
        let batch = batch(1024, Content::Random, 1);
        for version in [Version::V9, Version::V13] {
            let frame = produce(41, version, &[(5, batch.clone())]);
            let mut rest = bytes::Bytes::from(frame).slice(4..);
            let header = RequestHeader::decode(&mut rest, 2).unwrap();
            assert_eq!(header.correlation_id, 41);
            let request = ProduceRequest::decode(&mut rest, version.number()).unwrap();
            assert!(rest.is_empty());
            let topic = &request.topic_data[0];
            match version {
                Version::V9 => assert_eq!(topic.name.as_str(), TOPIC),
                Version::V13 => assert_eq!(topic.topic_id, TOPIC_ID),
            }
            assert_eq!(topic.partition_data[0].index, 5);
            assert_eq!(
                topic.partition_data[0].records.as_ref().unwrap(),
                &batch[..]
            );
        }
    }
}
