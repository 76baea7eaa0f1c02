//! Packs the records that stay in their topic into parts that are within its limits.

use bytes::Bytes;
use sizegate_policy::{LearnedBatchLimit, Limit};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, RecordParts};
use sizegate_protocol::inspect::{RATIO_THRESHOLD_BYTES, Scratch, safe_alone_bytes, size_alone};
use sizegate_protocol::vocabulary::{Codec, CompressionType, Gate};
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_ticket::{OpenBatch, RewriteError, Subset};

use super::placeholder::Placeholder;

use crate::memory::budget::NoMemory;
use crate::produce::rewrite::plan::{Job, Obstacle, converted_limit_bytes};
use crate::produce::state::{DivertError, Outcome, Part, ToRewrite};

/// The maximum number of parts. Each takes a round trip, so a client would time out before more
/// were sent.
const MAX_PARTS: usize = 4096;
/// The share of the limit that a compressed part aims at, because parts of a batch compress
/// differently.
const FILL: f64 = 0.8;

/// The first part, and the later ones.
type Parts = (Option<Part>, Vec<Vec<Bytes>>);

/// The records of a batch that go to its side topic.
#[derive(Default)]
pub(super) struct Oversized<'a> {
    /// Their indexes, in ascending order.
    pub indexes: Vec<u32>,
    /// One for each index, or none.
    pub placeholders: Vec<Placeholder<'a>>,
}

impl Oversized<'_> {
    /// Returns the size of the other records and the placeholders, before compression.
    fn kept_bytes(&self, open: &OpenBatch) -> u64 {
        let others = open
            .parts()
            .filter(|(index, _)| self.indexes.binary_search(index).is_err())
            .map(|(_, parts)| parts.record.len());
        let placeholders = self.placeholders.iter().map(|it| it.bytes);
        others.chain(placeholders).map(|bytes| bytes as u64).sum()
    }
}

/// A position in a part, which holds a record or its placeholder.
struct Kept<'a>(RecordParts, Option<&'a Placeholder<'a>>);

impl Kept<'_> {
    fn bytes(&self) -> usize {
        self.1
            .map_or(self.0.record.len(), |placeholder| placeholder.bytes)
    }

    fn push(&self, subset: &mut Subset<'_>) -> Result<(), RewriteError> {
        match self.1 {
            Some(placeholder) => placeholder.push(subset, &self.0),
            None => subset.push(&self.0, &[]),
        }
    }
}

/// Returns the codec to which a topic with this `compression.type` converts the batch, if that is
/// another one.
pub(super) fn converted(batch: &ToRewrite, compression: Option<CompressionType>) -> Option<Codec> {
    match compression? {
        CompressionType::Stored(codec) => {
            (batch.measured.facts.codec != Some(codec)).then_some(codec)
        }
        CompressionType::Producer => None,
    }
}

/// Returns the codec to which the broker converts the batch, and the limit with which it compares
/// the result.
pub(super) fn stored_limit(
    batch: &ToRewrite,
    own: Option<LearnedBatchLimit>,
) -> Option<(Codec, Limit)> {
    let codec = converted(batch, batch.topic.compression_type())?;
    Some((codec, batch.topic.policy.learned_limit(own?)?))
}

/// Returns the other records and the placeholders, in their order and codec: as one part if that
/// fits, and otherwise as several.
pub(super) fn divide(
    job: &Job,
    open: &OpenBatch,
    oversized: &Oversized<'_>,
    scratch: &mut Scratch,
) -> Result<Parts, Obstacle> {
    // The limits only suggest sizes to try. `pack` judges the results.
    let batch = &job.batch;
    let header_bytes = BATCH_HEADER_BYTES as u64;
    let policy = &batch.topic.policy;
    let facts = &batch.measured.facts;
    // A limit that could not be confirmed refuses nothing, but the broker probably still applies
    // it.
    let own = batch.learned.own.or(batch.topic.learned().own);
    let wire_bytes = policy
        .total_limit_bytes(own)
        .unwrap_or(u64::MAX)
        .min(batch.max_sendable_bytes);
    let compression = open.records().len() as f64 / facts.wire_bytes as f64;
    let mut certain_bytes = safe_alone_bytes(wire_bytes, facts.codec.unwrap_or(Codec::None));
    let likely_bytes = ((wire_bytes as f64 * compression * FILL) as u64).max(certain_bytes);
    if policy.inside.ratio.is_some() {
        certain_bytes = certain_bytes.min(RATIO_THRESHOLD_BYTES.saturating_sub(header_bytes));
    }
    let max_bytes = policy
        .inside
        .uncompressed_bytes
        .unwrap_or(u64::MAX)
        .saturating_sub(header_bytes);
    // The broker's compressor may be worse than sizegate's, so a part must fit however badly it
    // compresses. A batch that cannot be divided has no such choice, so it is measured if it
    // exceeds that bound.
    let max_bytes = stored_limit(batch, own).map_or(max_bytes, |(codec, limit)| {
        let safe_bytes = safe_alone_bytes(limit.value, codec);
        let fits = || {
            oversized.kept_bytes(open) <= safe_bytes
                || fits_converted(open, oversized, codec, limit.value)
        };
        if batch.is_sequenced() && fits() {
            max_bytes
        } else {
            max_bytes.min(safe_bytes)
        }
    });
    // A part with all the records is known to be too large.
    let whole = (!oversized.indexes.is_empty()).then_some(u64::MAX);
    if batch.is_sequenced() {
        let parts = whole.map(|_| pack(job, open, oversized, max_bytes, wire_bytes, scratch));
        let only = parts
            .transpose()?
            .flatten()
            .filter(|(_, later)| later.is_empty());
        return Ok(only.ok_or(DivertError::Indivisible)?);
    }
    for records_bytes in whole.into_iter().chain([likely_bytes, certain_bytes]) {
        if let Some(parts) = pack(
            job,
            open,
            oversized,
            records_bytes.min(max_bytes),
            wire_bytes,
            scratch,
        )? {
            return Ok(parts);
        }
    }
    Err(DivertError::RestTooLarge.into())
}

/// Returns whether the other records and the placeholders are within the limit in the topic's
/// codec, with a margin for the broker's compressor. Each run of records is compressed on its own,
/// which errs on the large side.
fn fits_converted(
    open: &OpenBatch,
    oversized: &Oversized<'_>,
    codec: Codec,
    limit_bytes: u64,
) -> bool {
    let records = open.records();
    let gaps = open
        .parts()
        .filter(|(index, _)| oversized.indexes.binary_search(index).is_ok())
        .map(|(_, parts)| parts.record);
    let placeholders = oversized.placeholders.iter();
    let mut bytes = placeholders.map(|it| it.bytes as u64).sum::<u64>();
    let mut start = 0;
    for gap in gaps.chain(std::iter::once(records.len()..records.len())) {
        let run = records.get(start..gap.start).unwrap_or_default();
        start = gap.end;
        bytes = bytes.saturating_add(size_alone(run, codec, limit_bytes).bytes());
        if bytes > converted_limit_bytes(limit_bytes) {
            return false;
        }
    }
    true
}

/// Fills each part with up to `records_bytes` before compression. Returns `None` if one is too
/// large, or has several records and more than `wire_bytes`.
fn pack(
    job: &Job,
    open: &OpenBatch,
    oversized: &Oversized<'_>,
    records_bytes: u64,
    wire_bytes: u64,
    scratch: &mut Scratch,
) -> Result<Option<Parts>, Obstacle> {
    let mut kept = open
        .parts()
        .filter_map(
            |(index, parts)| match oversized.indexes.binary_search(&index) {
                Ok(at) => Some(Kept(parts, Some(oversized.placeholders.get(at)?))),
                Err(_) => Some(Kept(parts, None)),
            },
        )
        .peekable();
    let mut first = None;
    let mut later = Vec::new();
    while let Some(record) = kept.next() {
        let mut subset = Subset::new(open);
        record.push(&mut subset)?;
        let first_bytes = subset.records_bytes();
        while let Some(next) = kept.next_if(|next| {
            subset.records_bytes().saturating_add(next.bytes()) as u64 <= records_bytes
        }) {
            next.push(&mut subset)?;
        }
        let is_alone = subset.records_bytes() == first_bytes;
        let max_bytes = if is_alone {
            job.batch.max_sendable_bytes
        } else {
            wire_bytes
        };
        let pieces = subset.finish()?.unwrap_or_default();
        if chain_bytes(&pieces) as u64 > max_bytes || later.len() == MAX_PARTS.saturating_sub(1) {
            return Ok(None);
        }
        let batch = Bytes::from(pieces.concat());
        match job.judge(&batch, scratch) {
            Outcome::Within(measured) if first.is_none() => first = Some(Part { batch, measured }),
            // The pieces share their large records with the frame.
            Outcome::Within(_) => later.push(pieces),
            // Smaller parts would evade this gate.
            Outcome::Over(part, violation) if violation.limit.gate == Gate::Codec => {
                return Err(job.refuse(open, &part, violation));
            }
            Outcome::Over(..) => return Ok(None),
            Outcome::Error(..) => return Err(NoMemory::Unavailable.into()),
            _ => return Err(DivertError::Unreadable.into()),
        }
    }
    Ok(Some((first, later)))
}
