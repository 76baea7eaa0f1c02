//! Inspects the records inside a batch with the current thread's decoders, within a limit on the decoded bytes.

use std::cell::RefCell;
use std::ops::Range;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, Inspection, Scratch, SizeViolation, inspect,
    inspect_message_set,
};

/// The bytes of one request that one background decode may decompress: 2.5 s of gzip.
const MAX_DEFERRED_DECODE_BYTES: u64 = 1024 * 1024 * 1024;

/// The bytes decompressed for one sample or one refusal message: under a millisecond of zstd.
pub(super) const MAX_SAMPLE_DECODED_BYTES: u64 = 512 * 1024;

thread_local! {
    /// Decoders and their buffers, reused for every batch.
    static SCRATCH: RefCell<Scratch> = RefCell::new(Scratch::new());
}

/// Runs `act` with this thread's decoders.
pub(super) fn with_scratch<T>(action: impl FnOnce(&mut Scratch) -> T) -> T {
    SCRATCH.with_borrow_mut(action)
}

/// A batch that takes too long to decode on the connection's thread.
#[derive(Debug)]
pub(crate) struct DeferredDecode {
    /// The key of the result: the partition entry, plus the number of partition entries if the `codec` gate asks.
    pub(super) key: usize,
    pub(super) records: Range<usize>,
    pub(super) header: BatchHeader,
    pub(super) limits: ContentLimits,
    pub(super) scope: InspectScope,
}

/// The scope of an inspection beyond the first violation.
#[derive(Debug, Clone, Copy)]
pub(super) struct InspectScope {
    /// The `near_limit` share, if sizes near a limit are counted.
    pub(super) near_share: Option<f64>,
    /// Continue after a violation, to report every gate that would refuse.
    pub(super) all_gates: bool,
    /// The header already shows that the batch exceeds a limit.
    pub(super) is_over: bool,
}

impl InspectScope {
    /// Stops at the first violation.
    pub(super) const VERDICT: Self = Self {
        near_share: None,
        all_gates: false,
        is_over: false,
    };

    pub(super) fn effort(self) -> InspectOptions {
        self.near_share.map_or(InspectOptions::VERDICT, |share| {
            InspectOptions::VERDICT.with_near_share(share)
        })
    }
}

/// The result of inspecting a batch.
#[derive(Debug, Clone)]
pub(crate) struct Contents {
    pub(super) inspection: Inspection,
    /// One violation per gate, if all gates were checked.
    pub(super) overs: Vec<SizeViolation>,
}

/// The results of background decodes, sorted by the key in [`DeferredDecode`].
pub(crate) type Inspected = Vec<(usize, Contents)>;

/// Inspects the batches that take too long for the connection's thread. Call it from a blocking thread.
pub(crate) fn inspect_deferred(frame: &[u8], decodes: &[DeferredDecode]) -> Inspected {
    let mut budget_bytes = MAX_DEFERRED_DECODE_BYTES;
    let inspect_one = |decode: &DeferredDecode| {
        let records = frame.get(decode.records.clone())?;
        let contents = inspect_batch(
            &decode.header,
            records,
            &decode.limits,
            decode.scope,
            &mut budget_bytes,
        );
        Some((decode.key, contents))
    };
    decodes.iter().filter_map(inspect_one).collect()
}

/// Inspects a batch until its verdict is known, and then as far as `wanted` asks. Subtracts the decoded bytes from
/// `left`.
pub(super) fn inspect_batch(
    header: &BatchHeader,
    records: &[u8],
    limits: &ContentLimits,
    scope: InspectScope,
    budget_bytes: &mut u64,
) -> Contents {
    with_scratch(|scratch| {
        let mut inspect_with = |effort: InspectOptions, scratch: &mut Scratch| {
            let effort = effort.decode_at_most(*budget_bytes);
            let inspection = inspect_once(header, records, limits, effort, scratch);
            *budget_bytes = budget_bytes.saturating_sub(inspection.spent_bytes());
            inspection
        };
        let mut inspection = inspect_with(scope.effort(), scratch);
        let is_over = scope.is_over || matches!(inspection.finding, InspectVerdict::Over(_));
        let mut overs = Vec::new();
        if scope.all_gates && is_over && !inspection.is_cut {
            let all = inspect_with(InspectOptions::VERDICT.with_all_gates(), scratch);
            inspection.is_cut = all.is_cut;
            overs = scratch.violations().to_vec();
        }
        Contents { inspection, overs }
    })
}

/// Inspects a batch, or the legacy message set that `header` stands for.
fn inspect_once(
    header: &BatchHeader,
    records: &[u8],
    limits: &ContentLimits,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> Inspection {
    if header.magic < 2 {
        inspect_message_set(records, limits, effort, scratch)
    } else {
        inspect(header, records, limits, effort, scratch)
    }
}
