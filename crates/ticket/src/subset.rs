//! Builds a new batch from some records of a batch. If that has sequence numbers, the new batch
//! needs a record for each.
//!
//! The new batch keeps the codec, and each record keeps its timestamp, key, value and headers. The
//! records are numbered from zero, as the broker requires.

use std::ops::Range;

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, RecordParts, put_varint};

use crate::chain::Chain;
use crate::open::OpenBatch;
use crate::rewrite::{RewriteError, compress, int32, part, seal_with};

/// A record's new value, and the parts of the record that stay.
#[derive(Debug, Clone, Copy)]
pub struct Replacement<'a> {
    value: &'a [u8],
    keeps_key: bool,
    keeps_headers: bool,
}

impl<'a> Replacement<'a> {
    /// Replaces only the value.
    pub const fn of(value: &'a [u8]) -> Self {
        Self {
            value,
            keeps_key: true,
            keeps_headers: true,
        }
    }

    /// Also drops the record's headers.
    pub const fn without_headers(self) -> Self {
        Self {
            keeps_headers: false,
            ..self
        }
    }

    /// Also makes the record's key null.
    pub const fn without_key(self) -> Self {
        Self {
            keeps_key: false,
            ..self
        }
    }
}

/// A builder for a batch with some of the records of another.
#[derive(Debug)]
pub struct Subset<'a> {
    batch: &'a OpenBatch,
    chain: Chain,
    count: i32,
    records_bytes: usize,
    max_timestamp_delta: i64,
}

impl<'a> Subset<'a> {
    /// Starts an empty batch.
    pub fn new(batch: &'a OpenBatch) -> Self {
        Self {
            batch,
            chain: Chain::default(),
            count: 0,
            records_bytes: 0,
            max_timestamp_delta: i64::MIN,
        }
    }

    /// Returns the uncompressed size of the records so far.
    pub const fn records_bytes(&self) -> usize {
        self.records_bytes
    }

    /// Appends a record, with `headers` after its own.
    ///
    /// # Errors
    /// See [`RewriteError`].
    pub fn push(
        &mut self,
        parts: &RecordParts,
        headers: &[(&str, &str)],
    ) -> Result<(), RewriteError> {
        self.push_without(parts, &[], 0, headers)
    }

    /// Appends a record like [`Subset::push`], without `removed_count` of its own headers.
    /// `removed` has their positions in the batch's records, in ascending order.
    ///
    /// # Errors
    /// See [`RewriteError`].
    pub fn push_without(
        &mut self,
        parts: &RecordParts,
        removed: &[Range<usize>],
        removed_count: usize,
        headers: &[(&str, &str)],
    ) -> Result<(), RewriteError> {
        let key_and_value = part(
            self.batch.records(),
            parts.key_field.start..parts.value_field.end,
        )?;
        self.push_fields(parts, key_and_value, removed, removed_count, headers)
    }

    /// Appends a record like [`Subset::push`], with another value.
    ///
    /// # Errors
    /// See [`RewriteError`].
    pub fn push_replaced(
        &mut self,
        parts: &RecordParts,
        replacement: Replacement<'_>,
        headers: &[(&str, &str)],
    ) -> Result<(), RewriteError> {
        let mut fields = Vec::new();
        if replacement.keeps_key {
            fields.extend_from_slice(&part(self.batch.records(), parts.key_field.clone())?);
        } else {
            put_varint(&mut fields, -1);
        }
        put_varint(&mut fields, int32(replacement.value.len())?);
        fields.extend_from_slice(replacement.value);
        let (removed, removed_count) = if replacement.keeps_headers {
            (&[][..], 0)
        } else {
            (
                std::slice::from_ref(&parts.headers),
                parts.headers_count as usize,
            )
        };
        self.push_fields(parts, fields.into(), removed, removed_count, headers)
    }

    fn push_fields(
        &mut self,
        parts: &RecordParts,
        key_and_value: Bytes,
        removed: &[Range<usize>],
        removed_count: usize,
        headers: &[(&str, &str)],
    ) -> Result<(), RewriteError> {
        let records = self.batch.records();
        let head = records.get(parts.head.clone()).unwrap_or_default();
        // The attributes take one byte, and the timestamp delta ends at the next byte without a
        // continuation bit.
        let delta_end = head.iter().skip(1).position(|byte| byte & 0x80 == 0);
        let kept = delta_end.and_then(|end| head.get(..end.saturating_add(2)));
        let mut front = kept.ok_or(RewriteError::Mismatch)?.to_vec();
        put_varint(&mut front, self.count);
        let mut count = Vec::new();
        let own_count = (parts.headers_count as usize).saturating_sub(removed_count);
        put_varint(&mut count, int32(headers.len().saturating_add(own_count))?);
        let mut earlier_headers = Vec::new();
        let mut from = parts.headers.start;
        for range in removed {
            earlier_headers.extend_from_slice(&part(records, from..range.start)?);
            from = range.end;
        }
        let later_headers = part(records, from..parts.headers.end)?;
        let mut added = Vec::new();
        for text in headers.iter().flat_map(|(name, value)| [name, value]) {
            put_varint(&mut added, int32(text.len())?);
            added.extend_from_slice(text.as_bytes());
        }
        let body = [
            front.into(),
            key_and_value,
            count.into(),
            earlier_headers.into(),
            later_headers,
            added.into(),
        ];
        let body_bytes: usize = body.iter().map(Bytes::len).sum();
        let mut length = Vec::new();
        put_varint(&mut length, int32(body_bytes)?);
        self.chain.copy(&length);
        body.into_iter().for_each(|piece| self.chain.share(piece));
        self.count = self.count.saturating_add(1);
        self.records_bytes = self
            .records_bytes
            .saturating_add(body_bytes)
            .saturating_add(length.len());
        self.max_timestamp_delta = self.max_timestamp_delta.max(parts.sizes.timestamp_delta);
        Ok(())
    }

    /// Returns the batch, or `None` if it has no records.
    ///
    /// # Errors
    /// See [`RewriteError`].
    pub fn finish(self) -> Result<Option<Vec<Bytes>>, RewriteError> {
        if self.count == 0 {
            return Ok(None);
        }
        let original = *self.batch.header();
        let header = BatchHeader {
            last_offset_delta: self.count.saturating_sub(1),
            max_timestamp_ms: original
                .base_timestamp_ms
                .wrapping_add(self.max_timestamp_delta),
            records_count: self.count,
            ..original
        };
        seal_with(
            header,
            compress(self.batch.encoding(), self.chain.finish())?,
        )
        .map(Some)
    }
}
