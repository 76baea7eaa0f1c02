//! Inspection of a compressed batch: first by an upper bound, then by decoding it.

use std::ops::ControlFlow;

use super::effort::InspectOptions;
use super::limits::ResolvedLimits;
use super::near::NearGates;
use super::tally::{Tally, record_at};
use super::{InspectVerdict, Inspection, Proof, Scratch, Undecodable};
use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, RecordError, RecordSizes, RecordStream};
use crate::codec::{
    DecodeError, DecodeOutcome, DecodeSink, UpperBound, scan_cost_bytes, scanned_bound, upper_bound,
};
use crate::inspect::RecordSummary;
use crate::vocabulary::{Codec, Size};

/// Inspects a compressed batch. This is the counterpart of [`super::inspect_uncompressed`].
pub(super) fn inspect_compressed(
    codec: Codec,
    header: &BatchHeader,
    payload: &[u8],
    resolved: &ResolvedLimits,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> Inspection {
    let (proven, is_far, scanned_bytes) = within_by_bound(codec, payload, resolved, effort);
    if let (Some(within), false) = (proven, effort.measures())
        && is_far
    {
        return within;
    }
    let effort = effort.less(scanned_bytes);
    let Ok(count @ 1..) = u32::try_from(header.records_count) else {
        return proven.unwrap_or(Inspection::new(
            InspectVerdict::Undecodable(Undecodable::RecordCount),
            Proof::Header,
        ));
    };
    let Scratch {
        decoders,
        sizes,
        overs,
    } = scratch;
    let mut sink = RecordSink {
        stream: Ok(RecordStream::new(count)),
        needs_records: resolved.limits_records,
        decoded: 0,
        tally: Tally::new(resolved, None, effort.measures().then_some(sizes))
            .collect_violations(effort.checks_all_gates().then_some(overs)),
    };
    let cap = resolved
        .decode_at_most(effort)
        .saturating_sub(BATCH_HEADER_BYTES as u64)
        .min(effort.decode_at_most_bytes());
    let end = decoders.decoder(codec, cap).decode(payload, &mut sink);
    let decoded = Inspection {
        scanned_bytes,
        is_cut: end == Ok(DecodeOutcome::OverCap) && cap == effort.decode_at_most_bytes(),
        ..sink.conclude(end, resolved)
    };
    match proven {
        None => decoded,
        // The decode served only for measurements, so its errors do not change the verdict.
        Some(within) => Inspection {
            finding: within.finding,
            proof: within.proof,
            uncompressed: match decoded.uncompressed {
                Some(Size::Exact(_)) => decoded.uncompressed,
                _ => within.uncompressed.or(decoded.uncompressed),
            },
            near: within.near.and(decoded.near),
            ..decoded
        },
    }
}

/// Tries to prove from the payload's headers or symbols that the batch is within all limits. Returns the proof, whether
/// the batch is also far from all limits, and the cost of the scan.
fn within_by_bound(
    codec: Codec,
    payload: &[u8],
    resolved: &ResolvedLimits,
    effort: InspectOptions,
) -> (Option<Inspection>, bool, u64) {
    let is_unlimited = resolved.admits(u64::MAX);
    let admits = |bound: &UpperBound| resolved.admits(uncompressed(bound.at_most));
    let far = |bound: &UpperBound| resolved.are_far(uncompressed(bound.at_most), bound.is_exact);
    let mut scanned_bytes = 0;
    let by_headers = upper_bound(codec, payload).filter(admits);
    let bound = by_headers.filter(far).or_else(|| {
        let cost = scan_cost_bytes(codec, payload);
        if is_unlimited || cost == 0 || cost > effort.decode_at_most_bytes() {
            return by_headers;
        }
        scanned_bytes = cost;
        scanned_bound(codec, payload, resolved.max_safe_records_bytes())
            .filter(admits)
            .or(by_headers)
    });
    let within = Inspection {
        scanned_bytes,
        ..Inspection::new(
            InspectVerdict::Within,
            if is_unlimited {
                Proof::Header
            } else {
                Proof::UpperBound
            },
        )
    };
    let proven = match bound {
        Some(bound) if bound.is_exact => {
            let size = Size::Exact(uncompressed(bound.at_most));
            Some(Inspection {
                near: resolved.batch_near(size),
                ..within.measured(size)
            })
        }
        Some(_) => Some(within),
        None => is_unlimited.then_some(within),
    };
    let is_far = is_unlimited || bound.as_ref().is_some_and(far);
    (proven, is_far, scanned_bytes)
}

const fn uncompressed(records_bytes: u64) -> u64 {
    records_bytes.saturating_add(BATCH_HEADER_BYTES as u64)
}

/// A decoder sink that parses and tallies records.
struct RecordSink<'a> {
    /// The record parser, or the error that ended it.
    stream: Result<RecordStream, RecordError>,
    needs_records: bool,
    decoded: u64,
    tally: Tally<'a>,
}

impl DecodeSink for RecordSink<'_> {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.decoded = self.decoded.saturating_add(bytes.len() as u64);
        let Ok(stream) = &mut self.stream else {
            return ControlFlow::Continue(());
        };
        let tally = &mut self.tally;
        match stream.feed(bytes, |sizes: &RecordSizes| tally.record(sizes)) {
            Err(error) => self.on_parse_error(error),
            Ok(ControlFlow::Break(())) => ControlFlow::Break(()),
            Ok(ControlFlow::Continue(())) => {
                tally.partial_record(&stream.partial(), bytes.len() as u64)
            }
        }
    }

    fn seam(&mut self) -> ControlFlow<()> {
        match &self.stream {
            Ok(stream) if stream.is_complete() => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }

    fn false_end(&mut self) -> ControlFlow<()> {
        self.seam()?;
        match self.stream.as_mut().map(RecordStream::feed_false_end) {
            Ok(Err(error)) => self.on_parse_error(error),
            _ => ControlFlow::Continue(()),
        }
    }
}

impl RecordSink<'_> {
    /// Handles a parse error. Decoding continues if the limits need only the total size.
    fn on_parse_error(&mut self, error: RecordError) -> ControlFlow<()> {
        self.stream = Err(error);
        if self.needs_records {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Returns the largest record seen. The current, incomplete record counts with its declared lengths.
    fn seen(&self) -> Option<RecordSummary> {
        let largest = self.tally.largest;
        let stream = self.stream.as_ref().ok();
        let begun =
            stream.and_then(|stream| Some(record_at(stream.complete_records(), &stream.begun()?)));
        let is_larger = |begun: &RecordSummary| {
            largest.is_none_or(|largest| begun.record_bytes > largest.record_bytes)
        };
        begun.filter(is_larger).or(largest)
    }

    fn conclude(
        self,
        end: Result<DecodeOutcome, DecodeError>,
        resolved: &ResolvedLimits,
    ) -> Inspection {
        let seen = self.seen();
        let records = self
            .stream
            .and_then(|stream| stream.finish().map(|()| stream.complete_records()));
        let so_far = uncompressed(self.decoded).max(self.tally.rewritten_bytes());
        let is_whole = match end {
            Ok(DecodeOutcome::Complete) => true,
            // The decode stopped between gzip members or at a spurious end of data.
            Ok(DecodeOutcome::Stopped) => records.is_ok(),
            Ok(DecodeOutcome::OverCap) | Err(_) => false,
        };
        let size = if is_whole {
            Size::Exact(so_far)
        } else {
            Size::AtLeast(so_far)
        };
        if let Some(overs) = self.tally.violations {
            overs.extend(resolved.batch_violations(size));
        }
        let over = self
            .tally
            .first_violation
            .or_else(|| resolved.batch_violation(size));
        let finding = match (over, end, records) {
            (Some(over), _, _) => InspectVerdict::Over(over),
            (None, Err(error), _) => InspectVerdict::Undecodable(Undecodable::Payload(error)),
            (None, Ok(DecodeOutcome::OverCap), _) => InspectVerdict::Unfinished,
            (None, Ok(_), Err(error)) if self.needs_records => {
                InspectVerdict::Undecodable(Undecodable::Records(error))
            }
            (None, Ok(_), _) => InspectVerdict::Within,
        };
        let are_measured = is_whole && records.is_ok();
        let near = if is_whole {
            self.tally.near.and(resolved.batch_near(size))
        } else {
            NearGates::NONE
        };
        Inspection {
            finding,
            proof: Proof::Decode,
            uncompressed: Some(size),
            records: records.ok().filter(|_| are_measured),
            largest: self.tally.largest.filter(|_| are_measured),
            seen,
            near,
            is_cut: false,
            decoded_bytes: self.decoded,
            scanned_bytes: 0,
        }
    }
}
