//! Applies a family's batch limit to each record of a batch that exceeds it as a whole. A dead letter is one record, so the
//! sum of the records does not matter.

use std::ops::Range;

use sizegate_config::Decode;
use sizegate_policy::Violation;
use sizegate_protocol::inspect::{ContentLimits, InspectVerdict, safe_alone_bytes};
use sizegate_protocol::vocabulary::Codec;

use super::inspector::Inspector;
use crate::produce::inspect::{DeferredDecode, InspectScope};
use crate::produce::state::{Measured, Outcome};
use crate::topics::Learned;

/// Checks the records of a batch that is within all other limits.
pub(super) fn evaluate_alone(
    inspector: &mut Inspector<'_>,
    measured: Measured,
    learned: Learned,
    key: usize,
    records: Range<usize>,
    bytes: &[u8],
) -> Outcome {
    let (policy, header) = (&measured.topic.policy, measured.header);
    let (Some(limit), Some(codec)) = (policy.batch_limit(learned.tightest(policy)), header.codec())
    else {
        return Outcome::Within(measured);
    };
    let safe_bytes = safe_alone_bytes(limit.value, codec);
    if measured
        .facts
        .largest
        .is_some_and(|largest| largest.record_bytes <= safe_bytes)
    {
        return Outcome::Within(measured);
    }
    // These limits only identify the result, which is valid until the family's limit changes.
    let limits = ContentLimits {
        uncompressed_bytes: Some(limit.value),
        ..ContentLimits::NONE
    };
    let scope = InspectScope {
        alone_bytes: Some(limit.value),
        ..InspectScope::VERDICT
    };
    let finding = match inspector.earlier_result(key, &limits) {
        Some(contents) => contents.inspection.finding,
        None if codec == Codec::None => {
            inspector
                .inspect_now(key, &header, bytes, &limits, scope)
                .inspection
                .finding
        }
        None if inspector.decode == Decode::Never || inspector.is_decode_exhausted() => {
            InspectVerdict::Within
        }
        // Compressing a large record takes too long for the connection's thread.
        None => {
            inspector.decode_later(DeferredDecode {
                key,
                records,
                header,
                limits,
                scope,
            });
            return Outcome::Pass;
        }
    };
    let InspectVerdict::Over(over) = finding else {
        return Outcome::Within(measured);
    };
    let violation = Violation {
        limit,
        size: over.size,
        record: over.record,
        unreadable: None,
    };
    Outcome::Over(measured, violation)
}
