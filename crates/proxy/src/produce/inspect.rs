//! Inspects the records inside a batch within a limit on the decoded bytes.

use std::ops::Range;
use std::time::{Duration, Instant};

use sizegate_policy::MEMORY_LIMIT;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, Inspection, Proof, Scratch, SizeViolation,
    Sizes, inspect, inspect_alone, inspect_message_set, inspect_with_observer, key_of,
};
use sizegate_protocol::vocabulary::{Codec, RecordKey};
use sizegate_ticket::Searcher;

use super::decode_key::DecodeKey;
use crate::clock;
use crate::cpu::expected_batch_bytes;
use crate::memory::budget::NoMemory;
use crate::shared::Shared;

/// Parsing a record takes as long as decoding this many bytes.
const RECORD_COST_BYTES: u64 = 16;

/// The bytes of one request that one background decode may decompress: about two seconds of gzip.
const MAX_DEFERRED_DECODE_BYTES: u64 = 1024 * 1024 * 1024;

/// Returns the cost of parsing a batch's records, as the size of a decode that takes equally long.
pub(super) fn parsing_bytes(header: &BatchHeader) -> u64 {
    u64::from(header.records_count.unsigned_abs()).saturating_mul(RECORD_COST_BYTES)
}

/// A batch that takes too long to decode on the connection's thread.
#[derive(Debug, Clone)]
pub(crate) struct DeferredDecode {
    pub(super) key: DecodeKey,
    pub(super) records: Range<usize>,
    pub(super) header: BatchHeader,
    pub(super) limits: ContentLimits,
    pub(super) scope: InspectScope,
}

impl DeferredDecode {
    /// Estimates the bytes that the decode processes.
    pub(super) fn work_bytes(&self, frame: &[u8]) -> u64 {
        expected_batch_bytes(frame.get(self.records.clone()).unwrap_or_default())
    }

    /// Returns the result of a decode that could not be done. It is no failure if the batch's
    /// headers prove the verdict, and only the metrics wanted a decode.
    pub(super) fn failed(&self, frame: &[u8], error: NoMemory) -> Decoded {
        let records = frame.get(self.records.clone()).unwrap_or_default();
        let batch = BatchToInspect {
            header: &self.header,
            records,
            limits: &self.limits,
            scope: InspectScope::VERDICT,
        };
        let mut contents = inspect_batch(batch, &mut 0, &mut Scratch::new());
        if contents.inspection.finding != InspectVerdict::Within {
            contents = Contents::of(Inspection::DECLINED);
            contents.error = Some(error);
        }
        Decoded {
            key: self.key,
            limits: self.limits,
            contents,
        }
    }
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
    /// If the batch is decoded, also collect its record sizes for the histograms.
    pub(super) samples: bool,
    /// If the batch is decoded, also search it for the ticket header.
    pub(super) searches: bool,
    /// Decode the batch for its record sizes, even if no limit requires that.
    pub(super) measures: bool,
    /// Do not start a decode that is expected to exceed the budget, because the caller can defer
    /// it.
    pub(super) can_defer: bool,
    /// Instead of checking the content limits, compare each record as a one-record batch with this
    /// size.
    pub(super) alone_bytes: Option<u64>,
}

impl InspectScope {
    /// Stops at the first violation.
    pub(super) const VERDICT: Self = Self {
        near_share: None,
        all_gates: false,
        is_over: false,
        samples: false,
        searches: false,
        measures: false,
        can_defer: false,
        alone_bytes: None,
    };

    pub(super) fn effort(self) -> InspectOptions {
        if self.measures {
            return InspectOptions::MEASURES;
        }
        self.near_share.map_or(InspectOptions::VERDICT, |share| {
            InspectOptions::VERDICT.with_near_share(share)
        })
    }

    fn effort_within(self, budget_bytes: u64) -> InspectOptions {
        let effort = self.effort().decode_at_most(budget_bytes);
        if self.can_defer {
            effort.all_or_nothing()
        } else {
            effort
        }
    }
}

/// The result of inspecting a batch.
#[derive(Debug, Clone)]
pub(crate) struct Contents {
    pub(super) inspection: Inspection,
    /// One violation per gate, if all gates were checked.
    pub(super) overs: Vec<SizeViolation>,
    /// The record sizes, if they were requested and all records were decoded.
    pub(super) sample: Option<Box<Sample>>,
    /// All records were decoded and searched, and the name of the ticket header does not occur.
    pub(super) is_ticket_free: bool,
    /// The reason why the batch could not be decoded at all.
    pub(super) error: Option<NoMemory>,
    /// The key of the offending record, if refusals show keys and the batch was decoded in the
    /// background.
    pub(super) key: Option<Box<FoundKey>>,
}

/// The key of one record.
#[derive(Debug, Clone)]
pub(crate) struct FoundKey {
    pub(super) index: u32,
    pub(super) key: Option<Vec<u8>>,
}

impl Contents {
    pub(super) const fn of(inspection: Inspection) -> Self {
        Self {
            inspection,
            overs: Vec::new(),
            sample: None,
            is_ticket_free: false,
            error: None,
            key: None,
        }
    }

    /// Returns the reason for refusing a batch whose background decode is unfinished.
    pub(super) const fn unfinished_reason(&self) -> &'static str {
        match self.error {
            Some(_) => MEMORY_LIMIT,
            None => "too_much_to_decode",
        }
    }

    /// Returns whether the decode budget did not suffice.
    pub(super) const fn is_cut(&self) -> bool {
        self.inspection.is_cut || matches!(self.inspection.finding, InspectVerdict::Unfinished)
    }
}

/// The record sizes of one batch, for the histograms.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub(super) sizes: Sizes,
    /// The time that measuring the batch took.
    pub(super) elapsed: Duration,
}

impl Sample {
    /// Takes the sizes of the batch that was inspected last.
    pub(super) fn new(scratch: &Scratch, started: Instant) -> Box<Self> {
        Box::new(Self {
            sizes: *scratch.sizes(),
            elapsed: clock::since(started),
        })
    }
}

/// The result of a decode, which later evaluations of the same request reuse.
#[derive(Debug)]
pub(crate) struct Decoded {
    pub(super) key: DecodeKey,
    /// The limits that the result is valid for. A topic lookup can change them.
    pub(super) limits: ContentLimits,
    pub(super) contents: Contents,
}

/// Inspects the batches that take too long for the connection's thread.
pub(crate) fn inspect_deferred(
    frame: &[u8],
    decodes: &[DeferredDecode],
    shared: &Shared,
    scratch: &mut Scratch,
) -> Vec<Decoded> {
    let mut budget_bytes = MAX_DEFERRED_DECODE_BYTES;
    let inspect_one = |decode: &DeferredDecode| {
        let records = frame.get(decode.records.clone())?;
        let batch = BatchToInspect {
            header: &decode.header,
            records,
            limits: &decode.limits,
            scope: decode.scope,
        };
        let mut contents = inspect_batch(batch, &mut budget_bytes, scratch);
        if let InspectVerdict::Over(SizeViolation {
            record: Some(record),
            ..
        }) = contents.inspection.finding
            && shared.record_key != RecordKey::None
        {
            let index = record.index;
            let header = &decode.header;
            contents.key = Some(Box::new(FoundKey {
                index,
                key: key_of(header, records, index, scratch),
            }));
        }
        if shared.cpu.skip_if_never_fits(scratch.decoders()) {
            return Some(decode.failed(frame, NoMemory::NeverFits));
        }
        Some(Decoded {
            key: decode.key,
            limits: decode.limits,
            contents,
        })
    };
    decodes.iter().filter_map(inspect_one).collect()
}

/// A batch, the limits to compare it with, and the results that the caller needs.
#[derive(Clone, Copy)]
pub(super) struct BatchToInspect<'a> {
    pub header: &'a BatchHeader,
    pub records: &'a [u8],
    pub limits: &'a ContentLimits,
    pub scope: InspectScope,
}

/// Inspects a batch, or the legacy message set that `header` stands for, until its verdict is known
/// and then as far as `scope` asks. Subtracts the decoded bytes from `budget_bytes`.
pub(super) fn inspect_batch(
    batch: BatchToInspect<'_>,
    budget_bytes: &mut u64,
    scratch: &mut Scratch,
) -> Contents {
    let BatchToInspect {
        header,
        records,
        scope,
        ..
    } = batch;
    let before = scratch.decoders().produced_bytes();

    let contents = if let Some(limit_bytes) = scope.alone_bytes {
        Contents::of(inspect_alone(
            header,
            records,
            limit_bytes,
            *budget_bytes,
            scratch.decoders(),
        ))
    } else if header.magic == 2 && header.codec() != Some(Codec::None) {
        inspect_compressed(batch, *budget_bytes, scratch)
    } else {
        let effort = scope.effort_within(*budget_bytes);
        inspect_in_two_passes(batch, effort, scratch)
    };
    let mut decoded_bytes = scratch.decoders().produced_bytes().saturating_sub(before);
    let was_decoded =
        decoded_bytes > 0 || (contents.inspection.proof == Proof::Decode && !contents.is_cut());
    if was_decoded && header.codec() == Some(Codec::Gzip) {
        // Empty deflate blocks take time without producing output.
        decoded_bytes = decoded_bytes.max(records.len() as u64);
    }
    let spent_bytes = decoded_bytes.saturating_add(contents.inspection.scanned_bytes);
    *budget_bytes = budget_bytes.saturating_sub(spent_bytes);
    match scratch.decoders().shortage() {
        Some(_) => Contents::of(Inspection::DECLINED),
        None => contents,
    }
}

/// Does everything that `scope` asks for in one decode.
fn inspect_compressed(
    batch: BatchToInspect<'_>,
    budget_bytes: u64,
    scratch: &mut Scratch,
) -> Contents {
    let BatchToInspect {
        header,
        records,
        limits,
        scope,
    } = batch;
    let started = scope.samples.then(clock::now);
    let mut effort = scope.effort_within(budget_bytes);
    if scope.all_gates {
        effort = effort.with_all_gates();
    }
    if scope.samples {
        effort = effort.with_sizes_if_decoded();
    }
    let (inspection, is_ticket_free) = if scope.searches {
        let searcher = &mut Searcher::default();
        let found = inspect_with_observer(header, records, limits, effort, scratch, searcher);
        (found, found.records.is_some() && !searcher.is_found())
    } else {
        (inspect(header, records, limits, effort, scratch), false)
    };
    Contents {
        inspection,
        overs: scratch.violations().to_vec(),
        sample: match started {
            Some(started) if inspection.records.is_some() => Some(Sample::new(scratch, started)),
            _ => None,
        },
        is_ticket_free,
        error: None,
        key: None,
    }
}

/// Inspects an uncompressed batch or a legacy message set, and checks all gates only if it exceeds
/// a limit.
fn inspect_in_two_passes(
    batch: BatchToInspect<'_>,
    effort: InspectOptions,
    scratch: &mut Scratch,
) -> Contents {
    let BatchToInspect {
        header,
        records,
        limits,
        scope,
    } = batch;
    let inspect_with = |effort, scratch: &mut Scratch| match header.magic {
        ..2 => inspect_message_set(records, limits, effort, scratch),
        _ => inspect(header, records, limits, effort, scratch),
    };
    let mut contents = Contents::of(inspect_with(effort, scratch));
    let is_over = scope.is_over || matches!(contents.inspection.finding, InspectVerdict::Over(_));
    if scope.all_gates && is_over && !contents.inspection.is_cut {
        contents.inspection.is_cut = inspect_with(effort.with_all_gates(), scratch).is_cut;
        contents.overs = scratch.violations().to_vec();
    }
    contents
}
