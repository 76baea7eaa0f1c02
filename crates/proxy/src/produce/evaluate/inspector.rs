//! Divides a request's decoding between the connection's thread and background decodes.
//!
//! The place is chosen from a batch's headers before its decode starts, and the result is kept for
//! later evaluations of the request. A valid batch is therefore decoded at most once.

use sizegate_config::Decode;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{ContentLimits, Inspection, within_by_header};
use sizegate_protocol::vocabulary::Codec;

use super::step::Batch;
use crate::cpu::{MAX_INLINE_BYTES, count_inline_work, with_scratch};
use crate::produce::decode_key::DecodeKey;
use crate::produce::inspect::{
    BatchToInspect, Contents, Decoded, DeferredDecode, InspectScope, inspect_batch, parsing_bytes,
};
use crate::produce::state::{Phase, Progress};

/// The maximum number of background decodes for one request. It takes one for the first evaluation,
/// one for the batches whose learned limit turns out not to apply, and three more after each of
/// these for the `codec` gate, the family and `offload.max_bytes`.
const MAX_DEFERRED_DECODES: u8 = 9;

/// The factor by which a byte of gzip or zstd output counts against [`MAX_INLINE_BYTES`]. These
/// codecs take three to four times as long as lz4 and snappy, and the worker's other connections
/// wait meanwhile.
const SLOW_CODEC_COST: u64 = 4;

/// The decodes of one evaluation.
#[derive(Default)]
pub(super) struct Decodes {
    finished: Vec<Decoded>,
    deferred: Vec<DeferredDecode>,
}

impl Decodes {
    /// Adds the finished decodes to `progress`, and returns the phase that decodes the others.
    pub(super) fn settle(self, progress: &mut Progress) -> Option<Phase> {
        if !self.finished.is_empty() {
            progress.remember(self.finished);
        }
        (!self.deferred.is_empty()).then_some(Phase::Decoding(self.deferred))
    }
}

/// The decode budget of one evaluation.
pub(super) struct Inspector<'a> {
    pub progress: &'a Progress,
    pub decode: Decode,
    /// The bytes of a fast codec that may still be decompressed on the connection's thread.
    pub decode_left: u64,
    /// `None` costs nothing to drop in the usual case, where nothing is decoded.
    decodes: Option<Box<Decodes>>,
}

impl<'a> Inspector<'a> {
    pub(super) const fn new(decode: Decode, progress: &'a Progress) -> Self {
        Self {
            progress,
            decode,
            decode_left: MAX_INLINE_BYTES,
            decodes: None,
        }
    }

    /// Returns the decodes that were finished or deferred, if any.
    pub(super) fn into_decodes(self) -> Option<Box<Decodes>> {
        self.decodes
    }

    /// Returns the result of an earlier decode with this key and these limits.
    pub(super) fn earlier_result(
        &self,
        key: DecodeKey,
        limits: &ContentLimits,
    ) -> Option<&'a Contents> {
        let decoded = self.progress.decoded(key)?;
        (decoded.limits == *limits).then_some(&decoded.contents)
    }

    /// Returns whether the request has used up its background decodes.
    pub(super) const fn is_decode_exhausted(&self) -> bool {
        self.progress.decodes >= MAX_DEFERRED_DECODES
    }

    /// Returns the number of background decodes that this evaluation has scheduled.
    pub(super) fn deferred_count(&self) -> usize {
        self.decodes.as_ref().map_or(0, |it| it.deferred.len())
    }

    /// Schedules a background decode.
    pub(super) fn decode_later(
        &mut self,
        batch: &Batch<'_>,
        key: DecodeKey,
        header: BatchHeader,
        limits: ContentLimits,
        scope: InspectScope,
    ) {
        let records = batch.records.clone();
        self.decodes
            .get_or_insert_default()
            .deferred
            .push(DeferredDecode {
                key,
                records,
                header,
                limits,
                scope,
            });
    }

    /// Inspects a batch on the connection's thread, unless its decode would exceed the remaining
    /// budget.
    pub(super) fn inspect_now(
        &mut self,
        key: DecodeKey,
        header: &BatchHeader,
        bytes: &[u8],
        limits: &ContentLimits,
        scope: InspectScope,
    ) -> Contents {
        let batch = BatchToInspect {
            header,
            records: bytes,
            limits,
            scope,
        };
        // With `never`, the configuration has no limit that needs a decode. Proofs from the header
        // are still used.
        if self.decode == Decode::Never {
            return with_scratch(|scratch| inspect_batch(batch, &mut 0, scratch));
        }
        let scope = InspectScope {
            can_defer: !self.is_decode_exhausted(),
            ..scope
        };
        let parsing_bytes = parsing_bytes(header);
        if scope.can_defer && parsing_bytes > MAX_INLINE_BYTES && scope.alone_bytes.is_none() {
            let by_header = within_by_header(header, limits, scope.effort());
            return Contents::of(by_header.unwrap_or(Inspection::DECLINED));
        }
        let is_slow = scope.can_defer && matches!(header.codec(), Some(Codec::Gzip | Codec::Zstd));
        let cost = if is_slow { SLOW_CODEC_COST } else { 1 };
        let allowed_bytes = self.decode_left.checked_div(cost).unwrap_or(0);
        let mut left_bytes = allowed_bytes;
        let contents = with_scratch(|scratch| {
            inspect_batch(BatchToInspect { scope, ..batch }, &mut left_bytes, scratch)
        });
        let spent_bytes = allowed_bytes.saturating_sub(left_bytes);
        self.decode_left = self
            .decode_left
            .saturating_sub(spent_bytes.saturating_mul(cost));
        if contents.inspection.seen.is_some() {
            count_inline_work(parsing_bytes);
        }
        if spent_bytes > 0 && !contents.is_cut() {
            let finished = &mut self.decodes.get_or_insert_default().finished;
            finished.push(Decoded {
                key,
                limits: *limits,
                contents: contents.clone(),
            });
        }
        contents
    }
}
