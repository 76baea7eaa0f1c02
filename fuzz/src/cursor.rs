//! A reference decoder for Kafka's primitive types.

/// The unread bytes of a message.
pub struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    pub fn take(&mut self, bytes: usize) -> &'a [u8] {
        self.0.split_off(..bytes).expect("the data is truncated")
    }

    /// Reads a signed big-endian integer of this width.
    pub fn int(&mut self, bytes: usize) -> i64 {
        let (first, rest) = self.take(bytes).split_first().unwrap();
        rest.iter()
            .fold(i64::from(*first as i8), |n, byte| n << 8 | i64::from(*byte))
    }

    fn unsigned(&mut self) -> u64 {
        let last = self.0.iter().position(|byte| *byte < 0x80).unwrap();
        self.take(last + 1)
            .iter()
            .rfold(0, |n, byte| n << 7 | u64::from(byte & 0x7f))
    }

    pub fn varint(&mut self) -> i32 {
        let raw = self.unsigned() as u32;
        (raw >> 1) as i32 ^ -((raw & 1) as i32)
    }

    pub fn varlong(&mut self) -> i64 {
        let raw = self.unsigned();
        (raw >> 1) as i64 ^ -((raw & 1) as i64)
    }

    /// Reads a nullable length. It is a compact length if `flexible` is set, and otherwise an
    /// integer of `width_bytes` bytes.
    pub fn length(&mut self, flexible: bool, width_bytes: usize) -> Option<usize> {
        let length = if flexible {
            i64::from((self.unsigned() as i32).wrapping_sub(1))
        } else {
            self.int(width_bytes)
        };
        length.try_into().ok()
    }

    /// Reads a nullable string or byte array.
    pub fn bytes(&mut self, flexible: bool, width_bytes: usize) -> Option<&'a [u8]> {
        self.length(flexible, width_bytes)
            .map(|length| self.take(length))
    }

    pub fn skip_tags(&mut self, flexible: bool) {
        if flexible {
            for _ in 0..self.unsigned() as u32 {
                let (_tag, size) = (self.unsigned(), self.unsigned() as u32);
                self.take(size as usize);
            }
        }
    }
}
