//! Divides a request's decoding between the connection's thread and background decodes.

use sizegate_config::Decode;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::ContentLimits;

use crate::produce::inspect::{Contents, DeferredDecode, InspectScope, inspect_batch};
use crate::produce::state::EvaluationInputs;

/// The bytes of one request that may be decompressed on the connection's thread: a millisecond of gzip, and less with
/// any other codec.
const MAX_INLINE_DECODE_BYTES: u64 = 400 * 1024;

/// The maximum number of background decodes for one request. It takes one for the first evaluation, one for the batches
/// whose learned limit turns out not to apply, and one more after each of these for the `codec` gate.
const MAX_DEFERRED_DECODES: u8 = 5;

/// The decode budget of one evaluation.
pub(super) struct Inspector<'a> {
    pub inputs: &'a EvaluationInputs,
    pub decode: Decode,
    /// The bytes that may still be decompressed on the connection's thread.
    decode_left: u64,
    deferred: Vec<DeferredDecode>,
}

impl<'a> Inspector<'a> {
    pub(super) const fn new(decode: Decode, inputs: &'a EvaluationInputs) -> Self {
        Self {
            inputs,
            decode,
            decode_left: MAX_INLINE_DECODE_BYTES,
            deferred: Vec::new(),
        }
    }

    /// Returns the batches that need a background decode.
    pub(super) fn into_deferred(self) -> Vec<DeferredDecode> {
        self.deferred
    }

    /// Returns the result of a background decode by its key (see [`DeferredDecode`]).
    pub(super) fn deferred_result(&self, entry: usize) -> Option<&'a Contents> {
        let inspected = &self.inputs.inspected;
        let index = inspected.binary_search_by_key(&entry, |(entry, _)| *entry);
        let (_, contents) = inspected.get(index.ok()?)?;
        Some(contents)
    }

    /// Returns whether the request has used up its background decodes.
    pub(super) const fn is_decode_exhausted(&self) -> bool {
        self.inputs.decodes >= MAX_DEFERRED_DECODES
    }

    /// Schedules a background decode.
    pub(super) fn decode_later(&mut self, deferred: DeferredDecode) {
        self.deferred.push(deferred);
    }

    /// Inspects a batch on the connection's thread, within the remaining decode budget.
    pub(super) fn inspect_now(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        limits: &ContentLimits,
        scope: InspectScope,
    ) -> Contents {
        // With `never`, the configuration has no limit that needs a decode. Proofs from the header are still used.
        if self.decode == Decode::Never {
            inspect_batch(header, bytes, limits, scope, &mut 0)
        } else {
            inspect_batch(header, bytes, limits, scope, &mut self.decode_left)
        }
    }
}
