//! The checksum of a magic 2 batch: CRC-32C from the attributes to the end of the batch
//! (`DefaultRecordBatch`).
//!
//! The base offset, length and leader epoch precede the attributes and are not covered, so that a
//! broker can change them.

use super::BatchHeader;
use crate::wire::record_batch::ATTRIBUTES_AT;

/// An incremental CRC-32C.
#[derive(Debug, Clone, Copy, Default)]
pub struct Checksum(u32);

impl Checksum {
    /// Creates the checksum of an empty input.
    pub const fn new() -> Self {
        Self(0)
    }

    /// Appends bytes to the input.
    pub fn add(&mut self, piece: &[u8]) {
        self.0 = crc32c::crc32c_append(self.0, piece);
    }

    /// Returns the checksum of the input so far.
    pub const fn value(self) -> u32 {
        self.0
    }
}

/// Returns whether the batch passes the broker's CRC check (`DefaultRecordBatch.isValid`). `batch`
/// must start with the bytes that `header` was read from.
pub fn is_crc_valid(header: &BatchHeader, batch: &[u8]) -> bool {
    let end = usize::try_from(header.wire_bytes()).unwrap_or(usize::MAX);
    batch
        .get(ATTRIBUTES_AT..end)
        .is_some_and(|covered| crc32c::crc32c(covered) == header.crc)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_incremental_checksum_is_the_same_for_every_split() {
        // The test vector from RFC 3720, appendix B.4: the 32 bytes from 0 to 31.
        let bytes: Vec<u8> = (0..32).collect();
        for cut in 0..=bytes.len() {
            let (a, b) = bytes.split_at(cut);
            let mut checksum = Checksum::new();
            checksum.add(a);
            checksum.add(b);
            assert_eq!(checksum.value(), 0x46dd_794e, "{cut}");
        }
    }
}
