//! An lz4 decoder that behaves like Kafka's `Lz4BlockInputStream`. It reads one frame of
//! independent blocks.
//!
//! Block checksums are verified. The content size, the content checksum and any bytes after the end
//! mark are ignored. Linked blocks and dictionaries are rejected.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::{Buffers, DecodeError, DecodeSink, Input, Interrupt, LimitedOutput, Shortage};

const MAGIC: u32 = 0x184d_2204;
const VERSION: u8 = 1;
const STORED: u32 = 0x8000_0000;
/// The maximum compression ratio. The shortest sequence is a token and an offset, and each further
/// input byte adds at most 255 output bytes.
pub(super) const MAX_RATIO: u64 = 255;
/// The largest block size that a frame can declare.
pub(crate) const MAX_BLOCK_BYTES: usize = 4 * 1024 * 1024;

static FOUR_ZEROS: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(&[0; 4]));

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
    output: &mut Buffers,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(), Interrupt> {
    let input = &mut Input::new(payload);
    let frame = FrameHeader::read(input, verify_header)?;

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
        let decoded = decode_within(block.bytes, frame.max_block_bytes, output, sink)?;
        if decoded.is_empty() {
            sink.false_end()?;
        }
        sink.piece(decoded)?;
    }
    Ok(())
}

/// Decodes a block into a buffer that grows only if the block does not fit. Go clients declare
/// blocks of 4 MiB even for the smallest batch.
fn decode_within<'a, O: DecodeSink>(
    block: &[u8],
    max_block_bytes: usize,
    output: &'a mut Buffers,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<&'a [u8], Interrupt> {
    /// The compression ratio for the first attempt. JSON reaches 3 to 6.
    const USUAL_RATIO: usize = 16;
    /// The space that liblz4 needs behind its output to stay on its fast path.
    const MARGIN_BYTES: usize = 64;
    let at_ratio = |ratio: usize| {
        let bytes = block.len().saturating_mul(ratio);
        bytes.saturating_add(MARGIN_BYTES).min(max_block_bytes)
    };
    let max_bytes = at_ratio(MAX_RATIO as usize);
    let allowed_bytes = max_bytes.min(output.max_bytes());
    let mut bytes = at_ratio(USUAL_RATIO)
        .max(output.output_bytes())
        .min(allowed_bytes);
    loop {
        match decode_block(block, output.space(bytes)?) {
            Ok(produced) => return Ok(output.space(produced)?),
            Err(_) if bytes < allowed_bytes => bytes = allowed_bytes,
            Err(_) if bytes < max_bytes => return Err(Shortage::Memory(max_block_bytes).into()),
            Err(error) => {
                // Neither library reports how much it wrote before the error.
                sink.count(max_bytes);
                return Err(error.into());
            }
        }
    }
}

/// Decodes a block with liblz4, which is twice as fast as `lz4_flex` but differs in the blocks that
/// it accepts. The verdict is that of `lz4_flex`: a match may end close to the end of its block,
/// and its offset may not be 0.
fn decode_block(block: &[u8], space: &mut [u8]) -> Result<usize, DecodeError> {
    let space_bytes = i32::try_from(space.len()).unwrap_or(i32::MAX);
    let Ok(produced) = lz4::block::decompress_to_buffer(block, Some(space_bytes), space) else {
        return lz4_flex::block::decompress_into(block, space).map_err(|_| DecodeError::Corrupt);
    };
    // liblz4 decodes a match with offset 0 as at least four zero bytes, and searching for them is
    // cheaper than a scan.
    let decoded = space.get(..produced).unwrap_or_default();
    if FOUR_ZEROS.find(decoded).is_some() {
        validate_offsets(block)?;
    }
    Ok(produced)
}

/// Fails if a match of the block has the invalid offset 0.
fn validate_offsets(block: &[u8]) -> Result<(), DecodeError> {
    let input = &mut Input::new(block);
    loop {
        let token = input.byte()?;
        let literals = read_length(input, token >> 4)?;
        input.take(literals)?;
        if input.rest.is_empty() {
            return Ok(());
        }
        if input.array()? == [0, 0] {
            return Err(DecodeError::Corrupt);
        }
        read_length(input, token & 0x0f)?;
    }
}

/// Returns the decoded size of a compressed block by adding up its tokens, assuming that the block
/// decodes. Stops early once the size exceeds `ceiling`.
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
    twox_hash::XxHash32::oneshot(0, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_agrees_with_lz4_flex_when_any_byte_of_a_block_is_zeroed() {
        let lines = (0..200).map(|n| format!("{{\"id\":{},\"kind\":\"order\"}}", n * n));
        let text = lines.collect::<String>().into_bytes();
        let mut space = vec![0xff; 16 * 1024];
        let mut expected = vec![0; 16 * 1024];
        let mut rejected = 0;
        for content in [text.clone(), [&[0; 9], text.as_slice()].concat()] {
            let valid = lz4_flex::block::compress(&content);
            for at in 0..valid.len() {
                let mut block = valid.clone();
                block[at] = 0;
                let bytes = lz4_flex::block::decompress_into(&block, &mut expected).ok();
                space.fill(0xff);
                assert_eq!(decode_block(&block, &mut space).ok(), bytes, "byte {at}");
                assert_eq!(space[..bytes.unwrap_or(0)], expected[..bytes.unwrap_or(0)]);
                rejected += usize::from(bytes.is_none());
            }
        }
        assert!(rejected > 200, "{rejected}");
    }
}
