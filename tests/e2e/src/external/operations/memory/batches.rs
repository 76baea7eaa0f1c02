//! Builds batches that are expensive in memory or in CPU time.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::io::Write as _;

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make::{
    self, COMPRESSED, batch_of, encode, random_bytes, text, value,
};

pub const MIB: usize = 1 << 20;

/// Returns a batch with about `bytes` of text in records of 1,000 bytes.
pub fn ordinary(codec: Codec, bytes: usize) -> Bytes {
    let records = (0..bytes as u64 / 1_000).map(|seed| value(text(seed, 1_000)));
    make::batch(codec, &records.collect::<Vec<_>>()).into()
}

/// Returns valid batches of up to 1 MiB, in every codec. Each expands to at most 4.5 MiB or 16
/// times its size, whichever is more.
pub fn valid() -> Vec<Bytes> {
    let random: Vec<_> = (0..16)
        .map(|seed| value(random_bytes(seed, 60_000)))
        .collect();
    let batches = COMPRESSED.into_iter().flat_map(|codec| {
        [
            ordinary(codec, 20_000),
            ordinary(codec, 1_500_000),
            make::batch(codec, &random).into(),
        ]
    });
    let unusual = [ordinary(Codec::None, 900_000), zstd_large_window(900_000)];
    batches.chain(unusual).collect()
}

/// Returns valid batches with a very high compression ratio. sizegate decodes them on the same
/// thread as decompression bombs.
pub fn expanding() -> Vec<Bytes> {
    vec![zstd_window(23, 12), raw_snappy()]
}

fn zeros(mib: usize) -> (Vec<u8>, i32) {
    let records = vec![value(vec![0; 60_000]); mib * MIB / 60_000];
    (make::records(&records), records.len() as i32)
}

fn zstd(window_log: u32, plain: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(window_log).unwrap();
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Returns a valid batch that expands to `mib` with a window of 2^`window_log` bytes.
pub fn zstd_window(window_log: u32, mib: usize) -> Bytes {
    let (plain, count) = zeros(mib);
    batch_of(Codec::Zstd, &zstd(window_log, &plain), count).into()
}

/// Returns a valid batch of about `wire_bytes` that expands to 12 MB with a window of 16 MiB.
pub fn zstd_large_window(wire_bytes: usize) -> Bytes {
    let mut records: Vec<_> = (0..wire_bytes as u64 / 60_000)
        .map(|seed| value(random_bytes(seed, 60_000)))
        .collect();
    records.resize(200, value(vec![0; 60_000]));
    batch_of(Codec::Zstd, &zstd(24, &make::records(&records)), 200).into()
}

/// Returns a valid batch that is one snappy block of 8 MiB.
fn raw_snappy() -> Bytes {
    let (plain, count) = zeros(8);
    batch_of(Codec::Snappy, &make::snappy_raw(&plain), count).into()
}

/// Returns a batch with `bytes` of empty records and one oversized record. The oversized record
/// comes last, and makes sizegate refuse the batch so that it never reaches the broker.
pub fn empty_records(bytes: usize) -> Bytes {
    let empty = encode(&value(""), 0);
    let count = bytes / empty.len();
    let plain = [empty.repeat(count), encode(&value(vec![0; 70_000]), 0)].concat();
    batch_of(Codec::Zstd, &zstd(19, &plain), count as i32 + 1).into()
}
