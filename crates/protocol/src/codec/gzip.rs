//! A gzip decoder that behaves like `java.util.zip.GZIPInputStream`. It reads consecutive members
//! and verifies the checksum and size of each. Bytes after a member are ignored unless they are a
//! valid header.
//!
//! Every client library writes exactly one member, which libdeflate decodes in one call. zlib
//! streams any other payload and determines the error in a broken one.
//!
//! Unlike zlib, libdeflate tolerates the reserved symbols and unassigned codewords of RFC 1951,
//! section 3.2.6 and 3.2.7. A member that uses them and still has the right checksum is measured
//! like any other, and the broker rejects it.

use flate2::{Decompress, FlushDecompress, Status};
use libdeflater::{Crc, Decompressor};
use memchr::memmem;

use super::{
    Buffers, CHUNK_BYTES, DecodeAllowance, DecodeError, DecodeSink, Discard, Input, Interrupt,
    LimitedOutput, UpperBound,
};

/// The maximum compression ratio: a match of 258 bytes takes at least one bit for its length and
/// one for its distance.
const MAX_RATIO: u64 = 1032;

/// Damage precedes the point at which it is detected, so a scan also counts the last 512 bytes
/// before that point at the maximum ratio.
const DAMAGE_MARGIN_BYTES: u64 = 512 * MAX_RATIO;

/// The largest distance of a match (RFC 1951, section 2).
const WINDOW_BYTES: usize = 32 * 1024;

const MAGIC: [u8; 2] = [0x1f, 0x8b];
const DEFLATE: u8 = 8;
const FLAG_HEADER_CRC: u8 = 0x02;
const FLAG_EXTRA: u8 = 0x04;
const FLAG_NAME: u8 = 0x08;
const FLAG_COMMENT: u8 = 0x10;

/// The reusable state of both libraries, allocated on first use.
#[derive(Default)]
pub(super) struct Inflater {
    whole: Option<Decompressor>,
    stream: Option<Decompress>,
}

impl Inflater {
    pub(super) fn decode<O: DecodeSink>(
        &mut self,
        payload: &[u8],
        output: &mut Buffers,
        sink: &mut LimitedOutput<'_, O>,
    ) -> Result<(), Interrupt> {
        let input = &mut Input::new(payload);
        read_header(input)?;
        if let Some(bytes) = only_member_bytes(input.rest)
            && sink.can_take_whole(bytes)
        {
            let space = output.space(bytes)?;
            let library = self.whole.get_or_insert_default();
            if library.gzip_decompress(payload, space) == Ok(bytes) {
                sink.pieces(space, CHUNK_BYTES)?;
                return sink.seam();
            }
            sink.count(bytes);
        }
        let stream = self.stream.get_or_insert_with(|| Decompress::new(false));
        loop {
            stream.reset(false);
            let (crc, size) = inflate(stream, input, output.space(CHUNK_BYTES)?, sink)?;
            if (input.u32_le()?, input.u32_le()?) != (crc, size) {
                return Err(DecodeError::ChecksumMismatch.into());
            }
            // Whether Kafka continues with the next member depends on its JVM and on where this
            // member ends in an 8 KiB buffer. The sink stops if it has all its records, and
            // otherwise needs the next member.
            sink.seam()?;
            if read_header(input).is_err() {
                return Ok(());
            }
        }
    }
}

/// Returns the size that the payload's last four bytes declare. It is untrusted, because they need
/// not be a trailer.
pub(super) const fn declared_bytes(payload: &[u8]) -> u64 {
    match payload.last_chunk() {
        Some(size) => u32::from_le_bytes(*size) as u64,
        None => 0,
    }
}

/// Returns the most that these compressed bytes can decode to.
pub(super) const fn max_output_bytes(compressed: &[u8]) -> u64 {
    (compressed.len() as u64).saturating_mul(MAX_RATIO)
}

/// Returns the declared size if a first member of that size must end where the payload ends. `body`
/// is everything after the first header.
///
/// `libdeflater` does not report where a member ends, but it verifies the size in the member's
/// trailer. If those four bytes occur only at the end of the payload, nothing follows the member.
fn only_member_bytes(body: &[u8]) -> Option<usize> {
    let (before, size) = body.split_last_chunk::<4>()?;
    let bytes = u32::from_le_bytes(*size);
    let is_only = u64::from(bytes) <= max_output_bytes(before)
        && memmem::find(body, size) == Some(before.len());
    is_only.then_some(bytes as usize)
}

/// Streams one member's compressed blocks into `sink`, with a `stream` that was just reset. Returns
/// the checksum and size that its trailer must have.
fn inflate<O: DecodeSink>(
    stream: &mut Decompress,
    input: &mut Input<'_>,
    buffer: &mut [u8],
    sink: &mut LimitedOutput<'_, O>,
) -> Result<(u32, u32), Interrupt> {
    let mut crc = Crc::new();
    loop {
        let in_before = stream.total_in();
        let out_before = stream.total_out();
        let status = stream.decompress(input.rest, buffer, FlushDecompress::None);
        let consumed = stream.total_in().saturating_sub(in_before);
        let produced = stream.total_out().saturating_sub(out_before);
        input.take(consumed as usize)?;
        let Ok(status) = status else {
            sink.count(produced as usize);
            return Err(DecodeError::Corrupt.into());
        };
        let piece = buffer.get(..produced as usize).unwrap_or_default();
        crc.update(piece);
        sink.piece(piece)?;
        match status {
            Status::StreamEnd => return Ok((crc.sum(), stream.total_out() as u32)),
            _ if consumed == 0 && produced == 0 => return Err(DecodeError::Truncated.into()),
            Status::Ok | Status::BufError => {}
        }
    }
}

/// Bounds the decompressed size by inflating up to `max_bytes`, without verifying checksums or
/// distances. Input that cannot be read counts at the maximum ratio. Returns `None` if the output
/// or the declared size exceeds `max_bytes`.
pub(super) fn scan(payload: &[u8], max_bytes: u64) -> Option<UpperBound> {
    if declared_bytes(payload) > max_bytes {
        return None;
    }
    let input = &mut Input::new(payload);
    read_header(input).ok()?;
    let mut stream = Decompress::new(false);
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut discard = Discard;
    let allowance = DecodeAllowance::default();
    let sink = &mut LimitedOutput::new(&mut discard, max_bytes, &allowance);
    let mut is_first = true;
    loop {
        stream.reset(false);
        // With a full window, every distance is valid. An invalid one does not affect the size.
        stream.set_dictionary(&[0; WINDOW_BYTES]).ok()?;
        let inflated = inflate(&mut stream, input, &mut buffer, sink);
        let unread = input.rest;
        let is_complete = match inflated {
            Ok((_, size)) => input.u32_le().is_ok() && input.u32_le() == Ok(size),
            Err(Interrupt::Broken(_)) => false,
            Err(Interrupt::OverCap | Interrupt::Stopped | Interrupt::Short(_)) => return None,
        };
        if !is_complete {
            let unknown_bytes = max_output_bytes(unread).saturating_add(DAMAGE_MARGIN_BYTES);
            return Some(UpperBound {
                at_most: sink.produced_bytes.saturating_add(unknown_bytes),
                is_exact: false,
            });
        }
        if read_header(input).is_err() {
            return Some(UpperBound {
                at_most: sink.produced_bytes,
                // Kafka may or may not read further members.
                is_exact: is_first,
            });
        }
        is_first = false;
    }
}

/// Reads a member's header (RFC 1952, section 2.3). As in Java, reserved flags are ignored.
fn read_header(input: &mut Input<'_>) -> Result<(), DecodeError> {
    let start = input.rest;
    if input.array()? != MAGIC {
        return Err(DecodeError::Corrupt);
    }
    if input.byte()? != DEFLATE {
        return Err(DecodeError::Unsupported);
    }
    let flags = input.byte()?;
    // The modification time, extra flags and operating system.
    input.take(6)?;
    if flags & FLAG_EXTRA != 0 {
        let length = u16::from_le_bytes(input.array()?);
        input.take(usize::from(length))?;
    }
    if flags & FLAG_NAME != 0 {
        skip_text(input)?;
    }
    if flags & FLAG_COMMENT != 0 {
        skip_text(input)?;
    }
    if flags & FLAG_HEADER_CRC != 0 {
        let read = start.len().saturating_sub(input.rest.len());
        let mut crc = Crc::new();
        crc.update(start.get(..read).unwrap_or_default());
        if u16::from_le_bytes(input.array()?) != crc.sum() as u16 {
            return Err(DecodeError::ChecksumMismatch);
        }
    }
    Ok(())
}

/// Skips a zero-terminated string.
fn skip_text(input: &mut Input<'_>) -> Result<(), DecodeError> {
    let end = input
        .rest
        .iter()
        .position(|byte| *byte == 0)
        .ok_or(DecodeError::Truncated)?;
    input.take(end.saturating_add(1))?;
    Ok(())
}
