//! A writer for Kafka's primitive types, used to build responses and rewritten frames. It can also
//! copy fields from a [`Reader`].

use super::{Malformed, Reader};

/// A buffer to which Kafka's primitive types are appended.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Starts a frame. [`Writer::into_frame`] fills in its length prefix.
    pub fn frame(capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity.saturating_add(4));
        bytes.extend_from_slice(&[0; 4]);
        Self { bytes }
    }

    /// Starts a part of a frame, without a length prefix.
    pub fn part() -> Self {
        Self::default()
    }

    /// Fills in the length prefix and returns the frame.
    pub fn into_frame(mut self) -> Vec<u8> {
        let length = u32::try_from(self.bytes.len().saturating_sub(4)).unwrap_or(u32::MAX);
        if let Some(prefix) = self.bytes.first_chunk_mut::<4>() {
            *prefix = length.to_be_bytes();
        }
        self.bytes
    }

    /// Returns the written bytes unchanged.
    pub fn into_part(self) -> Vec<u8> {
        self.bytes
    }

    /// Returns the number of bytes written.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether nothing has been written.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Appends bytes unchanged.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes an INT16.
    pub fn int16(&mut self, value: i16) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an INT32.
    pub fn int32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an INT64.
    pub fn int64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an UNSIGNED_VARINT.
    pub(crate) fn unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.bytes.push((value & 0x7f) as u8 | 0x80);
            value = value.wrapping_shr(7);
        }
        self.bytes.push(value as u8);
    }

    /// Writes the count of an ARRAY or COMPACT_ARRAY.
    pub fn count(&mut self, flexible: bool, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        if flexible {
            self.unsigned_varint(count.saturating_add(1));
        } else {
            self.raw(&count.to_be_bytes());
        }
    }

    /// Writes a nullable STRING or COMPACT_STRING.
    pub fn string(&mut self, flexible: bool, value: Option<&[u8]>) {
        match (flexible, value) {
            (true, None) => self.unsigned_varint(0),
            (true, Some(bytes)) => {
                self.count(true, bytes.len());
                self.raw(bytes);
            }
            (false, None) => self.int16(-1),
            (false, Some(bytes)) => {
                self.int16(i16::try_from(bytes.len()).unwrap_or(i16::MAX));
                self.raw(bytes.get(..i16::MAX as usize).unwrap_or(bytes));
            }
        }
    }

    /// Calls `read` and copies the bytes that it consumes from `r`.
    pub(crate) fn copy<'a, T>(
        &mut self,
        r: &mut Reader<'a>,
        read: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
    ) -> Result<T, Malformed> {
        let before = r.rest();
        let value = read(r)?;
        let read_bytes = before.len().saturating_sub(r.remaining());
        self.raw(before.get(..read_bytes).unwrap_or(before));
        Ok(value)
    }
}
