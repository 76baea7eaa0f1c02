//! Bit-level input for the deflate scanner.

use crate::codec::DecodeError;

/// A bit reader that starts with the lowest bit of each byte.
#[derive(Clone, Copy)]
pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    /// The index of the first byte that is not in `buffer`.
    pub(super) at: usize,
    /// The buffered bits. Bits above `count` are either zero or the correct bits of the bytes from `at` on.
    pub(super) buffer: u64,
    count: u32,
}

impl<'a> BitReader<'a> {
    #[inline]
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            at: 0,
            buffer: 0,
            count: 0,
        }
    }

    /// Buffers at least 56 bits, or all remaining input.
    #[inline(always)]
    pub(super) fn refill(&mut self) {
        let ahead = self.bytes.get(self.at..).and_then(<[u8]>::first_chunk);
        if let Some(chunk) = ahead {
            self.buffer |= u64::from_le_bytes(*chunk).wrapping_shl(self.count);
            self.at = self
                .at
                .wrapping_add((63u32.wrapping_sub(self.count) / 8) as usize);
            self.count |= 56;
            return;
        }
        while self.count < 56 {
            let Some(byte) = self.bytes.get(self.at) else {
                return;
            };
            self.buffer |= u64::from(*byte).wrapping_shl(self.count);
            self.at = self.at.wrapping_add(1);
            self.count = self.count.wrapping_add(8);
        }
    }

    /// Consumes `n` buffered bits, at most 32.
    #[inline(always)]
    pub(super) fn take(&mut self, n: u32) -> Result<u64, DecodeError> {
        let Some(left) = self.count.checked_sub(n) else {
            return Err(DecodeError::Truncated);
        };
        let taken = self.buffer & 1u64.wrapping_shl(n).wrapping_sub(1);
        self.buffer = self.buffer.wrapping_shr(n);
        self.count = left;
        Ok(taken)
    }

    #[inline]
    pub(super) fn read(&mut self, n: u32) -> Result<u64, DecodeError> {
        self.refill();
        self.take(n)
    }

    /// Discards the rest of the current byte and returns whole buffered bytes to the input.
    #[inline]
    pub(super) fn align(&mut self) {
        self.at = self.at.saturating_sub((self.count / 8) as usize);
        (self.buffer, self.count) = (0, 0);
    }

    /// Skips `n` bytes. Call [`Self::align`] first.
    #[inline]
    pub(super) fn skip_bytes(&mut self, n: usize) -> Result<(), DecodeError> {
        let at = self.at.saturating_add(n);
        if at > self.bytes.len() {
            return Err(DecodeError::Truncated);
        }
        self.at = at;
        Ok(())
    }

    /// Returns the number of unconsumed bytes, including a partly consumed one.
    #[inline]
    pub(super) fn rest_bytes(&self) -> usize {
        let ahead = self.count.div_ceil(8) as usize;
        self.bytes
            .len()
            .saturating_sub(self.at)
            .saturating_add(ahead)
    }
}
