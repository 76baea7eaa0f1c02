//! Reads the partition entries of a ShareFetch response, and replaces or adds entries without
//! copying the other bytes.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::{
    SharePartition, ShareRefusal, by_topic, write_partition_head, write_refused_partition,
};
use crate::wire::addresses::{self, AddressMap, TailKind};
use crate::wire::fetch_response::into_bytes;
use crate::wire::produce::MAX_ENTRIES;
use crate::wire::splice::{SpliceBuilder, chain_bytes};
use crate::wire::{Malformed, MalformedReason, Reader, api};

/// Consecutive offsets that the broker has locked for one consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    /// `first_offset`
    pub first_offset: i64,
    /// `last_offset`, which is part of the range.
    pub last_offset: i64,
    /// `delivery_count`, which includes this delivery.
    pub delivery_count: i16,
}

/// One partition entry of a response.
#[derive(Debug)]
pub struct ResponsePartition {
    /// The topic's id and the partition's index.
    pub partition: SharePartition,
    /// `error_code`
    pub error_code: i16,
    /// The position of the content of `records`.
    pub records: Range<usize>,
    /// `acquired_records`
    pub acquired: Vec<AcquiredRange>,
    entry: Range<usize>,
    /// The position of the length of `records`.
    records_at: usize,
    /// The position of the tagged fields.
    tags_at: usize,
}

/// The new content of a partition entry.
#[derive(Debug)]
pub enum ShareEntry {
    /// Records, and the offsets that the consumer must acknowledge. The entry's error codes are
    /// kept.
    Records(Vec<Bytes>, Vec<AcquiredRange>),
    /// An error.
    Refused(ShareRefusal<'static>),
}

/// The fields of a response frame and their positions.
#[derive(Debug)]
pub struct ShareResponse {
    /// The error of the response as a whole.
    pub error_code: i16,
    /// `acquisition_lock_timeout_ms`
    pub lock_timeout_ms: i32,
    /// The partition entries, in order.
    pub partitions: Vec<ResponsePartition>,
    /// The array of topics, including its count.
    array: Range<usize>,
}

impl ShareResponse {
    /// Reads a whole frame of version 1 or 2, including its length prefix.
    pub fn read(frame: &[u8]) -> Result<Self, Malformed> {
        let r = &mut Reader::new(frame);
        r.take(8, "response_header")?;
        r.skip_tags("response_header_tags")?;
        r.int32("throttle_time_ms")?;
        let error_code = r.int16("error_code")?;
        r.string(true, "error_message")?;
        let lock_timeout_ms = r.int32("acquisition_lock_timeout_ms")?;
        let array_at = r.position();
        let mut partitions = Vec::new();
        let mut entries = 0usize;
        for _ in 0..r.count(true, "responses")?.unwrap_or(0) {
            let id = r.array("topic_id")?;
            let count = r.count(true, "partitions")?.unwrap_or(0);
            entries = entries.saturating_add(count).saturating_add(1);
            if entries > MAX_ENTRIES {
                return Err(Malformed::new("responses", MalformedReason::TooLong));
            }
            for _ in 0..count {
                partitions.push(read_partition(r, id)?);
            }
            r.skip_tags("topic_tags")?;
        }
        Ok(Self {
            error_code,
            lock_timeout_ms,
            partitions,
            array: array_at..r.position(),
        })
    }

    /// Returns the response in pieces, with broker addresses rewritten by `map`. Each of `changed`
    /// replaces the broker's entry for its partition, or is added if there is none.
    ///
    /// # Errors
    /// Fails if the broker addresses are malformed.
    pub fn splice(
        &self,
        frame: &Bytes,
        mut changed: BTreeMap<SharePartition, ShareEntry>,
        map: &dyn AddressMap,
    ) -> Result<Vec<Bytes>, Malformed> {
        let mut entries = Vec::with_capacity(self.partitions.len());
        for old in &self.partitions {
            let new = changed.remove(&old.partition);
            entries.push((old.partition, (Some(old), new)));
        }
        let added = changed.into_iter();
        entries.extend(added.map(|(partition, new)| (partition, (None, Some(new)))));
        let topics = by_topic(entries.into_iter());

        let mut pieces = SpliceBuilder::default();
        pieces.push_original(api::PREFIX_BYTES..self.array.start.saturating_sub(size_of::<i32>()));
        pieces.push_written(|w| w.int32(self.lock_timeout_ms));
        pieces.push_written(|w| w.count(true, topics.len()));
        for (id, entries) in topics {
            pieces.push_written(|w| {
                w.raw(&id);
                w.count(true, entries.len());
            });
            for (index, (old, new)) in entries {
                push_entry(&mut pieces, index, old, new);
            }
            pieces.push_written(|w| w.unsigned_varint(0));
        }
        let tail = frame.get(self.array.end..).unwrap_or_default();
        if addresses::has_addresses(tail, TailKind::ShareFetch)? {
            pieces.push_buffer(addresses::rewrite_tail(tail, TailKind::ShareFetch, map)?.into());
        } else {
            pieces.push_original(self.array.end..frame.len());
        }
        Ok(into_bytes(frame, pieces.finish()))
    }
}

fn push_entry(
    pieces: &mut SpliceBuilder,
    index: i32,
    old: Option<&ResponsePartition>,
    new: Option<ShareEntry>,
) {
    let (records, acquired) = match new {
        None => return pieces.push_original(old.map_or(0..0, |old| old.entry.clone())),
        Some(ShareEntry::Refused(refusal)) => {
            return pieces.push_written(|w| write_refused_partition(w, index, refusal));
        }
        Some(ShareEntry::Records(records, acquired)) => (records, acquired),
    };
    match old {
        Some(old) => pieces.push_original(old.entry.start..old.records_at),
        None => pieces.push_written(|w| write_partition_head(w, index, None)),
    }
    pieces.push_written(|w| w.count(true, chain_bytes(&records)));
    for bytes in records {
        pieces.push_buffer(bytes);
    }
    pieces.push_written(|w| {
        w.count(true, acquired.len());
        for range in acquired {
            w.int64(range.first_offset);
            w.int64(range.last_offset);
            w.int16(range.delivery_count);
            w.unsigned_varint(0);
        }
    });
    match old {
        Some(old) => pieces.push_original(old.tags_at..old.entry.end),
        None => pieces.push_written(|w| w.unsigned_varint(0)),
    }
}

fn read_partition(r: &mut Reader<'_>, topic_id: [u8; 16]) -> Result<ResponsePartition, Malformed> {
    let entry_at = r.position();
    let index = r.int32("partition_index")?;
    let error_code = r.int16("error_code")?;
    r.string(true, "error_message")?;
    r.int16("acknowledge_error_code")?;
    r.string(true, "acknowledge_error_message")?;
    r.take(8, "current_leader")?;
    r.skip_tags("current_leader_tags")?;
    let records_at = r.position();
    let records_bytes = r.bytes(true, "records")?.map_or(0, <[u8]>::len);
    let records = r.position().saturating_sub(records_bytes)..r.position();
    let mut acquired = Vec::new();
    for _ in 0..r.count(true, "acquired_records")?.unwrap_or(0) {
        acquired.push(AcquiredRange {
            first_offset: r.int64("first_offset")?,
            last_offset: r.int64("last_offset")?,
            delivery_count: r.int16("delivery_count")?,
        });
        r.skip_tags("acquired_records_tags")?;
    }
    let tags_at = r.position();
    r.skip_tags("partition_tags")?;
    Ok(ResponsePartition {
        partition: (topic_id, index),
        error_code,
        records,
        acquired,
        entry: entry_at..r.position(),
        records_at,
        tags_at,
    })
}
