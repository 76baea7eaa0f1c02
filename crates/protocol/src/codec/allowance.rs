//! Limits the memory and the work of a series of decodes, so that the caller can repeat them with
//! more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The resources that a series of decodes may use. The default is unlimited.
#[derive(Debug, Clone)]
pub struct DecodeAllowance {
    pub(super) memory_bytes: usize,
    pub(super) output_bytes: u64,
    cancelled: Option<Arc<AtomicBool>>,
}

/// The reason why decodes were given up. Their results, and those of all later decodes under the
/// same allowance, are meaningless.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// A decode needs this much memory.
    Memory(usize),
    /// The decodes produce more output than allowed.
    Output,
    /// The result is no longer wanted.
    Cancelled,
}

impl Default for DecodeAllowance {
    fn default() -> Self {
        Self::new(usize::MAX, u64::MAX)
    }
}

impl DecodeAllowance {
    /// Allows this much memory for buffers and windows at any time, and this much output in total.
    pub const fn new(memory_bytes: usize, output_bytes: u64) -> Self {
        Self {
            memory_bytes,
            output_bytes,
            cancelled: None,
        }
    }

    /// Stops decoding soon after `cancelled` is set.
    #[must_use]
    pub fn until(self, cancelled: Arc<AtomicBool>) -> Self {
        Self {
            cancelled: Some(cancelled),
            ..self
        }
    }

    /// Fails unless a decode may reach `output_bytes` of output.
    pub(super) fn check(&self, output_bytes: u64) -> Result<(), Shortage> {
        if output_bytes > self.output_bytes {
            return Err(Shortage::Output);
        }
        match &self.cancelled {
            Some(cancelled) if cancelled.load(Ordering::Relaxed) => Err(Shortage::Cancelled),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{DecodeOutcome, Decoders, Discard, Encoder, Encoding};
    use crate::vocabulary::Codec;

    const MIB: usize = 1 << 20;

    fn zstd_with_window(window_log: u32, plain_bytes: usize) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        std::io::Write::write_all(&mut encoder, &vec![7; plain_bytes]).unwrap();
        encoder.finish().unwrap()
    }

    fn encoded(encoding: Encoding, plain_bytes: usize) -> Vec<u8> {
        let mut encoder = Encoder::new(encoding).unwrap();
        encoder.write(&vec![7; plain_bytes]).unwrap();
        encoder.finish().unwrap()
    }

    fn lz4_with_largest_blocks(plain_bytes: usize) -> Vec<u8> {
        use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
        let info = FrameInfo::new().block_size(BlockSize::Max4MB);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        std::io::Write::write_all(&mut encoder, &vec![7; plain_bytes]).unwrap();
        encoder.finish().unwrap()
    }

    fn decode(codec: Codec, payload: &[u8], allowance: DecodeAllowance) -> Option<Shortage> {
        let mut decoders = Decoders::new();
        let memory_bytes = allowance.memory_bytes;
        decoders.allow(allowance);
        let end = decoders
            .decoder(codec, u64::MAX)
            .decode(payload, &mut Discard);
        assert!(decoders.buffers.used_bytes() <= memory_bytes);
        assert_eq!(
            end == Ok(DecodeOutcome::Complete),
            decoders.shortage().is_none()
        );
        decoders.shortage()
    }

    #[test]
    fn a_decode_succeeds_with_the_memory_that_it_asked_for() {
        for (codec, payload, at_most) in [
            (Codec::Zstd, zstd_with_window(23, 30 * MIB), 9 * MIB),
            (Codec::Zstd, zstd_with_window(27, 6 * MIB), 7 * MIB),
            (Codec::Lz4, lz4_with_largest_blocks(9 * MIB), 4 * MIB),
        ] {
            let within = |bytes| decode(codec, &payload, DecodeAllowance::new(bytes, u64::MAX));
            let Some(Shortage::Memory(needed)) = within(3 * MIB) else {
                panic!("{codec:?} should need more than 3 MiB");
            };
            assert!(needed <= at_most, "{codec:?}: {needed}");
            assert_eq!(within(needed), None, "{codec:?}");
        }
    }

    #[test]
    fn only_the_used_part_of_a_window_counts_against_the_allowance() {
        for (codec, payload) in [
            (Codec::Zstd, zstd_with_window(27, MIB)),
            (Codec::Lz4, lz4_with_largest_blocks(MIB)),
            (Codec::Gzip, encoded(Encoding::Gzip, 7 * MIB)),
            (Codec::Snappy, encoded(Encoding::SnappyRaw, 7 * MIB)),
        ] {
            let allowance = DecodeAllowance::new(3 * MIB, u64::MAX);
            assert_eq!(decode(codec, &payload, allowance), None, "{codec:?}");
        }
    }

    #[test]
    fn output_is_limited_even_if_the_payload_understates_it() {
        let member = encoded(Encoding::Gzip, MIB);
        let within = |bytes| {
            let allowance = DecodeAllowance::new(usize::MAX, bytes as u64);
            decode(Codec::Gzip, &member.repeat(3), allowance)
        };
        assert_eq!(within(3 * MIB), None);
        assert_eq!(within(3 * MIB - 1), Some(Shortage::Output));
    }

    #[test]
    fn a_cancelled_decode_stops() {
        let cancelled = DecodeAllowance::default().until(Arc::new(AtomicBool::new(true)));
        let shortage = decode(Codec::Zstd, &zstd_with_window(17, MIB), cancelled);
        assert_eq!(shortage, Some(Shortage::Cancelled));
    }
}
