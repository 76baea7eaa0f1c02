//! Derives the verdict of [`inspect`](super::inspect) for a batch that has already been measured, without decoding it
//! again.
//!
//! Invariant: this module only concludes that a batch is within its limits, and which of them it is near. For a batch
//! that exceeds a limit, `inspect` determines the offending record and its size.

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
        let largest = &mut self.largest;
        largest.record_bytes = largest.record_bytes.max(sizes.record_bytes);
        largest.estimate_bytes = largest.estimate_bytes.max(sizes.estimate_bytes);
        largest.key_bytes = largest.key_bytes.max(sizes.key_bytes);
        largest.value_bytes = largest.value_bytes.max(sizes.value_bytes);
        largest.headers_bytes = largest.headers_bytes.max(sizes.headers_bytes);
    }

    /// Returns the inspection if the batch is within `limits`. Returns `None` if it is not, or if the broker rewrites
    /// its records, because the stored sizes then differ from the measured ones.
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
