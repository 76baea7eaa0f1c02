//! Derives the verdict of [`inspect`](super::inspect) for a batch that has already been measured,
//! without decoding it again.
//!
//! Invariant: this module only concludes that a batch is within its limits, and which of them it is
//! near. For a batch that exceeds a limit, `inspect` determines the offending record and its size.

use super::limits::ResolvedLimits;
use super::{ContentLimits, InspectOptions, InspectVerdict, Inspection, Proof};
use crate::batch::{BatchHeader, RecordSizes};
use crate::vocabulary::Size;

/// The maximum of each size in a fully measured batch.
#[derive(Debug, Clone, Copy, Default)]
pub struct BatchMaxima {
    /// The size of the 61-byte header plus the decompressed records.
    pub uncompressed_bytes: u64,
    /// The maximum of each record size. The maxima may come from different records.
    pub largest: RecordSizes,
}

impl BatchMaxima {
    /// Adds a record.
    #[inline]
    pub fn record(&mut self, sizes: &RecordSizes) {
        self.largest.raise_to(sizes);
    }

    /// Returns the inspection if the batch is within `limits`. Returns `None` if it is not, or if
    /// the broker rewrites its records, because the stored sizes then differ from the measured
    /// ones.
    pub fn within(
        &self,
        header: &BatchHeader,
        limits: &ContentLimits,
        effort: InspectOptions,
    ) -> Option<Inspection> {
        let size = Size::Exact(self.uncompressed_bytes);
        let resolved = ResolvedLimits::new(limits, header.wire_bytes(), effort.near_share());
        let is_over = limits.is_rewritten
            || resolved.batch_violation(size).is_some()
            || resolved.record_violation(&self.largest).is_some();
        (!is_over).then(|| Inspection {
            near: resolved
                .batch_near(size)
                .and(resolved.record_near(&self.largest)),
            ..Inspection::new(InspectVerdict::Within, Proof::Decode).measured(size)
        })
    }
}
