//! Evaluates one partition's batch: first the `batch` gate, from the header alone, and then the limits inside the
//! batch.
//!
//! A batch is refused for its size only if the broker would get as far as checking its size. A batch that fails one of
//! the broker's earlier checks is forwarded, so that the client gets the broker's own error. A transactional batch over
//! a learned limit is forwarded too, because the broker first checks whether its transaction has begun.

use std::ops::Range;
use std::sync::Arc;

use sizegate_config::Decode;
use sizegate_policy::{BatchFacts, Learned, Size, Violation};
use sizegate_protocol::batch::{
    BATCH_HEADER_BYTES, BatchHeader, Prefix, as_one_batch, largest_message, prefix,
};
use sizegate_protocol::inspect::{
    DeepLimits, Effort, Inspection, Judgement, Measures, NearGates, Over, Scratch, inspect,
    inspect_message_set,
};
use sizegate_protocol::vocabulary::{Action, Codec};
use sizegate_protocol::wire::produce::Layout;
use sizegate_protocol::wire::record_batch::ATTRIBUTES_LOW_AT;

use super::measure::with_scratch;
use super::{Gathered, Measured, Outcome, TopicHandle};

/// Before this version, the broker checks the codec before it checks sizes.
const FIRST_ZSTD_VERSION: i16 = 7;

/// The transactional flag in the attributes of a magic-2 batch.
const TRANSACTIONAL: u8 = 0x10;

/// From this version on, Produce carries exactly one magic-2 batch per partition.
pub(super) const FIRST_BATCH_VERSION: i16 = 3;

/// The bytes of one request that may be decompressed on the connection's thread: a millisecond of gzip, and less with
/// any other codec.
const DECODE_ON_TURN_BYTES: u64 = 400 * 1024;

/// The bytes of one request that one background decode may decompress: 2.5 s of gzip.
const DECODE_IN_ALL_BYTES: u64 = 1024 * 1024 * 1024;

/// The maximum number of background decodes for one request. It takes one for the first evaluation, one for the batches
/// whose learned limit turns out not to apply, and one more after each of these for the `codec` gate.
const MOST_DECODES: u8 = 5;

/// A batch that takes too long to decode on the connection's thread.
#[derive(Debug)]
pub(crate) struct LongDecode {
    /// The key of the result: the partition entry, plus the number of partition entries if the `codec` gate asks.
    pub(super) partition_entry: usize,
    pub(super) records: Range<usize>,
    pub(super) header: BatchHeader,
    pub(super) limits: DeepLimits,
    pub(super) look: Look,
}

/// The scope of an inspection beyond the first violation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look {
    /// The `near_limit` share, if sizes near a limit are counted.
    near_share: Option<f64>,
    /// Continue after a violation, to report every gate that would refuse.
    all_gates: bool,
    /// The header already shows that the batch exceeds a limit.
    is_over: bool,
}

impl Look {
    /// Stops at the first violation.
    pub(super) const VERDICT: Self = Self {
        near_share: None,
        all_gates: false,
        is_over: false,
    };

    fn effort(self) -> Effort {
        self.near_share.map_or(Effort::VERDICT, |share| {
            Effort::VERDICT.noticing_near(share)
        })
    }
}

/// The result of inspecting a batch.
#[derive(Debug, Clone)]
pub(crate) struct Contents {
    pub(super) inspection: Inspection,
    /// One violation per gate, if all gates were checked.
    overs: Vec<Over>,
}

/// The results of background decodes, sorted by the key in [`LongDecode`].
pub(crate) type Inspected = Vec<(usize, Contents)>;

/// Inspects the batches that take too long for the connection's thread. Call it from a blocking thread.
pub(crate) fn inspect_long(frame: &[u8], decodes: &[LongDecode]) -> Inspected {
    let mut left = DECODE_IN_ALL_BYTES;
    let inspect_one = |decode: &LongDecode| {
        let records = frame.get(decode.records.clone())?;
        let seen = see(
            &decode.header,
            records,
            &decode.limits,
            decode.look,
            &mut left,
        );
        Some((decode.partition_entry, seen))
    };
    decodes.iter().filter_map(inspect_one).collect()
}

/// Inspects a batch until its verdict is known, and then as far as `wanted` asks. Subtracts the decoded bytes from
/// `left`.
fn see(
    header: &BatchHeader,
    records: &[u8],
    limits: &DeepLimits,
    wanted: Look,
    left: &mut u64,
) -> Contents {
    with_scratch(|scratch| {
        let mut inspect_with = |effort: Effort, scratch: &mut Scratch| {
            let effort = effort.decode_at_most(*left);
            let inspection = look(header, records, limits, effort, scratch);
            *left = left.saturating_sub(inspection.spent_bytes());
            inspection
        };
        let mut inspection = inspect_with(wanted.effort(), scratch);
        let is_over = wanted.is_over || matches!(inspection.finding, Judgement::Over(_));
        let mut overs = Vec::new();
        if wanted.all_gates && is_over && !inspection.is_cut {
            let all = inspect_with(Effort::VERDICT.of_all_gates(), scratch);
            inspection.is_cut = all.is_cut;
            overs = scratch.overs().to_vec();
        }
        Contents { inspection, overs }
    })
}

/// Inspects a batch, or the legacy message set that `header` stands for.
fn look(
    header: &BatchHeader,
    records: &[u8],
    limits: &DeepLimits,
    effort: Effort,
    scratch: &mut Scratch,
) -> Inspection {
    if header.magic < 2 {
        inspect_message_set(records, limits, effort, scratch)
    } else {
        inspect(header, records, limits, effort, scratch)
    }
}

/// Evaluates the batches of one request.
pub(super) struct Evaluation<'a> {
    frame: &'a [u8],
    layout: &'a Layout,
    decode: Decode,
    /// The bytes that may still be decompressed on the connection's thread.
    decode_left: u64,
    asked: &'a Gathered,
    /// The learned limit of the current topic, whose partitions are consecutive.
    learned: Option<(Arc<TopicHandle>, Option<Learned>)>,
    /// Learned limits are ignored.
    by_rules_only: bool,
    /// The sizes of the request's only batch, if the caller has measured it.
    measures: Option<&'a Measures>,
    long: Vec<LongDecode>,
}

impl<'a> Evaluation<'a> {
    /// Starts the evaluation of one request with the results of its earlier steps.
    pub(super) fn new(
        frame: &'a [u8],
        layout: &'a Layout,
        decode: Decode,
        asked: &'a Gathered,
    ) -> Self {
        Self {
            frame,
            layout,
            decode,
            decode_left: DECODE_ON_TURN_BYTES,
            asked,
            learned: None,
            by_rules_only: false,
            measures: None,
            long: Vec::new(),
        }
    }

    /// Supplies the measured sizes of the request's only batch.
    pub(super) const fn knowing(mut self, measures: Option<&'a Measures>) -> Self {
        self.measures = measures;
        self
    }

    /// Ignores learned limits from here on, because the broker will apply them itself or refuse the whole request.
    pub(super) fn judge_by_rules_only(&mut self) {
        self.by_rules_only = true;
    }

    /// Returns the batches that need a background decode.
    pub(super) fn into_long(self) -> Vec<LongDecode> {
        self.long
    }

    /// Evaluates the batch of one partition entry.
    pub(super) fn evaluate(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
    ) -> Outcome {
        let bytes = self.frame.get(records.clone()).unwrap_or_default();
        if self.layout.version < FIRST_BATCH_VERSION {
            return self.evaluate_message_set(topic, partition_entry, records, bytes);
        }
        let Ok(header) = BatchHeader::read(bytes) else {
            return self.leave(records);
        };
        let wire_bytes = usize::try_from(header.wire_bytes()).unwrap_or(usize::MAX);
        let is_alone = bytes.get(wire_bytes..).is_some_and(is_ignored);
        if !is_alone || !is_judged_by_size(self.layout, &header) {
            return self.leave(records);
        }
        let last = self.learned(topic);
        // The broker checks that the transaction has begun before it checks sizes, and only the broker knows that.
        let learned = last.filter(|_| !self.by_rules_only && !header.is_transactional());
        let policy = &topic.policy;
        let limit = policy.batch_limit_bytes(learned);
        // The usual case. Build the result in place, because `Measured` has hundreds of bytes.
        if limit.is_none_or(|limit| header.wire_bytes() <= limit)
            && policy.codecs.is_none()
            && self.limits_inside(topic).is_none()
        {
            return Outcome::Within(Measured::new(topic, header, last));
        }
        let measured = Measured::new(topic, header, last);
        match topic.policy.judge_batch(&measured.facts, learned) {
            Some(violation) => {
                self.over_batch(measured, violation, partition_entry, records, bytes)
            }
            None => self.evaluate_more(measured, partition_entry, records, bytes),
        }
    }

    fn learned(&mut self, topic: &Arc<TopicHandle>) -> Option<Learned> {
        match &self.learned {
            Some((of, learned)) if Arc::ptr_eq(of, topic) => *learned,
            _ => {
                let learned = self.asked.learned(topic);
                self.learned = Some((Arc::clone(topic), learned));
                learned
            }
        }
    }

    /// Evaluates what the header alone does not decide: the limits inside the batch, then the codec.
    #[inline]
    fn evaluate_more(
        &mut self,
        measured: Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        if measured.topic.policy.codecs.is_none() {
            return self.evaluate_inside(measured, partition_entry, records, bytes);
        }
        match self.evaluate_inside(measured, partition_entry, records.clone(), bytes) {
            Outcome::Within(measured) => {
                self.evaluate_codec(measured, partition_entry, records, bytes)
            }
            Outcome::Over(mut measured, violation) => {
                self.note_codec(&mut measured, partition_entry, records, bytes);
                Outcome::Over(measured, violation)
            }
            outcome @ (Outcome::Pass
            | Outcome::Invalid
            | Outcome::SpoilsRequest
            | Outcome::NoRecords(_)
            | Outcome::Undone(..)
            | Outcome::Response(..)) => outcome,
        }
    }

    /// Returns the number of partition entries in the request.
    pub(super) const fn partitions(&self) -> usize {
        self.layout.partitions.len()
    }

    /// Returns the result of a background decode by its key (see [`LongDecode`]).
    pub(super) fn known(&self, entry: usize) -> Option<&'a Contents> {
        let inspected = &self.asked.inspected;
        let known = inspected.binary_search_by_key(&entry, |(entry, _)| *entry);
        let (_, seen) = inspected.get(known.ok()?)?;
        Some(seen)
    }

    /// Returns whether the request has used up its background decodes.
    pub(super) const fn has_decoded(&self) -> bool {
        self.asked.decodes >= MOST_DECODES
    }

    /// Schedules a background decode.
    pub(super) fn decode_later(&mut self, long: LongDecode) {
        self.long.push(long);
    }

    /// Inspects a batch on the connection's thread, within the remaining decode budget.
    pub(super) fn inspect_now(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        limits: &DeepLimits,
        wanted: Look,
    ) -> Contents {
        // With `never`, the configuration has no limit that needs a decode. Proofs from the header are still used.
        if self.decode == Decode::Never {
            see(header, bytes, limits, wanted, &mut 0)
        } else {
            see(header, bytes, limits, wanted, &mut self.decode_left)
        }
    }

    /// Predicts how the broker treats records that sizegate does not evaluate. The broker first examines the first
    /// batch of every partition (`RequestUtils.hasTransactionalRecords`), and then the records of the partitions that
    /// exist (`ProduceRequest.validateRecords`).
    pub(super) fn leave(&self, records: Range<usize>) -> Outcome {
        let bytes = self.frame.get(records).unwrap_or_default();
        let version = self.layout.version;
        if version < FIRST_BATCH_VERSION {
            return Outcome::Pass;
        }
        let (magic, whole) = match prefix(bytes) {
            Prefix::Cut => return Outcome::Invalid,
            Prefix::Broken(_) | Prefix::Overflowing => return Outcome::SpoilsRequest,
            Prefix::Whole { magic, bytes } => (magic, bytes),
        };
        if magic != 2 {
            return Outcome::Invalid;
        }
        let low = bytes.get(ATTRIBUTES_LOW_AT).copied().unwrap_or_default();
        if low & TRANSACTIONAL != 0 && !self.layout.is_transactional {
            return Outcome::SpoilsRequest;
        }
        match (version, Codec::from_attributes(low.into())) {
            (..FIRST_ZSTD_VERSION, None) => return Outcome::SpoilsRequest,
            (..FIRST_ZSTD_VERSION, Some(Codec::Zstd)) => return Outcome::Invalid,
            _ => {}
        }
        match prefix(bytes.get(whole..).unwrap_or_default()) {
            Prefix::Cut => Outcome::Pass,
            Prefix::Broken(_) | Prefix::Whole { .. } => Outcome::Invalid,
            Prefix::Overflowing => Outcome::SpoilsRequest,
        }
    }

    /// Evaluates the message set of a Produce request before version 3. Kafka 4 closes the connection on it, and older
    /// brokers check each message against their own limit, so it is forwarded unless a rule forbids it. A refusal has
    /// only an error code, because these versions have no error message.
    fn evaluate_message_set(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        let Ok((largest, count)) = largest_message(bytes) else {
            return Outcome::Pass;
        };
        // Check both the largest message and the single batch that the broker converts the set into.
        let stored_bytes = as_one_batch(bytes).map_or(0, |batch| batch.batch_bytes());
        let mut header =
            BatchHeader::of_message(largest.wire_bytes(), largest.crc, largest.attributes, count);
        let is_over = |bytes: u64| {
            let limit = topic.policy.batch_limit_bytes(None);
            limit.is_some_and(|limit| bytes > limit)
        };
        if is_over(stored_bytes) && stored_bytes > largest.wire_bytes() {
            header = BatchHeader::of_message(stored_bytes, largest.crc, largest.attributes, count);
        }
        let mut measured = Measured::new(topic, header, self.learned(topic));
        if measured.facts.codec != Some(Codec::None) {
            // A wrapper message does not state how many records it holds.
            measured.facts.records = 0;
        }
        match topic.policy.judge_batch(&measured.facts, None) {
            Some(violation) => {
                self.over_batch(measured, violation, partition_entry, records, bytes)
            }
            None => self.evaluate_more(measured, partition_entry, records, bytes),
        }
    }

    /// Handles a batch that exceeds the `batch` gate. An observed batch is inspected anyway: an operator who enforces
    /// the rule later needs to know every gate that would refuse it.
    fn over_batch(
        &mut self,
        mut measured: Measured,
        violation: Violation,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        let policy = &measured.topic.policy;
        if policy.action == Action::Observe && !policy.inside.is_none() {
            let records = records.clone();
            let (seen, _) = self.look_inside(&measured, partition_entry, records, bytes, true);
            measured.note_overs(&seen.overs, &violation);
        }
        self.note_codec(&mut measured, partition_entry, records, bytes);
        Outcome::Over(measured, violation)
    }

    /// Checks the limits inside the batch, using the cheapest sufficient proof.
    #[inline]
    fn evaluate_inside(
        &mut self,
        mut measured: Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        let topic = Arc::clone(&measured.topic);
        if self.limits_inside(&topic).is_none() {
            return Outcome::Within(measured);
        }
        let (seen, was_decoded) =
            self.look_inside(&measured, partition_entry, records, bytes, false);
        let inspection = seen.inspection;
        measured.inspected(&inspection);
        let violation = match inspection.finding {
            Judgement::Within => return Outcome::Within(measured),
            // The broker will refuse the batch for its checksum.
            Judgement::BadCrc => None,
            Judgement::Over(over) => topic
                .policy
                .violation(&over)
                .or_else(|| topic.policy.above_threshold(&over)),
            Judgement::Undecodable(why) => topic.policy.unreadable(why.label()),
            // A background decode has failed or has not reached the end either.
            Judgement::Unfinished if was_decoded || self.has_decoded() => {
                topic.policy.unreadable("too_much_to_decode")
            }
            Judgement::Unfinished => None,
        };
        match violation {
            Some(violation) => {
                measured.note_overs(&seen.overs, &violation);
                Outcome::Over(measured, violation)
            }
            None => Outcome::Pass,
        }
    }

    /// Returns the limits inside a batch. Until the offload is planned, the offload threshold counts as a limit.
    fn limits_inside(&self, topic: &TopicHandle) -> DeepLimits {
        if self.asked.is_offload_decided() {
            topic.policy.inside
        } else {
            topic.policy.inside_before_offload()
        }
    }

    /// Inspects a batch as far as the decode budget allows, and schedules a background decode for the rest. Also
    /// returns whether the result is final.
    fn look_inside(
        &mut self,
        measured: &Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
        is_over: bool,
    ) -> (Contents, bool) {
        if let Some(seen) = self.known(partition_entry) {
            return (seen.clone(), true);
        }
        let policy = &measured.topic.policy;
        let look = Look {
            near_share: Some(policy.near_limit),
            all_gates: policy.action == Action::Observe,
            is_over,
        };
        let header = measured.header;
        let limits = DeepLimits {
            is_rewritten: header.magic == 2 && measured.topic.is_rewritten(header.codec()),
            ..self.limits_inside(&measured.topic)
        };
        let by_measures = |measures: &Measures| measures.within(&header, &limits, look.effort());
        if let Some(inspection) = self.measures.and_then(by_measures) {
            let overs = Vec::new();
            return (Contents { inspection, overs }, true);
        }
        let seen = self.inspect_now(&header, bytes, &limits, look);
        let is_cut = seen.inspection.is_cut || seen.inspection.finding == Judgement::Unfinished;
        if is_cut && !self.has_decoded() && self.decode != Decode::Never {
            self.decode_later(LongDecode {
                partition_entry,
                records,
                header,
                limits,
                look,
            });
        }
        (seen, false)
    }
}

impl Measured {
    #[inline]
    pub(super) fn new(
        topic: &Arc<TopicHandle>,
        header: BatchHeader,
        learned: Option<Learned>,
    ) -> Self {
        let policy = &topic.policy;
        let limit = policy.batch_limit_bytes(learned);
        Self {
            topic: Arc::clone(topic),
            header,
            facts: facts(&header),
            is_near: limit.is_some_and(|limit| policy.is_near(header.wire_bytes(), limit)),
            proof: None,
            near: NearGates::NONE,
            sizes: None,
            uncompressed_bytes: None,
            also: Vec::new(),
            gain: None,
        }
    }

    /// Records the result of an inspection.
    pub(super) fn inspected(&mut self, inspection: &Inspection) {
        self.proof = Some(inspection.proof);
        self.facts.uncompressed = inspection.uncompressed.or(self.facts.uncompressed);
        self.facts.largest = inspection.largest;
        self.facts.seen = inspection.seen;
        self.near = inspection.near;
    }

    /// Records the violations at gates other than that of `first`.
    pub(super) fn note_overs(&mut self, overs: &[Over], first: &Violation) {
        for over in overs {
            let is_noted = |noted: &Violation| noted.limit.gate == over.gate;
            if is_noted(first) || self.also.iter().any(is_noted) {
                continue;
            }
            self.also.extend(self.topic.policy.violation(over));
        }
        self.also.sort_by_key(|violation| violation.limit.gate);
    }
}

/// Returns the facts that the header alone provides.
fn facts(header: &BatchHeader) -> BatchFacts {
    let codec = header.codec();
    let wire_bytes = header.wire_bytes();
    BatchFacts {
        wire_bytes,
        uncompressed: (codec == Some(Codec::None)).then_some(Size::Exact(wire_bytes)),
        codec,
        records: header.records_count,
        largest: None,
        seen: None,
    }
}

/// Returns whether the broker would check this batch's size, provided that no further batch follows it. That requires
/// one complete magic-2 batch with base offset 0 that passes the earlier checks
/// (`RequestUtils.hasTransactionalRecords`, `ProduceRequest.validateRecords`, `LogValidator`).
pub(super) fn is_judged_by_size(layout: &Layout, header: &BatchHeader) -> bool {
    header.magic == 2
        && header.base_offset == 0
        && header.wire_bytes() >= BATCH_HEADER_BYTES as u64
        // Before version 7, the broker first refuses zstd and unknown codecs.
        && (layout.version >= FIRST_ZSTD_VERSION || header.codec().is_some_and(|codec| codec != Codec::Zstd))
        && (!header.is_transactional() || layout.is_transactional)
}

/// Returns whether the broker ignores the bytes after a batch, which it does if they look like a truncated batch.
fn is_ignored(behind: &[u8]) -> bool {
    matches!(prefix(behind), Prefix::Cut)
}
