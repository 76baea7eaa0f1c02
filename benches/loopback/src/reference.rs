//! Measures the time to decompress a batch once with the fastest library for each codec. Checking a
//! record limit cannot cost less than that.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::io;
use std::time::Duration;

use crate::frames::{BATCH_HEADER_BYTES, Codec, JAVA_LZ4_HEADER, LZ4_BLOCK_BYTES};
use crate::process;

const XERIAL_HEADER_BYTES: usize = 16;

/// The reference decoders (liblz4, snap, libzstd and libdeflate), with their contexts and one
/// output buffer.
pub struct Libraries {
    gzip: libdeflater::Decompressor,
    zstd: zstd::bulk::Decompressor<'static>,
    output: Vec<u8>,
    batch_bytes: usize,
}

impl Libraries {
    /// Creates the decoders for batches of this uncompressed size.
    pub fn new(batch_bytes: usize) -> io::Result<Self> {
        Ok(Self {
            gzip: libdeflater::Decompressor::new(),
            zstd: zstd::bulk::Decompressor::new()?,
            output: vec![1; batch_bytes.max(LZ4_BLOCK_BYTES)],
            batch_bytes,
        })
    }

    /// Decodes `batches` repeatedly for at least `time`. Returns the CPU seconds per batch.
    pub fn seconds_per_batch(
        &mut self,
        codec: Codec,
        batches: &[Vec<u8>],
        time: Duration,
    ) -> io::Result<f64> {
        let (before, mut count) = (process::thread_cpu()?, 0);
        loop {
            for batch in batches {
                let decoded_bytes = self.decode(codec, &batch[BATCH_HEADER_BYTES..])?;
                // A batch may be one byte smaller than requested.
                if BATCH_HEADER_BYTES + decoded_bytes + 1 < self.batch_bytes {
                    return Err(io::Error::other("the library decoded only part of a batch"));
                }
            }
            count += batches.len();
            let spent = process::thread_cpu()? - before;
            if spent >= time {
                return Ok(spent.as_secs_f64() / count as f64);
            }
        }
    }

    /// Decodes a payload that [`crate::frames`] built, and returns its decompressed size.
    fn decode(&mut self, codec: Codec, payload: &[u8]) -> io::Result<usize> {
        let output = &mut self.output[..];
        match codec {
            Codec::None => Ok(payload.len()),
            Codec::Gzip => self
                .gzip
                .gzip_decompress(payload, output)
                .map_err(io::Error::other),
            Codec::Zstd => self.zstd.decompress_to_buffer(payload, output),
            Codec::Snappy => blocks(&payload[XERIAL_HEADER_BYTES..], u32::from_be_bytes)
                .map(|block| Ok(snap::raw::Decoder::new().decompress(block, output)?))
                .sum(),
            Codec::Lz4 => blocks(&payload[JAVA_LZ4_HEADER.len()..], u32::from_le_bytes)
                .map(|block| {
                    lz4::block::decompress_to_buffer(block, Some(LZ4_BLOCK_BYTES as i32), output)
                })
                .sum(),
        }
    }
}

/// Iterates over length-prefixed blocks. Stops at an empty block, or at an uncompressed lz4 block,
/// which needs no decoding.
fn blocks(mut rest: &[u8], length: fn([u8; 4]) -> u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (prefix, after) = rest.split_first_chunk()?;
        let block;
        (block, rest) = after.split_at_checked(length(*prefix) as usize)?;
        (!block.is_empty()).then_some(block)
    })
}
