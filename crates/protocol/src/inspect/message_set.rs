//! Inspection of legacy message sets (magic 0 and 1, Produce versions 0–2), with the same gates as
//! for batches.
//!
//! Each message counts as a batch of its own. Its uncompressed size is its wire size with the value
//! decompressed. The record size and the estimate are both the message's size, including its offset
//! and size fields. There are no headers.
//!
//! A broker converts the whole set, or the content of a compressed message, to one magic 2 batch.
//! The size of that batch is checked too.

use std::ops::ControlFlow;

use super::limits::ResolvedLimits;
use super::tally::Tally;
use super::{
    ContentLimits, InspectOptions, InspectVerdict, Inspection, NearGates, Proof, Scratch,
    SizeViolation, Undecodable, inspect_keeping_violations,
};
use crate::batch::{
    BATCH_HEADER_BYTES, BatchHeader, Message, MessageStream, RecordError, RecordSizes,
    RewrittenBatch, as_one_batch, messages,
};
use crate::codec::{
    DecodeError, DecodeOutcome, DecodeSink, Discard, crc32, expected_bytes, upper_bound,
};
use crate::vocabulary::{Codec, Size};

/// Inspects a message set. In the result, `proof` is the most expensive method that any message
/// needed, and `uncompressed` is the largest uncompressed size found. `records` and `largest` are
/// not set.
pub fn inspect_message_set(
    set: &[u8],
    limits: &ContentLimits,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> Inspection {
    scratch.sizes.clear();
    scratch.overs.clear();
    if effort.is_all_or_nothing() && expected_set_bytes(set) > effort.decode_at_most_bytes() {
        return Inspection::DECLINED;
    }
    let mut combined = Inspection::new(InspectVerdict::Within, Proof::Header);
    let mut index = 0u32;
    for message in messages(set) {
        // The broker rejects a malformed set itself.
        let Ok(message) = message else { break };
        let left = effort.less(combined.spent_bytes());
        let (one, count) = match (message.magic, BatchHeader::read(message.bytes)) {
            (2, Ok(header)) => {
                let one = inspect_keeping_violations(
                    &header,
                    message.bytes,
                    limits,
                    left,
                    scratch,
                    &mut Discard,
                );
                (one, u32::try_from(header.records_count).unwrap_or(0))
            }
            (2, Err(_)) => break,
            _ => inspect_message(&message, limits, left, scratch),
        };
        combined.proof = combined.proof.max(one.proof);
        combined.decoded_bytes = combined.decoded_bytes.saturating_add(one.decoded_bytes);
        combined.scanned_bytes = combined.scanned_bytes.saturating_add(one.scanned_bytes);
        combined.near = combined.near.and(one.near);
        combined.is_cut |= one.is_cut;
        combined.uncompressed = larger(combined.uncompressed, one.uncompressed);
        if one.finding != InspectVerdict::Within && combined.finding == InspectVerdict::Within {
            combined.finding = offset_record_index(one.finding, index);
            if !effort.checks_all_gates() {
                break;
            }
        }
        index = index.saturating_add(count);
    }
    if (combined.finding == InspectVerdict::Within || effort.checks_all_gates())
        && let Some(batch) = as_one_batch(set)
    {
        let size = Size::Exact(batch.batch_bytes());
        let resolved = ResolvedLimits::new(limits, set.len() as u64, effort.near_share());
        combined.uncompressed = larger(combined.uncompressed, Some(size));
        combined.near = combined.near.and(resolved.batch_near(size));
        if let Some(over) = resolved.batch_violation(size) {
            let is_crc_valid = messages(set)
                .flatten()
                .all(|message| crc32(message.checked()) == message.crc);
            if combined.finding == InspectVerdict::Within {
                combined.finding = if is_crc_valid {
                    InspectVerdict::Over(over)
                } else {
                    InspectVerdict::BadCrc
                };
            }
            if is_crc_valid && effort.checks_all_gates() {
                scratch.overs.extend(resolved.batch_violations(size));
            }
        }
    }
    combined
}

/// Estimates the decompressed size of all wrapper messages in a set.
fn expected_set_bytes(set: &[u8]) -> u64 {
    let expected = |message: Message<'_>| {
        let codec = Codec::from_attributes(message.attributes)?;
        let is_wrapper = message.magic < 2 && codec != Codec::None;
        if !is_wrapper {
            return None;
        }
        Some(expected_bytes(codec, message.value()?))
    };
    let sizes = messages(set).map_while(Result::ok).filter_map(expected);
    sizes.fold(0, u64::saturating_add)
}

fn larger(a: Option<Size>, b: Option<Size>) -> Option<Size> {
    [a, b].into_iter().flatten().max_by_key(|size| size.bytes())
}

/// Adds `index` to the offending record's index, so that it counts from the start of the set.
fn offset_record_index(finding: InspectVerdict, index: u32) -> InspectVerdict {
    match finding {
        InspectVerdict::Over(mut over) => {
            if let Some(record) = &mut over.record {
                record.index = record.index.saturating_add(index);
            }
            InspectVerdict::Over(over)
        }
        other => other,
    }
}

/// Inspects one message. Also returns the number of messages that it contains.
fn inspect_message(
    message: &Message<'_>,
    limits: &ContentLimits,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> (Inspection, u32) {
    let resolved = ResolvedLimits::new(limits, message.wire_bytes(), effort.near_share());
    let (found, count) = measure_message(message, &resolved, effort, scratch);
    let is_refused = matches!(
        found.finding,
        InspectVerdict::Over(_) | InspectVerdict::Undecodable(_)
    );
    if is_refused && crc32(message.checked()) != message.crc {
        return (Inspection::new(InspectVerdict::BadCrc, found.proof), count);
    }
    (found, count)
}

fn measure_message(
    message: &Message<'_>,
    resolved: &ResolvedLimits,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> (Inspection, u32) {
    let Scratch {
        decoders, overs, ..
    } = scratch;
    let overs = effort.checks_all_gates().then_some(overs);
    let unreadable = |reason| {
        (
            Inspection::new(InspectVerdict::Undecodable(reason), Proof::Header),
            1,
        )
    };
    let Some(codec) = Codec::from_attributes(message.attributes) else {
        return unreadable(Undecodable::UnknownCodec);
    };
    let (Some(sizes), Some(value)) = (message.sizes(), message.value()) else {
        return unreadable(Undecodable::Records(RecordError::LengthMismatch));
    };
    if codec == Codec::None {
        let size = Size::Exact(message.wire_bytes());
        let mut tally =
            Tally::new(resolved, resolved.batch_violation(size), None).collect_violations(overs);
        // There is only one record, so a break makes no difference.
        let _ = tally.record(&sizes);
        if let Some(overs) = tally.violations.take() {
            overs.extend(resolved.batch_violations(size));
        }
        let finding = tally
            .first_violation
            .map_or(InspectVerdict::Within, InspectVerdict::Over);
        let inspection = Inspection {
            near: tally.near.and(resolved.batch_near(size)),
            ..Inspection::new(finding, Proof::Walk).measured(size)
        };
        return (inspection, 1);
    }
    let overhead_bytes = message.wire_bytes().saturating_sub(value.len() as u64);
    // The converted batch has a header that is larger than the wrapper's overhead, but each inner
    // message shrinks.
    let batch_overhead_bytes = overhead_bytes.max(BATCH_HEADER_BYTES as u64);
    let bound = upper_bound(codec, value)
        .filter(|bound| resolved.admits_message(batch_overhead_bytes, bound.at_most));
    if let Some(bound) = bound
        && resolved.are_far_from_message(batch_overhead_bytes, bound.at_most, bound.is_exact)
    {
        // The number of inner messages is unknown. This affects only the record indexes in error
        // messages.
        let mut within = Inspection::new(InspectVerdict::Within, Proof::UpperBound);
        if bound.is_exact {
            let size = overhead_bytes.saturating_add(bound.at_most);
            within.near = resolved.batch_near(Size::Exact(size));
        }
        return (within, 1);
    }
    let mut sink = MessageSink {
        stream: Ok(MessageStream::new(message.magic)),
        tally: Tally::new(resolved, None, None).collect_violations(overs),
        as_batch: RewrittenBatch::default(),
        decoded: 0,
    };
    let cap = resolved
        .decode_at_most(effort)
        .saturating_sub(overhead_bytes)
        .min(effort.decode_at_most_bytes());
    let decoder = match message.magic {
        0 => decoders.decoder(codec, cap).of_magic_0(),
        _ => decoders.decoder(codec, cap),
    };
    let end = decoder.decode(value, &mut sink);
    let (decoded, count) = sink.conclude(end, resolved, overhead_bytes);
    let is_cut = end == Ok(DecodeOutcome::OverCap) && cap == effort.decode_at_most_bytes();
    let mut found = Inspection { is_cut, ..decoded };
    if bound.is_some() {
        // The decode served only to find near limits, so its errors do not change the verdict.
        found = Inspection {
            finding: InspectVerdict::Within,
            proof: Proof::UpperBound,
            uncompressed: None,
            ..found
        };
    }
    (found, count)
}

/// A decoder sink that parses and tallies wrapped messages.
struct MessageSink<'a> {
    stream: Result<MessageStream, RecordError>,
    tally: Tally<'a>,
    /// The batch to which a broker converts the messages.
    as_batch: RewrittenBatch,
    decoded: u64,
}

impl DecodeSink for MessageSink<'_> {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.decoded = self.decoded.saturating_add(bytes.len() as u64);
        let Ok(stream) = &mut self.stream else {
            return ControlFlow::Break(());
        };
        let tally = &mut self.tally;
        let as_batch = &mut self.as_batch;
        let each = |sizes: &RecordSizes| {
            as_batch.message(sizes);
            tally.record(sizes)
        };
        match stream.feed(bytes, each) {
            Ok(ControlFlow::Continue(())) => {
                tally.partial_record(&stream.partial(), bytes.len() as u64)
            }
            Ok(ControlFlow::Break(())) => ControlFlow::Break(()),
            Err(error) => {
                self.stream = Err(error);
                ControlFlow::Break(())
            }
        }
    }
}

impl MessageSink<'_> {
    fn conclude(
        self,
        end: Result<DecodeOutcome, DecodeError>,
        resolved: &ResolvedLimits,
        overhead_bytes: u64,
    ) -> (Inspection, u32) {
        let so_far = overhead_bytes
            .saturating_add(self.decoded)
            .max(self.as_batch.batch_bytes());
        let size = match end {
            Ok(DecodeOutcome::Complete) => Size::Exact(so_far),
            _ => Size::AtLeast(so_far),
        };
        let messages = self.stream.and_then(|stream| stream.finish());
        if let Some(overs) = self.tally.violations {
            overs.extend(resolved.batch_violations(size));
        }
        let over: Option<SizeViolation> = self
            .tally
            .first_violation
            .or_else(|| resolved.batch_violation(size));
        let finding = match (over, end, messages) {
            (Some(over), _, _) => InspectVerdict::Over(over),
            (None, Err(error), _) => InspectVerdict::Undecodable(Undecodable::Payload(error)),
            (None, Ok(DecodeOutcome::OverCap), _) => InspectVerdict::Unfinished,
            (None, Ok(_), Err(error)) => InspectVerdict::Undecodable(Undecodable::Records(error)),
            (None, Ok(_), Ok(_)) => InspectVerdict::Within,
        };
        let inspection = Inspection {
            decoded_bytes: self.decoded,
            near: match size {
                Size::Exact(_) => self.tally.near.and(resolved.batch_near(size)),
                Size::AtLeast(_) => NearGates::NONE,
            },
            ..Inspection::new(finding, Proof::Decode).measured(size)
        };
        (inspection, messages.unwrap_or(1))
    }
}
