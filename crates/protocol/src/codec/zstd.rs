//! A zstd decoder that behaves like zstd-jni's `ZstdInputStreamNoFinalizer`. It reads consecutive
//! frames, including skippable ones. Any other bytes after a frame are an error. So is a truncated
//! frame, except as in [`kafka_accepts_truncation`].

use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

use super::{
    Buffers, CHUNK_BYTES, DecodeError, DecodeSink, Input, Interrupt, LimitedOutput, Shortage,
    upper_bound,
};
use crate::vocabulary::Codec;

/// The base 2 logarithm of the maximum window. This is the library's default
/// (`ZSTD_WINDOWLOG_LIMIT_DEFAULT`), which Kafka keeps, so a lower limit would reject batches that
/// brokers accept. The library touches window memory only as output fills it, so even a declared
/// window of 128 MiB costs no more than the decode's output limit.
const MAX_WINDOW_LOG: u32 = 27;

/// The largest context that is kept for reuse. Real clients use windows of at most 8 MiB (kafka-go,
/// levels up to 19).
const MAX_RETAINED_BYTES: usize = 9 * 1024 * 1024;

const MAGIC: u32 = 0xfd2f_b528;
const SKIPPABLE_MAGIC: u32 = 0x184d_2a50;
const MAX_BLOCK_BYTES: u64 = 128 * 1024;
/// The size of zstd-jni's reads (`ZSTD_DStreamInSize`).
const READ_BYTES: usize = 128 * 1024 + 3;

/// The memory that a context uses in addition to the output in its window: its tables, one block of
/// input, and the blocks that it decodes ahead of the output.
const CONTEXT_BYTES: usize = 640 * 1024;

/// The library's reusable context.
pub(super) struct Context {
    library: DCtx<'static>,
    /// The most output that any frame has produced, and so may have written to the window.
    filled_bytes: usize,
}

impl Context {
    /// Returns the memory that the context has touched.
    pub(super) fn used_bytes(&self) -> usize {
        self.bytes_after(0)
    }

    /// Returns the memory that the context will have touched when a frame has produced
    /// `output_bytes`.
    fn bytes_after(&self, output_bytes: usize) -> usize {
        let filled_bytes = self.filled_bytes.max(output_bytes);
        self.library
            .sizeof()
            .min(filled_bytes.saturating_add(CONTEXT_BYTES))
    }
}

pub(super) fn decode<O: DecodeSink>(
    payload: &[u8],
    buffers: &mut Buffers,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(), Interrupt> {
    let mut context = buffers.zstd.take().unwrap_or_else(|| Context {
        library: DCtx::create(),
        filled_bytes: 0,
    });
    let done = decode_frames(&mut context, payload, buffers, sink);
    if context.library.sizeof() <= MAX_RETAINED_BYTES && !matches!(done, Err(Interrupt::Short(_))) {
        buffers.zstd = Some(context);
    }
    done
}

/// Returns the memory that decoding `payload` takes with the context's current window.
#[cold]
fn needed_bytes(context: &Context, payload: &[u8], max_output_bytes: u64) -> usize {
    let bound = upper_bound(Codec::Zstd, payload).map_or(u64::MAX, |bound| bound.at_most);
    let output_bytes = usize::try_from(bound.min(max_output_bytes)).unwrap_or(usize::MAX);
    context
        .bytes_after(output_bytes.saturating_add(CHUNK_BYTES))
        .saturating_add(CHUNK_BYTES)
}

fn decode_frames<O: DecodeSink>(
    context: &mut Context,
    payload: &[u8],
    buffers: &mut Buffers,
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(), Interrupt> {
    let max_output_bytes = sink.left;
    context
        .library
        .reset(ResetDirective::SessionAndParameters)
        .map_err(library_error)?;
    context
        .library
        .set_parameter(DParameter::WindowLogMax(MAX_WINDOW_LOG))
        .map_err(library_error)?;
    let mut input = InBuffer::around(payload);
    let mut is_frame_complete = true;
    let mut last_frame_end = 0;
    let mut frame_bytes = 0usize;
    loop {
        if is_frame_complete && input.pos() >= payload.len() {
            return Ok(());
        }
        if !buffers.make_room_for_zstd(context.used_bytes()) {
            return Err(Shortage::Memory(needed_bytes(context, payload, max_output_bytes)).into());
        }
        let buffer = buffers.space(CHUNK_BYTES)?;
        let mut output = OutBuffer::around(&mut *buffer);
        let hint = context
            .library
            .decompress_stream(&mut output, &mut input)
            .map_err(library_error)?;
        let produced = output.pos();
        frame_bytes = frame_bytes.saturating_add(produced);
        context.filled_bytes = context.filled_bytes.max(frame_bytes);
        sink.piece(buffer.get(..produced).unwrap_or_default())?;
        is_frame_complete = hint == 0;
        if is_frame_complete {
            last_frame_end = input.pos();
            frame_bytes = 0;
        }
        let is_drained = produced < buffer.len();
        if !is_frame_complete && is_drained && input.pos() >= payload.len() {
            return if kafka_accepts_truncation(payload.len(), last_frame_end) {
                Ok(())
            } else {
                Err(DecodeError::Truncated.into())
            };
        }
    }
}

/// Returns whether zstd-jni accepts the end of the input despite a truncated frame. It reads in
/// chunks, and its "frame complete" flag stays set until the next read.
const fn kafka_accepts_truncation(payload_bytes: usize, last_frame_end: usize) -> bool {
    let last_byte = payload_bytes.saturating_sub(1);
    let last_read = last_byte.saturating_sub(last_byte % READ_BYTES);
    last_frame_end > last_read
}

/// Maps a library error code, which is a negative number stored in a `size_t`.
fn library_error(code: usize) -> DecodeError {
    const CHECKSUM_WRONG: usize = 22;
    const WINDOW_TOO_LARGE: usize = 16;
    const DICTIONARY_WRONG: usize = 32;
    match code.wrapping_neg() {
        CHECKSUM_WRONG => DecodeError::ChecksumMismatch,
        WINDOW_TOO_LARGE => DecodeError::WindowTooLarge,
        DICTIONARY_WRONG => DecodeError::Unsupported,
        _ => DecodeError::Corrupt,
    }
}

/// Returns the memory that decoding a zstd payload with this beginning can take (RFC 8878, section
/// 3.1.1.1).
pub fn declared_window_bytes(start: &[u8]) -> Option<u64> {
    let [descriptor, window] = *start.strip_prefix(&MAGIC.to_le_bytes())?.first_chunk()?;
    let window_bytes = if descriptor & 0x20 == 0 {
        let eighth = 128u64.checked_shl((window >> 3).into())?;
        eighth.saturating_mul(u64::from(8 | (window & 7)))
    } else {
        ::zstd::zstd_safe::get_frame_content_size(start).ok()??
    };
    Some(
        window_bytes
            .min(1 << MAX_WINDOW_LOG)
            .saturating_add((CONTEXT_BYTES + CHUNK_BYTES) as u64),
    )
}

/// The bounds on a frame's decoded size that follow from its frame and block headers.
pub(super) struct FrameBound {
    /// The declared content size, if it can be trusted. The library rejects a frame that decodes to
    /// another size, but only after decoding all of it, and not if its last block is empty.
    pub(super) content_bytes: Option<u64>,
    /// The maximum that the blocks can hold.
    pub(super) blocks_at_most: u64,
}

/// Reads the headers of one frame and skips the content of its blocks (RFC 8878, section 3.1).
pub(super) fn read_frame(input: &mut Input<'_>) -> Result<FrameBound, DecodeError> {
    let magic = input.u32_le()?;
    if magic & 0xffff_fff0 == SKIPPABLE_MAGIC {
        let size = input.u32_le()?;
        input.take(size as usize)?;
        return Ok(FrameBound {
            content_bytes: Some(0),
            blocks_at_most: 0,
        });
    }
    if magic != MAGIC {
        return Err(DecodeError::Corrupt);
    }
    let descriptor = input.byte()?;
    let is_single_segment = descriptor & 0x20 != 0;
    let has_checksum = descriptor & 0x04 != 0;
    if !is_single_segment {
        input.byte()?;
    }
    input.take(match descriptor & 0x03 {
        0 => 0,
        1 => 1,
        2 => 2,
        _ => 4,
    })?;
    let content_bytes = match descriptor >> 6 {
        0 if is_single_segment => Some(u64::from(input.byte()?)),
        0 => None,
        1 => Some(u64::from(u16::from_le_bytes(input.array()?)).saturating_add(256)),
        2 => Some(u64::from(u32::from_le_bytes(input.array()?))),
        _ => Some(u64::from_le_bytes(input.array()?)),
    };
    let blocks = read_blocks(input)?;
    if has_checksum {
        input.take(4)?;
    }
    Ok(FrameBound {
        content_bytes: content_bytes.filter(|bytes| blocks.is_credible(*bytes)),
        blocks_at_most: blocks.at_most,
    })
}

/// A summary of a frame's block headers.
struct Blocks {
    /// The maximum that the blocks can hold.
    at_most: u64,
    /// Whether the last block is empty.
    ends_empty: bool,
}

impl Blocks {
    /// Returns whether the declared size can be trusted: it is exact if the frame decodes, and
    /// otherwise a broker finds the mismatch without decoding much more.
    fn is_credible(&self, content_bytes: u64) -> bool {
        let credible = content_bytes
            .saturating_mul(16)
            .saturating_add(MAX_BLOCK_BYTES.saturating_mul(2));
        !self.ends_empty && self.at_most <= credible
    }
}

fn read_blocks(input: &mut Input<'_>) -> Result<Blocks, DecodeError> {
    let mut at_most = 0u64;
    loop {
        let [a, b, c] = input.array()?;
        let header = u32::from_le_bytes([a, b, c, 0]);
        let size = header >> 3;
        let (stored_bytes, max_bytes) = match (header >> 1) & 3 {
            0 => (size, u64::from(size)),
            1 => (1, u64::from(size)),
            2 => (size, MAX_BLOCK_BYTES),
            _ => return Err(DecodeError::Corrupt),
        };
        input.take(stored_bytes as usize)?;
        at_most = at_most.saturating_add(max_bytes);
        if header & 1 != 0 {
            return Ok(Blocks {
                at_most,
                ends_empty: size == 0,
            });
        }
    }
}
