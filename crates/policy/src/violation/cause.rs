//! Determines why a batch is too large. A refusal's sentence and remedy both use this, so they
//! always agree.

use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::inspect::RecordSummary;
use sizegate_protocol::vocabulary::{Codec, Gate, Limit, Size};

use crate::violation::{BatchFacts, Violation};

/// The reason why a batch is too large.
pub(crate) enum Cause {
    /// This record is too large on its own.
    Record(RecordSummary),
    /// The batch has too many records, none of which is too large. The value describes the largest.
    Batch(RecordSummary),
    /// Not all records were measured, and an unmeasured record cannot be assumed to be small.
    Unknown,
    /// The batch has a single record, which was not inspected.
    OnlyRecord,
}

/// Returns the reason why a batch exceeds a limit.
pub(crate) fn cause(facts: &BatchFacts, violation: &Violation) -> Cause {
    if let Some(record) = violation.record {
        return Cause::Record(record);
    }
    let limit = &violation.limit;
    // A record that is sent alone still needs a batch header.
    let is_too_large = |record: &RecordSummary| {
        record
            .record_bytes
            .saturating_add(BATCH_HEADER_BYTES as u64)
            > limit.value
    };
    match (facts.largest, facts.seen.filter(is_too_large)) {
        (Some(largest), _) if facts.records <= 1 || is_too_large(&largest) => {
            Cause::Record(largest)
        }
        (Some(largest), _) => Cause::Batch(largest),
        (None, Some(seen)) => Cause::Record(seen),
        (None, None) if facts.records == 1 => Cause::OnlyRecord,
        (None, None) => Cause::Unknown,
    }
}

/// Returns whether the batch would fit without compression, which makes incompressible data larger.
pub(crate) fn is_inflated_by_codec(facts: &BatchFacts, limit: &Limit) -> bool {
    limit.gate == Gate::Batch
        && facts.codec.is_some_and(|codec| codec != Codec::None)
        && matches!(facts.uncompressed, Some(Size::Exact(bytes)) if bytes <= limit.value)
}

/// Returns whether the size minus this record's headers is within the limit. For a compressed
/// batch, the headers' share of the wire size is unknown.
pub(crate) fn fits_without_headers(record: RecordSummary, violation: &Violation) -> bool {
    let bytes = violation.size.bytes();
    record.headers_bytes > 0
        && bytes > violation.limit.value
        && bytes.saturating_sub(record.headers_bytes) <= violation.limit.value
}

/// Returns whether a single record is known to exceed the limit.
pub fn is_record_at_fault(violation: &Violation, facts: &BatchFacts) -> bool {
    match violation.limit.gate {
        _ if violation.unreadable.is_some() => false,
        Gate::Frame | Gate::Codec | Gate::Config => false,
        Gate::Ratio => violation.record.is_some() || facts.records == 1,
        _ => matches!(
            cause(facts, violation),
            Cause::Record(_) | Cause::OnlyRecord
        ),
    }
}
