//! Applies a family's batch limit to each record of a batch that exceeds it as a whole. A dead
//! letter is one record, so the sum of the records does not matter.

use std::ops::ControlFlow::{self, Break, Continue};

use sizegate_config::Decode;
use sizegate_policy::Violation;
use sizegate_protocol::inspect::{ContentLimits, InspectVerdict, safe_alone_bytes};
use sizegate_protocol::vocabulary::Codec;

use super::inspector::Inspector;
use super::step::{Batch, Stop};
use crate::produce::decode_key::Pass;
use crate::produce::inspect::InspectScope;
use crate::produce::state::Measured;
use crate::topics::Learned;

/// Applies the family's limit to the records of a batch that is within all other limits.
#[inline]
pub(super) fn check_family_limit(
    inspector: &mut Inspector<'_>,
    batch: &Batch<'_>,
    measured: &Measured,
    learned: Learned,
) -> ControlFlow<Stop> {
    let policy = &batch.topic.policy;
    let header = &measured.header;
    if learned.fits_alone(policy, header.wire_bytes()) {
        return Continue(());
    }
    let (Some(limit), Some(codec)) = (policy.batch_limit(learned.tightest(policy)), header.codec())
    else {
        return Continue(());
    };
    let safe_bytes = safe_alone_bytes(limit.value, codec);
    if measured
        .facts
        .largest
        .is_some_and(|largest| largest.record_bytes <= safe_bytes)
    {
        return Continue(());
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
    let key = batch.key(Pass::EachRecord);
    let finding = match inspector.earlier_result(key, &limits) {
        Some(contents) => contents.inspection.finding,
        None if codec == Codec::None => {
            inspector
                .inspect_now(key, header, batch.bytes, &limits, scope)
                .inspection
                .finding
        }
        None if inspector.decode == Decode::Never || inspector.is_decode_exhausted() => {
            InspectVerdict::Within
        }
        // Compressing a large record takes too long for the connection's thread.
        None => {
            inspector.decode_later(batch, key, *header, limits, scope);
            return Break(Stop::Undecided);
        }
    };
    let InspectVerdict::Over(over) = finding else {
        return Continue(());
    };
    Break(Stop::Over(Violation {
        limit,
        size: over.size,
        record: over.record,
        unreadable: None,
    }))
}
