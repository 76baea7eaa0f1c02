//! Canonical Huffman codes for deflate, whose table entries hold output lengths instead of symbols.

use super::bits::BitReader;
use crate::codec::DecodeError;

/// The maximum length of a Huffman code.
const MAX_CODE_BITS: usize = 15;

/// A packed decoding table entry. The lowest byte is the number of code bits plus extra bits. The next byte holds the
/// number of extra bits and the flags. The upper half is the base output length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry(u32);

impl Entry {
    /// The entry for a code that is not in the table, because it is too long or unassigned.
    const LONG: Self = Self(Self::SPECIAL);
    const SPECIAL: u32 = 1 << 14;
    const END: u32 = 1 << 13;
    const MATCH: u32 = 1 << 12;

    const fn new(output_bytes: u32, extra_bits: u32, flags: u32) -> Self {
        Self(output_bytes.wrapping_shl(16) | flags | extra_bits.wrapping_shl(8) | extra_bits)
    }

    #[inline]
    const fn with_code_bits(self, bits: u32) -> Self {
        Self(self.0.wrapping_add(bits))
    }

    /// Returns the number of code bits plus extra bits.
    #[inline]
    pub(super) const fn bits(self) -> u32 {
        self.0 & 0xff
    }

    #[inline]
    const fn extra_bits(self) -> u32 {
        self.0.wrapping_shr(8) & 0xf
    }

    #[inline]
    pub(super) const fn code_bits(self) -> u32 {
        self.bits().wrapping_sub(self.extra_bits())
    }

    #[inline]
    pub(super) const fn extra_mask(self) -> u64 {
        1u64.wrapping_shl(self.extra_bits()).wrapping_sub(1)
    }

    #[inline]
    pub(super) const fn output_bytes(self) -> u64 {
        self.0.wrapping_shr(16) as u64
    }

    #[inline]
    pub(super) const fn is_special(self) -> bool {
        self.0 & Self::SPECIAL != 0
    }

    #[inline]
    pub(super) const fn is_end(self) -> bool {
        self.0 & Self::END != 0
    }

    /// Returns 1 for a match and 0 otherwise.
    #[inline]
    pub(super) const fn is_match(self) -> u32 {
        self.0.wrapping_shr(12) & 1
    }

    /// Returns the entry if `wanted` is 1, and an empty entry if it is 0.
    #[inline]
    pub(super) const fn only_if(self, wanted: u32) -> Self {
        Self(self.0 & 0u32.wrapping_sub(wanted))
    }
}

/// Returns the entry for a literal/length symbol, or `None` if the symbol is invalid.
pub(super) fn literal_entry(symbol: usize) -> Option<Entry> {
    let symbol = symbol as u32;
    Some(match symbol {
        0..=255 => Entry::new(1, 0, 0),
        256 => Entry::new(0, 0, Entry::END | Entry::SPECIAL),
        257..=264 => Entry::new(symbol.saturating_sub(254), 0, Entry::MATCH),
        265..=284 => {
            let step = symbol.saturating_sub(261);
            let extra_bits = step / 4;
            let base = (4 | (step & 3)).wrapping_shl(extra_bits);
            Entry::new(base.saturating_add(3), extra_bits, Entry::MATCH)
        }
        285 => Entry::new(258, 0, Entry::MATCH),
        _ => return None,
    })
}

pub(super) fn distance_entry(symbol: usize) -> Option<Entry> {
    let extra_bits = (symbol as u32 / 2).saturating_sub(1);
    (symbol < 30).then_some(Entry::new(0, extra_bits, 0))
}

pub(super) fn length_entry(symbol: usize) -> Option<Entry> {
    Some(Entry::new(symbol as u32, 0, 0))
}

/// A canonical Huffman code.
pub(super) struct HuffmanCode<const TABLE: usize, const SYMBOLS: usize> {
    /// The lookup table, indexed by the next input bits.
    table: [Entry; TABLE],
    /// The number of codes of each length.
    counts: [u16; MAX_CODE_BITS + 1],
    /// The symbols in the order of their codes.
    symbols: [u16; SYMBOLS],
    /// The mapping from a symbol to its entry.
    entry: fn(usize) -> Option<Entry>,
    pub(super) is_incomplete: bool,
}

impl<const TABLE: usize, const SYMBOLS: usize> HuffmanCode<TABLE, SYMBOLS> {
    pub(super) const fn new() -> Self {
        Self {
            table: [Entry::LONG; TABLE],
            counts: [0; MAX_CODE_BITS + 1],
            symbols: [0; SYMBOLS],
            entry: length_entry,
            is_incomplete: false,
        }
    }

    /// Builds the code from each symbol's code length. Like zlib, this rejects over-subscribed codes, and accepts an
    /// incomplete code only if it is empty or has a single one-bit code.
    pub(super) fn build(
        &mut self,
        lengths: &[u8],
        table_bits: u32,
        entry: fn(usize) -> Option<Entry>,
    ) -> Result<(), DecodeError> {
        self.entry = entry;
        self.counts = [0; MAX_CODE_BITS + 1];
        for length in lengths {
            if let Some(count) = self.counts.get_mut(usize::from(*length)) {
                *count = count.saturating_add(1);
            }
        }
        self.counts[0] = 0;
        let mut free = 1i32;
        let mut longest = 0;
        // The first symbol index and the first code of each length.
        let mut starts = [0u16; MAX_CODE_BITS + 2];
        let mut codes = [0u32; MAX_CODE_BITS + 2];
        for (length, count) in self.counts.iter().enumerate().skip(1) {
            free = free.wrapping_mul(2).wrapping_sub(i32::from(*count));
            if free < 0 {
                return Err(DecodeError::Corrupt);
            }
            if *count > 0 {
                longest = length;
            }
            let next = length.saturating_add(1);
            let index = starts.get(length).copied().unwrap_or(0);
            set(&mut starts, next, index.saturating_add(*count));
            let code = codes.get(length).copied().unwrap_or(0);
            set(
                &mut codes,
                next,
                code.wrapping_add(u32::from(*count)).wrapping_mul(2),
            );
        }
        self.is_incomplete = free > 0;
        if self.is_incomplete && longest > 1 {
            return Err(DecodeError::Corrupt);
        }
        for (symbol, length) in lengths.iter().enumerate() {
            if let (1.., Some(index)) = (*length, starts.get_mut(usize::from(*length))) {
                set(&mut self.symbols, usize::from(*index), symbol as u16);
                *index = index.saturating_add(1);
            }
        }
        self.fill_table(&codes, table_bits);
        Ok(())
    }

    /// Fills the table one length at a time: duplicates the entries of shorter codes, then sets the codes of this
    /// length.
    fn fill_table(&mut self, first_codes: &[u32; MAX_CODE_BITS + 2], table_bits: u32) {
        let mut symbols = self.symbols.iter();
        set(&mut self.table, 0, Entry::LONG);
        let lengths = self.counts.iter().zip(first_codes).zip(0u32..);
        for ((count, first), bits) in lengths.skip(1).take(table_bits as usize) {
            let half = 1usize.wrapping_shl(bits.wrapping_sub(1));
            if let Some((done, double)) = self.table.split_at_mut_checked(half) {
                double
                    .iter_mut()
                    .zip(done)
                    .for_each(|(to, from)| *to = *from);
            }
            for (symbol, code) in symbols.by_ref().take(usize::from(*count)).zip(*first..) {
                // Huffman codes are packed starting with their highest bit, unlike all other fields.
                let index = code.reverse_bits().wrapping_shr(32u32.wrapping_sub(bits));
                let entry = (self.entry)(usize::from(*symbol));
                let entry = entry.map_or(Entry::LONG, |entry| entry.with_code_bits(bits));
                set(&mut self.table, index as usize, entry);
            }
        }
    }

    /// Looks up the next code without consuming it.
    #[inline(always)]
    pub(super) fn peek(&self, bits: &BitReader<'_>) -> Entry {
        let index = (bits.buffer as usize) & TABLE.wrapping_sub(1);
        self.table.get(index).copied().unwrap_or(Entry::LONG)
    }

    /// Decodes the next code bit by bit, without consuming it.
    #[cold]
    pub(super) fn decode_long(&self, bits: &BitReader<'_>) -> Result<Entry, DecodeError> {
        let (mut code, mut first, mut index) = (0u32, 0u32, 0u32);
        for (count, length) in self.counts.iter().zip(0u32..).skip(1) {
            code |= bits.buffer.wrapping_shr(length.wrapping_sub(1)) as u32 & 1;
            let count = u32::from(*count);
            let above = code.wrapping_sub(first);
            if above < count {
                let slot = index.saturating_add(above) as usize;
                let symbol = self.symbols.get(slot).copied().unwrap_or(u16::MAX);
                let entry = (self.entry)(usize::from(symbol));
                return match entry {
                    Some(entry) => Ok(entry.with_code_bits(length)),
                    None => Err(DecodeError::Corrupt),
                };
            }
            index = index.saturating_add(count);
            first = first.saturating_add(count).wrapping_mul(2);
            code = code.wrapping_mul(2);
        }
        Err(DecodeError::Corrupt)
    }
}

/// Sets `slots[at]` if it exists.
pub(super) fn set<T>(slots: &mut [T], at: usize, value: T) {
    if let Some(slot) = slots.get_mut(at) {
        *slot = value;
    }
}
