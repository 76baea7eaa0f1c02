//! A snappy decoder that behaves like snappy-java's `SnappyInputStream`. It reads xerial chunks,
//! possibly with repeated headers between them, or one raw block if the payload does not start with
//! the xerial magic.
//!
//! A block of up to 8 MiB is decoded in one piece, and a larger one through a sliding window. The
//! format lets a copy refer back to the first byte of its block. In practice, encoders refer back
//! between 64 KiB (Google's) and 4 MiB (klauspost/s2, used by franz-go and sarama).

use super::{Buffers, DecodeError, DecodeSink, Input, Interrupt, LimitedOutput, UpperBound};

pub(super) const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// The size of Kafka's reads from the stream (`SnappyCompression.decompressionOutputSize`).
const FILL_BYTES: usize = 2 * 1024;
/// The size of the magic, the version and the compatible version.
const XERIAL_HEADER_BYTES: usize = 16;
/// `SnappyInputStream.MAX_CHUNK_SIZE`
const MAX_CHUNK_BYTES: u32 = 512 * 1024 * 1024;

/// The approximate size of the chunks that the sink receives. A block up to this size is decoded in
/// one piece even if it exceeds the output limit.
const CHUNK_BYTES: usize = 1024 * 1024;
/// The maximum back-reference distance, equal to the maximum zstd window.
const MAX_OFFSET_BYTES: usize = 128 * 1024 * 1024;
/// The maximum length of a copy.
const MAX_COPY_BYTES: usize = 64;

/// Returns whether the payload has the xerial framing of snappy-java and the Java client.
pub(super) fn is_xerial(payload: &[u8]) -> bool {
    payload.len() >= XERIAL_HEADER_BYTES && payload.starts_with(&XERIAL_MAGIC)
}

/// Returns the sum of the blocks' declared sizes. The decoder verifies each of them.
pub(super) fn declared(payload: &[u8]) -> Result<UpperBound, DecodeError> {
    let mut bound = UpperBound {
        at_most: 0,
        is_exact: true,
    };
    let mut blocks = Blocks::new(payload)?;
    loop {
        match blocks.next_part()? {
            Part::Block(block) => {
                let declared = read_preamble(&mut Input::new(block))?;
                bound.at_most = bound.at_most.saturating_add(u64::from(declared));
            }
            // Kafka may stop here.
            Part::BrokenHeader => bound.is_exact = false,
            Part::End => return Ok(bound),
        }
    }
}

/// A parser that splits a payload into blocks.
struct Blocks<'a> {
    input: Input<'a>,
    is_raw: bool,
}

/// The next part of a payload.
enum Part<'a> {
    Block(&'a [u8]),
    /// A header in which only the first half of the xerial magic is correct. Java skips it, but
    /// reports the end of the data if it has nothing else to return.
    BrokenHeader,
    End,
}

impl<'a> Blocks<'a> {
    fn new(payload: &'a [u8]) -> Result<Self, DecodeError> {
        if payload.is_empty() {
            return Err(DecodeError::Truncated);
        }
        let mut input = Input::new(payload);
        let is_xerial = is_xerial(payload);
        if is_xerial {
            input.take(XERIAL_HEADER_BYTES)?;
        }
        Ok(Self {
            input,
            is_raw: !is_xerial,
        })
    }

    fn next_part(&mut self) -> Result<Part<'a>, DecodeError> {
        if self.is_raw {
            let block = self.input.rest;
            self.input.rest = &[];
            return Ok(if block.is_empty() {
                Part::End
            } else {
                Part::Block(block)
            });
        }
        loop {
            // As in Java, up to three bytes after the last chunk are ignored.
            let Ok(word) = self.input.array::<4>() else {
                return Ok(Part::End);
            };
            if !XERIAL_MAGIC.starts_with(&word) {
                let size = u32::from_be_bytes(word);
                if size > MAX_CHUNK_BYTES {
                    return Err(DecodeError::Corrupt);
                }
                return self.input.take(size as usize).map(Part::Block);
            }
            let rest_of_magic = self.input.array::<4>()?;
            let version = i32::from_be_bytes(self.input.array()?);
            self.input.array::<4>()?;
            if !XERIAL_MAGIC.ends_with(&rest_of_magic) {
                return Ok(Part::BrokenHeader);
            }
            if version < 1 {
                return Err(DecodeError::Unsupported);
            }
        }
    }
}

/// Reads a block's declared size: a varint of at most 32 bits that must not exceed the maximum size
/// of a Java array.
fn read_preamble(input: &mut Input<'_>) -> Result<u32, DecodeError> {
    let mut value = 0u32;
    for shift in [0u32, 7, 14, 21, 28] {
        let byte = input.byte()?;
        if shift == 28 && byte > 0x0f {
            return Err(DecodeError::Corrupt);
        }
        value |= u32::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            return if i32::try_from(value).is_ok() {
                Ok(value)
            } else {
                Err(DecodeError::Corrupt)
            };
        }
    }
    Err(DecodeError::Corrupt)
}

/// One element of a block.
enum Element<'a> {
    Literal(&'a [u8]),
    Copy { offset: usize, length: usize },
}

#[inline(always)]
fn read_element<'a>(input: &mut Input<'a>, tag: u8) -> Result<Element<'a>, DecodeError> {
    let upper = usize::from(tag >> 2);
    Ok(match tag & 3 {
        0 if upper < 60 => Element::Literal(input.take(upper.saturating_add(1))?),
        0 => Element::Literal(read_long_literal(input, upper)?),
        1 => Element::Copy {
            length: (upper & 7).saturating_add(4),
            offset: usize::from(tag >> 5).wrapping_shl(8) | usize::from(input.byte()?),
        },
        2 => Element::Copy {
            length: upper.saturating_add(1),
            offset: usize::from(u16::from_le_bytes(input.array()?)),
        },
        _ => Element::Copy {
            length: upper.saturating_add(1),
            offset: input.u32_le()? as usize,
        },
    })
}

/// Reads a literal of 61 bytes or more, whose length is stored in one to four extra bytes.
fn read_long_literal<'a>(input: &mut Input<'a>, upper: usize) -> Result<&'a [u8], DecodeError> {
    let mut word = [0u8; 4];
    let length_bytes = upper.saturating_sub(59);
    word.get_mut(..length_bytes)
        .ok_or(DecodeError::Corrupt)?
        .copy_from_slice(input.take(length_bytes)?);
    input.take((u32::from_le_bytes(word) as usize).saturating_add(1))
}

/// Returns the largest copy offset in a block, reading only the tags. Fails if the block would not
/// decode to its declared size.
fn max_copy_offset(mut input: Input<'_>, declared: usize) -> Result<usize, DecodeError> {
    let mut produced = 0usize;
    let mut max_offset = 0usize;
    while !input.rest.is_empty() {
        let tag = input.byte()?;
        let length = match read_element(&mut input, tag)? {
            Element::Literal(bytes) => bytes.len(),
            Element::Copy { offset, length } => {
                if offset == 0 || offset > produced {
                    return Err(DecodeError::Corrupt);
                }
                max_offset = max_offset.max(offset);
                length
            }
        };
        produced = produced.saturating_add(length);
        if produced > declared {
            return Err(DecodeError::Corrupt);
        }
    }
    if produced == declared {
        Ok(max_offset)
    } else {
        Err(DecodeError::Corrupt)
    }
}

pub(super) fn decode<O: DecodeSink>(
    payload: &[u8],
    output: &mut Buffers,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(), Interrupt> {
    let mut blocks = Blocks::new(payload)?;
    // The output since Kafka last started to fill an empty buffer.
    let mut fill_bytes = 0usize;
    loop {
        match blocks.next_part()? {
            Part::Block(block) => {
                let produced = decode_block(block, output, sink)?;
                fill_bytes = fill_bytes.wrapping_add(produced);
            }
            Part::BrokenHeader => {
                if fill_bytes.is_multiple_of(FILL_BYTES) {
                    sink.false_end()?;
                }
                fill_bytes = 0;
            }
            Part::End => return Ok(()),
        }
    }
}

fn decode_block<O: DecodeSink>(
    block: &[u8],
    output: &mut Buffers,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<usize, Interrupt> {
    let mut input = Input::new(block);
    let declared = read_preamble(&mut input)? as usize;
    if declared <= CHUNK_BYTES || sink.can_take_whole(declared) {
        decode_whole(block, output.space(declared)?, sink)?;
        return Ok(declared);
    }
    // The window's size depends on the actual copies, not on the declared size.
    let window_bytes = max_copy_offset(input, declared)?;
    if window_bytes > MAX_OFFSET_BYTES {
        return Err(DecodeError::WindowTooLarge.into());
    }
    // A copy of any length may write up to the maximum length.
    let space = window_bytes
        .saturating_add(CHUNK_BYTES)
        .saturating_add(MAX_COPY_BYTES);
    let mut window = Window {
        buffer: output.space(space)?,
        filled: 0,
        flushed: 0,
    };
    window.decode_elements(&mut input, declared, window_bytes, sink)?;
    Ok(declared)
}

/// Decodes a block in one piece. `space` has its declared size.
fn decode_whole<O: DecodeSink>(
    block: &[u8],
    space: &mut [u8],
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(), Interrupt> {
    let decoded = snap::raw::Decoder::new().decompress(block, space);
    if decoded.map_err(|_| DecodeError::Corrupt)? != space.len() {
        return Err(DecodeError::Corrupt.into());
    }
    sink.pieces(space, CHUNK_BYTES)
}

/// A sliding window that holds the most recent output, as far back as copies refer.
struct Window<'a> {
    buffer: &'a mut [u8],
    /// The end of the decoded bytes in `buffer`.
    filled: usize,
    /// The end of the bytes that have been passed to the sink.
    flushed: usize,
}

impl Window<'_> {
    fn decode_elements<O: DecodeSink>(
        &mut self,
        input: &mut Input<'_>,
        declared: usize,
        window_bytes: usize,
        sink: &mut LimitedOutput<'_, O>,
    ) -> Result<(), Interrupt> {
        let mut left = declared;
        while let Some((&tag, rest)) = input.rest.split_first() {
            input.rest = rest;
            match read_element(input, tag)? {
                Element::Literal(bytes) => {
                    left = left.checked_sub(bytes.len()).ok_or(DecodeError::Corrupt)?;
                    self.literal(bytes, window_bytes, sink)?;
                }
                Element::Copy { offset, length } => {
                    left = left.checked_sub(length).ok_or(DecodeError::Corrupt)?;
                    if self.buffer.len().saturating_sub(self.filled) < MAX_COPY_BYTES {
                        self.slide(window_bytes, sink)?;
                    }
                    self.copy(offset, length)?;
                }
            }
        }
        if left > 0 {
            return Err(DecodeError::Corrupt.into());
        }
        self.flush(sink)
    }

    #[inline(always)]
    fn literal<O: DecodeSink>(
        &mut self,
        mut bytes: &[u8],
        window_bytes: usize,
        sink: &mut LimitedOutput<'_, O>,
    ) -> Result<(), Interrupt> {
        loop {
            let space = self.buffer.get_mut(self.filled..).unwrap_or_default();
            let n = space.len().min(bytes.len());
            let (now, later) = bytes.split_at_checked(n).unwrap_or_default();
            space.get_mut(..n).unwrap_or_default().copy_from_slice(now);
            self.filled = self.filled.saturating_add(n);
            if later.is_empty() {
                return Ok(());
            }
            bytes = later;
            self.slide(window_bytes, sink)?;
        }
    }

    /// Executes a copy. The caller guarantees room for a copy of the maximum length.
    #[inline(always)]
    fn copy(&mut self, offset: usize, length: usize) -> Result<(), DecodeError> {
        let start = match self.filled.checked_sub(offset) {
            Some(start) if offset > 0 => start,
            _ => return Err(DecodeError::Corrupt),
        };
        let end = self.filled.saturating_add(length);
        if offset >= 16 {
            // Copy 16 bytes at a time. The next element overwrites any excess.
            let mut from = start;
            let mut to = self.filled;
            while to < end {
                let stride = *self
                    .buffer
                    .get(from..)
                    .and_then(|b| b.first_chunk::<16>())
                    .ok_or(DecodeError::Corrupt)?;
                *self
                    .buffer
                    .get_mut(to..)
                    .and_then(|b| b.first_chunk_mut::<16>())
                    .ok_or(DecodeError::Corrupt)? = stride;
                from = from.saturating_add(16);
                to = to.saturating_add(16);
            }
        } else {
            // The pattern is short, so double it until it is long enough.
            let mut to = self.filled;
            while to < end {
                let n = to.saturating_sub(start).min(end.saturating_sub(to));
                self.buffer.copy_within(start..start.saturating_add(n), to);
                to = to.saturating_add(n);
            }
        }
        self.filled = end;
        Ok(())
    }

    /// Flushes new output and moves the last `window_bytes` bytes to the start of the buffer.
    #[cold]
    fn slide<O: DecodeSink>(
        &mut self,
        window_bytes: usize,
        sink: &mut LimitedOutput<'_, O>,
    ) -> Result<(), Interrupt> {
        self.flush(sink)?;
        let kept = window_bytes.min(self.filled);
        self.buffer
            .copy_within(self.filled.saturating_sub(kept)..self.filled, 0);
        self.filled = kept;
        self.flushed = kept;
        Ok(())
    }

    fn flush<O: DecodeSink>(&mut self, sink: &mut LimitedOutput<'_, O>) -> Result<(), Interrupt> {
        let new = self
            .buffer
            .get(self.flushed..self.filled)
            .unwrap_or_default();
        self.flushed = self.filled;
        sink.piece(new)
    }
}
