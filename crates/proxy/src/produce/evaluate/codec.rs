//! The `codec` gate: refuses a large batch whose codec its rule does not allow.
//!
//! The gate applies to batches that are within every size limit or only observed. Nothing here runs
//! unless the rule has `codecs`.

use std::ops::ControlFlow::{self, Break, Continue};

use sizegate_policy::{CodecRule, Size, Violation};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, RewrittenBatch, is_crc_valid};
use sizegate_protocol::inspect::{ContentLimits, InspectVerdict, Proof};
use sizegate_protocol::vocabulary::{Action, Codec, MIN_GAIN_PERCENT};

use super::inspector::Inspector;
use super::step::{Batch, Stop};
use crate::cpu::with_scratch;
use crate::produce::decode_key::Pass;
use crate::produce::inspect::{Contents, InspectScope};
use crate::produce::state::Measured;

/// Applies the gate to a batch that exceeds an observed limit. An operator who enforces the rule
/// later needs to know every gate that would refuse the batch.
pub(super) fn observe_codec(
    inspector: &mut Inspector<'_>,
    batch: &Batch<'_>,
    measured: &mut Measured,
) {
    if measured.topic.policy.action != Action::Observe {
        return;
    }
    let proof = measured.proof;
    if let Break(Stop::Over(violation)) = check_codec(inspector, batch, measured) {
        measured.also.push(violation);
    }
    // Keep the proof of the first violation.
    measured.proof = proof.or(measured.proof);
}

/// Applies the gate to a batch that is within every size limit.
pub(super) fn check_codec(
    inspector: &mut Inspector<'_>,
    batch: &Batch<'_>,
    measured: &mut Measured,
) -> ControlFlow<Stop> {
    let Some(rule) = &batch.topic.policy.codecs else {
        return Continue(());
    };
    let key = batch.key(Pass::Codec);
    let bytes = batch.bytes;
    let is_small = |size| matches!(size, Some(Size::Exact(bytes)) if bytes <= rule.above_bytes);
    if rule.allows(measured.facts.codec) || is_small(measured.facts.uncompressed) {
        return Continue(());
    }
    if let Some(violation) = known_violation(rule, measured) {
        // The broker will refuse a batch with a wrong checksum.
        if !is_crc_valid(&measured.header, bytes) {
            return Break(Stop::Undecided);
        }
        return unless_incompressible(rule, measured, violation, bytes);
    }
    let limits = limits(rule);
    let earlier = inspector.earlier_result(key, &limits);
    let unfinished_reason = earlier.map_or("too_much_to_decode", Contents::unfinished_reason);
    let known = earlier.map(|contents| contents.inspection);
    let was_decoded = known.is_some() || inspector.is_decode_exhausted();
    let header = measured.header;
    let inspection = known.unwrap_or_else(|| {
        inspector
            .inspect_now(key, &header, bytes, &limits, InspectScope::VERDICT)
            .inspection
    });
    measured.proof = Some(inspection.proof);
    let known = measured.facts.uncompressed;
    let violation = match inspection.finding {
        InspectVerdict::Within => return Continue(()),
        // The broker will refuse the batch for its checksum.
        InspectVerdict::BadCrc => return Break(Stop::Undecided),
        InspectVerdict::Over(over) => {
            let size = known.unwrap_or(over.size);
            measured.facts.uncompressed = Some(size);
            rule.violation(size).or_else(|| rule.violation(over.size))
        }
        InspectVerdict::Undecodable(reason) => Some(rule.unreadable(reason.label())),
        // The other gates have decoded the whole batch, so its size is known.
        InspectVerdict::Unfinished if matches!(known, Some(Size::Exact(_))) => {
            known.and_then(|size| rule.violation(size))
        }
        InspectVerdict::Unfinished if was_decoded => Some(rule.unreadable(unfinished_reason)),
        InspectVerdict::Unfinished => {
            inspector.decode_later(batch, key, header, limits, InspectScope::VERDICT);
            return Break(Stop::Undecided);
        }
    };
    match violation {
        Some(violation) => unless_incompressible(rule, measured, violation, bytes),
        None => Continue(()),
    }
}

/// Returns the violation if the other gates' decode has already shown that the batch exceeds the
/// threshold.
fn known_violation(rule: &CodecRule, measured: &Measured) -> Option<Violation> {
    if measured.proof != Some(Proof::Decode) || measured.header.magic != 2 {
        return None;
    }
    // That size may include growth from the broker's rewriting, which this gate ignores.
    let size = measured.facts.uncompressed?;
    let records = measured.header.records_count.unsigned_abs();
    let growth_bytes = RewrittenBatch::max_growth_bytes(records).saturating_mul(records.into());
    let is_over = size.bytes().saturating_sub(growth_bytes) > rule.above_bytes;
    if is_over { rule.violation(size) } else { None }
}

/// Upholds a violation, unless the rule exempts incompressible batches and this is one.
fn unless_incompressible(
    rule: &CodecRule,
    measured: &mut Measured,
    violation: Violation,
    bytes: &[u8],
) -> ControlFlow<Stop> {
    measured.gain = gain(rule, measured, bytes);
    let is_incompressible = violation.unreadable.is_none()
        && measured
            .gain
            .is_some_and(|(_, percent)| percent < MIN_GAIN_PERCENT);
    if rule.unless_incompressible && is_incompressible {
        return Continue(());
    }
    Break(Stop::Over(violation))
}

fn limits(rule: &CodecRule) -> ContentLimits {
    ContentLimits {
        uncompressed_bytes: Some(rule.above_bytes),
        ..ContentLimits::NONE
    }
}

/// Returns the fastest allowed codec and the percentage that it would save.
fn gain(rule: &CodecRule, measured: &Measured, bytes: &[u8]) -> Option<(Codec, u64)> {
    let allowed = rule.fastest()?;
    let codec = measured.facts.codec?;
    // A legacy message set is sampled as it is. Compressed wrapper messages are not opened.
    let (payload, codec) = match measured.header.magic {
        2 => {
            let end = usize::try_from(measured.facts.wire_bytes).ok()?;
            (bytes.get(BATCH_HEADER_BYTES..end)?, codec)
        }
        _ if codec == Codec::None => (bytes, codec),
        _ => return None,
    };
    let percent = with_scratch(|scratch| scratch.gain_percent(payload, codec, allowed))?;
    Some((allowed, percent))
}
