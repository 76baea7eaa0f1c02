//! The plan for one batch, and the work that the planners of all actions share.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_policy::lifetime::Outliving;
use sizegate_policy::{BatchFacts, RecordSummary, Size, Violation};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::codec::{Decoders, upper_bound};
use sizegate_protocol::inspect::{Scratch, size_alone};
use sizegate_protocol::vocabulary::{Codec, Gate};
use sizegate_store::Failure;
use sizegate_telemetry::Fault;
use sizegate_ticket::{OpenBatch, OpenBatchError, TicketVerifyError};

use super::divert::Copies;
use super::offload::Upload;
use crate::cpu::{CpuShare, Role};
use crate::memory::budget::{Lease, NoMemory};
use crate::produce::evaluate::{Limits, judge};
use crate::produce::state::{
    Attempt, DivertError, Measured, Outcome, Rewrite, RewriteKind, ToRewrite,
};
use crate::shared::Shared;

/// The largest compression ratio at which an inexact bound is reserved. A looser bound would waste
/// the pool.
const MAX_BOUND_RATIO: u64 = 16;

/// The parts that replace a batch, and the writes that must be acknowledged before they are
/// forwarded.
pub(crate) struct Plan {
    pub rewrite: Rewrite,
    pub effect: Effect,
}

pub(crate) enum Effect {
    Copy(Copies),
    /// The plan's part has dummy tickets, so uploading replaces it.
    Upload(Box<Upload>),
}

/// The reason why a batch is not rewritten.
#[derive(Debug)]
pub(crate) enum Obstacle {
    /// A part would violate a limit. The outcome is that of the client's batch.
    Over(Box<Outcome>),
    Divert(DivertError),
    NothingToOffload,
    TooLargeToOffload,
    /// This topic or family member would keep a ticket for longer than its object.
    Outlives(Outliving),
    /// The batch is for a family member that keeps records longer than the objects, and the broker
    /// accepts it unchanged. It is exempt from the limits that offloading would have satisfied.
    StoredUnchanged,
    /// The settings of this topic or family member have not been read yet.
    Unread(Arc<str>),
    /// The record with this index has the ticket header but is not a valid ticket.
    Forged(u32, TicketVerifyError),
    /// The values were not stored because of this fault. A retry may succeed.
    NotStored(Fault, Failure),
}

impl<E: Into<DivertError>> From<E> for Obstacle {
    fn from(error: E) -> Self {
        Self::Divert(error.into())
    }
}

/// A batch, with everything that another thread needs to plan for it.
pub(crate) struct Job {
    pub shared: Arc<Shared>,
    pub batch: Arc<ToRewrite>,
    /// The batch as the client sent it.
    pub records: Bytes,
    /// The memory of the batch's frame.
    pub _lease: Arc<Lease>,
}

impl Job {
    /// Opens the batch, which may have up to `max_bytes` after decompression.
    pub(crate) fn open(
        &self,
        max_bytes: u64,
        decoders: &mut Decoders,
    ) -> Result<OpenBatch, OpenBatchError> {
        // An uncompressed batch needs no memory, because its records are slices of the frame.
        let is_plain = self.batch.measured.facts.codec == Some(Codec::None);
        OpenBatch::open(
            &self.records,
            if is_plain { u64::MAX } else { max_bytes },
            decoders,
        )
    }

    /// Returns the memory that [`Job::open`] takes, or a close upper bound. It is 0 if the batch
    /// cannot be opened.
    pub(crate) async fn opened_bytes(
        self,
        cpu: &CpuShare,
        max_bytes: u64,
    ) -> Result<u64, NoMemory> {
        if self.batch.measured.facts.codec == Some(Codec::None) {
            return Ok(0);
        }
        let estimating = cpu.run(Role::Producer, self.records.len() as u64, move |scratch| {
            let job = &self;
            opened_bytes(&job.records, max_bytes, scratch.decoders())
        });
        estimating.await
    }

    /// Returns the client's batch's facts, with the size that opening it has shown.
    pub(crate) fn facts(&self, open: &OpenBatch) -> BatchFacts {
        let bytes = open.records().len().saturating_add(BATCH_HEADER_BYTES);
        BatchFacts {
            uncompressed: Some(Size::Exact(bytes as u64)),
            ..self.batch.measured.facts
        }
    }

    /// Evaluates `records` as if the client had sent them.
    pub(crate) fn judge(&self, records: &[u8], scratch: &mut Scratch) -> Outcome {
        judge(
            &self.batch,
            records,
            Limits::Enforced,
            &self.shared,
            scratch,
        )
    }

    /// Like [`Job::judge`], and also with the limits that a family member only inherits.
    pub(crate) fn judge_reported(&self, records: &[u8], scratch: &mut Scratch) -> Outcome {
        judge(
            &self.batch,
            records,
            Limits::Reported,
            &self.shared,
            scratch,
        )
    }

    /// Refuses the client's batch at the limit that its `part` violates, with the client's own
    /// sizes. If the violation names a record, the part must have the client's indexes.
    pub(crate) fn refuse(
        &self,
        open: &OpenBatch,
        part: &Measured,
        violation: Violation,
    ) -> Obstacle {
        let mut measured = self.batch.measured.clone();
        measured.facts = self.facts(open);
        measured.gain = part.gain;
        let index = violation.record.map_or(0, |record| record.index);
        let restated = open.parts().nth(index as usize).and_then(|(_, record)| {
            let limit = &violation.limit;
            if limit.gate == Gate::Batch && violation.record.is_some() {
                let size = size_alone(
                    open.records().get(record.record)?,
                    measured.facts.codec?,
                    limit.value,
                );
                let record = Some(RecordSummary::of(index, &record.sizes));
                return (size.bytes() > limit.value).then(|| Violation {
                    size,
                    record,
                    ..violation.clone()
                });
            }
            self.batch
                .topic
                .policy
                .violations([limit], &measured.facts, (index, &record.sizes))
                .next()
        });
        match self.batch.kind {
            RewriteKind::Offload if restated.is_none() => {
                measured.attempt = Some(Box::new(Attempt::TooLargeWithTickets))
            }
            RewriteKind::Offload | RewriteKind::Divert => {}
        }
        let violation = restated.unwrap_or(violation);
        measured.also.insert(0, self.batch.violation.clone());
        measured
            .also
            .retain(|other| other.limit.gate != violation.limit.gate);
        Obstacle::Over(Box::new(Outcome::Over(measured, violation)))
    }
}

/// Returns the largest output of sizegate's compressor for which the broker's compressor is assumed
/// to stay within `limit_bytes`. The margin for the difference between the two is 3%.
pub(super) const fn converted_limit_bytes(limit_bytes: u64) -> u64 {
    limit_bytes.saturating_sub(limit_bytes / 32)
}

/// Returns the size of a batch's largest record.
pub(super) fn largest_record_bytes(open: &OpenBatch) -> u64 {
    let sizes = open.parts().map(|(_, parts)| parts.sizes.record_bytes);
    sizes.max().unwrap_or(0)
}

fn opened_bytes(batch: &[u8], max_bytes: u64, decoders: &mut Decoders) -> u64 {
    close_bound(batch, max_bytes)
        .or_else(|| OpenBatch::allocation_bytes(batch, max_bytes, decoders))
        .unwrap_or(0)
}

/// Returns a compressed batch's decompressed size or a close upper bound, if its headers give one.
/// This saves a decode.
fn close_bound(batch: &[u8], max_bytes: u64) -> Option<u64> {
    let codec = BatchHeader::read(batch).ok()?.codec()?;
    let payload = batch.get(BATCH_HEADER_BYTES..)?;
    if codec == Codec::None {
        return None;
    }
    let bound = upper_bound(codec, payload)?;
    let is_close =
        bound.is_exact || bound.at_most <= (payload.len() as u64).saturating_mul(MAX_BOUND_RATIO);
    (is_close && bound.at_most <= max_bytes).then_some(bound.at_most)
}

#[cfg(test)]
mod tests {
    use sizegate_test_support::inspect::make::{COMPRESSED, batch, records, text, value};

    use super::*;

    #[test]
    fn memory_is_estimated_from_the_headers_except_for_gzip() {
        let content = [value(text(1, 500_000))];
        let decoded_bytes = records(&content).len() as u64;
        for codec in COMPRESSED {
            let batch = batch(codec, &content);
            assert_eq!(
                close_bound(&batch, u64::MAX).is_some(),
                codec != Codec::Gzip,
                "{codec}"
            );
            let whole = 0..batch.len();
            let estimate = 2 * opened_bytes(&batch[whole], u64::MAX, &mut Decoders::new());
            assert!(
                (2 * decoded_bytes..3 * decoded_bytes).contains(&estimate),
                "{codec}: {estimate}"
            );
        }
    }
}
