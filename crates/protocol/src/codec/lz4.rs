//! An lz4 decoder that behaves like Kafka's `Lz4BlockInputStream`. It reads one frame of independent blocks.
//!
//! Block checksums are verified. The content size, the content checksum and any bytes after the end mark are ignored.
//! Linked blocks and dictionaries are rejected.

use std::hash::Hasher;

use super::{DecodeError, DecodeSink, Input, Interrupt, LimitedOutput, OutputBuffer};

const MAGIC: u32 = 0x184d_2204;
const VERSION: u8 = 1;
const STORED: u32 = 0x8000_0000;
/// The maximum compression ratio. The shortest sequence is a token and an offset, and each further input byte adds at
/// most 255 output bytes.
pub(super) const MAX_RATIO: u64 = 255;
/// The largest block size that a frame can declare.
pub(crate) const MAX_BLOCK_BYTES: usize = 4 * 1024 * 1024;

/// The frame descriptor.
pub(super) struct FrameHeader {
    has_block_checksums: bool,
    has_content_checksum: bool,
    pub(super) max_block_bytes: usize,
}

impl FrameHeader {
    /// Parses the descriptor, and verifies its checksum if `verify_checksum` is set.
    pub(super) fn read(input: &mut Input<'_>, verify_checksum: bool) -> Result<Self, DecodeError> {
        if input.u32_le()? != MAGIC {
            return Err(DecodeError::Corrupt);
        }
        let descriptor = input.rest;
        let [flags, block] = input.array()?;
        let has_content_size = flags & 0x08 != 0;
        let is_independent = flags & 0x20 != 0;
        let reserved = flags & 0x03;
        if flags >> 6 != VERSION || !is_independent || reserved != 0 || block & 0x8f != 0 {
            return Err(DecodeError::Unsupported);
        }
        let max_block_bytes = match block >> 4 {
            4 => 64 * 1024,
            5 => 256 * 1024,
            6 => 1024 * 1024,
            7 => MAX_BLOCK_BYTES,
            _ => return Err(DecodeError::Unsupported),
        };
        if has_content_size {
            input.take(8)?;
        }
        let descriptor_bytes = descriptor.len().saturating_sub(input.rest.len());
        let hash = xxh32(descriptor.get(..descriptor_bytes).unwrap_or_default());
        if input.byte()? != (hash >> 8) as u8 && verify_checksum {
            return Err(DecodeError::ChecksumMismatch);
        }
        Ok(Self {
            has_block_checksums: flags & 0x10 != 0,
            has_content_checksum: flags & 0x04 != 0,
            max_block_bytes,
        })
    }

    /// Returns the next block, or `None` at the end mark.
    pub(super) fn next_block<'a>(
        &self,
        input: &mut Input<'a>,
    ) -> Result<Option<Block<'a>>, DecodeError> {
        let word = input.u32_le()?;
        let size = (word & !STORED) as usize;
        if size == 0 {
            if self.has_content_checksum {
                input.take(4)?;
            }
            return Ok(None);
        }
        if size > self.max_block_bytes {
            return Err(DecodeError::Corrupt);
        }
        let bytes = input.take(size)?;
        let checksum = if self.has_block_checksums {
            Some(input.u32_le()?)
        } else {
            None
        };
        Ok(Some(Block {
            bytes,
            is_stored: word & STORED != 0,
            checksum,
        }))
    }
}

/// One block of a frame.
pub(super) struct Block<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) is_stored: bool,
    checksum: Option<u32>,
}

pub(super) fn decode<O: DecodeSink>(
    payload: &[u8],
    verify_header: bool,
    output: &mut OutputBuffer,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(), Interrupt> {
    let input = &mut Input::new(payload);
    let frame = FrameHeader::read(input, verify_header)?;
    let space = output.space(frame.max_block_bytes);
    while let Some(block) = frame.next_block(input)? {
        if block
            .checksum
            .is_some_and(|checksum| checksum != xxh32(block.bytes))
        {
            return Err(DecodeError::ChecksumMismatch.into());
        }
        if block.is_stored {
            sink.piece(block.bytes)?;
            continue;
        }
        let produced = decode_block(block.bytes, space)?;
        if produced == 0 {
            sink.false_end()?;
        }
        sink.piece(space.get(..produced).unwrap_or_default())?;
    }
    Ok(())
}

/// Decodes a block with liblz4, which brokers use too and which is twice as fast as `lz4_flex`. liblz4 also rejects some
/// blocks whose last match is too close to their end. Their size is well defined, so that verdict is left to the broker.
fn decode_block(block: &[u8], space: &mut [u8]) -> Result<usize, DecodeError> {
    let space_bytes = i32::try_from(space.len()).unwrap_or(i32::MAX);
    lz4::block::decompress_to_buffer(block, Some(space_bytes), space)
        .or_else(|_| lz4_flex::block::decompress_into(block, space))
        .map_err(|_| DecodeError::Corrupt)
}

/// Returns the decoded size of a compressed block by adding up its tokens, assuming that the block decodes. Stops early
/// once the size exceeds `ceiling`.
pub(super) fn scan_block(block: &[u8], ceiling: u64) -> Result<u64, DecodeError> {
    let input = &mut Input::new(block);
    let mut total = 0u64;
    loop {
        let token = input.byte()?;
        let literals = read_length(input, token >> 4)?;
        input.take(literals)?;
        total = total.saturating_add(literals as u64);
        if input.rest.is_empty() || total > ceiling {
            return Ok(total);
        }
        input.take(2)?;
        let matched = read_length(input, token & 0x0f)?;
        total = total.saturating_add(matched as u64).saturating_add(4);
    }
}

fn read_length(input: &mut Input<'_>, nibble: u8) -> Result<usize, DecodeError> {
    let mut length = usize::from(nibble);
    if nibble == 15 {
        loop {
            let byte = input.byte()?;
            length = length.saturating_add(usize::from(byte));
            if byte != 255 {
                break;
            }
        }
    }
    Ok(length)
}

fn xxh32(bytes: &[u8]) -> u32 {
    let mut hasher = twox_hash::XxHash32::with_seed(0);
    hasher.write(bytes);
    hasher.finish_32()
}
