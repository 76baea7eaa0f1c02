//! Splits a batch into copies of its oversized records and parts with the others.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_policy::{BatchFacts, Limit, RecordSummary, Size, Violation};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::inspect::{Scratch, safe_alone_bytes, size_alone};
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::vocabulary::trailer::MAX_TRAILER_BYTES;
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_ticket::{OpenBatch, OpenBatchError, Subset, has_header_name};

use super::destination::Destination;
use super::divide::{Oversized, converted, divide, stored_limit};
use super::placeholder;
use super::trailer::{Attribution, OpenRecord, push_copy};
use crate::produce::rewrite::plan::{Job, Obstacle, largest_record_bytes};
use crate::produce::state::{DivertError, Diverted, Moved, Rewrite, ToRewrite};
use crate::refusal_topic::format_key;

/// The size up to which several copies share a batch.
const MAX_SHARED_BYTES: u64 = 256 * 1024;

/// Returns a batch's parts, and the batches for its side topic. The side topic matters only if a
/// record is oversized.
pub(crate) fn split(
    job: &Job,
    destination: &Result<Destination, DivertError>,
    attribution: &Attribution,
    scratch: &mut Scratch,
) -> Result<(Rewrite, Vec<Vec<Bytes>>), Obstacle> {
    let batch = &*job.batch;
    let max_bytes = job.shared.memory.pools.max_rewritten_bytes;
    let open = job
        .open(max_bytes, scratch.decoders())
        .map_err(|error| match error {
            OpenBatchError::TooLarge => DivertError::NoMemory,
            _ => DivertError::Unreadable,
        })?;
    let policy = &batch.topic.policy;
    let records = open.records();
    let facts = job.facts(&open);
    let limits = [
        facts
            .codec
            .zip(policy.batch_limit(batch.likely.tightest(policy))),
        stored_limit(batch, batch.likely.own),
    ];
    let mut first = None;
    let mut oversized = Oversized::default();
    let mut copies = None;
    let mut oversized_parts = Vec::new();
    for (index, parts) in open.parts() {
        let record = OpenRecord {
            open: &open,
            index,
            parts: &parts,
        };
        let Some(violation) = judge_record(batch, record, &facts, &limits) else {
            continue;
        };
        // A ticket is valid only in its own topic.
        if policy.tickets.is_some()
            && records
                .get(parts.headers.clone())
                .is_some_and(has_header_name)
        {
            return Err(DivertError::Ticket.into());
        }
        let destination = destination.as_ref().map_err(DivertError::clone)?;
        oversized.indexes.push(index);
        oversized_parts.push(parts.clone());
        if (oversized.indexes.len() as u64).saturating_mul(MAX_TRAILER_BYTES) > max_bytes {
            return Err(DivertError::NoMemory.into());
        }
        let copies = copies.get_or_insert_with(|| Copies {
            open: &open,
            batch,
            attribution,
            destination,
            current: Subset::new(&open),
            finished: Vec::new(),
        });
        copies.push(record, &violation)?;
        first.get_or_insert((violation, parts.key));
    }
    if let Ok(destination) = destination {
        oversized.placeholders =
            placeholder::for_records(job, &open, &oversized_parts, destination, scratch)?;
    }
    let (first_part, later) = divide(job, &open, &oversized, scratch)?;
    if let Some(copies) = &mut copies {
        copies.flush()?;
    }
    let moved = first.map_or(Moved::Nothing, |(violation, key)| {
        Moved::Records(Diverted {
            side_topic: policy.side_topic.clone().unwrap_or_default(),
            refusal_id: attribution.refusal_id.clone(),
            facts,
            violation,
            key: key.and_then(|key| format_key(attribution.record_key, records.get(key)?)),
            has_placeholders: !oversized.placeholders.is_empty(),
            indexes: oversized.indexes,
        })
    });
    let rewrite = Rewrite {
        topic: Arc::clone(&batch.topic),
        first: first_part,
        later,
        moved,
        largest_record_bytes: largest_record_bytes(&open),
    };
    Ok((rewrite, copies.map_or_default(|copies| copies.finished)))
}

/// Returns the violation of a record that fits into no part. `limits` are those on its size as it
/// is sent and as it is stored.
fn judge_record(
    batch: &ToRewrite,
    record: OpenRecord<'_>,
    facts: &BatchFacts,
    limits: &[Option<(Codec, Limit)>; 2],
) -> Option<Violation> {
    let OpenRecord { open, index, parts } = record;
    let policy = &batch.topic.policy;
    let record = record.bytes()?;
    let over = |(codec, limit): &(Codec, Limit)| {
        let size = if facts.codec == Some(*codec) {
            // The record gets a new offset in its part, which can change its compressed size.
            let mut alone = Subset::new(open);
            alone.push(parts, &[]).ok()?;
            Size::Exact(chain_bytes(&alone.finish().ok()??) as u64)
        } else {
            size_alone(record, *codec, limit.value)
        };
        (size.bytes() > limit.value).then(|| Violation {
            limit: limit.clone(),
            size,
            record: Some(RecordSummary::of(index, &parts.sizes)),
            unreadable: None,
        })
    };
    let is_close = |(codec, limit): &&(Codec, Limit)| {
        record.len() as u64 > safe_alone_bytes(limit.value, *codec)
    };
    let violation = policy.judge_record(
        (index, &parts.sizes),
        record,
        facts,
        batch.likely.tightest(policy),
    );
    violation.or_else(|| limits.iter().flatten().filter(is_close).find_map(over))
}

const fn batch_bytes(records_bytes: usize) -> u64 {
    records_bytes.saturating_add(BATCH_HEADER_BYTES) as u64
}

/// Packs copies into batches that the side topic accepts.
struct Copies<'a> {
    open: &'a OpenBatch,
    batch: &'a ToRewrite,
    attribution: &'a Attribution,
    destination: &'a Destination,
    current: Subset<'a>,
    finished: Vec<Vec<Bytes>>,
}

impl Copies<'_> {
    fn push(&mut self, record: OpenRecord<'_>, violation: &Violation) -> Result<(), DivertError> {
        let limit_bytes = self.destination.limit_bytes;
        if let Some(codec) = converted(self.batch, self.destination.compression)
            && let Some(record) = record.bytes()
            && record.len() as u64 > safe_alone_bytes(limit_bytes, codec)
            && let stored_bytes = size_alone(record, codec, u64::MAX).bytes()
            && stored_bytes > limit_bytes
        {
            return Err(self.too_small(stored_bytes.saturating_add(MAX_TRAILER_BYTES)));
        }
        // Half of the limit leaves room for a codec that makes the records larger.
        let shared_bytes = MAX_SHARED_BYTES.min(limit_bytes / 2);
        let records_bytes = self
            .current
            .records_bytes()
            .saturating_add(record.parts.record.len());
        if batch_bytes(records_bytes).saturating_add(MAX_TRAILER_BYTES) > shared_bytes {
            self.flush()?;
        }
        Ok(push_copy(
            &mut self.current,
            record,
            self.batch,
            self.attribution,
            violation,
        )?)
    }

    fn flush(&mut self) -> Result<(), DivertError> {
        let Some(pieces) = std::mem::replace(&mut self.current, Subset::new(self.open)).finish()?
        else {
            return Ok(());
        };
        let needed_bytes = chain_bytes(&pieces) as u64;
        if needed_bytes > self.destination.limit_bytes {
            return Err(self.too_small(needed_bytes));
        }
        self.finished.push(pieces);
        Ok(())
    }

    fn too_small(&self, needed_bytes: u64) -> DivertError {
        let topic = Arc::clone(&self.destination.topic);
        DivertError::TooSmall {
            topic,
            needed_bytes,
        }
    }
}
