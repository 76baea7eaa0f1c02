//! Computes the decompressed size of a deflate stream (RFC 1951) by adding up the lengths of its symbols.
//!
//! A scan needs no window, output or checksum, and costs about half as much as a decode (benches/README.md).
//!
//! Invariant: a stream that decodes at all decodes to exactly the size computed here. The scan does not prove that a
//! stream decodes, because it checks neither distances nor checksums. It does reject the Huffman codes that zlib
//! rejects.

use super::DecodeError;

/// The maximum compression ratio: a match of 258 bytes takes at least one bit for its length and one for its distance.
pub(super) const MOST_PER_BYTE: u64 = 1032;

/// The maximum length of a Huffman code.
const MOST_BITS: usize = 15;
/// Codes of up to this many bits take one table lookup. Longer codes are rare and are decoded bit by bit.
const LITERAL_BITS: u32 = 11;
const DISTANCE_BITS: u32 = 9;
const LITERALS: usize = 288;
const DISTANCES: usize = 32;
const END_OF_BLOCK: usize = 256;
/// The number of input bytes between checks for an early result.
const STRIDE_BYTES: usize = 512;
/// The order in which a dynamic block lists the lengths of its code length code.
const LENGTHS_ORDER: [u8; 19] = [
    16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15,
];

/// The result of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scanned {
    /// The stream ends within the input. It decodes to `decoded_bytes` and occupies `input_bytes`.
    Whole { holds: u64, takes: usize },
    /// The whole input decodes to at most this size, whatever its unread part contains.
    Enough { at_most: u64 },
    /// The decoded size exceeds the ceiling.
    Over,
}

/// Scans the stream at the start of `input`. Stops when the stream ends, or as soon as it is certain whether all of
/// `input` decodes to more than `ceiling`.
pub(super) fn scan(input: &[u8], ceiling: u64) -> Result<Scanned, DecodeError> {
    let mut scan = Scan {
        bits: Bits {
            bytes: input,
            at: 0,
            hold: 0,
            count: 0,
        },
        ceiling,
        holds: 0,
        literals: Code::new(),
        distances: Code::new(),
    };
    loop {
        let is_last = scan.bits.read(1)? == 1;
        let early = match scan.bits.read(2)? {
            0 => scan.stored_block()?,
            1 => {
                scan.fixed_codes()?;
                scan.symbols()?
            }
            2 => {
                scan.dynamic_codes()?;
                scan.symbols()?
            }
            _ => return Err(DecodeError::Corrupt),
        };
        if let Some(early) = early {
            return Ok(early);
        }
        if is_last {
            if scan.holds > ceiling {
                return Ok(Scanned::Over);
            }
            scan.bits.align();
            return Ok(Scanned::Whole {
                holds: scan.holds,
                takes: scan.bits.at,
            });
        }
    }
}

struct Scan<'a> {
    bits: Bits<'a>,
    ceiling: u64,
    holds: u64,
    literals: Code<{ 1 << LITERAL_BITS }, LITERALS>,
    distances: Code<{ 1 << DISTANCE_BITS }, DISTANCES>,
}

impl Scan<'_> {
    fn stored_block(&mut self) -> Result<Option<Scanned>, DecodeError> {
        self.bits.align();
        let length = self.bits.read(16)?;
        if self.bits.read(16)? != length ^ 0xffff {
            return Err(DecodeError::Corrupt);
        }
        self.bits.align();
        self.bits.skip_bytes(length as usize)?;
        self.holds = self.holds.saturating_add(length);
        Ok(self.is_decided())
    }

    fn is_decided(&self) -> Option<Scanned> {
        let rest = (self.bits.rest_bytes() as u64).saturating_mul(MOST_PER_BYTE);
        let at_most = self.holds.saturating_add(rest);
        if at_most <= self.ceiling {
            Some(Scanned::Enough { at_most })
        } else if self.holds > self.ceiling {
            Some(Scanned::Over)
        } else {
            None
        }
    }

    fn fixed_codes(&mut self) -> Result<(), DecodeError> {
        let mut lengths = [8u8; LITERALS];
        for (symbol, length) in lengths.iter_mut().enumerate() {
            *length = match symbol {
                144..=255 => 9,
                256..=279 => 7,
                _ => 8,
            };
        }
        self.literals.build(&lengths, LITERAL_BITS, literal_entry)?;
        self.distances
            .build(&[5; DISTANCES], DISTANCE_BITS, distance_entry)
    }

    fn dynamic_codes(&mut self) -> Result<(), DecodeError> {
        let literals = (self.bits.read(5)? as usize).saturating_add(257);
        let distances = (self.bits.read(5)? as usize).saturating_add(1);
        let order = (self.bits.read(4)? as usize).saturating_add(4);
        if literals > 286 || distances > 30 {
            return Err(DecodeError::Corrupt);
        }
        let mut lengths = [0u8; 19];
        for place in LENGTHS_ORDER.iter().take(order) {
            let length = self.bits.read(3)? as u8;
            set(&mut lengths, usize::from(*place), length);
        }
        // The distance table temporarily holds the code length code.
        self.distances
            .build(&lengths, DISTANCE_BITS, length_entry)?;
        if self.distances.is_incomplete {
            return Err(DecodeError::Corrupt);
        }
        let mut lengths = [0u8; LITERALS + DISTANCES];
        let wanted = literals.saturating_add(distances);
        let (mut at, mut last) = (0usize, None);
        while at < wanted {
            self.bits.refill();
            let mut entry = self.distances.peek(&self.bits);
            if entry.is_special() {
                entry = self.distances.long(&self.bits)?;
            }
            self.bits.take(entry.bits())?;
            let (length, times) = match entry.adds() {
                16 => (
                    last.ok_or(DecodeError::Corrupt)?,
                    self.bits.read(2)?.saturating_add(3),
                ),
                17 => (0, self.bits.read(3)?.saturating_add(3)),
                18 => (0, self.bits.read(7)?.saturating_add(11)),
                length => (length as u8, 1),
            };
            let end = at.saturating_add(times as usize);
            if end > wanted {
                return Err(DecodeError::Corrupt);
            }
            lengths.get_mut(at..end).unwrap_or_default().fill(length);
            (at, last) = (end, Some(length));
        }
        let (of_literals, rest) = lengths.split_at_checked(literals).unwrap_or_default();
        let of_distances = rest.get(..distances).unwrap_or_default();
        if of_literals.get(END_OF_BLOCK) == Some(&0) {
            return Err(DecodeError::Corrupt);
        }
        self.literals
            .build(of_literals, LITERAL_BITS, literal_entry)?;
        self.distances
            .build(of_distances, DISTANCE_BITS, distance_entry)
    }

    /// Scans a block's symbols to its end. Returns `Some` if the result is certain before then.
    fn symbols(&mut self) -> Result<Option<Scanned>, DecodeError> {
        loop {
            let decided = self.is_decided();
            if decided.is_some() {
                return Ok(decided);
            }
            let pause_at = self.bits.at.saturating_add(STRIDE_BYTES);
            if self.symbols_until(pause_at)? {
                return Ok(None);
            }
        }
    }

    /// Scans the symbols that start before `pause_at`. Returns true at the end of the block.
    fn symbols_until(&mut self, pause_at: usize) -> Result<bool, DecodeError> {
        // Local copies stay in registers.
        let mut bits = self.bits;
        let mut holds = self.holds;
        let is_end = loop {
            if bits.at >= pause_at {
                break false;
            }
            // One refill covers a length (15 + 5 bits) and a distance (15 + 13 bits). Once the last bytes are buffered,
            // `at` stops advancing, and the loop ends with the block or with the input.
            bits.refill();
            let mut entry = self.literals.peek(&bits);
            if entry.is_special() {
                entry = self.literals.long(&bits)?;
                if entry.is_end() {
                    holds = holds.saturating_add(entry.adds());
                    bits.take(entry.bits())?;
                    break true;
                }
            }
            // This is branchless because literals and matches alternate unpredictably. A literal has no extra bits and
            // an empty distance entry.
            let extra = bits.hold.wrapping_shr(entry.code_bits()) & entry.extra_mask();
            holds = holds.wrapping_add(entry.adds()).wrapping_add(extra);
            bits.take(entry.bits())?;
            let mut distance = self.distances.peek(&bits).only_if(entry.is_match());
            if distance.is_special() {
                distance = self.distances.long(&bits)?;
            }
            bits.take(distance.bits())?;
        };
        (self.bits, self.holds) = (bits, holds);
        Ok(is_end)
    }
}

/// A packed decoding table entry. The lowest byte is the number of code bits plus extra bits. The next byte holds the
/// number of extra bits and the flags. The upper half is the base output length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry(u32);

impl Entry {
    /// The entry for a code that is not in the table, because it is too long or unassigned.
    const LONG: Self = Self(Self::SPECIAL);
    const SPECIAL: u32 = 1 << 14;
    const END: u32 = 1 << 13;
    const MATCH: u32 = 1 << 12;

    const fn new(adds: u32, extra_bits: u32, flags: u32) -> Self {
        Self(adds.wrapping_shl(16) | flags | extra_bits.wrapping_shl(8) | extra_bits)
    }

    const fn with_code_bits(self, bits: u32) -> Self {
        Self(self.0.wrapping_add(bits))
    }

    /// Returns the number of code bits plus extra bits.
    const fn bits(self) -> u32 {
        self.0 & 0xff
    }

    const fn extra_bits(self) -> u32 {
        self.0.wrapping_shr(8) & 0xf
    }

    const fn code_bits(self) -> u32 {
        self.bits().wrapping_sub(self.extra_bits())
    }

    const fn extra_mask(self) -> u64 {
        1u64.wrapping_shl(self.extra_bits()).wrapping_sub(1)
    }

    const fn adds(self) -> u64 {
        self.0.wrapping_shr(16) as u64
    }

    const fn is_special(self) -> bool {
        self.0 & Self::SPECIAL != 0
    }

    const fn is_end(self) -> bool {
        self.0 & Self::END != 0
    }

    /// Returns 1 for a match and 0 otherwise.
    const fn is_match(self) -> u32 {
        self.0.wrapping_shr(12) & 1
    }

    /// Returns the entry if `wanted` is 1, and an empty entry if it is 0.
    const fn only_if(self, wanted: u32) -> Self {
        Self(self.0 & 0u32.wrapping_sub(wanted))
    }
}

/// Returns the entry for a literal/length symbol, or `None` if the symbol is invalid.
fn literal_entry(symbol: usize) -> Option<Entry> {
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

fn distance_entry(symbol: usize) -> Option<Entry> {
    let extra_bits = (symbol as u32 / 2).saturating_sub(1);
    (symbol < 30).then_some(Entry::new(0, extra_bits, 0))
}

fn length_entry(symbol: usize) -> Option<Entry> {
    Some(Entry::new(symbol as u32, 0, 0))
}

/// A canonical Huffman code.
struct Code<const TABLE: usize, const SYMBOLS: usize> {
    /// The lookup table, indexed by the next input bits.
    table: [Entry; TABLE],
    /// The number of codes of each length.
    counts: [u16; MOST_BITS + 1],
    /// The symbols in the order of their codes.
    symbols: [u16; SYMBOLS],
    /// The mapping from a symbol to its entry.
    entry: fn(usize) -> Option<Entry>,
    is_incomplete: bool,
}

impl<const TABLE: usize, const SYMBOLS: usize> Code<TABLE, SYMBOLS> {
    const fn new() -> Self {
        Self {
            table: [Entry::LONG; TABLE],
            counts: [0; MOST_BITS + 1],
            symbols: [0; SYMBOLS],
            entry: length_entry,
            is_incomplete: false,
        }
    }

    /// Builds the code from each symbol's code length. Like zlib, this rejects over-subscribed codes, and accepts an
    /// incomplete code only if it is empty or has a single one-bit code.
    fn build(
        &mut self,
        lengths: &[u8],
        table_bits: u32,
        entry: fn(usize) -> Option<Entry>,
    ) -> Result<(), DecodeError> {
        self.entry = entry;
        self.counts = [0; MOST_BITS + 1];
        for length in lengths {
            if let Some(count) = self.counts.get_mut(usize::from(*length)) {
                *count = count.saturating_add(1);
            }
        }
        self.counts[0] = 0;
        let mut free = 1i32;
        let mut longest = 0;
        // The first symbol index and the first code of each length.
        let mut places = [0u16; MOST_BITS + 2];
        let mut codes = [0u32; MOST_BITS + 2];
        for (length, count) in self.counts.iter().enumerate().skip(1) {
            free = free.wrapping_mul(2).wrapping_sub(i32::from(*count));
            if free < 0 {
                return Err(DecodeError::Corrupt);
            }
            if *count > 0 {
                longest = length;
            }
            let next = length.saturating_add(1);
            let place = places.get(length).copied().unwrap_or(0);
            set(&mut places, next, place.saturating_add(*count));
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
            if let (1.., Some(place)) = (*length, places.get_mut(usize::from(*length))) {
                set(&mut self.symbols, usize::from(*place), symbol as u16);
                *place = place.saturating_add(1);
            }
        }
        self.fill_table(&codes, table_bits);
        Ok(())
    }

    /// Fills the table one length at a time: duplicates the entries of shorter codes, then sets the codes of this
    /// length.
    fn fill_table(&mut self, first_codes: &[u32; MOST_BITS + 2], table_bits: u32) {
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
                let place = code.reverse_bits().wrapping_shr(32u32.wrapping_sub(bits));
                let entry = (self.entry)(usize::from(*symbol));
                let entry = entry.map_or(Entry::LONG, |entry| entry.with_code_bits(bits));
                set(&mut self.table, place as usize, entry);
            }
        }
    }

    /// Looks up the next code without consuming it.
    #[inline(always)]
    fn peek(&self, bits: &Bits<'_>) -> Entry {
        let place = (bits.hold as usize) & TABLE.wrapping_sub(1);
        self.table.get(place).copied().unwrap_or(Entry::LONG)
    }

    /// Decodes the next code bit by bit, without consuming it.
    #[cold]
    fn long(&self, bits: &Bits<'_>) -> Result<Entry, DecodeError> {
        let (mut code, mut first, mut index) = (0u32, 0u32, 0u32);
        for (count, length) in self.counts.iter().zip(0u32..).skip(1) {
            code |= bits.hold.wrapping_shr(length.wrapping_sub(1)) as u32 & 1;
            let count = u32::from(*count);
            let above = code.wrapping_sub(first);
            if above < count {
                let place = index.saturating_add(above) as usize;
                let symbol = self.symbols.get(place).copied().unwrap_or(u16::MAX);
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

fn set<T>(slots: &mut [T], at: usize, value: T) {
    if let Some(slot) = slots.get_mut(at) {
        *slot = value;
    }
}

/// A bit reader that starts with the lowest bit of each byte.
#[derive(Clone, Copy)]
struct Bits<'a> {
    bytes: &'a [u8],
    /// The index of the first byte that is not in `buffer`.
    at: usize,
    /// The buffered bits. Bits above `count` are either zero or the correct bits of the bytes from `at` on.
    hold: u64,
    count: u32,
}

impl Bits<'_> {
    /// Buffers at least 56 bits, or all remaining input.
    #[inline(always)]
    fn refill(&mut self) {
        let ahead = self.bytes.get(self.at..).and_then(<[u8]>::first_chunk);
        if let Some(chunk) = ahead {
            self.hold |= u64::from_le_bytes(*chunk).wrapping_shl(self.count);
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
            self.hold |= u64::from(*byte).wrapping_shl(self.count);
            self.at = self.at.wrapping_add(1);
            self.count = self.count.wrapping_add(8);
        }
    }

    /// Consumes `n` buffered bits, at most 32.
    #[inline(always)]
    fn take(&mut self, n: u32) -> Result<u64, DecodeError> {
        let Some(left) = self.count.checked_sub(n) else {
            return Err(DecodeError::Truncated);
        };
        let taken = self.hold & 1u64.wrapping_shl(n).wrapping_sub(1);
        self.hold = self.hold.wrapping_shr(n);
        self.count = left;
        Ok(taken)
    }

    fn read(&mut self, n: u32) -> Result<u64, DecodeError> {
        self.refill();
        self.take(n)
    }

    /// Discards the rest of the current byte and returns whole buffered bytes to the input.
    fn align(&mut self) {
        self.at = self.at.saturating_sub((self.count / 8) as usize);
        (self.hold, self.count) = (0, 0);
    }

    /// Skips `n` bytes. Call [`Self::align`] first.
    fn skip_bytes(&mut self, n: usize) -> Result<(), DecodeError> {
        let at = self.at.saturating_add(n);
        if at > self.bytes.len() {
            return Err(DecodeError::Truncated);
        }
        self.at = at;
        Ok(())
    }

    /// Returns the number of unconsumed bytes, including a partly consumed one.
    fn rest_bytes(&self) -> usize {
        let ahead = self.count.div_ceil(8) as usize;
        self.bytes
            .len()
            .saturating_sub(self.at)
            .saturating_add(ahead)
    }
}
