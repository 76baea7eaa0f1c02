//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::ops::Range;

use bytes::Bytes;

use crate::batch::{BatchHeader, RewrittenBatch};
use crate::inspect::{
    ContentLimits, InspectOptions, Inspection, Proof, Scratch, SizeViolation, inspect,
};
use crate::vocabulary::Gate;
use crate::wire::produce_response::PartitionResult;
use crate::wire::splice::SpliceBuilder;
use crate::wire::{MalformedReason, Writer};

#[doc(hidden)]
impl Gate {
    #[deprecated(note = "renamed to `is_reduced_by_offloading`")]
    pub const fn is_mended_by_a_ticket(self) -> bool {
        self.is_reduced_by_offloading()
    }
}

#[doc(hidden)]
impl RewrittenBatch {
    #[deprecated(note = "renamed to `max_growth_bytes`")]
    pub const fn most_growth_bytes(records: u32) -> u64 {
        Self::max_growth_bytes(records)
    }
}

#[doc(hidden)]
impl InspectOptions {
    #[deprecated(note = "renamed to `with_near_share`")]
    pub const fn noticing_near(self, share: f64) -> Self {
        self.with_near_share(share)
    }

    #[deprecated(note = "renamed to `with_all_gates`")]
    pub const fn of_all_gates(self) -> Self {
        self.with_all_gates()
    }
}

#[doc(hidden)]
impl Scratch {
    #[deprecated(note = "renamed to `violations`")]
    pub fn overs(&self) -> &[SizeViolation] {
        self.violations()
    }
}

#[doc(hidden)]
impl SpliceBuilder {
    #[deprecated(note = "renamed to `push_original`")]
    pub fn original(&mut self, range: Range<usize>) {
        self.push_original(range)
    }

    #[deprecated(note = "renamed to `push_written`")]
    pub fn made(&mut self, write: impl FnOnce(&mut Writer)) {
        self.push_written(write)
    }

    #[deprecated(note = "renamed to `push_buffer`")]
    pub fn brought(&mut self, bytes: Bytes) {
        self.push_buffer(bytes)
    }
}

#[doc(hidden)]
impl PartitionResult {
    #[deprecated(note = "renamed to `heap_bytes`")]
    pub fn remembered_bytes(&self) -> usize {
        self.heap_bytes()
    }
}

#[doc(hidden)]
impl Proof {
    #[deprecated(note = "renamed to `UpperBound`")]
    #[allow(non_upper_case_globals, reason = "it was a variant")]
    pub const Bound: Self = Self::UpperBound;
}

#[doc(hidden)]
impl MalformedReason {
    #[deprecated(note = "renamed to `UnexpectedResponse`")]
    #[allow(non_upper_case_globals, reason = "it was a variant")]
    pub const UnexpectedAnswer: Self = Self::UnexpectedResponse;
}

#[doc(hidden)]
#[deprecated(note = "use `inspect`, which gives the same result")]
pub fn inspect_decompressed(
    header: &BatchHeader,
    (batch, _records): (&[u8], &[u8]),
    limits: &ContentLimits,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> Inspection {
    inspect(
        header,
        batch,
        limits,
        effort.decode_at_most(u64::MAX),
        scratch,
    )
}
