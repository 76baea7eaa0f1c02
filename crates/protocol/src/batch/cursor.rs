//! Iterators over the byte ranges of records and record headers that are entirely in memory.
//!
//! The rules are those of a consumer (`DefaultRecord.readFrom(ByteBuffer)`): a record's fields must
//! add up to its declared length, and nothing may follow the last record. Every returned range is
//! within the input.

use std::ops::Range;

use super::varint::zig_zag_decode;
use super::walk::{read_fields, skip_nullable, varint};
use super::{RecordError, RecordSizes};

/// The parts of one record, as byte ranges of its batch's records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordParts {
    /// The whole record, including its length.
    pub record: Range<usize>,
    /// The attributes, timestamp delta and offset delta.
    pub head: Range<usize>,
    /// The key, including its length.
    pub key_field: Range<usize>,
    /// The key, or `None` if it is null.
    pub key: Option<Range<usize>>,
    /// The value, including its length.
    pub value_field: Range<usize>,
    /// The value, or `None` if it is null.
    pub value: Option<Range<usize>>,
    /// The headers, excluding their count.
    pub headers: Range<usize>,
    /// The number of headers.
    pub headers_count: u32,
    /// The record's sizes.
    pub sizes: RecordSizes,
}

/// An iterator over a declared number of records. Iteration ends after the first error.
#[derive(Debug, Clone)]
pub struct RecordCursor<'a> {
    records: &'a [u8],
    rest: &'a [u8],
    left: u32,
    is_done: bool,
}

impl<'a> RecordCursor<'a> {
    /// Creates a cursor that expects `records` to consist of exactly `count` records.
    pub const fn new(records: &'a [u8], count: u32) -> Self {
        Self {
            records,
            rest: records,
            left: count,
            is_done: false,
        }
    }

    fn next_record(&mut self) -> Result<RecordParts, RecordError> {
        let total_bytes = self.records.len();
        let at = |left: usize| total_bytes.saturating_sub(left);
        let record_at = at(self.rest.len());
        let mut rest = self.rest;
        let length = zig_zag_decode(varint(&mut rest)?);
        let length = usize::try_from(length).map_err(|_| RecordError::NegativeLength)?;
        let (mut body, after) = rest
            .split_at_checked(length)
            .ok_or(RecordError::Truncated)?;
        let head_at = at(rest.len());
        let (mut sizes, positions) = read_fields(&mut body)?;
        if !body.is_empty() {
            return Err(RecordError::LengthMismatch);
        }
        self.rest = after;
        let end = at(after.len());
        sizes.record_bytes = end.saturating_sub(record_at) as u64;
        // Field positions are distances from the end of the record.
        let at = |left: usize| end.saturating_sub(left);
        let key = at(positions.key)..at(positions.value_length);
        let value = at(positions.value)..at(positions.headers_count);
        Ok(RecordParts {
            record: record_at..end,
            head: head_at..at(positions.key_length),
            key_field: at(positions.key_length)..key.end,
            key: (!positions.is_key_null).then_some(key),
            value_field: at(positions.value_length)..value.end,
            value: (!positions.is_value_null).then_some(value),
            headers: at(positions.headers)..end,
            headers_count: positions.headers_declared,
            sizes,
        })
    }
}

impl Iterator for RecordCursor<'_> {
    type Item = Result<RecordParts, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let Some(left) = self.left.checked_sub(1) else {
            self.is_done = true;
            return (!self.rest.is_empty()).then_some(Err(RecordError::TrailingBytes));
        };
        self.left = left;
        let record = self.next_record();
        self.is_done = record.is_err();
        Some(record)
    }
}

/// The parts of one record header, as byte ranges of its batch's records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeaderParts {
    /// The whole header: its name and value, each with its length.
    pub header: Range<usize>,
    /// The name.
    pub name: Range<usize>,
    /// The value, or `None` if it is null.
    pub value: Option<Range<usize>>,
}

/// An iterator over the headers of a record that a [`RecordCursor`] has validated.
#[derive(Debug, Clone)]
pub struct Headers<'a> {
    records: &'a [u8],
    rest: &'a [u8],
    end: usize,
    left: u32,
}

impl<'a> Headers<'a> {
    /// Iterates over the headers of `record`, whose ranges refer to `records`.
    pub fn of(record: &RecordParts, records: &'a [u8]) -> Self {
        let rest = records.get(record.headers.clone()).unwrap_or_default();
        Self {
            records,
            rest,
            end: record.headers.end,
            left: record.headers_count,
        }
    }

    /// Returns the bytes of a range of a [`HeaderParts`].
    pub fn bytes(&self, range: &Range<usize>) -> &'a [u8] {
        self.records.get(range.clone()).unwrap_or_default()
    }

    fn offset(&self) -> usize {
        self.end.saturating_sub(self.rest.len())
    }

    fn field(&mut self) -> Option<Option<Range<usize>>> {
        let length = zig_zag_decode(varint(&mut self.rest).ok()?);
        let from = self.offset();
        skip_nullable(&mut self.rest, length).ok()?;
        Some((length >= 0).then_some(from..self.offset()))
    }
}

impl Iterator for Headers<'_> {
    type Item = HeaderParts;

    fn next(&mut self) -> Option<HeaderParts> {
        self.left = self.left.checked_sub(1)?;
        let from = self.offset();
        let name = self.field()??;
        let value = self.field()?;
        Some(HeaderParts {
            header: from..self.offset(),
            name,
            value,
        })
    }
}

/// Returns whether a control batch is an abort marker. A control record's key is its version and
/// its type, where 0 is ABORT (`ControlRecordType`). A marker is alone in its batch and never
/// compressed.
pub fn is_abort_marker(batch: &[u8]) -> bool {
    let records = batch.get(super::BATCH_HEADER_BYTES..).unwrap_or_default();
    let first = RecordCursor::new(records, 1).next();
    let key = first.and_then(Result::ok).and_then(|parts| parts.key);
    let kind = key.and_then(|key| records.get(key)?.get(2..4)?.first_chunk());
    kind.is_some_and(|kind| i16::from_be_bytes(*kind) == 0)
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use proptest::prelude::*;

    use super::*;
    use crate::batch::{put_varint, walk_records};

    type Nullable = Option<Vec<u8>>;

    /// A record's key, value and headers.
    #[derive(Debug, Clone)]
    struct Content(Nullable, Nullable, Vec<(Vec<u8>, Nullable)>);

    fn put(out: &mut Vec<u8>, bytes: &Nullable) {
        put_varint(out, bytes.as_ref().map_or(-1, |bytes| bytes.len() as i32));
        out.extend(bytes.iter().flatten());
    }

    fn encode(Content(key, value, headers): &Content, head: &[u8]) -> Vec<u8> {
        let mut body = head.to_vec();
        put(&mut body, key);
        put(&mut body, value);
        put_varint(&mut body, headers.len() as i32);
        for (name, value) in headers {
            put(&mut body, &Some(name.clone()));
            put(&mut body, value);
        }
        let mut record = Vec::new();
        put_varint(&mut record, body.len() as i32);
        record.extend(body);
        record
    }

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(any::<u8>(), 0..200)
    }

    fn content() -> impl Strategy<Value = Content> {
        let nullable = || prop::option::of(bytes());
        let headers = prop::collection::vec((bytes(), nullable()), 0..4);
        (nullable(), nullable(), headers)
            .prop_map(|(key, value, headers)| Content(key, value, headers))
    }

    proptest! {
        #[test]
        fn the_cursor_returns_the_ranges_of_the_encoded_record_fields(contents in prop::collection::vec(content(), 1..6)) {
            let head = [0, 0x80, 0x01, 5];
            let encoded: Vec<Vec<u8>> =
                contents.iter().map(|content| encode(content, &head)).collect();
            let records = encoded.concat();
            let found: Result<Vec<_>, _> =
                RecordCursor::new(&records, contents.len() as u32).collect();
            let found = found.unwrap();
            prop_assert_eq!(found.len(), contents.len());
            let mut sizes = Vec::new();
            let walked = walk_records(&records, contents.len() as u32, |record| {
                sizes.push(*record);
                ControlFlow::Continue(())
            });
            prop_assert_eq!(walked, Ok(ControlFlow::Continue(())));
            for (at, (parts, Content(key, value, headers))) in found.iter().zip(&contents).enumerate() {
                let of = |range: &Option<Range<usize>>| {
                    range.clone().map(|range| records[range].to_vec())
                };
                prop_assert_eq!(&records[parts.record.clone()], &encoded[at][..]);
                prop_assert_eq!(&records[parts.head.clone()], &head[..]);
                prop_assert_eq!(&of(&parts.key), key);
                prop_assert_eq!(&of(&parts.value), value);
                let mut key_field = Vec::new();
                put(&mut key_field, key);
                prop_assert_eq!(&records[parts.key_field.clone()], &key_field[..]);
                let mut value_field = Vec::new();
                put(&mut value_field, value);
                prop_assert_eq!(&records[parts.value_field.clone()], &value_field[..]);
                let read: Vec<(Vec<u8>, Nullable)> = Headers::of(parts, &records)
                    .map(|header| (records[header.name].to_vec(), of(&header.value)))
                    .collect();
                prop_assert_eq!(&read, headers);
                let all: Vec<u8> = Headers::of(parts, &records)
                    .flat_map(|header| records[header.header].to_vec())
                    .collect();
                prop_assert_eq!(&records[parts.headers.clone()], &all[..]);
                prop_assert_eq!(parts.sizes, sizes[at]);
            }
        }

        #[test]
        fn arbitrary_bytes_yield_an_error_or_exactly_the_declared_record_count(
            records in prop::collection::vec(any::<u8>(), 0..300),
            count in 0u32..20,
        ) {
            let mut found = 0;
            let mut error = None;
            for record in RecordCursor::new(&records, count) {
                match record {
                    Ok(parts) => {
                        found += 1;
                        for header in Headers::of(&parts, &records) {
                            prop_assert!(header.header.end <= parts.record.end);
                        }
                    }
                    Err(reason) => error = Some(reason),
                }
            }
            let walked = walk_records(&records, count, |_| ControlFlow::Continue(()));
            prop_assert_eq!(walked.err(), error);
            prop_assert!(error.is_some() || found == count);
        }
    }
}
