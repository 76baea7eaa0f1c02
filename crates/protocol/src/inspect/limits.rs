//! The limits on a batch's content, and their resolved form for one batch.

use super::near::{NearGates, far_bytes, is_near};
use super::{InspectOptions, RecordSummary, SizeViolation};
use crate::batch::{BATCH_HEADER_BYTES, ESTIMATE_SURPLUS_BYTES, RecordSizes, RewrittenBatch};
pub use crate::vocabulary::gate::ContentLimits;
use crate::vocabulary::{Gate, Size};

/// The `ratio` gate applies only to batches above this uncompressed size.
pub const RATIO_THRESHOLD_BYTES: u64 = 1024 * 1024;

/// The maximum that is decoded beyond a batch's size limit to find violations of the record gates.
/// This bounds the cost of a decompression bomb.
const MAX_OVERSHOOT_BYTES: u64 = 64 * 1024 * 1024;

impl ContentLimits {
    /// Returns whether no limit is set.
    #[inline]
    pub const fn is_none(&self) -> bool {
        self.uncompressed_bytes.is_none() && self.ratio.is_none() && !self.limits_records()
    }

    /// Returns the first per-record limit that the record at `index` exceeds.
    pub fn record_violation(&self, index: u32, sizes: &RecordSizes) -> Option<SizeViolation> {
        let resolved = ResolvedLimits::new(self, 0, None);
        let (gate, bytes, limit_bytes) = resolved.record_violation(sizes)?;
        Some(SizeViolation {
            gate,
            size: Size::Exact(bytes),
            limit_bytes,
            record: Some(RecordSummary::of(index, sizes)),
        })
    }
}

/// The limits in bytes for one batch of known wire size. `u64::MAX` means no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResolvedLimits {
    /// The per-record limits, in the order of [`Gate::PER_RECORD`].
    records: [u64; Gate::PER_RECORD.len()],
    /// The largest record size that cannot exceed any per-record limit.
    pub(super) safe_record_bytes: u64,
    pub(super) limits_records: bool,
    /// The smaller of the `uncompressed` and `ratio` limits.
    pub(super) uncompressed: u64,
    uncompressed_gate: Gate,
    /// The `uncompressed` and `ratio` limits, in this order.
    batch_limits: [(Gate, u64); 2],
    /// The fraction of a limit above which a size counts as near it.
    near_share: Option<f64>,
    /// The largest record size that cannot be near any per-record limit.
    pub(super) far_record_bytes: u64,
    /// The largest uncompressed size that is not near a batch limit.
    far_uncompressed_bytes: u64,
    pub(super) is_rewritten: bool,
    /// The maximum growth from rewriting: of all records together, and of one record.
    growth: (u64, u64),
}

impl ResolvedLimits {
    pub(super) fn new(limits: &ContentLimits, wire_bytes: u64, near_share: Option<f64>) -> Self {
        let records = limits.by_gate();
        let uncompressed = limits.uncompressed_bytes.unwrap_or(u64::MAX);
        let by_ratio = limits
            .ratio
            .map_or(u64::MAX, |ratio| ratio_bytes(ratio, wire_bytes));
        let far = |limit| far_bytes(limit, near_share);
        Self {
            records,
            batch_limits: [(Gate::Uncompressed, uncompressed), (Gate::Ratio, by_ratio)],
            near_share,
            far_record_bytes: largest_record_within(records.map(far)),
            far_uncompressed_bytes: far(uncompressed.min(by_ratio)),
            safe_record_bytes: largest_record_within(records),
            limits_records: limits.limits_records(),
            uncompressed: uncompressed.min(by_ratio),
            uncompressed_gate: if by_ratio < uncompressed {
                Gate::Ratio
            } else {
                Gate::Uncompressed
            },
            is_rewritten: limits.is_rewritten,
            growth: (0, 0),
        }
    }

    /// Adds an allowance for the growth of `records` records, if the broker rewrites them.
    #[inline]
    pub(super) fn for_records(self, records: i32) -> Self {
        if !self.is_rewritten {
            return self;
        }
        let records = records.max(0).unsigned_abs();
        let record_growth = RewrittenBatch::max_growth_bytes(records);
        Self {
            growth: (
                u64::from(records).saturating_mul(record_growth),
                record_growth,
            ),
            ..self
        }
    }

    /// Returns whether every batch of up to `at_most` uncompressed bytes is within all limits.
    #[inline]
    pub(super) fn admits(&self, at_most: u64) -> bool {
        let records_bytes = at_most.saturating_sub(BATCH_HEADER_BYTES as u64);
        let (total_growth, record_growth) = self.growth;
        at_most.saturating_add(total_growth) <= self.uncompressed
            && records_bytes.saturating_add(record_growth) <= self.safe_record_bytes
    }

    /// Returns whether no batch of up to `at_most` uncompressed bytes can be near a limit. If
    /// `is_exact` is set, the batch's own size is already known, so only the per-record limits are
    /// considered.
    #[inline]
    pub(super) fn are_far(&self, at_most: u64, is_exact: bool) -> bool {
        let (total_growth, record_growth) = self.growth;
        let records_bytes = at_most.saturating_sub(BATCH_HEADER_BYTES as u64);
        ((is_exact && !self.is_rewritten)
            || at_most.saturating_add(total_growth) <= self.far_uncompressed_bytes)
            && records_bytes.saturating_add(record_growth) <= self.far_record_bytes
    }

    /// Returns whether the size of an uncompressed batch is conclusive: the batch is within all
    /// limits, and no record can be near one.
    #[inline]
    pub(super) fn are_decided_by_header(&self, uncompressed: u64) -> bool {
        self.batch_violation(Size::Exact(uncompressed)).is_none()
            && self.admits(uncompressed)
            && self.are_far(uncompressed, true)
    }

    /// Like [`Self::are_far`], for a legacy message with `overhead_bytes` around `inner_bytes` of
    /// wrapped messages.
    pub(super) fn are_far_from_message(
        &self,
        overhead_bytes: u64,
        inner_bytes: u64,
        is_exact: bool,
    ) -> bool {
        (is_exact || overhead_bytes.saturating_add(inner_bytes) <= self.far_uncompressed_bytes)
            && inner_bytes <= self.far_record_bytes
    }

    /// Returns the batch gates whose limits this uncompressed size is near.
    #[inline]
    pub(super) fn batch_near(&self, uncompressed: Size) -> NearGates {
        let Size::Exact(bytes) = uncompressed else {
            return NearGates::NONE;
        };
        self.near(self.batch_limits.map(|(gate, limit)| (gate, bytes, limit)))
    }

    /// Returns the record gates whose limits these sizes are near.
    pub(super) fn record_near(&self, sizes: &RecordSizes) -> NearGates {
        self.near(self.record_checks(sizes))
    }

    fn near(&self, sizes: impl IntoIterator<Item = (Gate, u64, u64)>) -> NearGates {
        sizes
            .into_iter()
            .filter(|(_, size, limit)| {
                self.near_share
                    .is_some_and(|share| is_near(*size, *limit, share))
            })
            .fold(NearGates::NONE, |near, (gate, ..)| near.with(gate))
    }

    /// Returns the largest size of the records for which [`Self::admits`] is true.
    pub(super) fn max_safe_records_bytes(&self) -> u64 {
        let (total_growth, record_growth) = self.growth;
        self.uncompressed
            .saturating_sub((BATCH_HEADER_BYTES as u64).saturating_add(total_growth))
            .min(self.safe_record_bytes.saturating_sub(record_growth))
    }

    /// Returns whether a legacy message with `overhead_bytes` around at most `max_inner_bytes` of
    /// wrapped messages is within all limits.
    pub(super) fn admits_message(&self, overhead_bytes: u64, max_inner_bytes: u64) -> bool {
        overhead_bytes.saturating_add(max_inner_bytes) <= self.uncompressed
            && max_inner_bytes <= self.safe_record_bytes
    }

    /// Returns the largest uncompressed size worth decoding. Decoding stops at the limit unless all
    /// gates are checked.
    pub(super) fn decode_at_most(&self, effort: InspectOptions) -> u64 {
        if effort.checks_all_gates() {
            self.uncompressed.saturating_add(MAX_OVERSHOOT_BYTES)
        } else {
            self.uncompressed
        }
    }

    /// Returns the violation of the lower batch limit, if this uncompressed size exceeds it.
    #[inline]
    pub(super) fn batch_violation(&self, uncompressed: Size) -> Option<SizeViolation> {
        (uncompressed.bytes() > self.uncompressed).then_some(SizeViolation {
            gate: self.uncompressed_gate,
            size: uncompressed,
            limit_bytes: self.uncompressed,
            record: None,
        })
    }

    /// Returns the violations of all batch gates.
    pub(super) fn batch_violations(
        &self,
        uncompressed: Size,
    ) -> impl Iterator<Item = SizeViolation> {
        let is_over = move |(_, limit): &(Gate, u64)| uncompressed.bytes() > *limit;
        let overs = self.batch_limits.into_iter().filter(is_over);
        overs.map(move |(gate, limit_bytes)| SizeViolation {
            gate,
            size: uncompressed,
            limit_bytes,
            record: None,
        })
    }

    /// Returns all violations of one record, as (gate, size, limit).
    pub(super) fn record_violations(
        &self,
        sizes: &RecordSizes,
    ) -> impl Iterator<Item = (Gate, u64, u64)> {
        self.record_checks(sizes)
            .filter(|(_, size, limit)| size > limit)
    }

    /// Returns the first violation of one record, as (gate, size, limit).
    #[inline]
    pub(super) fn record_violation(&self, sizes: &RecordSizes) -> Option<(Gate, u64, u64)> {
        if sizes.record_bytes <= self.safe_record_bytes {
            return None;
        }
        self.record_violations(sizes).next()
    }

    /// Returns the comparisons for one record, as (gate, size, limit).
    fn record_checks(&self, sizes: &RecordSizes) -> impl Iterator<Item = (Gate, u64, u64)> + use<> {
        let measured = Gate::PER_RECORD.into_iter().zip(sizes.by_gate());
        measured
            .zip(self.records)
            .map(|((gate, size), limit)| (gate, size, limit))
    }
}

/// Returns the largest encoded size at which no record can exceed any of these per-record limits.
#[inline]
fn largest_record_within(limits: [u64; Gate::PER_RECORD.len()]) -> u64 {
    let mut largest = u64::MAX;
    for (gate, limit) in Gate::PER_RECORD.iter().zip(&limits) {
        largest = largest.min(match gate {
            Gate::Estimate if *limit != u64::MAX => limit.saturating_sub(ESTIMATE_SURPLUS_BYTES),
            _ => *limit,
        });
    }
    largest
}

/// Returns the maximum uncompressed size that `ratio` allows for a batch of `wire_bytes`.
pub fn ratio_bytes(ratio: f64, wire_bytes: u64) -> u64 {
    // Products above 2^53 are rounded, but a batch is smaller than 2^32 bytes. `as` saturates and
    // maps NaN to 0.
    let allowed = (ratio * wire_bytes as f64).floor() as u64;
    allowed.max(RATIO_THRESHOLD_BYTES)
}
