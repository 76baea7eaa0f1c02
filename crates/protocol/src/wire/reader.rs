//! A bounds-checked reader for Kafka's primitive types.
//!
//! Invariant: a [`Reader`] never reads outside its slice and never trusts a declared length or
//! count.

use std::fmt;

/// A protocol violation in a peer's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed {
    /// The protocol's name for the field that was being read.
    pub field: &'static str,
    /// The kind of violation.
    pub reason: MalformedReason,
}

/// The kind of a protocol violation. The set is fixed because it is used as a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MalformedReason {
    /// The input ends inside the field.
    Truncated,
    /// A non-nullable length is negative.
    NegativeLength,
    /// A count is too large for the remaining bytes.
    ImpossibleCount,
    /// A varint is longer than its type allows.
    OverlongVarint,
    /// A value is not defined by the protocol.
    InvalidValue,
    /// The message must be parsed, but sizegate does not support its version.
    UnsupportedVersion,
    /// A response does not have the next expected correlation id.
    UnexpectedCorrelationId,
    /// A response arrived with no request in flight.
    UnexpectedResponse,
    /// A size or count exceeds one of sizegate's own limits.
    TooLong,
}

impl MalformedReason {
    /// Returns the name used in metric labels and log fields.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::NegativeLength => "negative_length",
            Self::ImpossibleCount => "impossible_count",
            Self::OverlongVarint => "overlong_varint",
            Self::InvalidValue => "invalid_value",
            Self::UnsupportedVersion => "unsupported_version",
            Self::UnexpectedCorrelationId => "unexpected_correlation_id",
            Self::UnexpectedResponse => "unexpected_response",
            Self::TooLong => "too_long",
        }
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.reason.label())
    }
}

impl std::error::Error for Malformed {}

impl Malformed {
    /// Creates an error for `field`.
    #[inline]
    pub const fn new(field: &'static str, reason: MalformedReason) -> Self {
        Self { field, reason }
    }
}

/// A forward-only reader over a byte slice. Each read takes the field's name, for use in errors.
///
/// # Examples
///
/// ```
/// use sizegate_protocol::wire::{Malformed, Reader, MalformedReason};
///
/// // An INT16 and a STRING, followed by a truncated INT32.
/// let mut reader = Reader::new(b"\x00\x01\x00\x06orders\x00");
/// assert_eq!(reader.int16("acks"), Ok(1));
/// assert_eq!(reader.string(false, "topic"), Ok(Some(&b"orders"[..])));
/// assert_eq!(reader.int32("index"), Err(Malformed::new("index", MalformedReason::Truncated)));
/// ```
#[derive(Debug, Clone)]
pub struct Reader<'a> {
    whole: &'a [u8],
    rest: &'a [u8],
}

type Result<T> = std::result::Result<T, Malformed>;

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    #[inline]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self {
            whole: bytes,
            rest: bytes,
        }
    }

    /// Returns the number of bytes read so far.
    #[inline]
    pub const fn position(&self) -> usize {
        self.whole.len().saturating_sub(self.rest.len())
    }

    /// Returns the number of unread bytes.
    #[inline]
    pub(crate) const fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the unread bytes without consuming them.
    #[inline]
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads the next `n` bytes.
    #[inline]
    pub fn take(&mut self, n: usize, field: &'static str) -> Result<&'a [u8]> {
        let (taken, rest) = self
            .rest
            .split_at_checked(n)
            .ok_or(Malformed::new(field, MalformedReason::Truncated))?;
        self.rest = rest;
        Ok(taken)
    }

    /// Reads the next `N` bytes into an array.
    #[inline]
    pub fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N]> {
        let (taken, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or(Malformed::new(field, MalformedReason::Truncated))?;
        self.rest = rest;
        Ok(*taken)
    }

    /// Reads an INT8.
    #[inline]
    pub fn int8(&mut self, field: &'static str) -> Result<i8> {
        self.array(field).map(i8::from_be_bytes)
    }

    /// Reads an INT16.
    #[inline]
    pub fn int16(&mut self, field: &'static str) -> Result<i16> {
        self.array(field).map(i16::from_be_bytes)
    }

    /// Reads an INT32.
    #[inline]
    pub fn int32(&mut self, field: &'static str) -> Result<i32> {
        self.array(field).map(i32::from_be_bytes)
    }

    /// Reads a UINT32.
    #[inline]
    pub fn uint32(&mut self, field: &'static str) -> Result<u32> {
        self.array(field).map(u32::from_be_bytes)
    }

    /// Reads an INT64.
    #[inline]
    pub fn int64(&mut self, field: &'static str) -> Result<i64> {
        self.array(field).map(i64::from_be_bytes)
    }

    /// Reads an UNSIGNED_VARINT of at most five bytes.
    #[inline]
    pub(crate) fn unsigned_varint(&mut self, field: &'static str) -> Result<u32> {
        // Almost all varints take one byte: counts, tagged-field sections and the lengths of short
        // strings.
        if let [byte @ 0..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(u32::from(*byte));
        }
        self.long_unsigned_varint(field)
    }

    #[inline(never)]
    fn long_unsigned_varint(&mut self, field: &'static str) -> Result<u32> {
        let mut value = 0u32;
        for shift in [0u32, 7, 14, 21, 28] {
            let [byte] = self.array(field)?;
            value |= u32::from(byte & 0x7f).wrapping_shl(shift);
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(Malformed::new(field, MalformedReason::OverlongVarint))
    }

    /// Reads a zig-zag VARINT of at most five bytes.
    #[inline]
    pub fn varint(&mut self, field: &'static str) -> Result<i32> {
        let raw = self.unsigned_varint(field)?;
        Ok((raw.wrapping_shr(1) as i32) ^ (raw & 1).wrapping_neg() as i32)
    }

    /// Reads the count of a nullable ARRAY or COMPACT_ARRAY whose items take at least one byte
    /// each. Null is `None`.
    #[inline]
    pub fn count(&mut self, flexible: bool, field: &'static str) -> Result<Option<usize>> {
        let count = self.length(flexible, field)?;
        match count {
            Some(n) if n > self.remaining() => {
                Err(Malformed::new(field, MalformedReason::ImpossibleCount))
            }
            _ => Ok(count),
        }
    }

    /// Reads nullable BYTES or COMPACT_BYTES.
    #[inline]
    pub fn bytes(&mut self, flexible: bool, field: &'static str) -> Result<Option<&'a [u8]>> {
        match self.length(flexible, field)? {
            None => Ok(None),
            Some(n) => self.take(n, field).map(Some),
        }
    }

    /// Reads a nullable STRING or COMPACT_STRING. The result is bytes, because brokers accept
    /// invalid UTF-8 in some fields.
    #[inline]
    pub fn string(&mut self, flexible: bool, field: &'static str) -> Result<Option<&'a [u8]>> {
        if flexible {
            return self.bytes(true, field);
        }
        match usize::try_from(self.int16(field)?) {
            Ok(n) => self.take(n, field).map(Some),
            Err(_) => Ok(None),
        }
    }

    /// Skips a section of tagged fields and returns their number.
    #[inline]
    pub fn skip_tags(&mut self, field: &'static str) -> Result<u32> {
        let tags = self.unsigned_varint(field)?;
        if tags > 0 {
            self.skip_some_tags(tags, field)?;
        }
        Ok(tags)
    }

    #[cold]
    fn skip_some_tags(&mut self, tags: u32, field: &'static str) -> Result<()> {
        for _ in 0..tags {
            self.unsigned_varint(field)?;
            let size = self.unsigned_varint(field)?;
            self.take(size as usize, field)?;
        }
        Ok(())
    }

    /// Reads a nullable length. As in Kafka's generated readers, every negative length means null.
    ///
    /// Kafka would also treat a varint that overflows a Java `int` as null. Here it remains an
    /// impossibly large length and is rejected, because other parsers read the same bytes later and
    /// might allocate that much.
    #[inline]
    pub(super) fn length(&mut self, flexible: bool, field: &'static str) -> Result<Option<usize>> {
        if flexible {
            return Ok((self.unsigned_varint(field)? as usize).checked_sub(1));
        }
        Ok(usize::try_from(self.int32(field)?).ok())
    }
}
