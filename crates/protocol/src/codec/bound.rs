//! Upper bounds and estimates of a payload's decompressed size.
//!
//! A bound is a proof only if Kafka's reader enforces it:
//!
//! * Snappy and zstd declare sizes that their decoders verify, so a payload that decodes at all has
//!   exactly that size. `zstd.rs` describes an exception.
//! * An lz4 or zstd block cannot exceed the maximum that its headers allow.
//! * Deflate cannot exceed its maximum compression ratio.
//!
//! The gzip size field is not a bound, although Kafka verifies it. Kafka ignores bytes after a
//! member, so the last four bytes of a payload need not belong to one, and only inflating
//! everything before them can tell. The lz4 content size is not a bound either, because Kafka never
//! verifies it.

use super::{DecodeError, Input, gzip, lz4, snappy, zstd};
use crate::vocabulary::Codec;

/// The compression ratio that is assumed for the last block of an lz4 frame. JSON reaches 3 to 6.
const EXPECTED_LZ4_RATIO: u64 = 8;

/// An upper bound on the decompressed size. It holds for any payload that decodes successfully.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpperBound {
    /// The maximum size in bytes.
    pub at_most: u64,
    /// Whether the size is exactly `at_most`, provided that the payload decodes.
    pub is_exact: bool,
}

/// Returns the bound that follows from the payload's headers alone, or `None` if they are invalid
/// and a decode is needed.
pub fn upper_bound(codec: Codec, payload: &[u8]) -> Option<UpperBound> {
    match codec {
        Codec::None => Some(UpperBound {
            at_most: payload.len() as u64,
            is_exact: true,
        }),
        Codec::Gzip => Some(UpperBound {
            at_most: gzip::max_output_bytes(payload),
            is_exact: false,
        }),
        Codec::Snappy => snappy::declared(payload).ok(),
        Codec::Lz4 => lz4_bound(payload, |block, max_bytes| {
            Ok((block.len() as u64)
                .saturating_mul(lz4::MAX_RATIO)
                .min(max_bytes))
        }),
        Codec::Zstd => zstd_bound(payload).ok(),
    }
}

/// Estimates the decompressed size from the payload's headers, to decide where to decode it.
/// Returns `u64::MAX` if they are invalid.
///
/// The real size can exceed the estimate in two cases: by up to 4 MiB in the last block of an lz4
/// frame, and by any amount if a gzip payload is not exactly one valid member.
pub fn expected_bytes(codec: Codec, payload: &[u8]) -> u64 {
    let expected = match codec {
        // Empty deflate blocks take time without producing output, so the input counts too.
        Codec::Gzip => Some(gzip::declared_bytes(payload).max(payload.len() as u64)),
        Codec::Lz4 => expected_lz4_bytes(payload).ok(),
        Codec::None | Codec::Snappy | Codec::Zstd => {
            upper_bound(codec, payload).map(|bound| bound.at_most)
        }
    };
    expected.unwrap_or(u64::MAX)
}

/// Counts every block but the last at its maximum. Go clients declare blocks of 4 MiB even for the
/// smallest batch.
fn expected_lz4_bytes(payload: &[u8]) -> Result<u64, DecodeError> {
    let input = &mut Input::new(payload);
    let frame = lz4::FrameHeader::read(input, false)?;
    let mut expected = 0;
    let mut at_most = 0u64;
    while let Some(block) = frame.next_block(input)? {
        let at_ratio = |ratio: u64| {
            let ratio = if block.is_stored { 1 } else { ratio };
            let bytes = (block.bytes.len() as u64).saturating_mul(ratio);
            at_most.saturating_add(bytes.min(frame.max_block_bytes as u64))
        };
        expected = at_ratio(EXPECTED_LZ4_RATIO);
        at_most = at_ratio(lz4::MAX_RATIO);
    }
    Ok(expected)
}

/// Returns a tighter bound by adding up lz4 tokens or by inflating gzip. Neither verifies a
/// checksum, so a payload that cannot be decoded may still have a bound.
///
/// Returns `None` if the codec has no scan, the scan fails or the size exceeds `ceiling`. The cost
/// grows with the payload: see [`scan_cost_bytes`].
pub fn scanned_bound(codec: Codec, payload: &[u8], ceiling: u64) -> Option<UpperBound> {
    let (bound, _) = scan(codec, payload, ceiling, u64::MAX);
    bound
}

/// Like [`scanned_bound`], at a cost of at most `budget_bytes`. Also returns an upper bound on the
/// cost.
pub(crate) fn scan(
    codec: Codec,
    payload: &[u8],
    ceiling: u64,
    budget_bytes: u64,
) -> (Option<UpperBound>, u64) {
    let cost = scan_cost_bytes(codec, payload);
    match codec {
        Codec::Gzip => {
            let max_bytes = ceiling.min(budget_bytes);
            let bound = gzip::scan(payload, max_bytes).filter(|bound| bound.at_most <= ceiling);
            (bound, max_bytes.min(gzip::max_output_bytes(payload)))
        }
        Codec::Lz4 if cost <= budget_bytes => (scanned_lz4_bound(payload, ceiling), cost),
        Codec::Lz4 | Codec::None | Codec::Snappy | Codec::Zstd => (None, 0),
    }
}

/// Returns the cost of a scan, as the output size of a gzip decode that takes equally long; 0 if
/// the codec has no scan.
pub(crate) const fn scan_cost_bytes(codec: Codec, payload: &[u8]) -> u64 {
    match codec {
        Codec::Gzip => gzip::declared_bytes(payload),
        // A scan takes 0.7 ns per input byte, and a gzip decode about as long per output byte.
        Codec::Lz4 => payload.len() as u64,
        Codec::None | Codec::Snappy | Codec::Zstd => 0,
    }
}

fn scanned_lz4_bound(payload: &[u8], ceiling: u64) -> Option<UpperBound> {
    let mut left = ceiling;
    let bound = lz4_bound(payload, |block, max_bytes| {
        let bytes = lz4::scan_block(block, left)?.min(max_bytes);
        left = left.saturating_sub(bytes);
        Ok(bytes)
    })?;
    (bound.at_most <= ceiling).then_some(UpperBound {
        is_exact: true,
        ..bound
    })
}

fn lz4_bound(
    payload: &[u8],
    mut compressed: impl FnMut(&[u8], u64) -> Result<u64, DecodeError>,
) -> Option<UpperBound> {
    let input = &mut Input::new(payload);
    let frame = lz4::FrameHeader::read(input, true).ok()?;
    let mut bound = UpperBound {
        at_most: 0,
        is_exact: true,
    };
    while let Some(block) = frame.next_block(input).ok()? {
        let max_bytes = if block.is_stored {
            block.bytes.len() as u64
        } else {
            bound.is_exact = false;
            compressed(block.bytes, frame.max_block_bytes as u64).ok()?
        };
        bound.at_most = bound.at_most.saturating_add(max_bytes);
    }
    Some(bound)
}

fn zstd_bound(payload: &[u8]) -> Result<UpperBound, DecodeError> {
    let input = &mut Input::new(payload);
    let mut bound = UpperBound {
        at_most: 0,
        is_exact: true,
    };
    while !input.rest.is_empty() {
        let frame = zstd::read_frame(input)?;
        bound.is_exact &= frame.content_bytes.is_some();
        bound.at_most = bound
            .at_most
            .saturating_add(frame.content_bytes.unwrap_or(frame.blocks_at_most));
    }
    Ok(bound)
}
