//! A streaming parser for records that a decoder produces in chunks.
//!
//! The rules are those of the broker for a compressed batch
//! (`DefaultRecord.readPartiallyFrom(InputStream)`): the fields, not the declared record length,
//! determine where a record ends. Records are never buffered. Only a few counters are kept between
//! chunks.

use std::ops::ControlFlow;

use super::estimate::{ESTIMATE_OVERHEAD_BYTES, nullable_bytes};
use super::varint::{varint_bytes, zig_zag_decode, zig_zag_decode_long};
use super::walk::{read_fields, varint};
use super::{RecordError, RecordSizes};

/// The next field of the current record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecordField {
    Length,
    Attributes,
    TimestampDelta,
    OffsetDelta,
    KeyLength,
    Key,
    ValueLength,
    Value,
    HeadersCount,
    HeaderNameLength,
    HeaderName,
    HeaderValueLength,
    HeaderValue,
}

/// A parser for a declared number of records that arrive in chunks of any size.
#[derive(Debug)]
pub struct RecordStream {
    declared: u32,
    complete: u32,
    field: RecordField,
    /// The bits accumulated of the current varint.
    varint: u32,
    varlong: u64,
    varint_bytes: u32,
    /// The remaining bytes of the current key, value, header name or header value.
    to_skip: u32,
    headers_left: u32,
    /// The sizes of the current record, using its declared lengths.
    current: RecordSizes,
}

impl RecordStream {
    /// Creates a parser that expects `count` records.
    pub const fn new(count: u32) -> Self {
        Self {
            declared: count,
            complete: 0,
            field: RecordField::Length,
            varint: 0,
            varlong: 0,
            varint_bytes: 0,
            to_skip: 0,
            headers_left: 0,
            current: EMPTY_RECORD,
        }
    }

    /// Returns the number of records that have been read completely.
    pub const fn complete_records(&self) -> u32 {
        self.complete
    }

    /// Returns whether all declared records have been read.
    pub const fn is_complete(&self) -> bool {
        self.complete == self.declared
    }

    /// Returns the sizes received so far of the current record. Each is a lower bound on the final
    /// size.
    pub fn partial(&self) -> RecordSizes {
        let mut seen = self.current;
        let missing = u64::from(self.to_skip);
        match self.field {
            RecordField::Key => seen.key_bytes = seen.key_bytes.saturating_sub(missing),
            RecordField::Value => seen.value_bytes = seen.value_bytes.saturating_sub(missing),
            RecordField::HeaderName | RecordField::HeaderValue => {
                seen.headers_bytes = seen.headers_bytes.saturating_sub(missing);
            }
            _ => {}
        }
        seen.estimate_bytes = seen.estimate_bytes.saturating_sub(missing);
        seen
    }

    /// Returns the sizes of the current record, counting the current field at its declared length,
    /// or `None` between records.
    pub(crate) fn begun(&self) -> Option<RecordSizes> {
        let mut begun = self.current;
        begun.record_bytes = begun.record_bytes.saturating_add(self.to_skip.into());
        (begun.record_bytes > 0 && !self.is_complete()).then_some(begun)
    }

    /// Parses the next chunk and calls `visit` for each record that ends in it, until `visit`
    /// breaks.
    pub fn feed(
        &mut self,
        mut piece: &[u8],
        mut visit: impl FnMut(&RecordSizes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, RecordError> {
        while !piece.is_empty() {
            if self.is_complete() {
                return Err(RecordError::TrailingBytes);
            }
            let sizes = match self.read_whole(&mut piece)? {
                Some(sizes) => sizes,
                None if self.read_part(&mut piece)?.is_continue() => continue,
                None => std::mem::replace(&mut self.current, EMPTY_RECORD),
            };
            self.complete = self.complete.saturating_add(1);
            if visit(&sizes).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Handles a point at which Kafka's reader sees a spurious end of data, such as an empty lz4
    /// block.
    ///
    /// Inside a key, value or header, Kafka retries the read. Anywhere else it mistakes the end
    /// marker, −1, for the byte 0xFF. Call this only while records are missing.
    pub fn feed_false_end(&mut self) -> Result<(), RecordError> {
        if self.to_skip == 0 {
            // This cannot end a record, because 0xFF has the continuation bit set.
            let _ = self.read_byte(0xff)?;
        }
        Ok(())
    }

    /// Checks at the end of the input that all declared records have been read.
    pub const fn finish(&self) -> Result<(), RecordError> {
        if self.is_complete() {
            Ok(())
        } else {
            Err(RecordError::Truncated)
        }
    }

    /// Reads a record that is entirely within `piece` (the fast path). Otherwise consumes nothing
    /// and returns `None`.
    #[inline(always)]
    fn read_whole(&self, piece: &mut &[u8]) -> Result<Option<RecordSizes>, RecordError> {
        let mut rest = *piece;
        let is_at_start = self.field == RecordField::Length && self.varint_bytes == 0;
        // The slow path determines whether a length is overlong or truncated.
        if !is_at_start || varint(&mut rest).is_err() {
            return Ok(None);
        }
        match read_fields(&mut rest) {
            Ok((mut sizes, _)) => {
                sizes.record_bytes = piece.len().saturating_sub(rest.len()) as u64;
                *piece = rest;
                Ok(Some(sizes))
            }
            Err(RecordError::Truncated) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads field by field until `piece` is exhausted (the slow path). Breaks at the end of a
    /// record.
    fn read_part(&mut self, piece: &mut &[u8]) -> Result<ControlFlow<()>, RecordError> {
        loop {
            if self.to_skip > 0 {
                self.skip(piece);
                if self.to_skip > 0 {
                    return Ok(ControlFlow::Continue(()));
                }
                if self.leave_skipped() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            let Some((&byte, rest)) = piece.split_first() else {
                return Ok(ControlFlow::Continue(()));
            };
            *piece = rest;
            self.current.record_bytes = self.current.record_bytes.saturating_add(1);
            if self.read_byte(byte)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }

    fn skip(&mut self, piece: &mut &[u8]) {
        let skipped = piece.len().min(self.to_skip as usize);
        *piece = piece.get(skipped..).unwrap_or_default();
        self.to_skip = self.to_skip.saturating_sub(skipped as u32);
        self.current.record_bytes = self.current.record_bytes.saturating_add(skipped as u64);
    }

    /// Consumes one byte of a field that is parsed rather than skipped. Breaks at the end of a
    /// record.
    fn read_byte(&mut self, byte: u8) -> Result<ControlFlow<()>, RecordError> {
        match self.field {
            RecordField::Attributes => self.field = RecordField::TimestampDelta,
            RecordField::TimestampDelta => {
                self.varlong |=
                    u64::from(byte & 0x7f).wrapping_shl(self.varint_bytes.saturating_mul(7));
                self.varint_bytes = self.varint_bytes.saturating_add(1);
                if byte < 0x80 {
                    self.current.timestamp_delta = zig_zag_decode_long(self.varlong);
                    self.varlong = 0;
                    self.varint_bytes = 0;
                    self.field = RecordField::OffsetDelta;
                } else if self.varint_bytes == 10 {
                    return Err(RecordError::OverlongVarint);
                }
            }
            _ => {
                self.varint |=
                    u32::from(byte & 0x7f).wrapping_shl(self.varint_bytes.saturating_mul(7));
                self.varint_bytes = self.varint_bytes.saturating_add(1);
                if byte < 0x80 {
                    let value = zig_zag_decode(self.varint);
                    self.varint = 0;
                    self.varint_bytes = 0;
                    return self.take_varint(value);
                }
                if self.varint_bytes == 5 {
                    return Err(RecordError::OverlongVarint);
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Handles a complete varint. Breaks at the end of a record.
    fn take_varint(&mut self, value: i32) -> Result<ControlFlow<()>, RecordError> {
        let length = value.max(0).unsigned_abs();
        match self.field {
            RecordField::Length => self.field = RecordField::Attributes,
            RecordField::OffsetDelta => self.field = RecordField::KeyLength,
            RecordField::KeyLength => {
                self.current.key_bytes = u64::from(length);
                self.enter_skipped(RecordField::Key, value);
            }
            RecordField::ValueLength => {
                self.current.value_bytes = u64::from(length);
                self.enter_skipped(RecordField::Value, value);
            }
            RecordField::HeadersCount => {
                self.headers_left =
                    u32::try_from(value).map_err(|_| RecordError::NegativeLength)?;
                self.add_estimate(varint_bytes(self.headers_left));
                self.field = RecordField::HeaderNameLength;
                if self.headers_left == 0 {
                    return Ok(self.end_record());
                }
            }
            RecordField::HeaderNameLength => {
                if value < 0 {
                    return Err(RecordError::NegativeLength);
                }
                self.current.headers_bytes =
                    self.current.headers_bytes.saturating_add(u64::from(length));
                self.enter_skipped(RecordField::HeaderName, value);
            }
            RecordField::HeaderValueLength => {
                self.current.headers_bytes =
                    self.current.headers_bytes.saturating_add(u64::from(length));
                self.enter_skipped(RecordField::HeaderValue, value);
                if length == 0 && self.leave_skipped() {
                    return Ok(ControlFlow::Break(()));
                }
                return Ok(ControlFlow::Continue(()));
            }
            // These fields are skipped or are not varints.
            RecordField::Attributes
            | RecordField::TimestampDelta
            | RecordField::Key
            | RecordField::Value
            | RecordField::HeaderName
            | RecordField::HeaderValue => {}
        }
        if self.to_skip == 0
            && matches!(
                self.field,
                RecordField::Key | RecordField::Value | RecordField::HeaderName
            )
        {
            self.leave_skipped();
        }
        Ok(ControlFlow::Continue(()))
    }

    fn enter_skipped(&mut self, field: RecordField, length: i32) {
        self.field = field;
        self.to_skip = length.max(0).unsigned_abs();
        self.add_estimate(nullable_bytes(length));
    }

    /// Moves on from a skipped field. Returns true at the end of a record.
    fn leave_skipped(&mut self) -> bool {
        self.field = match self.field {
            RecordField::Key => RecordField::ValueLength,
            RecordField::Value => RecordField::HeadersCount,
            RecordField::HeaderName => RecordField::HeaderValueLength,
            RecordField::HeaderValue => {
                self.headers_left = self.headers_left.saturating_sub(1);
                if self.headers_left == 0 {
                    return self.end_record().is_break();
                }
                RecordField::HeaderNameLength
            }
            other => other,
        };
        false
    }

    fn end_record(&mut self) -> ControlFlow<()> {
        self.field = RecordField::Length;
        ControlFlow::Break(())
    }

    fn add_estimate(&mut self, bytes: u64) {
        self.current.estimate_bytes = self.current.estimate_bytes.saturating_add(bytes);
    }
}

/// The sizes of a record of which nothing has been read.
const EMPTY_RECORD: RecordSizes = RecordSizes {
    estimate_bytes: ESTIMATE_OVERHEAD_BYTES,
    ..RecordSizes::ZERO
};
