//! Computes the decompressed size of a deflate stream (RFC 1951) by adding up the lengths of its symbols.
//!
//! A scan needs no window, output or checksum, and takes 40–70% of the time of a decode with zlib-rs. It also stops as
//! soon as the rest cannot reach the limit, which makes it twice as fast as libdeflate on real clients' batches.
//!
//! Invariant: a stream that decodes at all decodes to exactly the size computed here. The scan does not prove that a
//! stream decodes, because it checks neither distances nor checksums. It does reject the Huffman codes that zlib
//! rejects.

mod bits;
mod huffman;

use self::bits::BitReader;
use self::huffman::{HuffmanCode, distance_entry, length_entry, literal_entry, set};
use super::DecodeError;

/// The maximum compression ratio: a match of 258 bytes takes at least one bit for its length and one for its distance.
pub(super) const MAX_RATIO: u64 = 1032;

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
pub(super) enum ScanResult {
    /// The stream ends within the input. It decodes to `decoded_bytes` and occupies `input_bytes`.
    Complete {
        decoded_bytes: u64,
        input_bytes: usize,
    },
    /// The whole input decodes to at most this size, whatever its unread part contains.
    Bounded { at_most: u64 },
    /// The decoded size exceeds the ceiling.
    OverCeiling,
}

/// Scans the stream at the start of `input`. Stops when the stream ends, or as soon as it is certain whether all of
/// `input` decodes to more than `ceiling`.
pub(super) fn scan(input: &[u8], ceiling: u64) -> Result<ScanResult, DecodeError> {
    let mut scan = Scan {
        bits: BitReader::new(input),
        ceiling,
        decoded_bytes: 0,
        literals: HuffmanCode::new(),
        distances: HuffmanCode::new(),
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
            if scan.decoded_bytes > ceiling {
                return Ok(ScanResult::OverCeiling);
            }
            scan.bits.align();
            return Ok(ScanResult::Complete {
                decoded_bytes: scan.decoded_bytes,
                input_bytes: scan.bits.at,
            });
        }
    }
}

struct Scan<'a> {
    bits: BitReader<'a>,
    ceiling: u64,
    decoded_bytes: u64,
    literals: HuffmanCode<{ 1 << LITERAL_BITS }, LITERALS>,
    distances: HuffmanCode<{ 1 << DISTANCE_BITS }, DISTANCES>,
}

impl Scan<'_> {
    fn stored_block(&mut self) -> Result<Option<ScanResult>, DecodeError> {
        self.bits.align();
        let length = self.bits.read(16)?;
        if self.bits.read(16)? != length ^ 0xffff {
            return Err(DecodeError::Corrupt);
        }
        self.bits.align();
        self.bits.skip_bytes(length as usize)?;
        self.decoded_bytes = self.decoded_bytes.saturating_add(length);
        Ok(self.early_result())
    }

    fn early_result(&self) -> Option<ScanResult> {
        let rest = (self.bits.rest_bytes() as u64).saturating_mul(MAX_RATIO);
        let at_most = self.decoded_bytes.saturating_add(rest);
        if at_most <= self.ceiling {
            Some(ScanResult::Bounded { at_most })
        } else if self.decoded_bytes > self.ceiling {
            Some(ScanResult::OverCeiling)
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
        for index in LENGTHS_ORDER.iter().take(order) {
            let length = self.bits.read(3)? as u8;
            set(&mut lengths, usize::from(*index), length);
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
                entry = self.distances.decode_long(&self.bits)?;
            }
            self.bits.take(entry.bits())?;
            let (length, times) = match entry.output_bytes() {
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
        let (literal_lengths, rest) = lengths.split_at_checked(literals).unwrap_or_default();
        let distance_lengths = rest.get(..distances).unwrap_or_default();
        if literal_lengths.get(END_OF_BLOCK) == Some(&0) {
            return Err(DecodeError::Corrupt);
        }
        self.literals
            .build(literal_lengths, LITERAL_BITS, literal_entry)?;
        self.distances
            .build(distance_lengths, DISTANCE_BITS, distance_entry)
    }

    /// Scans a block's symbols to its end. Returns `Some` if the result is certain before then.
    fn symbols(&mut self) -> Result<Option<ScanResult>, DecodeError> {
        loop {
            let decided = self.early_result();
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
        let mut decoded_bytes = self.decoded_bytes;
        let is_end = loop {
            if bits.at >= pause_at {
                break false;
            }
            // One refill covers a length (15 + 5 bits) and a distance (15 + 13 bits). Once the last bytes are buffered,
            // `at` stops advancing, and the loop ends with the block or with the input.
            bits.refill();
            let mut entry = self.literals.peek(&bits);
            if entry.is_special() {
                entry = self.literals.decode_long(&bits)?;
                if entry.is_end() {
                    decoded_bytes = decoded_bytes.saturating_add(entry.output_bytes());
                    bits.take(entry.bits())?;
                    break true;
                }
            }
            // This is branchless because literals and matches alternate unpredictably. A literal has no extra bits and
            // an empty distance entry.
            let extra = bits.buffer.wrapping_shr(entry.code_bits()) & entry.extra_mask();
            decoded_bytes = decoded_bytes
                .wrapping_add(entry.output_bytes())
                .wrapping_add(extra);
            bits.take(entry.bits())?;
            let mut distance = self.distances.peek(&bits).only_if(entry.is_match());
            if distance.is_special() {
                distance = self.distances.decode_long(&bits)?;
            }
            bits.take(distance.bits())?;
        };
        (self.bits, self.decoded_bytes) = (bits, decoded_bytes);
        Ok(is_end)
    }
}
