//! Accumulates sizes and violations while the records of one batch are parsed.

use std::ops::ControlFlow;

use super::Over;
use super::limits::Ceilings;
use super::near::NearGates;
use super::sizes::Sizes;
use crate::batch::{RecordSizes, Rewritten};
use crate::inspect::RecordAt;
use crate::vocabulary::Size;

/// The number of bytes that are measured after the first violation. This lets a refusal report an exact size and the
/// rest of the batch instead of "at least", where that is cheap: about 2 ms for gzip and 0.5 ms for lz4.
pub(super) const GRACE_BYTES: u64 = 1024 * 1024;

/// An accumulator that counts records and keeps the first violation.
pub(super) struct Tally<'a> {
    ceilings: &'a Ceilings,
    sizes: Option<&'a mut Sizes>,
    /// The first violation of each gate, if requested.
    pub(super) overs: Option<&'a mut Vec<Over>>,
    index: u32,
    grace_left: u64,
    /// Records up to this size affect nothing except the index.
    unremarkable: u64,
    /// The rewritten batch, if the broker rewrites it.
    rewritten: Option<Rewritten>,
    pub(super) over: Option<Over>,
    pub(super) largest: Option<RecordAt>,
    /// The record gates whose limits some record was near.
    pub(super) near: NearGates,
}

impl<'a> Tally<'a> {
    pub(super) fn new(
        ceilings: &'a Ceilings,
        over: Option<Over>,
        sizes: Option<&'a mut Sizes>,
    ) -> Self {
        Self {
            ceilings,
            sizes,
            overs: None,
            index: 0,
            grace_left: GRACE_BYTES,
            unremarkable: 0,
            rewritten: ceilings.is_rewritten.then(Rewritten::default),
            over,
            largest: None,
            near: NearGates::NONE,
        }
    }

    /// Collects the first violation of each gate in `violations`, instead of stopping after the first overall.
    pub(super) fn of_all_gates(mut self, overs: Option<&'a mut Vec<Over>>) -> Self {
        self.overs = overs;
        self
    }

    /// Returns the size of the rewritten batch so far, or 0 if the broker stores the batch unchanged.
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
        if sizes.record_bytes <= self.unremarkable {
            return ControlFlow::Continue(());
        }
        self.remark(index, sizes)
    }

    fn remark(&mut self, index: u32, sizes: &RecordSizes) -> ControlFlow<()> {
        if let Some(gathered) = &mut self.sizes {
            gathered.record(sizes);
        }
        if self
            .largest
            .is_none_or(|largest| sizes.record_bytes > largest.record_bytes)
        {
            self.largest = Some(record_at(index, sizes));
        }
        if sizes.record_bytes > self.ceilings.far_record {
            self.near = self.near.and(self.ceilings.record_near(sizes));
        }
        self.note_overs(index, sizes, Size::Exact);
        let flow = self.judge(index, sizes);
        if let (None, None, None, Some(largest)) =
            (&self.sizes, &self.overs, &self.over, &self.largest)
        {
            let harmless = self.ceilings.harmless_record;
            self.unremarkable = largest
                .record_bytes
                .min(harmless)
                .min(self.ceilings.far_record);
        } else {
            self.unremarkable = 0;
        }
        flow
    }

    fn judge(&mut self, index: u32, sizes: &RecordSizes) -> ControlFlow<()> {
        match self.over {
            None => {
                self.over = self.violation(index, sizes, Size::Exact);
                ControlFlow::Continue(())
            }
            Some(over) if over.is_partial(index) => {
                // The violation was found while the record was incomplete. Replace it with the exact size.
                self.over = self.violation(index, sizes, Size::Exact).or(self.over);
                ControlFlow::Continue(())
            }
            Some(_) => self.spend(sizes.record_bytes),
        }
    }

    /// Checks the incomplete current record after `new_bytes` more bytes of output. Breaks when no more output is
    /// needed.
    pub(super) fn partial_record(
        &mut self,
        sizes: &RecordSizes,
        new_bytes: u64,
    ) -> ControlFlow<()> {
        self.note_overs(self.index, sizes, Size::AtLeast);
        match self.over {
            None => {
                self.over = self.violation(self.index, sizes, Size::AtLeast);
                if self.over.is_some() {
                    self.unremarkable = 0;
                }
                ControlFlow::Continue(())
            }
            Some(over) if over.is_partial(self.index) => {
                self.over = self
                    .violation(self.index, sizes, Size::AtLeast)
                    .or(self.over);
                self.spend(new_bytes)
            }
            Some(_) => ControlFlow::Continue(()),
        }
    }

    /// Records the first violation of each gate.
    fn note_overs(&mut self, index: u32, sizes: &RecordSizes, size: impl Fn(u64) -> Size) {
        let Some(overs) = &mut self.overs else { return };
        for (gate, bytes, limit_bytes) in self.ceilings.record_overs(sizes) {
            let over = Over {
                gate,
                size: size(bytes),
                limit_bytes,
                record: Some(record_at(index, sizes)),
            };
            match overs.iter_mut().find(|noted| noted.gate == gate) {
                Some(noted) if noted.is_partial(index) => *noted = over,
                Some(_) => {}
                None => overs.push(over),
            }
        }
    }

    fn violation(
        &self,
        index: u32,
        sizes: &RecordSizes,
        size: impl Fn(u64) -> Size,
    ) -> Option<Over> {
        let (gate, bytes, limit_bytes) = self.ceilings.record_over(sizes)?;
        Some(Over {
            gate,
            size: size(bytes),
            limit_bytes,
            record: Some(record_at(index, sizes)),
        })
    }

    fn spend(&mut self, bytes: u64) -> ControlFlow<()> {
        match self.grace_left.checked_sub(bytes) {
            Some(left) => {
                self.grace_left = left;
                ControlFlow::Continue(())
            }
            // Measurements and per-gate violations need all records.
            None if self.sizes.is_some() || self.overs.is_some() => ControlFlow::Continue(()),
            None => ControlFlow::Break(()),
        }
    }
}

impl Over {
    /// Returns whether this violation is of record `index` and was found before that record was complete.
    fn is_partial(&self, index: u32) -> bool {
        matches!(self.size, Size::AtLeast(_))
            && self.record.is_some_and(|record| record.index == index)
    }
}

pub(super) const fn record_at(index: u32, sizes: &RecordSizes) -> RecordAt {
    RecordAt {
        index,
        record_bytes: sizes.record_bytes,
        key_bytes: sizes.key_bytes,
        headers_bytes: sizes.headers_bytes,
    }
}
