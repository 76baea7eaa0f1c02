//! Accumulates the results of scanning one topic: sizes by gate, and the verdicts on its batches.
//! Memory is bounded, because only sketches and a few examples of each finding are kept.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use serde_json::{Value, json};
use sizegate_policy::{Size, Violation};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, RecordSizes, RecordStream};
use sizegate_protocol::codec::{DecodeSink, Decoders};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::inspect::BatchMaxima;
use sizegate_protocol::vocabulary::{Codec, Gate, LimitSource};
use sizegate_proxy::{DryRunResult, PredictedVerdict};
use sizegate_ticket::{Searcher, has_header_name};

use super::sketch::Sketch;
use super::tickets::largest_value_bytes;
use crate::cli::suggest::{Histogram, Largest, MeasuredTopic, Unmeasured};

/// The maximum number of uncompressed bytes measured per batch.
const MAX_DECODED_BYTES: u64 = 1 << 30;

/// The gates on whole batches whose sizes are reported, before those of [`Gate::PER_RECORD`].
const BATCH_GATES: [Gate; 2] = [Gate::Batch, Gate::Uncompressed];

/// Returns the gates whose sizes are reported, in display order.
fn measured() -> impl Iterator<Item = Gate> {
    BATCH_GATES.into_iter().chain(Gate::PER_RECORD)
}

/// A kind of finding: a limit that batches exceed or come near.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScanFinding {
    pub(super) kind: FindingKind,
    pub(super) gate: Gate,
    /// The limit's source with its rule or family member. `None` for near-limit and offload
    /// findings.
    pub(super) source: Option<(LimitSource, Option<String>)>,
}

/// The proxy's reaction to a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FindingKind {
    Refused,
    Observed,
    Diverted,
    Offloaded,
    Near,
}

impl FindingKind {
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Observed => "observed",
            Self::Diverted => "diverted",
            Self::Offloaded => "offloaded",
            Self::Near => "near_limit",
        }
    }
}

/// The count and first examples of a finding. A batch is counted once per finding.
#[derive(Debug, Clone, Default)]
pub(super) struct Occurrences {
    pub(super) batches: u64,
    pub(super) largest: Option<Size>,
    pub(super) limit_bytes: Option<u64>,
    pub(super) examples: Vec<Example>,
}

/// The location and size of an example, never its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Example {
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// The position of the offending record in its batch, starting at 1.
    pub(super) record: Option<u32>,
    pub(super) size: Option<Size>,
}

/// The results for one topic.
#[derive(Debug, Default)]
pub(super) struct TopicTally {
    pub(super) batches: u64,
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// The transaction markers, which the broker writes itself.
    pub(super) control_batches: u64,
    /// The batches not evaluated: in a legacy format, corrupt, or left for the broker to decide.
    pub(super) unevaluated_batches: u64,
    /// The observed batches that enforcing would act on.
    pub(super) enforceable_batches: u64,
    /// The batches whose records could not be measured.
    pub(super) unmeasured_batches: u64,
    /// The offsets that retention deleted during the scan, before they were read.
    pub(super) deleted_offsets: u64,
    /// Whether an error ended the reading early.
    pub(super) is_incomplete: bool,
    pub(super) verdicts: BTreeMap<&'static str, u64>,
    pub(super) offloaded_records: u64,
    pub(super) offloaded_bytes: u64,
    /// The sketches, in the order of [`measured`].
    sizes: [Sketch; BATCH_GATES.len() + Gate::PER_RECORD.len()],
    pub(super) found: BTreeMap<ScanFinding, Occurrences>,
    /// The sampling interval: the records of one batch in this many are measured.
    pub(super) sample: u64,
    /// An upper bound on the uncompressed size of the batches that `sample` skipped; infinite if
    /// one was compressed.
    skipped_max_bytes: f64,
    /// The size of the largest offloaded value, if a batch has tickets.
    offloaded_max_bytes: Option<u64>,
    /// The size of the largest offloaded value in the most recently measured batch.
    pub(super) last_offloaded_bytes: Option<u64>,
    max_examples: usize,
}

impl TopicTally {
    pub(super) fn new(max_examples: usize, sample: u64) -> Self {
        Self {
            sample,
            max_examples,
            ..Self::default()
        }
    }

    /// Records the sizes of the `nth` data batch. Returns its largest sizes if it was sampled and
    /// fully decoded.
    pub(super) fn measure(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        nth: u64,
        decoders: &mut Decoders,
    ) -> Option<BatchMaxima> {
        self.batches.increment();
        self.last_offloaded_bytes = None;
        let wire_bytes = header.wire_bytes();
        self.bytes.increase_by(wire_bytes);
        self.sketch(Gate::Batch, wire_bytes);
        let (Some(codec), Ok(count)) = (header.codec(), u32::try_from(header.records_count)) else {
            self.unmeasured_batches.increment();
            return None;
        };
        if !nth.is_multiple_of(self.sample.max(1)) {
            self.records.increase_by(count.into());
            let bound = match codec {
                Codec::None => wire_bytes as f64,
                _ => f64::INFINITY,
            };
            self.skipped_max_bytes = self.skipped_max_bytes.max(bound);
            if codec == Codec::None && has_header_name(batch) {
                self.look_for_tickets(batch, decoders);
            }
            return None;
        }
        let payload = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
        let mut meter = RecordMeter {
            stream: RecordStream::new(count),
            decoded: 0,
            is_broken: false,
            measures: BatchMaxima::default(),
            searcher: Searcher::default(),
            tally: self,
        };
        if codec == Codec::None {
            let _ = meter.piece(payload);
        } else {
            let decoded = decoders
                .decoder(codec, MAX_DECODED_BYTES)
                .decode(payload, &mut meter);
            meter.is_broken |= decoded.is_err();
        }
        let is_whole = !meter.is_broken && meter.stream.is_complete();
        let records = u64::from(meter.stream.complete_records());
        let measures = BatchMaxima {
            uncompressed_bytes: meter.decoded.saturating_add(BATCH_HEADER_BYTES as u64),
            ..meter.measures
        };
        if meter.searcher.is_found() {
            self.look_for_tickets(batch, decoders);
        }
        self.records.increase_by(records);
        if !is_whole {
            self.unmeasured_batches.increment();
            return None;
        }
        self.sketch(Gate::Uncompressed, measures.uncompressed_bytes);
        Some(measures)
    }

    fn look_for_tickets(&mut self, batch: &Bytes, decoders: &mut Decoders) {
        self.last_offloaded_bytes = largest_value_bytes(batch, decoders);
        self.offloaded_max_bytes = self.offloaded_max_bytes.max(self.last_offloaded_bytes);
    }

    fn sketch(&mut self, gate: Gate, bytes: u64) {
        let at = measured().position(|measured| measured == gate);
        if let Some(sketch) = at.and_then(|at| self.sizes.get_mut(at)) {
            sketch.add(bytes);
        }
    }

    /// Returns the sketches that are not empty, with their gates.
    pub(super) fn sizes(&self) -> impl Iterator<Item = (Gate, &Sketch)> {
        let sizes = measured().zip(&self.sizes);
        sizes.filter(|(_, sketch)| sketch.count() > 0)
    }

    /// Adds the results for other batches of the same topic.
    pub(super) fn merge(&mut self, other: Self) {
        for (ours, theirs) in [
            (&mut self.batches, other.batches),
            (&mut self.records, other.records),
            (&mut self.bytes, other.bytes),
            (&mut self.control_batches, other.control_batches),
            (&mut self.unevaluated_batches, other.unevaluated_batches),
            (&mut self.enforceable_batches, other.enforceable_batches),
            (&mut self.unmeasured_batches, other.unmeasured_batches),
            (&mut self.deleted_offsets, other.deleted_offsets),
            (&mut self.offloaded_records, other.offloaded_records),
            (&mut self.offloaded_bytes, other.offloaded_bytes),
        ] {
            ours.increase_by(theirs);
        }
        self.skipped_max_bytes = self.skipped_max_bytes.max(other.skipped_max_bytes);
        self.offloaded_max_bytes = self.offloaded_max_bytes.max(other.offloaded_max_bytes);
        for (label, count) in other.verdicts {
            self.verdicts.entry(label).or_default().increase_by(count);
        }
        for (ours, theirs) in self.sizes.iter_mut().zip(&other.sizes) {
            ours.merge(theirs);
        }
        for (finding, found) in other.found {
            let ours = self.found.entry(finding).or_default();
            ours.merge(found, self.max_examples);
        }
    }

    /// Records the verdict on a batch. `largest` returns the batch's largest size at the gate of a
    /// violation.
    pub(super) fn record_verdict(
        &mut self,
        evaluation: &DryRunResult,
        (partition, offset): (i32, i64),
        largest: impl Fn(&Violation) -> Size,
    ) {
        let (label, kind) = match evaluation.fate {
            PredictedVerdict::Forwarded => ("forwarded", None),
            PredictedVerdict::Refused => ("refused", Some(FindingKind::Refused)),
            PredictedVerdict::Observed => ("observed", Some(FindingKind::Observed)),
            PredictedVerdict::Offloaded => ("offloaded", None),
            PredictedVerdict::Diverted => ("diverted", Some(FindingKind::Diverted)),
            PredictedVerdict::LeftToBroker => {
                self.unevaluated_batches.increment();
                return;
            }
        };
        if kind == Some(FindingKind::Observed) && !evaluation.is_exempt {
            self.enforceable_batches.increment();
        }
        let count = self.verdicts.entry(label).or_default();
        count.increment();
        if let Some(kind) = kind {
            for violation in &evaluation.over {
                self.record_violation(kind, violation, partition, offset)
                    .raise_to(Some(largest(violation)));
            }
        }
        for gate in &evaluation.near {
            let example = Example {
                partition,
                offset,
                record: None,
                size: None,
            };
            self.note(FindingKind::Near, *gate, None, None, example);
        }
        if evaluation.fate == PredictedVerdict::Offloaded {
            self.offloaded_records
                .increase_by(evaluation.offloaded_records);
            self.offloaded_bytes.increase_by(evaluation.offloaded_bytes);
            let example = Example {
                partition,
                offset,
                record: None,
                size: None,
            };
            self.note(FindingKind::Offloaded, Gate::Value, None, None, example);
        }
    }

    fn record_violation(
        &mut self,
        kind: FindingKind,
        violation: &Violation,
        partition: i32,
        offset: i64,
    ) -> &mut Occurrences {
        let limit = &violation.limit;
        let source = (limit.source, limit.name.as_deref().map(str::to_owned));
        let example = Example {
            partition,
            offset,
            record: violation
                .record
                .map(|record| record.index.saturating_add(1)),
            size: Some(violation.size),
        };
        self.note(kind, limit.gate, Some(source), Some(limit.value), example)
    }

    fn note(
        &mut self,
        kind: FindingKind,
        gate: Gate,
        source: Option<(LimitSource, Option<String>)>,
        limit_bytes: Option<u64>,
        example: Example,
    ) -> &mut Occurrences {
        let found = self
            .found
            .entry(ScanFinding { kind, gate, source })
            .or_default();
        found.batches.increment();
        found.limit_bytes = limit_bytes.or(found.limit_bytes);
        // Workers can add their chunks to a tally in any order.
        let is_earlier = |other: &Example| {
            (other.partition, other.offset) <= (example.partition, example.offset)
        };
        let position = found.examples.partition_point(is_earlier);
        found.examples.insert(position, example);
        found.examples.truncate(self.max_examples);
        found
    }

    /// Returns whether any batch would be refused.
    pub(super) fn refuses(&self) -> bool {
        self.verdicts.get("refused").is_some_and(|count| *count > 0)
    }

    /// Returns whether any batch would be refused or diverted, or is only observed.
    pub(super) fn is_over_limit(&self) -> bool {
        self.found
            .keys()
            .any(|finding| finding.kind <= FindingKind::Diverted)
    }

    /// Returns the verdict that most needs attention, unless there were no records.
    pub(super) fn worst_verdict(&self) -> Option<&'static str> {
        let has = |label: &&str| self.verdicts.contains_key(label);
        let over = ["refused", "diverted", "observed"].into_iter().find(has);
        let within = ["offloaded", "forwarded"].into_iter().find(has);
        over.or(self.is_incomplete.then_some("incomplete"))
            .or(within)
            .or((self.unevaluated_batches > 0).then_some("not checked"))
    }

    /// Returns the size of the largest record, if any was measured.
    pub(super) fn largest_record(&self) -> Option<Size> {
        let (_, sketch) = self.sizes().find(|(gate, _)| *gate == Gate::Record)?;
        // A record is larger than its value.
        let bytes = sketch.largest().max(self.offloaded_max_bytes.unwrap_or(0));
        let is_exact = bytes == sketch.largest()
            && !self.is_incomplete
            && self.skipped_max_bytes <= bytes as f64
            && self.unmeasured_batches == 0
            && self.unevaluated_batches == 0;
        Some(if is_exact {
            Size::Exact(bytes)
        } else {
            Size::AtLeast(bytes)
        })
    }

    /// Returns the size of the largest value that a stored ticket stands for, if one was read.
    pub(super) fn largest_offloaded_bytes(&self) -> Option<u64> {
        self.offloaded_max_bytes.filter(|bytes| *bytes > 0)
    }

    /// Returns the number of batches from which records would be diverted.
    pub(super) fn diverted_batches(&self) -> u64 {
        self.verdicts
            .get(FindingKind::Diverted.label())
            .copied()
            .unwrap_or(0)
    }

    /// Converts the sizes to the histograms that `suggest` uses.
    pub(super) fn measured(&self) -> MeasuredTopic {
        let of = |gate: Gate| {
            let Some((_, sketch)) = self.sizes().find(|(of, _)| *of == gate) else {
                return Histogram::default();
            };
            let at_most = sketch.at_most().map(|(bound, count)| (bound, count as f64));
            Histogram {
                at_most: at_most.collect(),
                count: sketch.count() as f64,
                largest: Largest::Exact(sketch.largest()),
            }
        };
        MeasuredTopic {
            batch: of(Gate::Batch),
            record: of(Gate::Record),
            uncompressed: of(Gate::Uncompressed),
            unmeasured: Unmeasured {
                record: self.skipped_max_bytes,
                uncompressed: self.skipped_max_bytes,
                is_offloaded: self.offloaded_max_bytes.is_some(),
                ..Unmeasured::default()
            },
            ..MeasuredTopic::default()
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let sizes: serde_json::Map<String, Value> = self
            .sizes()
            .map(|(gate, sketch)| {
                let sizes = json!({
                    "count": sketch.count(), "p50": sketch.per_mille(500), "p90": sketch.per_mille(900),
                    "p99": sketch.per_mille(990), "p99.9": sketch.per_mille(999), "max": sketch.largest(),
                });
                (gate.label().to_owned(), sizes)
            })
            .collect();
        let found: Vec<Value> = self
            .found
            .iter()
            .map(|(finding, found)| found.to_json(finding))
            .collect();
        json!({
            "batches": self.batches, "records": self.records, "bytes": self.bytes,
            "measured_one_in": self.sample,
            "control_batches": self.control_batches, "not_judged": self.unevaluated_batches,
            "not_measured": self.unmeasured_batches, "deleted_offsets": self.deleted_offsets,
            "verdicts": self.verdicts, "offloaded_records": self.offloaded_records,
            "offloaded_bytes": self.offloaded_bytes, "largest_offloaded_bytes": self.largest_offloaded_bytes(),
            "sizes": sizes, "found": found,
        })
    }
}

impl Occurrences {
    /// Raises the largest size. It is exact only if all sizes are, because any other may exceed it.
    fn raise_to(&mut self, size: Option<Size>) {
        self.largest = match (self.largest, size) {
            (Some(Size::Exact(known)), Some(Size::Exact(new))) => Some(Size::Exact(known.max(new))),
            (Some(known), Some(new)) => Some(Size::AtLeast(known.bytes().max(new.bytes()))),
            (known, new) => known.or(new),
        };
    }

    /// Merges two sets of occurrences. Each holds its earliest examples, so the earliest overall
    /// are among them.
    fn merge(&mut self, other: Self, max_examples: usize) {
        self.batches.increase_by(other.batches);
        self.limit_bytes = self.limit_bytes.or(other.limit_bytes);
        self.raise_to(other.largest);
        self.examples.extend(other.examples);
        self.examples
            .sort_by_key(|example| (example.partition, example.offset));
        self.examples.truncate(max_examples);
    }

    fn to_json(&self, finding: &ScanFinding) -> Value {
        let examples: Vec<Value> = self
            .examples
            .iter()
            .copied()
            .map(Example::to_json)
            .collect();
        let (source, name) = match &finding.source {
            Some((source, name)) => (Some(source.label()), name.as_deref()),
            None => (None, None),
        };
        json!({
            "verdict": finding.kind.label(), "gate": finding.gate.label(), "source": source, "name": name,
            "limit_bytes": self.limit_bytes, "largest_bytes": self.largest.map(Size::bytes),
            "batches": self.batches, "examples": examples,
        })
    }
}

impl Example {
    fn to_json(self) -> Value {
        json!({
            "partition": self.partition, "offset": self.offset, "record": self.record,
            "size_bytes": match self.size { Some(Size::Exact(bytes)) => Some(bytes), _ => None },
            "at_least_bytes": match self.size { Some(Size::AtLeast(bytes)) => Some(bytes), _ => None },
        })
    }
}

/// A decoder output that measures the records of a batch as they are decoded.
struct RecordMeter<'a> {
    stream: RecordStream,
    decoded: u64,
    is_broken: bool,
    measures: BatchMaxima,
    searcher: Searcher,
    tally: &'a mut TopicTally,
}

impl DecodeSink for RecordMeter<'_> {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.decoded.increase_by(bytes.len() as u64);
        let _ = self.searcher.piece(bytes);
        let [_, _, sketches @ ..] = &mut self.tally.sizes;
        let measures = &mut self.measures;
        let fed = self.stream.feed(bytes, |sizes: &RecordSizes| {
            measures.record(sizes);
            for (sketch, size) in sketches.iter_mut().zip(sizes.by_gate()) {
                sketch.add(size);
            }
            ControlFlow::Continue(())
        });
        if fed.is_err() {
            self.is_broken = true;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn seam(&mut self) -> ControlFlow<()> {
        if self.stream.is_complete() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(partition: i32, offsets: &[i64], largest: u64) -> Occurrences {
        let example = |offset: &i64| Example {
            partition,
            offset: *offset,
            record: None,
            size: None,
        };
        Occurrences {
            batches: offsets.len() as u64,
            largest: Some(Size::Exact(largest)),
            limit_bytes: Some(10),
            examples: offsets.iter().map(example).collect(),
        }
    }

    #[test]
    fn a_topic_that_was_not_read_to_its_end_is_neither_empty_nor_forwarded() {
        let mut tally = TopicTally::new(1, 1);
        assert_eq!(tally.worst_verdict(), None);
        tally.is_incomplete = true;
        tally.sketch(Gate::Record, 500);
        tally.verdicts.insert("forwarded", 1);
        assert_eq!(
            (tally.worst_verdict(), tally.largest_record()),
            (Some("incomplete"), Some(Size::AtLeast(500)))
        );
        tally.verdicts.insert("refused", 1);
        assert_eq!(tally.worst_verdict(), Some("refused"));
    }

    #[test]
    fn merging_tallies_keeps_the_earliest_examples() {
        let mut first = found(0, &[3, 9, 11], 20);
        first.merge(found(0, &[1, 4], 50), 3);
        first.merge(found(1, &[0], 40), 3);
        let offsets: Vec<i64> = first.examples.iter().map(|at| at.offset).collect();
        assert_eq!((first.batches, offsets), (6, vec![1, 3, 4]));
        assert_eq!(first.largest, Some(Size::Exact(50)));
    }
}
