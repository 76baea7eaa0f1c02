//! Accumulates sizes and violations while the records of one batch are parsed.

use std::ops::ControlFlow;

use super::SizeViolation;
use super::limits::ResolvedLimits;
use super::near::NearGates;
use super::sizes::Sizes;
use crate::batch::{RecordSizes, RewrittenBatch};
use crate::inspect::RecordSummary;
use crate::vocabulary::Size;

/// The number of bytes that are measured after the first violation. This lets a refusal report an
/// exact size and the rest of the batch instead of "at least", where that is cheap: at most 2 ms.
pub(super) const GRACE_BYTES: u64 = 1024 * 1024;

/// An accumulator that counts records and keeps the first violation.
pub(super) struct Tally<'a> {
    resolved: &'a ResolvedLimits,
    sizes: Option<&'a mut Sizes>,
    /// Whether `sizes` is wanted even for a batch that exceeds a limit.
    needs_sizes: bool,
    /// The first violation of each gate, if requested.
    pub(super) violations: Option<&'a mut Vec<SizeViolation>>,
    index: u32,
    grace_left: u64,
    /// Records up to this size affect nothing except the index.
    skip_up_to_bytes: u64,
    /// The rewritten batch, if the broker rewrites it.
    rewritten: Option<RewrittenBatch>,
    pub(super) first_violation: Option<SizeViolation>,
    pub(super) largest: Option<RecordSummary>,
    /// The record gates whose limits some record was near.
    pub(super) near: NearGates,
}

impl<'a> Tally<'a> {
    pub(super) fn new(
        resolved: &'a ResolvedLimits,
        first_violation: Option<SizeViolation>,
        sizes: Option<&'a mut Sizes>,
    ) -> Self {
        Self {
            resolved,
            needs_sizes: sizes.is_some(),
            sizes,
            violations: None,
            index: 0,
            grace_left: GRACE_BYTES,
            skip_up_to_bytes: 0,
            rewritten: resolved.is_rewritten.then(RewrittenBatch::default),
            first_violation,
            largest: None,
            near: NearGates::NONE,
        }
    }

    /// Collects the first violation of each gate in `violations`, instead of stopping after the
    /// first overall.
    pub(super) fn collect_violations(
        mut self,
        violations: Option<&'a mut Vec<SizeViolation>>,
    ) -> Self {
        self.violations = violations;
        self
    }

    /// Sets whether the sizes justify reading on after a violation.
    pub(super) const fn needing_sizes(mut self, needs_sizes: bool) -> Self {
        self.needs_sizes = needs_sizes;
        self
    }

    /// Returns the size of the rewritten batch so far, or 0 if the broker stores the batch
    /// unchanged.
    pub(super) fn rewritten_bytes(&self) -> u64 {
        self.rewritten
            .map_or(0, |rewritten| rewritten.batch_bytes())
    }

    /// Adds a complete record. Breaks when no more records are needed.
    #[inline(always)]
    pub(super) fn record(&mut self, sizes: &RecordSizes) -> ControlFlow<()> {
        if let Some(rewritten) = &mut self.rewritten {
            let record_bytes = rewritten.record(sizes).max(sizes.record_bytes);
            return self.next(&RecordSizes {
                record_bytes,
                ..*sizes
            });
        }
        self.next(sizes)
    }

    #[inline(always)]
    fn next(&mut self, sizes: &RecordSizes) -> ControlFlow<()> {
        let index = self.index;
        self.index = index.saturating_add(1);
        if sizes.record_bytes <= self.skip_up_to_bytes {
            return ControlFlow::Continue(());
        }
        self.examine(index, sizes)
    }

    fn examine(&mut self, index: u32, sizes: &RecordSizes) -> ControlFlow<()> {
        if let Some(histograms) = &mut self.sizes {
            histograms.record(sizes);
        }
        if self
            .largest
            .is_none_or(|largest| sizes.record_bytes > largest.record_bytes)
        {
            self.largest = Some(RecordSummary::of(index, sizes));
        }
        if sizes.record_bytes > self.resolved.far_record_bytes {
            self.near = self.near.and(self.resolved.record_near(sizes));
        }
        self.note_violations(index, sizes, Size::Exact);
        let flow = self.check(index, sizes);
        if let (None, None, Some(largest)) = (&self.sizes, &self.first_violation, &self.largest) {
            let safe_bytes = self.resolved.safe_record_bytes;
            self.skip_up_to_bytes = largest
                .record_bytes
                .min(safe_bytes)
                .min(self.resolved.far_record_bytes);
        } else {
            self.skip_up_to_bytes = 0;
        }
        flow
    }

    fn check(&mut self, index: u32, sizes: &RecordSizes) -> ControlFlow<()> {
        match self.first_violation {
            None => {
                self.first_violation = self.violation(index, sizes, Size::Exact);
                ControlFlow::Continue(())
            }
            Some(violation) if violation.is_partial(index) => {
                // The violation was found while the record was incomplete. Replace it with the
                // exact size.
                self.first_violation = self
                    .violation(index, sizes, Size::Exact)
                    .or(self.first_violation);
                ControlFlow::Continue(())
            }
            Some(_) => self.spend(sizes.record_bytes),
        }
    }

    /// Checks the incomplete current record after `new_bytes` more bytes of output. Breaks when no
    /// more output is needed.
    pub(super) fn partial_record(
        &mut self,
        sizes: &RecordSizes,
        new_bytes: u64,
    ) -> ControlFlow<()> {
        self.note_violations(self.index, sizes, Size::AtLeast);
        match self.first_violation {
            None => {
                self.first_violation = self.violation(self.index, sizes, Size::AtLeast);
                if self.first_violation.is_some() {
                    self.skip_up_to_bytes = 0;
                }
                ControlFlow::Continue(())
            }
            Some(violation) if violation.is_partial(self.index) => {
                self.first_violation = self
                    .violation(self.index, sizes, Size::AtLeast)
                    .or(self.first_violation);
                self.spend(new_bytes)
            }
            Some(_) => ControlFlow::Continue(()),
        }
    }

    /// Records the first violation of each gate.
    fn note_violations(&mut self, index: u32, sizes: &RecordSizes, size: impl Fn(u64) -> Size) {
        let Some(violations) = &mut self.violations else {
            return;
        };
        for (gate, bytes, limit_bytes) in self.resolved.record_violations(sizes) {
            let violation = SizeViolation {
                gate,
                size: size(bytes),
                limit_bytes,
                record: Some(RecordSummary::of(index, sizes)),
            };
            match violations.iter_mut().find(|noted| noted.gate == gate) {
                Some(noted) if noted.is_partial(index) => *noted = violation,
                Some(_) => {}
                None => violations.push(violation),
            }
        }
    }

    fn violation(
        &self,
        index: u32,
        sizes: &RecordSizes,
        size: impl Fn(u64) -> Size,
    ) -> Option<SizeViolation> {
        let (gate, bytes, limit_bytes) = self.resolved.record_violation(sizes)?;
        Some(SizeViolation {
            gate,
            size: size(bytes),
            limit_bytes,
            record: Some(RecordSummary::of(index, sizes)),
        })
    }

    fn spend(&mut self, bytes: u64) -> ControlFlow<()> {
        match self.grace_left.checked_sub(bytes) {
            Some(left) => {
                self.grace_left = left;
                ControlFlow::Continue(())
            }
            // Measurements and per-gate violations need all records.
            None if self.needs_sizes || self.violations.is_some() => ControlFlow::Continue(()),
            None => ControlFlow::Break(()),
        }
    }
}

impl SizeViolation {
    /// Returns whether this violation is of record `index` and was found before that record was
    /// complete.
    fn is_partial(&self, index: u32) -> bool {
        matches!(self.size, Size::AtLeast(_))
            && self.record.is_some_and(|record| record.index == index)
    }
}
