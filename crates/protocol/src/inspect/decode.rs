//! Inspection of a compressed batch: first by an upper bound, then by decoding it.

use std::ops::ControlFlow;

use super::effort::InspectOptions;
use super::limits::ResolvedLimits;
use super::near::NearGates;
use super::tally::Tally;
use super::{InspectVerdict, Inspection, Proof, Scratch, Undecodable};
use crate::batch::{BATCH_HEADER_BYTES, RecordError, RecordSizes, RecordStream};
use crate::codec::{
    DecodeError, DecodeOutcome, DecodeSink, MAX_LZ4_BLOCK_BYTES, UpperBound, expected_bytes, scan,
    upper_bound,
};
use crate::inspect::RecordSummary;
use crate::vocabulary::{Codec, Size};

/// A compressed batch and its limits.
pub(super) struct CompressedBatch<'a> {
    pub(super) codec: Codec,
    pub(super) payload: &'a [u8],
    pub(super) records_count: i32,
    pub(super) resolved: &'a ResolvedLimits,
}

impl CompressedBatch<'_> {
    /// Inspects the batch. This is the counterpart of [`super::inspect_uncompressed`].
    pub(super) fn inspect(
        &self,
        effort: InspectOptions,
        scratch: &mut Scratch,
        observer: &mut dyn DecodeSink,
    ) -> Inspection {
        let resolved = self.resolved;
        let is_unlimited = resolved.admits(u64::MAX);
        let is_far =
            |bound: &UpperBound| resolved.are_far(uncompressed(bound.at_most), bound.is_exact);
        let mut bound = upper_bound(self.codec, self.payload)
            .filter(|bound| resolved.admits(uncompressed(bound.at_most)));
        // Only an lz4 scan is cheaper than a decode, and only without per-record limits is it sure
        // to be conclusive.
        let scans_first = self.codec == Codec::Lz4 && !resolved.limits_records;
        let mut scanned_bytes = 0;
        if scans_first && !is_unlimited && !bound.as_ref().is_some_and(is_far) {
            let scanned;
            (scanned, scanned_bytes) = self.scan(effort);
            bound = scanned.or(bound);
        }
        let proven = self.proven_by(bound);
        if let Some(within) = proven
            && !effort.measures()
            && (is_unlimited || bound.as_ref().is_some_and(is_far))
        {
            return Inspection {
                scanned_bytes,
                ..within
            };
        }
        let decoded = self.decode(effort.less(scanned_bytes), scratch, observer);
        let proven = match decoded.finding {
            // A broken batch that is too small to exceed a limit is left to the broker, whatever
            // its codec.
            InspectVerdict::Undecodable(_) if proven.is_none() && !scans_first => {
                (bound, scanned_bytes) = self.scan(effort);
                self.proven_by(bound)
            }
            _ => proven,
        };
        let decoded = Inspection {
            scanned_bytes,
            ..decoded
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

    /// Scans for a bound that is within all limits. Also returns the cost of the scan.
    fn scan(&self, effort: InspectOptions) -> (Option<UpperBound>, u64) {
        let ceiling = self.resolved.max_safe_records_bytes();
        let budget_bytes = effort.decode_at_most_bytes();
        let (bound, cost) = scan(self.codec, self.payload, ceiling, budget_bytes);
        let is_within = |bound: &UpperBound| self.resolved.admits(uncompressed(bound.at_most));
        (bound.filter(is_within), cost)
    }

    /// Returns the inspection that follows from a bound within all limits, or from the absence of
    /// limits.
    fn proven_by(&self, bound: Option<UpperBound>) -> Option<Inspection> {
        let is_unlimited = self.resolved.admits(u64::MAX);
        let proof = if is_unlimited {
            Proof::Header
        } else {
            Proof::UpperBound
        };
        let within = Inspection::new(InspectVerdict::Within, proof);
        match bound {
            Some(bound) if bound.is_exact => {
                let size = Size::Exact(uncompressed(bound.at_most));
                Some(Inspection {
                    near: self.resolved.batch_near(size),
                    ..within.measured(size)
                })
            }
            Some(_) => Some(within),
            None => is_unlimited.then_some(within),
        }
    }

    fn decode(
        &self,
        effort: InspectOptions,
        scratch: &mut Scratch,
        observer: &mut dyn DecodeSink,
    ) -> Inspection {
        let Ok(count @ 1..) = u32::try_from(self.records_count) else {
            let finding = InspectVerdict::Undecodable(Undecodable::RecordCount);
            return Inspection::new(finding, Proof::Header);
        };
        let resolved = self.resolved;
        let wanted_bytes = resolved
            .decode_at_most(effort)
            .saturating_sub(BATCH_HEADER_BYTES as u64);
        let mut budget_bytes = effort.decode_at_most_bytes();
        if effort.is_all_or_nothing() {
            // A low limit ends a decode early only if the input produces output.
            let max_bytes = wanted_bytes.max(self.payload.len() as u64);
            if expected_bytes(self.codec, self.payload).min(max_bytes) > budget_bytes {
                return Inspection::DECLINED;
            }
            if self.codec == Codec::Lz4 {
                budget_bytes = budget_bytes.saturating_add(MAX_LZ4_BLOCK_BYTES as u64);
            }
        }
        let Scratch {
            decoders,
            sizes,
            overs,
        } = scratch;
        let sizes = (effort.measures() || effort.samples()).then_some(sizes);
        let mut sink = RecordSink {
            stream: Ok(RecordStream::new(count)),
            resolved,
            decoded: 0,
            tally: Tally::new(resolved, None, sizes)
                .needing_sizes(effort.measures())
                .collect_violations(effort.checks_all_gates().then_some(overs)),
            observer,
        };
        let cap = wanted_bytes.min(budget_bytes);
        let end = decoders
            .decoder(self.codec, cap)
            .decode(self.payload, &mut sink);
        if decoders.shortage().is_some() {
            return Inspection::DECLINED;
        }
        Inspection {
            is_cut: end == Ok(DecodeOutcome::OverCap) && cap == budget_bytes,
            ..sink.conclude(end)
        }
    }
}

const fn uncompressed(records_bytes: u64) -> u64 {
    records_bytes.saturating_add(BATCH_HEADER_BYTES as u64)
}

/// A decoder sink that parses and tallies records.
struct RecordSink<'a> {
    /// The record parser, or the error that ended it.
    stream: Result<RecordStream, RecordError>,
    resolved: &'a ResolvedLimits,
    decoded: u64,
    tally: Tally<'a>,
    observer: &'a mut dyn DecodeSink,
}

impl DecodeSink for RecordSink<'_> {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        let _ = self.observer.piece(bytes);
        // Only a check of all gates reads past the first byte above the batch's limit. It must name
        // the same first violation as a check that stops there.
        let last_bytes = self
            .resolved
            .uncompressed
            .max(uncompressed(0))
            .saturating_add(1);
        let left = last_bytes.saturating_sub(uncompressed(self.decoded));
        match bytes.split_at_checked(usize::try_from(left).unwrap_or(usize::MAX)) {
            Some((within, beyond)) if left > 0 && self.tally.violations.is_some() => {
                self.parse(within)?;
                let over = self
                    .resolved
                    .batch_violation(Size::AtLeast(self.size_bytes()));
                self.tally.first_violation = self.tally.first_violation.or(over);
                self.parse(beyond)
            }
            _ => self.parse(bytes),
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
    fn parse(&mut self, bytes: &[u8]) -> ControlFlow<()> {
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

    /// Returns the uncompressed size so far, as received or as the broker rewrites it, whichever is
    /// larger.
    fn size_bytes(&self) -> u64 {
        uncompressed(self.decoded).max(self.tally.rewritten_bytes())
    }

    /// Handles a parse error. Decoding continues if the limits need only the total size.
    fn on_parse_error(&mut self, error: RecordError) -> ControlFlow<()> {
        self.stream = Err(error);
        if self.resolved.limits_records {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Returns the largest record seen. The current, incomplete record counts with its declared
    /// lengths.
    fn seen(&self) -> Option<RecordSummary> {
        let largest = self.tally.largest;
        let stream = self.stream.as_ref().ok();
        let begun = stream.and_then(|stream| {
            Some(RecordSummary::of(
                stream.complete_records(),
                &stream.begun()?,
            ))
        });
        let is_larger = |begun: &RecordSummary| {
            largest.is_none_or(|largest| begun.record_bytes > largest.record_bytes)
        };
        begun.filter(is_larger).or(largest)
    }

    fn conclude(self, end: Result<DecodeOutcome, DecodeError>) -> Inspection {
        let resolved = self.resolved;
        let seen = self.seen();
        let so_far = self.size_bytes();
        let records = self
            .stream
            .and_then(|stream| stream.finish().map(|()| stream.complete_records()));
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
            (None, Ok(_), Err(error)) if resolved.limits_records => {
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
            records: if are_measured { records.ok() } else { None },
            largest: if are_measured {
                self.tally.largest
            } else {
                None
            },
            seen,
            near,
            is_cut: false,
            decoded_bytes: self.decoded,
            scanned_bytes: 0,
        }
    }
}
