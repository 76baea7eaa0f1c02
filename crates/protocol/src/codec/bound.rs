//! Upper bounds on a payload's decompressed size, computed without decompressing it.
//!
//! A bound is a proof only if Kafka's reader enforces it:
//!
//! * Snappy and zstd declare sizes that their decoders verify, so a payload that decodes at all has exactly that size.
//!   `zstd.rs` describes an exception.
//! * An lz4 or zstd block cannot exceed the maximum that its headers allow.
//! * Deflate cannot exceed its maximum compression ratio.
//!
//! The gzip size field is not a bound, although Kafka verifies it. Kafka ignores bytes after a member, so the last four
//! bytes of a payload need not belong to one, and only a scan of all preceding symbols can tell. The lz4 content size
//! is not a bound either, because Kafka never verifies it.

use super::{DecodeError, Input, deflate, gzip, lz4, snappy, zstd};
use crate::vocabulary::Codec;

/// An upper bound on the decompressed size. It holds for any payload that decodes successfully.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpperBound {
    /// The maximum size in bytes.
    pub at_most: u64,
    /// Whether the size is exactly `at_most`, provided that the payload decodes.
    pub is_exact: bool,
}

/// Returns the bound that follows from the payload's headers alone, or `None` if they are invalid and a decode is
/// needed.
pub fn upper_bound(codec: Codec, payload: &[u8]) -> Option<UpperBound> {
    match codec {
        Codec::None => Some(UpperBound {
            at_most: payload.len() as u64,
            is_exact: true,
        }),
        Codec::Gzip => Some(UpperBound {
            at_most: (payload.len() as u64).saturating_mul(deflate::MAX_RATIO),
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

/// Returns a tighter bound by scanning lz4 tokens or gzip symbols, at a fraction of the cost of a decode.
///
/// Returns `None` if the codec has no scan, the scan fails or the size exceeds `ceiling`. The cost grows with the
/// payload: see [`scan_cost_bytes`].
pub fn scanned_bound(codec: Codec, payload: &[u8], ceiling: u64) -> Option<UpperBound> {
    match codec {
        Codec::Gzip => gzip::scan(payload, ceiling).ok().flatten(),
        Codec::Lz4 => scanned_lz4_bound(payload, ceiling),
        Codec::None | Codec::Snappy | Codec::Zstd => None,
    }
}

/// Returns the cost of a scan, as the output size of a gzip decode that takes equally long; 0 if the codec has no scan.
pub const fn scan_cost_bytes(codec: Codec, payload: &[u8]) -> u64 {
    match codec {
        // A scan takes 4.4 ns per input byte, and a decode 2.5 ns per output byte.
        Codec::Gzip => (payload.len() as u64).saturating_mul(2),
        Codec::Lz4 => payload.len() as u64 / 8,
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
