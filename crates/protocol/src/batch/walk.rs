//! A parser for uncompressed records that are entirely in memory.
//!
//! The rules are Kafka's for an uncompressed batch (`DefaultRecord.readFrom(ByteBuffer)`): each
//! record's fields must add up to its declared length, and nothing may follow the last record.

use std::ops::ControlFlow;

use super::estimate::{estimate, nullable_bytes};
use super::varint::{varint_bytes, zig_zag_decode, zig_zag_decode_long};
use super::{RecordError, RecordSizes};

/// Parses `count` records and passes the sizes of each to `visit`, in order, until `visit` breaks.
///
/// `Ok(Continue)` means that all records were visited and nothing follows them. After an error, the
/// records before the faulty one have been visited.
pub fn walk_records(
    records: &[u8],
    count: u32,
    mut visit: impl FnMut(&RecordSizes) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, RecordError> {
    let mut rest = records;
    for _ in 0..count {
        let before = rest.len();
        let length = zig_zag_decode(varint(&mut rest)?);
        let length = usize::try_from(length).map_err(|_| RecordError::NegativeLength)?;
        let (mut body, after) = rest
            .split_at_checked(length)
            .ok_or(RecordError::Truncated)?;
        rest = after;
        let (mut sizes, _) = read_fields(&mut body)?;
        if !body.is_empty() {
            return Err(RecordError::LengthMismatch);
        }
        sizes.record_bytes = before.saturating_sub(rest.len()) as u64;
        if visit(&sizes).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    if rest.is_empty() {
        Ok(ControlFlow::Continue(()))
    } else {
        Err(RecordError::TrailingBytes)
    }
}

/// The positions of a record's fields, each as the number of input bytes remaining at the start of
/// the field.
#[derive(Debug, Clone, Copy)]
pub(super) struct FieldPositions {
    pub(super) key_length: usize,
    pub(super) key: usize,
    pub(super) is_key_null: bool,
    pub(super) value_length: usize,
    pub(super) value: usize,
    pub(super) is_value_null: bool,
    pub(super) headers_count: usize,
    pub(super) headers: usize,
    pub(super) headers_declared: u32,
}

/// Parses the fields after a record's length. The caller sets `record_bytes`.
///
/// Fields that extend past `bytes` cause [`RecordError::Truncated`]. The positions are a by-product
/// and cost nothing for callers that need only the sizes.
#[inline(always)]
pub(super) fn read_fields(bytes: &mut &[u8]) -> Result<(RecordSizes, FieldPositions), RecordError> {
    skip(bytes, 1)?;
    let timestamp_delta = varlong(bytes)?;
    varint(bytes)?;
    let estimated = *bytes;
    let mut is_canonical = true;
    let key_length_at = bytes.len();
    let key = length(bytes, &mut is_canonical)?;
    let key_at = bytes.len();
    let key_bytes = skip_nullable(bytes, key)?;
    let value_length_at = bytes.len();
    let value = length(bytes, &mut is_canonical)?;
    let value_at = bytes.len();
    let value_bytes = skip_nullable(bytes, value)?;
    let headers_count_at = bytes.len();
    let headers = length(bytes, &mut is_canonical)?;
    let headers_at = bytes.len();
    let headers_bytes = match headers {
        0 => 0,
        _ => read_headers(bytes, headers, &mut is_canonical)?,
    };
    // If every length has its shortest encoding, the estimate counts exactly the bytes that were
    // read.
    let fields_bytes = if is_canonical {
        estimated.len().saturating_sub(bytes.len()) as u64
    } else {
        canonical_bytes(estimated)?
    };
    let sizes = RecordSizes {
        record_bytes: 0,
        estimate_bytes: estimate(fields_bytes),
        key_bytes,
        value_bytes,
        headers_bytes,
        timestamp_delta,
    };
    let positions = FieldPositions {
        key_length: key_length_at,
        key: key_at,
        is_key_null: key < 0,
        value_length: value_length_at,
        value: value_at,
        is_value_null: value < 0,
        headers_count: headers_count_at,
        headers: headers_at,
        headers_declared: headers.max(0).unsigned_abs(),
    };
    Ok((sizes, positions))
}

/// Skips `count` headers and returns the total size of their names and values.
fn read_headers(
    bytes: &mut &[u8],
    count: i32,
    is_canonical: &mut bool,
) -> Result<u64, RecordError> {
    let count = u32::try_from(count).map_err(|_| RecordError::NegativeLength)?;
    let mut total = 0u64;
    for _ in 0..count {
        let name = length(bytes, is_canonical)?;
        if name < 0 {
            return Err(RecordError::NegativeLength);
        }
        let name_bytes = skip_nullable(bytes, name)?;
        let value = length(bytes, is_canonical)?;
        let value_bytes = skip_nullable(bytes, value)?;
        total = total.saturating_add(name_bytes).saturating_add(value_bytes);
    }
    Ok(total)
}

/// Returns the size of the key, value and headers with every length in its shortest encoding, as
/// Java counts them. `fields` has already been parsed once.
#[cold]
fn canonical_bytes(mut fields: &[u8]) -> Result<u64, RecordError> {
    let bytes = &mut fields;
    let nullable = |bytes: &mut &[u8]| {
        let length = zig_zag_decode(varint(bytes)?);
        skip_nullable(bytes, length)?;
        Ok(nullable_bytes(length))
    };
    let mut total = nullable(bytes)?.saturating_add(nullable(bytes)?);
    let headers = zig_zag_decode(varint(bytes)?).max(0).unsigned_abs();
    total = total.saturating_add(varint_bytes(headers));
    for _ in 0..headers {
        total = total
            .saturating_add(nullable(bytes)?)
            .saturating_add(nullable(bytes)?);
    }
    Ok(total)
}

#[inline(always)]
fn skip(bytes: &mut &[u8], n: usize) -> Result<(), RecordError> {
    *bytes = bytes.get(n..).ok_or(RecordError::Truncated)?;
    Ok(())
}

/// Skips a nullable field of this length and returns its size. As in Kafka, any negative length
/// means null.
#[inline(always)]
pub(super) fn skip_nullable(bytes: &mut &[u8], length: i32) -> Result<u64, RecordError> {
    if length <= 0 {
        return Ok(0);
    }
    let n = length.unsigned_abs();
    skip(bytes, n as usize)?;
    Ok(u64::from(n))
}

/// Reads a length or count. Clears `is_canonical` if the varint is longer than two bytes, is longer
/// than necessary, or encodes a negative number other than −1.
#[inline(always)]
fn length(bytes: &mut &[u8], is_canonical: &mut bool) -> Result<i32, RecordError> {
    match *bytes {
        [low @ 0..0x80, rest @ ..] => {
            *bytes = rest;
            let length = zig_zag_decode(u32::from(*low));
            *is_canonical &= length >= -1;
            Ok(length)
        }
        [low, high @ 1..0x80, rest @ ..] => {
            *bytes = rest;
            let length = zig_zag_decode(u32::from(low & 0x7f) | u32::from(*high).wrapping_shl(7));
            *is_canonical &= length >= 0;
            Ok(length)
        }
        _ => {
            *is_canonical = false;
            long_varint(bytes).map(zig_zag_decode)
        }
    }
}

/// Reads a VARINT of at most five bytes, without zig-zag decoding.
#[inline(always)]
pub(super) fn varint(bytes: &mut &[u8]) -> Result<u32, RecordError> {
    match *bytes {
        [low @ 0..0x80, rest @ ..] => {
            *bytes = rest;
            Ok(u32::from(*low))
        }
        [low, high @ 0..0x80, rest @ ..] => {
            *bytes = rest;
            Ok(u32::from(low & 0x7f) | u32::from(*high).wrapping_shl(7))
        }
        _ => long_varint(bytes),
    }
}

#[cold]
fn long_varint(bytes: &mut &[u8]) -> Result<u32, RecordError> {
    let mut value = 0u32;
    let mut rest = *bytes;
    for shift in [0u32, 7, 14, 21, 28] {
        let (&byte, after) = rest.split_first().ok_or(RecordError::Truncated)?;
        rest = after;
        value |= u32::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            *bytes = rest;
            return Ok(value);
        }
    }
    Err(RecordError::OverlongVarint)
}

/// Reads a VARLONG of at most ten bytes.
#[inline(always)]
fn varlong(bytes: &mut &[u8]) -> Result<i64, RecordError> {
    match bytes.split_first() {
        Some((&byte, rest)) if byte < 0x80 => {
            *bytes = rest;
            Ok(zig_zag_decode_long(u64::from(byte)))
        }
        _ => long_varlong(bytes),
    }
}

fn long_varlong(bytes: &mut &[u8]) -> Result<i64, RecordError> {
    let mut value = 0u64;
    let mut rest = *bytes;
    for index in 0..10u32 {
        let (&byte, after) = rest.split_first().ok_or(RecordError::Truncated)?;
        rest = after;
        value |= u64::from(byte & 0x7f).wrapping_shl(index.saturating_mul(7));
        if byte < 0x80 {
            *bytes = rest;
            return Ok(zig_zag_decode_long(value));
        }
    }
    Err(RecordError::OverlongVarint)
}
