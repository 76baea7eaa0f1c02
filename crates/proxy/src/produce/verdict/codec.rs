//! The `codec` gate: refuses a large batch whose codec its rule does not allow.
//!
//! The gate applies to batches that are within every size limit or only observed. Nothing here runs unless the rule has
//! `codecs`.

use std::ops::Range;
use std::sync::Arc;

use sizegate_policy::{
    CodecRule, Enforcement, Refusal, RefusedCodec, Size, TopicPartition, Violation, setting_for,
};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::inspect::{DeepLimits, Judgement};
use sizegate_protocol::vocabulary::{Action, Codec, Gate};

use super::evaluate::{Evaluation, LongDecode, Look};
use super::measure::with_scratch;
use super::{Judge, Measured, Outcome};
use crate::ClientInfo;

/// A batch counts as incompressible if a sample of it shrinks by less than this.
const LEAST_GAIN_PERCENT: u64 = 5;

/// The gate's result for one batch.
enum CodecVerdict {
    Within,
    /// The broker will refuse the batch for another reason, or it must be decoded first.
    Left,
    Over(Violation),
}

impl Evaluation<'_> {
    /// Applies the gate to a batch that is within every size limit.
    pub(super) fn evaluate_codec(
        &mut self,
        mut measured: Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        match self.judge_codec(&mut measured, partition_entry, records, bytes) {
            CodecVerdict::Within => Outcome::Within(measured),
            CodecVerdict::Left => Outcome::Pass,
            CodecVerdict::Over(violation) => Outcome::Over(measured, violation),
        }
    }

    /// Applies the gate to a batch that exceeds an observed limit. An operator who enforces the rule later needs to
    /// know every gate that would refuse the batch.
    pub(super) fn note_codec(
        &mut self,
        measured: &mut Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) {
        if measured.topic.policy.action != Action::Observe {
            return;
        }
        let proof = measured.proof;
        if let CodecVerdict::Over(violation) =
            self.judge_codec(measured, partition_entry, records, bytes)
        {
            measured.also.push(violation);
        }
        // Keep the proof of the first violation.
        measured.proof = proof.or(measured.proof);
    }

    fn judge_codec(
        &mut self,
        measured: &mut Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> CodecVerdict {
        let topic = Arc::clone(&measured.topic);
        let Some(rule) = &topic.policy.codecs else {
            return CodecVerdict::Within;
        };
        let is_small = |size| matches!(size, Some(Size::Exact(bytes)) if bytes <= rule.above_bytes);
        if rule.allows(measured.facts.codec) || is_small(measured.facts.uncompressed) {
            return CodecVerdict::Within;
        }
        let entry = partition_entry.saturating_add(self.partitions());
        let limits = limits(rule);
        let known = self.known(entry).map(|seen| seen.inspection);
        let was_decoded = known.is_some() || self.has_decoded();
        let header = measured.header;
        let inspection = known.unwrap_or_else(|| {
            self.inspect_now(&header, bytes, &limits, Look::VERDICT)
                .inspection
        });
        measured.proof = Some(inspection.proof);
        let known = measured.facts.uncompressed;
        let violation = match inspection.finding {
            Judgement::Within => return CodecVerdict::Within,
            // The broker will refuse the batch for its checksum.
            Judgement::BadCrc => return CodecVerdict::Left,
            Judgement::Over(over) => {
                let size = known.unwrap_or(over.size);
                measured.facts.uncompressed = Some(size);
                rule.violation(size).or_else(|| rule.violation(over.size))
            }
            Judgement::Undecodable(why) => Some(rule.unreadable(why.label())),
            // The other gates have decoded the whole batch, so its size is known.
            Judgement::Unfinished if matches!(known, Some(Size::Exact(_))) => {
                known.and_then(|size| rule.violation(size))
            }
            Judgement::Unfinished if was_decoded => Some(rule.unreadable("too_much_to_decode")),
            Judgement::Unfinished => {
                self.decode_later(LongDecode {
                    partition_entry: entry,
                    records,
                    header,
                    limits,
                    look: Look::VERDICT,
                });
                return CodecVerdict::Left;
            }
        };
        let Some(violation) = violation else {
            return CodecVerdict::Within;
        };
        measured.gain = gain(rule, measured, bytes);
        let is_pointless = violation.unreadable.is_none()
            && measured
                .gain
                .is_some_and(|(_, percent)| percent < LEAST_GAIN_PERCENT);
        if rule.unless_incompressible && is_pointless {
            return CodecVerdict::Within;
        }
        CodecVerdict::Over(violation)
    }
}

fn limits(rule: &CodecRule) -> DeepLimits {
    DeepLimits {
        uncompressed_bytes: Some(rule.above_bytes),
        ..DeepLimits::NONE
    }
}

/// Returns the fastest allowed codec and the percentage that it would save.
fn gain(rule: &CodecRule, measured: &Measured, bytes: &[u8]) -> Option<(Codec, u64)> {
    let with = rule.fastest()?;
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
    let percent = with_scratch(|scratch| scratch.gain_percent(payload, codec, with))?;
    Some((with, percent))
}

impl Judge {
    /// Builds the refusal of a measured batch for any gate.
    pub(super) fn refusal(
        &self,
        measured: &Measured,
        violation: Violation,
        partition: i32,
        enforcement: Enforcement,
        client: &ClientInfo,
    ) -> Refusal {
        let Measured { topic, facts, .. } = measured;
        let rule = match &topic.policy.codecs {
            Some(rule) if violation.limit.gate == Gate::Codec => rule,
            _ => {
                let shared = &self.shared;
                return shared.refusal(topic, *facts, violation, partition, enforcement, client);
            }
        };
        let place = TopicPartition {
            topic: Arc::clone(&topic.name),
            partition,
        };
        let remedy = topic
            .policy
            .remedy
            .as_deref()
            .map_or_else(|| remedy(rule, client), str::to_owned);
        let refused = RefusedCodec {
            id: self.shared.next_refusal_id(),
            enforcement,
            place,
            facts: *facts,
            gain: measured.gain,
            remedy: &remedy,
        };
        rule.refusal(violation, refused)
    }
}

/// Returns advice that names the compression setting as the client's library does.
fn remedy(rule: &CodecRule, client: &ClientInfo) -> String {
    let name = client.software.as_ref().map(|software| &*software.name);
    let setting = setting_for(name.unwrap_or_default(), rule.proposed());
    match name {
        Some(_) => format!("Set {setting} in the producer."),
        None => format!("Set {setting} (or what the client library calls it) in the producer."),
    }
}
